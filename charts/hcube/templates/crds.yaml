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
    helm.sh/resource-policy: keep
    {{- with .Values.commonAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  labels:
    {{- include "hcube.labels" . | nindent 4 }}
{{- end }}
