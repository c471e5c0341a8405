# A directory volume and its claim.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: directory
  finalizers: [external-provisioner.volume.kubernetes.io/finalizer]
  annotations: {pv.kubernetes.io/provisioned-by: directory.holdfast.dev, holdfast.dev/node-id: abcdef}
spec:
  local: {path: /var/lib/holdfast/volumes/directory/data}
  persistentVolumeReclaimPolicy: Delete
  storageClassName: local-path
  claimRef: {namespace: shop, name: db, uid: db, resourceVersion: "7"}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [edge]}]}]}}
status: {phase: Bound}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: db
  namespace: shop
  annotations: {pv.kubernetes.io/bind-completed: "yes", volume.kubernetes.io/selected-node: edge, owner: ann}
spec: {storageClassName: local-path, volumeName: directory}
---
# A hostPath volume without node affinity, and a claim without a class.
apiVersion: v1
kind: PersistentVolume
metadata: {name: manual}
spec:
  hostPath: {path: /srv/photos}
  persistentVolumeReclaimPolicy: Recycle
  claimRef: {namespace: shop, name: photos, uid: photos}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: photos, namespace: shop}, spec: {volumeName: manual}}
---
# A disk that is retained for a deleted claim, whose successor must not get it.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: released
  annotations: {pv.kubernetes.io/provisioned-by: local-volume-provisioner-edge, holdfast.dev/identity: '{"serial":"1"}'}
spec:
  local: {path: /mnt/disks/a}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: shop, name: logs, uid: deleted}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: logs, namespace: shop}, spec: {storageClassName: disks}}
---
# Not exported: a disk that is being wiped, a free one, and an ephemeral volume.
apiVersion: v1
kind: PersistentVolume
metadata: {name: wiping}
spec: {local: {path: /mnt/disks/b}, persistentVolumeReclaimPolicy: Delete, claimRef: {namespace: shop, name: old, uid: deleted}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: free, annotations: {pv.kubernetes.io/provisioned-by: local-volume-provisioner-edge}}
spec: {local: {path: /mnt/disks/c}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: ephemeral}
spec: {local: {path: /scratch}, persistentVolumeReclaimPolicy: Delete, claimRef: {namespace: shop, name: scratch, uid: scratch}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: scratch, namespace: shop, ownerReferences: [{apiVersion: v1, kind: Pod, name: web, uid: web, controller: true}]}
spec: {volumeName: ephemeral}
---
# A claim whose volume is gone waits, rather than getting an empty one.
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: lost, namespace: shop}, spec: {storageClassName: disks, volumeName: gone}}
