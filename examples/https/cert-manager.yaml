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
