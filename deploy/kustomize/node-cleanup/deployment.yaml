apiVersion: apps/v1
kind: Deployment
metadata:
  name: local-volume-node-cleanup-controller
  namespace: default
spec:
  selector:
    matchLabels: {app: local-volume-node-cleanup}
  template:
    metadata:
      labels: {app: local-volume-node-cleanup}
    spec:
      serviceAccountName: local-volume-node-cleanup-controller
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: local-volume-node-cleanup-controller
          image: holdfast.local/local-volume-node-cleanup:dev
          args:
            - --storageclass-names=local-disks
            - --leader-elect
            - --leader-elect-resource-name=local-volume-node-cleanup
          ports:
            - {name: metrics, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
          resources:
            requests: {cpu: 10m, memory: 50Mi}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
