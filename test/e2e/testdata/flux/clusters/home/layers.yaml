apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: flux-system}
data:
  HOST_ADDRESS: 198.51.100.2
  REGISTRY: 198.51.100.1:5000
  SITE: home
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: infrastructure, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./infrastructure
  interval: 10m
  retryInterval: 5s
  prune: true
  wait: true
  postBuild: {substituteFrom: [{kind: ConfigMap, name: settings}]}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: apps, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./apps
  interval: 10m
  retryInterval: 5s
  prune: true
  dependsOn: [{name: infrastructure}]
