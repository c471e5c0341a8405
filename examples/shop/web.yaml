apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  strategy: {type: Recreate} # two pods cannot have the same hostPort
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
    spec:
      enableServiceLinks: false # otherwise the Service "db" sets DB_PORT=tcp://...
      containers:
        - name: web
          image: shop:1
          env:
            - {name: DB_HOST, value: db}
            - name: DB_PASSWORD
              valueFrom: {secretKeyRef: {name: env, key: DB_PASSWORD}}
            - name: TITLE
              valueFrom: {secretKeyRef: {name: env, key: TITLE}}
          ports:
            - {containerPort: 8080, hostPort: 8103, hostIP: 127.0.0.1} # 127.0.0.1:8103:8080
          readinessProbe:
            httpGet: {path: /, port: 8080}
            timeoutSeconds: 10
          volumeMounts:
            - {name: uploads, mountPath: /uploads}
            - {name: config, mountPath: /etc/shop.conf, subPath: shop.conf}
      volumes:
        - {name: uploads, hostPath: {path: /srv/shop/uploads, type: Directory}} # the bind mount
        - {name: config, configMap: {name: web}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  selector: {app: web}
  ports: [{port: 8080}]
---
# ../acme/traefik.yaml serves this name over HTTPS.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop}
spec:
  rules:
    - host: shop.example.com
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 8080}}}}
