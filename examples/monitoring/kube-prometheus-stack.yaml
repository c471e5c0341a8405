# Prometheus, Alertmanager, Grafana and node-exporter for a standalone node; see docs/watch/prometheus.md.
apiVersion: v1
kind: Namespace
metadata:
  name: monitoring
  # node-exporter uses the host's network and files, which the hardened profile would otherwise forbid.
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: monitoring
spec:
  repo: https://prometheus-community.github.io/helm-charts
  chart: kube-prometheus-stack
  version: 88.5.3
  targetNamespace: monitoring
  createNamespace: true
  valuesContent: |
    # The node does not run these as pods, so Prometheus would find no targets for them.
    coreDns: {enabled: false}
    kubeControllerManager: {enabled: false}
    kubeEtcd: {enabled: false}
    kubeProxy: {enabled: false}
    kubeScheduler: {enabled: false}

    # node-exporter may not read the mounts of pods, and those in /var/log would repeat the root disk.
    # If the node has another --root-dir, write that in place of var/lib/holdfast.
    prometheus-node-exporter:
      extraArgs:
        - --collector.filesystem.mount-points-exclude=^/(dev|proc|sys|run/(containerd|credentials|holdfast)|var/lib/(docker|holdfast|kubelet)/.+|var/log/(pods|containers))($|/)

    # Without a claim, Prometheus loses its data whenever its pod is replaced.
    prometheus:
      prometheusSpec:
        storageSpec:
          volumeClaimTemplate:
            spec:
              accessModes: [ReadWriteOnce]
              resources: {requests: {storage: 10Gi}}
