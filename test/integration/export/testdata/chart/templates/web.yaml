apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [serve]
        env:
        - {name: GREETING, value: {{ .Values.greeting | quote }}}
        - {name: AUDIENCE, value: {{ .Values.audience | quote }}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
