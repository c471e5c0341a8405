# A database has a claim, and writes its dumps to the host.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: database}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata:
      labels: {app: database}
      annotations: {backup.holdfast.dev/dumps: consistent}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 111h]
        volumeMounts:
        - {name: tables, mountPath: /data/tables, subPath: pgdata}
        - {name: dumps, mountPath: /data/dumps}
      volumes:
      - {name: tables, persistentVolumeClaim: {claimName: database}}
      - {name: dumps, hostPath: {path: /HOST/dumps, type: DirectoryOrCreate}}
