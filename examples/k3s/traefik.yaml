# Traefik under the name that it has in k3s, on ports 80 and 443 of the host.
# Copy this file into the manifest directory, in place of ingress/traefik.yaml.
#
# It serves Ingress, IngressRoute and Middleware objects, and a HelmChartConfig
# kube-system/traefik configures it. As in k3s, the Gateway API's CRDs are
# installed, and these values in that HelmChartConfig make Traefik serve it:
#
#   providers: {kubernetesGateway: {enabled: true}}
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: traefik
  namespace: kube-system
spec:
  repo: https://traefik.github.io/charts
  chart: traefik
  # Later versions of the chart lack the Gateway API's CRDs. On a new node, those
  # then need a file of their own. Helm never upgrades a chart's CRDs.
  version: 40.1.0
  valuesContent: |
    priorityClassName: system-cluster-critical
    global:
      checkNewVersion: false
    service:
      spec:
        ipFamilyPolicy: PreferDualStack
