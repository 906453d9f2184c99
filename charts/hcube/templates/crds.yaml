{{- /* The CRDs are templates, because helm never upgrades the folder "crds". */ -}}
{{- if .Values.crds.install }}
{{- $metadata := include "hcube.crdMetadata" . }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
---
{{ $.Files.Get $path | replace "\nmetadata:\n" (printf "\nmetadata:\n%s\n" $metadata) | trim }}
{{- end }}
{{- end }}

{{- define "hcube.crdMetadata" }}
  annotations:
    {{- toYaml (merge (dict) .Values.commonAnnotations (dict "helm.sh/resource-policy" "keep")) | nindent 4 }}
  labels:
    {{- include "hcube.labels" (dict "root" .) | nindent 4 }}
{{- end }}
