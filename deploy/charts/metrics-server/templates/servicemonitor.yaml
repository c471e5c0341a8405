{{- if .Values.serviceMonitor.enabled }}
{{- if not .Values.metrics.enabled }}
{{- fail "serviceMonitor.enabled needs metrics.enabled, or Prometheus may not read /metrics" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "metrics.fullname" . }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- mergeOverwrite (include "metrics.labels" . | fromYaml) (.Values.serviceMonitor.additionalLabels | default dict) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels: {{- include "metrics.selector" . | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      tlsConfig: {insecureSkipVerify: true}
      {{- include "metrics.fields" (pick .Values.serviceMonitor "interval" "scrapeTimeout" "relabelings" "metricRelabelings") | nindent 6 }}
{{- end }}
