{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "metrics.serviceAccount" . }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
  {{- include "metrics.fields" (pick .Values.serviceAccount "annotations") | nindent 2 }}
{{ include "metrics.fields" (pick .Values.serviceAccount "secrets") }}
{{- end }}
