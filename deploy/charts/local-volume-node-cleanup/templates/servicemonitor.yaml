{{- if .Values.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cleanup.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleanup.labels" . | nindent 4 }}
spec:
  selector: {{- include "cleanup.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: {{ .Values.metrics.port }}, targetPort: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "cleanup.fullname" . }}
  namespace: {{ .Values.serviceMonitor.namespace | default .Release.Namespace }}
  labels: {{- mergeOverwrite (include "cleanup.labels" . | fromYaml) (.Values.serviceMonitor.additionalLabels | default dict) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  selector:
    matchLabels: {{- include "cleanup.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      path: {{ quote .Values.metrics.path }}
      {{- include "cleanup.fields" (pick .Values.serviceMonitor "interval" "relabelings") | nindent 6 }}
{{- end }}
