# Alerts on the metrics of Holdfast's kubelet, for the Prometheus Operator; see docs/watch/prometheus.md.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-kubelet
  namespace: monitoring
  labels: {release: monitoring} # the name of kube-prometheus-stack's Helm release
spec:
  groups:
    - name: holdfast-kubelet
      rules:
        # The capacity of an emptyDir is its sizeLimit, or the size of its filesystem if that is less.
        - alert: EmptyDirAlmostFull
          expr: >-
            max by (namespace, pod, volume) (
            holdfast_volume_used_bytes{source="emptyDir"} / holdfast_volume_capacity_bytes{source="emptyDir"}) > 0.9
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: An emptyDir has used more than 90 % of its limit. At the limit, its pod is evicted or its writes fail.
            description: Raise the sizeLimit of volume {{ $labels.volume }} of pod {{ $labels.namespace }}/{{ $labels.pod }}, or delete files in it.
