{{- if .Values.rbac.pspEnabled }}
{{- fail "rbac.pspEnabled: Kubernetes 1.25 removed PodSecurityPolicy. Set it to false." }}
{{- end }}
{{- if .Values.rbac.create }}
{{- $name := include "metrics.fullname" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: system:{{ $name }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
rules:
  # The rules of upstream's role.
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  - {apiGroups: [""], resources: [pods, nodes], verbs: [get, list, watch]}
  # For the usage of volumes, and for kubelets without /metrics/resource.
  - {apiGroups: [""], resources: [nodes/stats], verbs: [get]}
  # To report on a Node why it cannot be scraped.
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
{{ include "metrics.binding" (dict "root" . "kind" "ClusterRole" "role" (print "system:" $name) "name" (print "system:" $name)) }}
---
{{ include "metrics.binding" (dict "root" . "kind" "ClusterRole" "role" "system:auth-delegator" "name" (print $name ":system:auth-delegator")) }}
---
{{ include "metrics.binding" (dict "root" . "kind" "Role" "role" "extension-apiserver-authentication-reader" "name" (print $name "-auth-reader") "namespace" "kube-system") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: system:{{ include "metrics.name" . }}-aggregated-reader
  labels: {{- include "metrics.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - {apiGroups: [metrics.k8s.io], resources: [pods, nodes], verbs: [get, list, watch]}
  - apiGroups: [metrics.holdfast.dev]
    resources: [nodeusages, podusages, workloadusages, namespaceusages, volumemetrics, podstoragemetrics, nodescrapes]
    verbs: [get, list, watch]
{{- end }}
