apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  strategy: {type: Recreate} # two servers must not open the same files
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      enableServiceLinks: false
      containers:
        - name: db
          image: postgres:15 # the image that wrote the data
          env:
            - name: POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: env, key: DB_PASSWORD}}
          readinessProbe: # healthcheck
            exec: {command: [pg_isready, -U, postgres]}
            timeoutSeconds: 10
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql/data}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: db}}
        - {name: shm, emptyDir: {medium: Memory, sizeLimit: 256Mi}} # shm_size
---
# The host name "db".
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  selector: {app: db}
  ports: [{port: 5432}]
