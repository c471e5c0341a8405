# A static pod on a whole disk and an image file.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], storageClassName: local-disks, resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: drafts}
spec: {accessModes: [ReadWriteOnce], storageClassName: images, resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes}
spec:
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [pause]
    volumeMounts: [{name: data, mountPath: /data}, {name: drafts, mountPath: /drafts}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: notes}}
  - {name: drafts, persistentVolumeClaim: {claimName: drafts}}
