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
    {{- $common := pick .Values.serviceMonitor "interval" "scrapeTimeout" "relabelings" "metricRelabelings" }}
    {{- $common = merge (dict "port" "https" "scheme" "https" "tlsConfig" (dict "insecureSkipVerify" true)) $common }}
    - path: /metrics
      {{- include "metrics.fields" $common | nindent 6 }}
    {{- with .Values.serviceMonitor.storageTokenSecret }}
    - path: /metrics/storage
      authorization: {credentials: {name: {{ quote . }}, key: token}}
      # Otherwise the labels namespace and pod would be those of the metrics server.
      honorLabels: true
      {{- include "metrics.fields" $common | nindent 6 }}
    {{- end }}
{{- end }}
