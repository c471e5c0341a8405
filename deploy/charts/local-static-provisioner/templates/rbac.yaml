{{- if .Values.rbac.create }}
{{- $name := include "provisioner.fullname" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-node-clusterrole
  labels: {{- include "provisioner.labels" . | nindent 4 }}
rules:
  # The rules of upstream's role.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [watch]}
  - {apiGroups: ["", events.k8s.io], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, update]}
  # To record identity, node labels, condition, capacity and reclaim policy on volumes that already exist.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}
  # To find the claim that recovers the data of a held disk.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
  {{- if .Values.directoryClasses }}
  # To create and expand directory volumes.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [watch, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [update]}
  # To admit the claims of one pod together.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  {{- end }}
  {{- $deletesClaims := false }}
  {{- range .Values.classes }}{{ if eq (toString .lostVolumePolicy) "DeleteClaim" }}{{ $deletesClaims = true }}{{ end }}{{ end }}
  {{- if $deletesClaims }}
  # To delete the claim of a lost volume, and the pods that hold it.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  {{- end }}
  {{- with .Values.rbac.extraRules }}{{ toYaml . | nindent 2 }}{{ end }}
---
{{ include "provisioner.binding" (dict "root" . "kind" "ClusterRole" "role" (print $name "-node-clusterrole") "name" (print $name "-node-binding")) }}
{{- if .Values.useJobForCleaning }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-jobs-role
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: ["*"]}
---
{{ include "provisioner.binding" (dict "root" . "kind" "Role" "role" (print $name "-jobs-role") "name" (print $name "-jobs-rolebinding") "namespace" .Release.Namespace) }}
{{- end }}
{{- if .Values.directoryClasses }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-capacity
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
rules:
  - {apiGroups: [storage.k8s.io], resources: [csistoragecapacities], verbs: [list, create, update, delete]}
---
{{ include "provisioner.binding" (dict "root" . "kind" "Role" "role" (print $name "-capacity") "name" (print $name "-capacity") "namespace" .Release.Namespace) }}
{{- end }}
{{- end }}
