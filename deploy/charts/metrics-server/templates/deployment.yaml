{{- if (.Values.addonResizer).enabled }}
{{- fail "addonResizer.enabled: its formula fits upstream's server, not this one. Set it to false and set resources." }}
{{- end }}
{{- $name := include "metrics.fullname" . }}
{{- $secret := include "metrics.tlsSecret" . }}
{{- $podSecurityContext := deepCopy (.Values.podSecurityContext | default dict) }}
{{- if .Values.kubeletPinClaim }}
{{- if has "--kubelet-insecure-tls" (concat (.Values.defaultArgs | default list) (.Values.args | default list)) }}
{{- fail "kubeletPinClaim: pins verify the kubelets, so remove --kubelet-insecure-tls from args" }}
{{- end }}
{{- /* The server does not run as root, and a new volume belongs to root. */}}
{{- if not (hasKey $podSecurityContext "fsGroup") }}{{ $_ := set $podSecurityContext "fsGroup" 1000 }}{{ end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- include "metrics.labels" . | nindent 4 }}
  {{- include "metrics.fields" (dict "annotations" .Values.deploymentAnnotations) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  {{- if regexMatch "^[0-9]" (toString .Values.revisionHistoryLimit) }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  {{- end }}
  {{- include "metrics.fields" (dict "strategy" .Values.updateStrategy) | nindent 2 }}
  selector:
    matchLabels: {{- include "metrics.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "metrics.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- include "metrics.fields" (dict "annotations" .Values.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "metrics.serviceAccount" . }}
      nodeSelector: {{- merge (dict "kubernetes.io/os" "linux") (.Values.nodeSelector | default dict) | toYaml | nindent 8 }}
      {{- include "metrics.fields" (dict "hostNetwork" .Values.hostNetwork.enabled "securityContext" $podSecurityContext) | nindent 6 }}
      {{- /* Unlike in the other fields, false differs from the default. */}}
      {{- if not (kindIs "invalid" .Values.hostUsers) }}
      hostUsers: {{ .Values.hostUsers }}
      {{- end }}
      {{- include "metrics.fields" (pick .Values "priorityClassName" "schedulerName" "affinity" "tolerations" "topologySpreadConstraints" "dnsConfig" "imagePullSecrets") | nindent 6 }}
      containers:
        - name: metrics-server
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --secure-port={{ include "metrics.port" . }}
            {{- with .Values.defaultArgs }}{{ toYaml . | nindent 12 }}{{ end }}
            {{- if .Values.metrics.enabled }}
            - --authorization-always-allow-paths=/healthz,/livez,/readyz,/metrics
            {{- end }}
            {{- if $secret }}
            - --tls-cert-file=/etc/metrics-server/tls/tls.crt
            - --tls-private-key-file=/etc/metrics-server/tls/tls.key
            {{- end }}
            {{- if .Values.kubeletPinClaim }}
            - --kubelet-pin-dir=/var/lib/kubelet-pins
            {{- end }}
            {{- if (.Values.history).enabled }}
            - --history
            {{- end }}
            {{- with .Values.args }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: https
              containerPort: {{ include "metrics.port" . }}
          {{- include "metrics.fields" (pick .Values "resources" "securityContext" "livenessProbe" "readinessProbe") | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $secret }}
            - {name: certs, mountPath: /etc/metrics-server/tls, readOnly: true}
            {{- end }}
            {{- if .Values.kubeletPinClaim }}
            - {name: kubelet-pins, mountPath: /var/lib/kubelet-pins}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: tmp
          {{- toYaml .Values.tmpVolume | nindent 10 }}
        {{- with $secret }}
        - name: certs
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with .Values.kubeletPinClaim }}
        - name: kubelet-pins
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
