# Each project has its own namespace, so that each can have a "db".
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
# The named volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db, namespace: shop}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
