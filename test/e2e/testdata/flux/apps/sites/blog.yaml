apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: blog}
spec:
  interval: 10m
  chart:
    spec:
      chart: site
      version: 1.0.0
      sourceRef: {kind: HelmRepository, name: charts, namespace: flux-system}
  driftDetection: {mode: enabled}
  values: {port: 8001, title: "blog at ${SITE}", address: "${HOST_ADDRESS}"}
