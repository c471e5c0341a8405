# What hack/screenshot runs beside examples/hello.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: photos}
spec:
  selector: {matchLabels: {app: photos}}
  template:
    metadata: {labels: {app: photos}}
    spec:
      containers:
        - {name: photos, image: "holdfast.local/demo:latest", imagePullPolicy: IfNotPresent, args: [serve], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: photos}
spec:
  selector: {app: photos}
  ports: [{port: 80, targetPort: 8080}]
