---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: postgres
          image: postgres:15
          env:
            - {name: POSTGRES_PASSWORD, value: change-me}
            - {name: PGDATA, value: /var/lib/postgresql/data/pgdata} # the server must own it, but root owns the volume
          securityContext: # optional, unless the node has the hardened profile
            runAsNonRoot: true
            runAsUser: 999
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: db}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  ports: [{port: 5432}]
