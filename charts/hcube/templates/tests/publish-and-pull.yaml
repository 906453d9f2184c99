{{- /*
Publishes a message and reads it as a consumer group. If the message does not arrive, the pod keeps waiting and the test
fails at its deadline.
*/ -}}
{{- with include "hcube.testHypercube" . }}
{{- $topic := $.Values.test.topic }}
apiVersion: v1
kind: Pod
metadata:
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  name: {{ printf "%s-test" (include "hcube.fullname" $) | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- $own := dict
      "app.kubernetes.io/name" "hcube-test"
      "app.kubernetes.io/instance" $.Release.Name
      "app.kubernetes.io/part-of" "hcube"
      "app.kubernetes.io/managed-by" $.Release.Service }}
    {{- toYaml (merge (dict) $.Values.test.podLabels $.Values.commonLabels $own) | nindent 4 }}
  annotations:
    {{- toYaml (merge $annotations $.Values.commonAnnotations) | nindent 4 }}
spec:
  # Retries while the peers are starting.
  restartPolicy: OnFailure
  activeDeadlineSeconds: {{ $.Values.test.deadlineSeconds }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- include "hcube.podSecurity" $ | nindent 4 }}
  {{- with $.Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  initContainers:
    {{- include "hcube.testStep" (dict "root" $ "name" "topic" "args" (list "topic" "create" $topic "--retention-age" "1h")) | nindent 4 }}
    {{- include "hcube.testStep" (dict "root" $ "name" "publish" "args" (list "publish" $topic (printf "helm test of %s, revision %d" $.Release.Name $.Release.Revision))) | nindent 4 }}
  containers:
    {{- include "hcube.testStep" (dict "root" $ "name" "pull" "args" (list "subscribe" $topic "--group" $topic "--follow" "--limit" "1")) | nindent 4 }}
  volumes:
    # As in any client pod: a token for this Hypercube, its address and its certificate authority.
    - name: hcube
      projected:
        sources:
          - serviceAccountToken:
              path: token
              audience: {{ printf "%s.%s.svc" . $.Release.Namespace | quote }}
              expirationSeconds: 172800
          - configMap:
              name: {{ printf "hcube-%s.%s" . $.Release.Namespace | quote }}
{{- end }}

{{- define "hcube.testStep" }}
- name: {{ .name }}
  image: {{ include "hcube.image" .root.Values.cliImage }}
  imagePullPolicy: {{ .root.Values.cliImage.pullPolicy }}
  args: {{ toJson .args }}
  volumeMounts:
    - name: hcube
      mountPath: /hcube
      readOnly: true
  securityContext:
    {{- include "hcube.containerSecurity" .root | nindent 4 }}
  resources:
    requests:
      cpu: 10m
      memory: 16Mi
    limits:
      memory: 128Mi
{{- end }}
