# A first application: copy this file into the manifest directory.
#
#   holdfast status
#   curl localhost:8000
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
spec:
  selector:
    matchLabels: {app: hello}
  template:
    metadata:
      labels: {app: hello}
    spec:
      containers:
        - name: hello
          image: holdfast.local/demo:latest
          imagePullPolicy: IfNotPresent
          args: [serve]
          securityContext: # optional, unless the node has the hardened profile
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
apiVersion: v1
kind: Service
metadata:
  name: hello
spec:
  type: LoadBalancer # served on the host's addresses
  selector: {app: hello}
  ports:
    - {port: 8000, targetPort: 8080}
