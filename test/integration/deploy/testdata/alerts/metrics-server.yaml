# For "promtool test rules". The release's Service is default/own.
rule_files: [rules.yaml]
tests:
  # One replica never has samples. The other loses them after 20 minutes, and both are gone after 40.
  - interval: 1m
    input_series:
      - series: metrics_server_storage_points{namespace="default",service="own",pod="a",type="node"}
        values: 0x40 stale
      - series: metrics_server_storage_points{namespace="default",service="own",pod="b",type="node"}
        values: 3x19 0x20 stale
    alert_rule_test:
      - {alertname: MetricsServerHasNoSamples, eval_time: 22m}
      - alertname: MetricsServerHasNoSamples
        eval_time: 26m
        exp_alerts: &noSamples
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No replica of the metrics server has metrics, so autoscalers do not scale.
              description: Run "kubectl top nodes" for the cause.
      - {alertname: MetricsServerHasNoSamples, eval_time: 50m, exp_alerts: *noSamples}

  - interval: 1m
    input_series:
      - series: metrics_server_node_scrape_status{namespace="default",service="own",node="broken",state="Failing",reason="Timeout"}
        values: 1x4 stale
      - series: metrics_server_node_scrape_status{namespace="default",service="own",node="broken",state="Failing",reason="UnknownCA"}
        values: _x5 1x15
      - series: metrics_server_node_scrape_status{namespace="default",service="own",node="not-ready",state="Waiting",reason="Timeout"}
        values: 1x20
    alert_rule_test:
      - {alertname: MetricsServerScrapeFailing, eval_time: 9m}
      - alertname: MetricsServerScrapeFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, node: broken}
            exp_annotations:
              summary: The metrics server cannot scrape a node that is ready.
              description: Run "kubectl get nodescrapes broken -o wide" for the cause and the remedy.

  - interval: 1m
    input_series:
      - series: metrics_server_volume_capacity_bytes{service="own",namespace="shop",persistentvolumeclaim="db"}
        values: 1000x40
      - series: metrics_server_volume_available_bytes{service="own",namespace="shop",persistentvolumeclaim="db"}
        values: 200-5x40
      # btrfs has no fixed number of inodes.
      - series: metrics_server_volume_inodes{service="own",namespace="shop",persistentvolumeclaim="db"}
        values: 0x40
      - series: metrics_server_volume_inodes_free{service="own",namespace="shop",persistentvolumeclaim="db"}
        values: 0x40
      - series: metrics_server_volume_inodes{service="own",namespace="mail",persistentvolumeclaim="spool"}
        values: 1000x40
      - series: metrics_server_volume_inodes_free{service="own",namespace="mail",persistentvolumeclaim="spool"}
        values: 500x20 5x19
    alert_rule_test:
      - {alertname: PersistentVolumeClaimAlmostFull, eval_time: 25m}
      - alertname: PersistentVolumeClaimAlmostFull
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, persistentvolumeclaim: db}
            exp_annotations:
              summary: A claim has less than a tenth of its space or inodes left.
              description: Expand claim shop/db, or delete files in it.
          - exp_labels: {severity: warning, namespace: mail, persistentvolumeclaim: spool}
            exp_annotations:
              summary: A claim has less than a tenth of its space or inodes left.
              description: Expand claim mail/spool, or delete files in it.
