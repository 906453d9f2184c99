{{/* Name of the operator's objects. */}}
{{- define "hcube.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- $name := default "hcube-operator" .Values.nameOverride -}}
{{- if eq .Release.Name "hcube" -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Name of cluster-scoped objects. It includes the namespace, because two releases may have the same name. */}}
{{- define "hcube.clusterName" -}}
{{- printf "%s:%s" .Release.Namespace (include "hcube.fullname" .) -}}
{{- end -}}

{{/* Labels that select the operator's pods. The NetworkPolicy of each Hypercube uses the first one. */}}
{{- define "hcube.selector" -}}
app.kubernetes.io/name: hcube-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "hcube.ownLabels" -}}
{{ include "hcube.selector" . }}
app.kubernetes.io/component: operator
app.kubernetes.io/part-of: hcube
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Labels of an object. Arguments: root, and optionally labels. These precede commonLabels, which precede those of the chart. */}}
{{- define "hcube.labels" -}}
{{- toYaml (merge (dict) (default (dict) .labels) .root.Values.commonLabels (include "hcube.ownLabels" .root | fromYaml)) -}}
{{- end -}}

{{/* Metadata of an object. Arguments: root, name, and optionally namespaced (default true), namespace, labels, annotations. */}}
{{- define "hcube.metadata" -}}
{{- $root := .root -}}
name: {{ .name | quote }}
{{- if ne .namespaced false }}
namespace: {{ default $root.Release.Namespace .namespace | quote }}
{{- end }}
labels:
  {{- include "hcube.labels" . | nindent 2 }}
{{- with merge (dict) (default (dict) .annotations) $root.Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "hcube.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "hcube.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/* Image reference with digest or tag. */}}
{{- define "hcube.image" -}}
{{- if .digest -}}
{{- printf "%s@%s" .repository .digest -}}
{{- else -}}
{{- printf "%s:%s" .repository .tag -}}
{{- end -}}
{{- end -}}

{{/*
Security contexts of a pod and a container for the Pod Security Standard "restricted". The images contain a user that is not
root; OpenShift assigns another one.
*/}}
{{- define "hcube.podSecurity" -}}
runAsNonRoot: true
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- define "hcube.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop:
    - ALL
{{- end -}}

{{/* Name of the Hypercube for `helm test` and NOTES.txt. */}}
{{- define "hcube.testHypercube" -}}
{{- if .Values.hypercube.enabled -}}
{{- .Values.hypercube.name -}}
{{- else -}}
{{- .Values.test.hypercube -}}
{{- end -}}
{{- end -}}
