{{- if .Values.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "provisioner.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "provisioner.labels" . | nindent 4 }}
spec:
  selector: {{- include "provisioner.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 8080, targetPort: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "provisioner.fullname" . }}
  namespace: {{ .Values.serviceMonitor.namespace | default .Release.Namespace }}
  labels: {{- mergeOverwrite (include "provisioner.labels" . | fromYaml) (.Values.serviceMonitor.additionalLabels | default dict) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  selector:
    matchLabels: {{- include "provisioner.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      {{- include "provisioner.fields" (pick .Values.serviceMonitor "interval" "relabelings") | nindent 6 }}
{{- end }}
