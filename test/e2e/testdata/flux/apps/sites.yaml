apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: sites, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./apps/sites
  interval: 10m
  retryInterval: 5s
  prune: true
  targetNamespace: home
  dependsOn: [{name: db}]
  postBuild: {substituteFrom: [{kind: ConfigMap, name: settings}]}
