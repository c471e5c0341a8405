{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "provisioner.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
{{- end }}
