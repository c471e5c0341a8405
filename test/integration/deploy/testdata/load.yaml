# Pods that use a tenth of a core while ${DIR}/busy exists, and their autoscaler.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: load
spec:
  selector:
    matchLabels: {app: load}
  template:
    metadata:
      labels: {app: load}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: holdfast.local/local-volume-provisioner:dev # for its shell
          command: [sh, -c, "while [ -e /switch/busy ]; do :; done; exec sleep infinity"]
          resources:
            requests: {cpu: 50m}
            limits: {cpu: 100m}
          volumeMounts:
            - {name: switch, mountPath: /switch}
      volumes:
        - name: switch
          hostPath: {path: "${DIR}"}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: load
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: load}
  maxReplicas: 2
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 20}
