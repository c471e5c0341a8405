{{- $rule := .Values.prometheusRule | default dict }}
{{- if $rule.enabled }}
{{- if not .Values.serviceMonitor.enabled }}
{{- fail "prometheusRule.enabled needs serviceMonitor.enabled, because the rules select the series of that ServiceMonitor" }}
{{- end }}
{{- $name := include "metrics.fullname" . }}
{{- $series := printf "namespace=%q,service=%q" (include "metrics.namespace" .) $name }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ include "metrics.namespace" . }}
  labels: {{- mergeOverwrite (include "metrics.labels" . | fromYaml) ($rule.additionalLabels | default dict) | toYaml | nindent 4 }}
spec:
  groups:
    - name: {{ $name }}
      rules:
        - alert: MetricsServerHasNoSamples
          expr: absent(metrics_server_storage_points{ {{- $series }},type="node"} > 0)
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: No replica of the metrics server has metrics, so autoscalers do not scale.
            description: Run "kubectl top nodes" for the cause.
        - alert: MetricsServerScrapeFailing
          expr: max by (node) (metrics_server_node_scrape_status{ {{- $series }},state="Failing"})
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: The metrics server cannot scrape a node that is ready.
            description: Run "kubectl get nodescrapes {{`{{ $labels.node }}`}} -o wide" for the cause and the remedy.
        {{- if .Values.serviceMonitor.storageTokenSecret }}
        {{- /* In these series, the label namespace is that of the claim. */}}
        {{- $volumes := printf "{service=%q}" $name }}
        - alert: PersistentVolumeClaimAlmostFull
          expr: >-
            min by (namespace, persistentvolumeclaim) (
            metrics_server_volume_available_bytes{{ $volumes }} / metrics_server_volume_capacity_bytes{{ $volumes }} < 0.1
            or metrics_server_volume_inodes_free{{ $volumes }} / metrics_server_volume_inodes{{ $volumes }} < 0.1)
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: A claim has less than a tenth of its space or inodes left.
            description: Expand claim {{`{{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }}`}}, or delete files in it.
        {{- end }}
{{- end }}
