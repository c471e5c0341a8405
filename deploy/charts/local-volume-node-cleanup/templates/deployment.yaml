apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "cleanup.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleanup.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "cleanup.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "cleanup.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- include "cleanup.fields" (dict "annotations" .Values.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "cleanup.serviceAccount" . }}
      nodeSelector: {{- merge (dict "kubernetes.io/os" "linux") (.Values.nodeSelector | default dict) | toYaml | nindent 8 }}
      {{- include "cleanup.fields" (pick .Values "priorityClassName" "affinity" "tolerations" "imagePullSecrets") | nindent 6 }}
      {{- include "cleanup.fields" (dict "securityContext" .Values.podSecurityContext) | nindent 6 }}
      containers:
        - name: node-cleanup
          image: {{ tpl .Values.image . | quote }}
          args:
            - --storageclass-names={{ join "," .Values.storageClassNames | required "storageClassNames: list the classes whose data is lost with the node" }}
            {{- with .Values.csiDrivers }}
            - {{ print "--csi-drivers=" (join "," .) | quote }}
            {{- end }}
            {{- with .Values.removeProvisionerFinalizer }}
            - {{ print "--remove-provisioner-finalizer=" (join "," .) | quote }}
            {{- end }}
            - --pvc-deletion-delay={{ .Values.pvcDeletionDelay }}
            - --stale-pv-discovery-interval={{ .Values.stalePVDiscoveryInterval }}
            - --listen-address=:{{ .Values.metrics.port }}
            - {{ print "--metrics-path=" .Values.metrics.path | quote }}
            - --dry-run={{ .Values.dryRun }}
            - --leader-elect
            - --leader-elect-resource-name={{ include "cleanup.fullname" . }}
            {{- range concat (.Values.args | default list) (.Values.additionalArgs | default list) }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: {{ .Values.metrics.port }}}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
          {{- include "cleanup.fields" (pick .Values "imagePullPolicy" "resources" "securityContext") | nindent 10 }}
