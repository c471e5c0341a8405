# A pod that stores its data in a dynamically provisioned volume.
#
#   holdfast kubectl exec notes-NODE -- /demo write /data/note "still here"
#   holdfast kubectl get pvc notes
#   holdfast disks
#
# The data outlives the pod, reboots, and this file. To delete it, remove the file
# and then the claim: holdfast kubectl delete pvc notes
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: notes
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 64Mi
---
apiVersion: v1
kind: Pod
metadata:
  name: notes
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
        claimName: notes
