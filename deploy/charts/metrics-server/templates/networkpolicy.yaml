{{- if (.Values.networkPolicy).enabled }}
{{- if .Values.hostNetwork.enabled }}
{{- fail "networkPolicy.enabled: a NetworkPolicy does not apply to a pod with hostNetwork.enabled. Disable one of the two." }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "metrics.fullname" . }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "metrics.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {protocol: TCP, port: {{ include "metrics.port" . }}}
      {{- include "metrics.fields" (pick .Values.networkPolicy "from") | nindent 6 }}
  egress:
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        {{- range required "networkPolicy.egressPorts: list the ports of the API server and the kubelets" (.Values.networkPolicy.egressPorts | default nil) }}
        - {protocol: TCP, port: {{ . }}}
        {{- end }}
{{- end }}
