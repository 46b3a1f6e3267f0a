# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy, busy cluster raises nothing, although its nodes are scraped at different moments
    interval: 1m
    input_series:
      - {series: 'up{job="ostraka", instance="a"}', values: 1x30}
      - {series: 'ostraka_replica_leader{job="ostraka", instance="a", shard="1"}', values: 1x30}
      - {series: 'ostraka_replica_leader{job="ostraka", instance="b", shard="1"}', values: 0x30}
      - {series: 'ostraka_replica_applied_index{job="ostraka", instance="a", shard="1"}', values: 90000+100000x30}
      - {series: 'ostraka_replica_applied_index{job="ostraka", instance="b", shard="1"}', values: 0+100000x30}
      - {series: 'ostraka_memory_bytes{job="ostraka", instance="a"}', values: 900x30}
      - {series: 'ostraka_memory_limit_bytes{job="ostraka", instance="a"}', values: 0x30}
      - {series: 'ostraka_memory_bytes{job="ostraka-cache", instance="c"}', values: 900x30}
      - {series: 'ostraka_memory_limit_bytes{job="ostraka-cache", instance="c"}', values: 1000x30}
      - {series: 'ostraka_evicted_keys_total{job="ostraka-cache", instance="d"}', values: 0+10x30}
      - {series: 'ostraka_tls_certificate_expiry_timestamp_seconds{job="ostraka", instance="a"}', values: 9000000x30}
      - {series: 'ostraka_backup_lag_seconds{job="ostraka-backup"}', values: 5x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: each fault raises its alert
    interval: 1m
    input_series:
      - {series: 'up{job="ostraka", instance="a"}', values: 1x30}
      - {series: 'up{job="ostraka", instance="c"}', values: 0x30}
      - {series: 'ostraka_replica_leader{job="ostraka", instance="a", shard="1"}', values: 0x30}
      - {series: 'ostraka_replica_applied_index{job="ostraka", instance="a", shard="2"}', values: 0+100x30}
      - {series: 'ostraka_replica_applied_index{job="ostraka", instance="b", shard="2"}', values: 0x30}
      - {series: 'ostraka_memory_bytes{job="ostraka", instance="a"}', values: 900x30}
      - {series: 'ostraka_memory_limit_bytes{job="ostraka", instance="a"}', values: 1000x30}
      - {series: 'ostraka_tls_certificate_expiry_timestamp_seconds{job="ostraka", instance="a"}', values: 600000x30}
      - {series: 'ostraka_backup_lag_seconds{job="ostraka-backup"}', values: 0+60x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="OstrakaNodeDown"}', value: 1}
          - {labels: '{alertname="OstrakaShardWithoutLeader"}', value: 1}
          - {labels: '{alertname="OstrakaReplicaBehind"}', value: 1}
          - {labels: '{alertname="OstrakaMemoryHigh"}', value: 1}
          - {labels: '{alertname="OstrakaCertificateExpiresSoon"}', value: 1}
          - {labels: '{alertname="OstrakaBackupLagging"}', value: 1}
