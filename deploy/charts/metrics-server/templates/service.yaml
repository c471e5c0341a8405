apiVersion: v1
kind: Service
metadata:
  name: {{ include "metrics.fullname" . }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- merge (include "metrics.labels" . | fromYaml) (.Values.service.labels | default dict) | toYaml | nindent 4 }}
  {{- include "metrics.fields" (pick .Values.service "annotations") | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "metrics.selector" . | nindent 4 }}
  ports:
    - name: https
      port: {{ .Values.service.port }}
      targetPort: https
      appProtocol: https
