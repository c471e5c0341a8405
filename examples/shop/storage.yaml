# Each project has its own namespace, so that each can have a "db".
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  # The hardened profile would otherwise forbid the bind mount, the published port, and containers that start as root.
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
# The named volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db, namespace: shop}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
