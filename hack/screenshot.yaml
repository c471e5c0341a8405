# What hack/screenshot runs beside the examples.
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
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: photos}
spec:
  selector: {app: photos}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: photos}
spec:
  rules:
    - host: photos.example.com
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: photos, port: {number: 80}}}}]
