{{- /*
Helm cannot install a Hypercube together with its CRD, because it looks up all kinds before the installation. If the CRD
does not exist yet, the Hypercube is a hook that runs after the installation. `helm install` needs `--wait` for that: without
it, the hook runs before the API server has processed the CRD. The annotations let helm adopt the Hypercube as a normal
object of the release at the next upgrade.
*/ -}}
{{- if .Values.hypercube.enabled }}
{{- $annotations := merge (dict "helm.sh/resource-policy" "keep") .Values.hypercube.annotations }}
{{- if not (.Capabilities.APIVersions.Has "hcube.dev/v1alpha1/Hypercube") }}
{{- $hook := dict
  "helm.sh/hook" "post-install,post-upgrade"
  "helm.sh/hook-delete-policy" "hook-failed"
  "meta.helm.sh/release-name" .Release.Name
  "meta.helm.sh/release-namespace" .Release.Namespace }}
{{- $annotations = merge $annotations $hook }}
{{- end }}
apiVersion: hcube.dev/v1alpha1
kind: Hypercube
metadata:
  name: {{ .Values.hypercube.name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $own := dict "app.kubernetes.io/part-of" "hcube" "app.kubernetes.io/managed-by" .Release.Service }}
    {{- toYaml (merge (dict) .Values.hypercube.labels .Values.commonLabels $own) | nindent 4 }}
  annotations:
    {{- toYaml (merge $annotations .Values.commonAnnotations) | nindent 4 }}
spec:
  {{- toYaml .Values.hypercube.spec | nindent 2 }}
{{- end }}
