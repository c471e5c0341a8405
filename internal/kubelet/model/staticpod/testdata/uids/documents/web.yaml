apiVersion: v1
kind: Pod
metadata:
  name: web
  labels: {app: web}
spec:
  containers:
    - name: web
      image: holdfast.local/demo:latest
      args: [serve, --addr, ":8080"]
      ports: [{containerPort: 8080, hostPort: 80}]
      readinessProbe: {httpGet: {path: /, port: 8080}}
