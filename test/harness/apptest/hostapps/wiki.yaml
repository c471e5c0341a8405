# A wiki mounts a part of a hostPath PersistentVolume on the disk.
apiVersion: v1
kind: PersistentVolume
metadata: {name: wiki}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], capacity: {storage: 10Mi}, hostPath: {path: /HOST/disk/wiki}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: wiki}
spec: {storageClassName: "", volumeName: wiki, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  selector: {matchLabels: {app: wiki}}
  template:
    metadata:
      labels: {app: wiki}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 110h]
        volumeMounts:
        - {name: pages, mountPath: /data/pages, subPath: pages}
      volumes:
      - {name: pages, persistentVolumeClaim: {claimName: wiki}}
