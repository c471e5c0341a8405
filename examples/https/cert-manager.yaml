# cert-manager from its Helm chart. Copy this file into the manifest directory:
# a HelmChart has no effect if it is applied with kubectl.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: cert-manager
  namespace: kube-system
spec:
  chart: oci://quay.io/jetstack/charts/cert-manager
  version: v1.21.3
  targetNamespace: cert-manager
  createNamespace: true
  valuesContent: |
    crds:
      enabled: true
    # One replica needs no leader election. Without a surge, an update does not keep two running.
    extraArgs: [--leader-elect=false]
    strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
    cainjector:
      extraArgs: [--leader-elect=false]
      strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
