{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "metrics.fullname" . }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "metrics.selector" . | nindent 6 }}
  {{- range $field, $value := omit .Values.podDisruptionBudget "enabled" }}
  {{- if or $value (eq (toString $value) "0") }}
  {{ $field }}: {{ $value }}
  {{- end }}
  {{- end }}
{{- end }}
