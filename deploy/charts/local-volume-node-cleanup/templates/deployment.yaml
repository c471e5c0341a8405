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
      containers:
        - name: node-cleanup
          image: {{ tpl .Values.image . | quote }}
          args:
            - --storageclass-names={{ join "," .Values.storageClassNames | required "storageClassNames: list the classes whose data is lost with the node" }}
            - --pvc-deletion-delay={{ .Values.pvcDeletionDelay }}
            - --stale-pv-discovery-interval={{ .Values.stalePVDiscoveryInterval }}
            - --dry-run={{ .Values.dryRun }}
            - --leader-elect
            - --leader-elect-resource-name={{ include "cleanup.fullname" . }}
            {{- with .Values.args }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: metrics, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
          {{- include "cleanup.fields" (pick .Values "imagePullPolicy" "resources" "securityContext") | nindent 10 }}
