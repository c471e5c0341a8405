{{- $rule := .Values.prometheusRule | default dict }}
{{- if $rule.enabled }}
{{- if not .Values.serviceMonitor.enabled }}
{{- fail "prometheusRule.enabled needs serviceMonitor.enabled, because the rules select the series of that ServiceMonitor" }}
{{- end }}
{{- $series := printf "namespace=%q,service=%q" .Release.Namespace (include "provisioner.fullname" .) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "provisioner.fullname" . }}
  namespace: {{ .Values.serviceMonitor.namespace | default .Release.Namespace }}
  labels: {{- mergeOverwrite (include "provisioner.labels" . | fromYaml) ($rule.additionalLabels | default dict) | toYaml | nindent 4 }}
spec:
  groups:
    - name: {{ include "provisioner.fullname" . }}
      # The aggregations drop the pod's labels, so that a restart of the provisioner does not rename an alert.
      rules:
        - alert: LocalVolumeDiskMissing
          expr: max by (class, persistentvolume) (holdfast_provisioner_disk_missing{ {{- $series -}} })
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: The disk of a PersistentVolume is dead, missing or replaced.
            description: Run "kubectl describe pv {{`{{ $labels.persistentvolume }}`}}" for the cause and the remedy.
        - alert: LocalVolumeFailed
          expr: >-
            max by (class, persistentvolume, condition) (holdfast_provisioner_volume_condition{ {{- $series -}}
            ,condition=~"Volume(ReadOnly|Vanished|Unidentified|Stale|Shrunk|SyncFailed)"})
            unless on (persistentvolume) holdfast_provisioner_disk_missing{ {{- $series -}} }
            unless on (persistentvolume) holdfast_provisioner_wipe_pending{ {{- $series -}} }
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: A PersistentVolume accepts no writes, or does not lead to its data.
            description: Run "kubectl describe pv {{`{{ $labels.persistentvolume }}`}}" for the cause and the remedy.
        - alert: LocalVolumeWipeStuck
          expr: >-
            max by (class, persistentvolume) (holdfast_provisioner_wipe_pending{ {{- $series -}} })
            unless on (persistentvolume) holdfast_provisioner_disk_missing{ {{- $series -}} }
          for: {{ $rule.wipeDuration | default "6h" }}
          labels: {severity: warning}
          annotations:
            summary: A released PersistentVolume has not been wiped.
            description: Run "kubectl describe pv {{`{{ $labels.persistentvolume }}`}}" for the progress or the cause.
{{- end }}
