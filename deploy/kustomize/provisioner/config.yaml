# Not a generated ConfigMap: the provisioner reloads it, and a new name would
# restart the pods and interrupt their cleanings.
apiVersion: v1
kind: ConfigMap
metadata:
  name: local-static-provisioner-config
  namespace: default
data:
  storageClassMap: |
    local-disks:
      hostDir: /mnt/disks
      mountDir: /mnt/disks
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-disks
provisioner: kubernetes.io/no-provisioner
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
