apiVersion: v1
kind: Namespace
metadata:
  name: home
  labels: {pod-security.kubernetes.io/enforce: restricted}
