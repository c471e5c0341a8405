{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "cleanup.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleanup.labels" . | nindent 4 }}
{{- end }}
