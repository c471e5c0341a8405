# A site behind Traefik (../ingress/traefik.yaml), with a certificate from issuer.yaml.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: site
  annotations:
    cert-manager.io/cluster-issuer: private-ca
spec:
  tls:
    - hosts: [site.example.com]
      secretName: site-tls
  rules:
    - host: site.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: site, port: {number: 80}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: site
spec:
  selector:
    matchLabels: {app: site}
  template:
    metadata:
      labels: {app: site}
    spec:
      containers:
        - name: site
          image: holdfast.local/demo:latest
          imagePullPolicy: Never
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
  name: site
spec:
  selector: {app: site}
  ports:
    - {port: 80, targetPort: 8080}
