# A pod with all three probes.
#
#   holdfast kubectl get pod probed-NODE                              # READY 0/1
#   holdfast kubectl describe pod probed-NODE                         # which probe fails, and why
#   holdfast kubectl exec probed-NODE -- /demo write /state/ready yes # READY 1/1 a second later
#
# startupProbe delays the other two until it has succeeded once; readinessProbe
# decides whether the pod is Ready; livenessProbe restarts the container.
apiVersion: v1
kind: Pod
metadata:
  name: probed
spec:
  containers:
    - name: app
      image: holdfast.local/demo:latest
      args: [serve, --addr, ":9000"]
      ports:
        - name: web
          containerPort: 9000
      startupProbe:
        httpGet:
          path: /healthz
          port: web
        periodSeconds: 1
        failureThreshold: 30
      readinessProbe:
        exec:
          command: [/demo, cat, /state/ready]
        periodSeconds: 1
        failureThreshold: 2
      livenessProbe:
        tcpSocket:
          port: web
        periodSeconds: 5
      volumeMounts:
        - name: state
          mountPath: /state
  volumes:
    - name: state
      emptyDir: {}
