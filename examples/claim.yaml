# A pod that stores its data in a host directory, through a PersistentVolumeClaim.
#
#   holdfast kubectl get pv,pvc
#   holdfast kubectl exec ledger-NODE -- /demo write /data/note "still here"
#   holdfast kubectl exec ledger-NODE -- /demo cat /data/note
#
# Delete this file and put it back: the note is still there. The directory outlives
# the pod, the claim and "holdfast uninstall"; remove it yourself. If the node runs
# in a container, mount the directory with -v, or it is erased with that container.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: ledger
spec:
  capacity:
    storage: 1Gi
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: ""
  claimRef: # reserves this volume for that claim
    namespace: default
    name: ledger
  hostPath:
    path: /srv/holdfast-example
    type: DirectoryOrCreate
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: ledger
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: ""
  volumeName: ledger
  resources:
    requests:
      storage: 1Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: ledger
spec:
  containers:
    - name: app
      image: holdfast.local/demo:latest
      args: [sleep, forever]
      volumeMounts:
        - name: data
          mountPath: /data
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: ledger
