# For "promtool test rules".
rule_files: [rules.yaml]
tests:
  # Only "cache" passes 90 %, after 5 minutes. A full claim has an alert of its own.
  - interval: 1m
    input_series:
      - series: holdfast_volume_used_bytes{namespace="shop",pod="web",volume="cache",source="emptyDir",method="walk"}
        values: 50x4 95x10
      - series: holdfast_volume_capacity_bytes{namespace="shop",pod="web",volume="cache",source="emptyDir",method="walk"}
        values: 100x15
      - series: holdfast_volume_used_bytes{namespace="shop",pod="web",volume="tmp",source="emptyDir",method="walk"}
        values: 95x15
      - series: holdfast_volume_capacity_bytes{namespace="shop",pod="web",volume="tmp",source="emptyDir",method="walk"}
        values: 1000x15
      - series: holdfast_volume_used_bytes{namespace="shop",pod="web",volume="data",source="persistentVolumeClaim",method="walk"}
        values: 100x15
      - series: holdfast_volume_capacity_bytes{namespace="shop",pod="web",volume="data",source="persistentVolumeClaim",method="walk"}
        values: 100x15
    alert_rule_test:
      - {alertname: EmptyDirAlmostFull, eval_time: 6m}
      - alertname: EmptyDirAlmostFull
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: web, volume: cache}
            exp_annotations:
              summary: An emptyDir has used more than 90 % of its limit. At the limit, its pod is evicted or its writes fail.
              description: Raise the sizeLimit of volume cache of pod shop/web, or delete files in it.
