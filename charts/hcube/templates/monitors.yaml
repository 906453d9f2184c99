{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
{{- if not $.Values.metrics.service.enabled }}
{{- fail "metrics.serviceMonitor needs metrics.service.enabled" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "hcube.metadata" (dict "root" $ "name" (include "hcube.fullname" $) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "hcube.selector" $ | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      # Keeps the labels namespace and name, which identify the Hypercube of a metric.
      honorLabels: true
{{- end }}
{{- end }}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "hcube.metadata" (dict "root" $ "name" (printf "%s-peers" (include "hcube.fullname" $)) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: hcube
      app.kubernetes.io/managed-by: hcube-operator
  namespaceSelector:
    {{- with $.Values.watchNamespace }}
    matchNames:
      - {{ . | quote }}
    {{- else }}
    any: true
    {{- end }}
  podMetricsEndpoints:
    - port: client
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: hypercube
{{- end }}
{{- end }}
