{{- /* files/rbac.yaml is a copy of operator/rbac.yaml, which is generated from operator/src/rbac.rs. */ -}}
{{- if .Values.rbac.create }}
{{- $rules := .Files.Get "files/rbac.yaml" | fromYaml }}
{{- $name := include "hcube.fullname" . }}
{{- $clusterName := include "hcube.clusterName" . }}
{{- $everywhere := list }}
{{- if or (not .Values.watchNamespace) .Values.rbac.clusterRole }}
{{- $everywhere = $rules.cluster }}
{{- end }}
{{- if not .Values.watchNamespace }}
{{- $everywhere = concat $everywhere $rules.watched }}
{{- end }}
{{- if $everywhere }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" $clusterName "namespaced" false) | nindent 2 }}
rules:
  {{- toYaml $everywhere | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" $clusterName "namespaced" false) | nindent 2 }}
{{- include "hcube.binds" (dict "root" . "kind" "ClusterRole" "role" $clusterName) }}
{{- end }}
{{- with .Values.watchNamespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "hcube.metadata" (dict "root" $ "name" (printf "%s-watched" $name) "namespace" .) | nindent 2 }}
rules:
  {{- toYaml $rules.watched | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "hcube.metadata" (dict "root" $ "name" (printf "%s-watched" $name) "namespace" .) | nindent 2 }}
{{- include "hcube.binds" (dict "root" $ "kind" "Role" "role" (printf "%s-watched" $name)) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" $name) | nindent 2 }}
rules:
  {{- toYaml $rules.own | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" $name) | nindent 2 }}
{{- include "hcube.binds" (dict "root" . "kind" "Role" "role" $name) }}
{{- if .Values.rbac.aggregate }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" (printf "%s:view" $clusterName) "namespaced" false "labels" (dict "rbac.authorization.k8s.io/aggregate-to-view" "true")) | nindent 2 }}
rules:
  - apiGroups: [hcube.dev]
    resources:
      - hypercubes
      - hypercubes/status
      - hypercubes/scale
      - hypercubetopics
      - hypercubetopics/status
      - hypercubegrants
      - hypercubegrants/status
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" (printf "%s:edit" $clusterName) "namespaced" false "labels" (dict "rbac.authorization.k8s.io/aggregate-to-edit" "true" "rbac.authorization.k8s.io/aggregate-to-admin" "true")) | nindent 2 }}
rules:
  - apiGroups: [hcube.dev]
    resources: [hypercubes, hypercubes/scale, hypercubetopics]
    verbs: [create, update, patch, delete, deletecollection]
---
# Like the roles of Kubernetes: who may edit a namespace cannot give rights to others, but its administrators can.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "hcube.metadata" (dict "root" . "name" (printf "%s:admin" $clusterName) "namespaced" false "labels" (dict "rbac.authorization.k8s.io/aggregate-to-admin" "true")) | nindent 2 }}
rules:
  - apiGroups: [hcube.dev]
    resources: [hypercubegrants]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
{{- end }}

{{- define "hcube.binds" }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ .kind }}
  name: {{ .role | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "hcube.serviceAccount" .root | quote }}
    namespace: {{ .root.Release.Namespace | quote }}
{{- end }}
