apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: db, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./apps/db
  interval: 10m
  retryInterval: 5s
  prune: true
  targetNamespace: home
  wait: true
