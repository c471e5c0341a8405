# For "promtool test rules". The release's Service is default/own.
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - series: holdfast_provisioner_disk_missing{namespace="default",service="own",class="nvme",persistentvolume="dead"}
        values: 1x400
      - series: holdfast_provisioner_wipe_pending{namespace="default",service="own",class="nvme",persistentvolume="dead"}
        values: 1x400
      - series: holdfast_provisioner_disk_missing{namespace="default",service="own",class="nvme",persistentvolume="returned"}
        values: 1x3 stale
      - series: holdfast_provisioner_disk_missing{namespace="default",service="other",class="hdd",persistentvolume="of-another-release"}
        values: 1x400
      - series: holdfast_provisioner_volume_condition{namespace="default",service="own",class="nvme",persistentvolume="failed",condition="VolumeReadOnly"}
        values: 1x300 stale
      - series: holdfast_provisioner_volume_condition{namespace="default",service="own",class="nvme",persistentvolume="dead",condition="VolumeVanished"}
        values: 1x300 stale
      - series: holdfast_provisioner_volume_condition{namespace="default",service="own",class="nvme",persistentvolume="slow",condition="VolumeUnidentified"}
        values: 1x300 stale
      - series: holdfast_provisioner_volume_condition{namespace="default",service="own",class="nvme",persistentvolume="larger",condition="VolumeGrown"}
        values: 1x300 stale
      # The provisioner restarts during this wipe.
      - series: holdfast_provisioner_wipe_pending{namespace="default",service="own",pod="a",class="nvme",persistentvolume="stuck"}
        values: 1x100 stale
      - series: holdfast_provisioner_wipe_pending{namespace="default",service="own",pod="b",class="nvme",persistentvolume="stuck"}
        values: _x100 1x300
      - series: holdfast_provisioner_wipe_pending{namespace="default",service="own",class="nvme",persistentvolume="slow"}
        values: 1x300 stale
    alert_rule_test:
      - {alertname: LocalVolumeDiskMissing, eval_time: 3m}
      - alertname: LocalVolumeDiskMissing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, class: nvme, persistentvolume: dead}
            exp_annotations:
              summary: The disk of a PersistentVolume is dead, missing or replaced.
              description: Run "kubectl describe pv dead" for the cause and the remedy.
      - {alertname: LocalVolumeFailed, eval_time: 3m}
      - alertname: LocalVolumeFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, class: nvme, persistentvolume: failed, condition: VolumeReadOnly}
            exp_annotations:
              summary: A PersistentVolume accepts no writes, or does not lead to its data.
              description: Run "kubectl describe pv failed" for the cause and the remedy.
      - {alertname: LocalVolumeWipeStuck, eval_time: 5h}
      - alertname: LocalVolumeWipeStuck
        eval_time: 6h5m
        exp_alerts:
          - exp_labels: {severity: warning, class: nvme, persistentvolume: stuck}
            exp_annotations:
              summary: A released PersistentVolume has not been wiped.
              description: Run "kubectl describe pv stuck" for the progress or the cause.
