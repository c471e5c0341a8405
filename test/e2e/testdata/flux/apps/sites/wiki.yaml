apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: wiki}
spec:
  interval: 10m
  chart:
    spec:
      chart: ./charts/site
      sourceRef: {kind: GitRepository, name: flux-system, namespace: flux-system}
  values: {port: 8002, title: "wiki at ${SITE}"}
