{{- if .Values.rbac.create }}
{{- $name := include "cleanup.fullname" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "cleanup.labels" . | nindent 4 }}
rules:
  # The rules of upstream's role.
  - {apiGroups: [""], resources: [persistentvolumes, persistentvolumeclaims], verbs: [get, list, watch, delete]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # To remove the finalizer of a directory or CSI volume, which its deleted node cannot.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}
---
{{ include "cleanup.binding" (dict "root" . "kind" "ClusterRole" "role" $name "name" $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleanup.labels" . | nindent 4 }}
rules:
  # For leader election. RBAC cannot limit a create to a name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [{{ $name }}]}
---
{{ include "cleanup.binding" (dict "root" . "kind" "Role" "role" $name "name" $name "namespace" .Release.Namespace) }}
{{- end }}
