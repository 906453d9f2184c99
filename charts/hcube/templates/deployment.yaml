{{- $labels := include "hcube.labels" (dict "root" . "labels" .Values.operator.podLabels) }}
{{- range $key, $value := include "hcube.selector" . | fromYaml }}
{{- if ne (get (fromYaml $labels) $key) $value }}
{{- fail (printf "the label %s selects the operator's pods; remove it from commonLabels and operator.podLabels" $key) }}
{{- end }}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" (include "hcube.fullname" .)) | nindent 2 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      {{- include "hcube.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
      annotations:
        {{- $own := dict "kubectl.kubernetes.io/default-container" "operator" }}
        {{- toYaml (merge (dict) .Values.operator.podAnnotations .Values.commonAnnotations $own) | nindent 8 }}
    spec:
      serviceAccountName: {{ include "hcube.serviceAccount" . | quote }}
      # A Service named "hcube" would add environment variables that start with HCUBE_, like those of the operator.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- include "hcube.podSecurity" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "hcube.image" .Values.image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.podIPs
            - name: HCUBE_NODE_IMAGE
              value: {{ include "hcube.image" .Values.nodeImage | quote }}
            - name: HCUBE_WATCH_NAMESPACE
              value: {{ .Values.watchNamespace | quote }}
            - name: HCUBE_CLUSTER_DOMAIN
              value: {{ .Values.operator.clusterDomain | quote }}
            - name: HCUBE_LEASE
              value: {{ include "hcube.fullname" . | quote }}
            - name: HCUBE_LOG_JSON
              value: {{ .Values.operator.log.json | quote }}
            - name: RUST_LOG
              value: {{ .Values.operator.log.level | quote }}
            {{- with .Values.operator.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            {{- include "hcube.containerSecurity" . | nindent 12 }}
          resources:
            {{- toYaml .Values.operator.resources | nindent 12 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity:
        {{- if .Values.operator.affinity }}
        {{- toYaml .Values.operator.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "hcube.selector" . | nindent 20 }}
        {{- end }}
      {{- with .Values.operator.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if and .Values.operator.podDisruptionBudget.enabled (gt (int .Values.operator.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" (include "hcube.fullname" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "hcube.selector" . | nindent 6 }}
{{- end }}
