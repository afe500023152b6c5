# Unit tests of the alert rules, for `promtool test rules`. Series have a sample each minute. Each
# test demands that nothing has fired up to one minute, and that one alert fires in the next.
rule_files: [../../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: up{job="pinion", instance="a"}
        values: 1x4 0x9
      - series: up{job="pinion", instance="b"}
        values: 1x14
    promql_expr_test:
      - expr: &has_fired count_over_time(ALERTS{alertstate="firing"}[2h])
        eval_time: 5m
        exp_samples: []
      - expr: &firing count by (alertname, instance, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionStoreDown", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_core_up{job="pinion", instance="a", core="1"}
        values: 1 0 1 1 1 0x9
      - series: pinion_core_failed{job="pinion", instance="a", core="1"}
        values: 0x14
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionCoreStopped", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_regions_without_leader{job="pinion", instance="a"}
        values: 0 3 0 0 0 3x9
      - series: pinion_scheduler_regions_without_leader{job="pinion", instance="a"}
        values: 0x14
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionRegionsWithoutLeader", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_regions_without_leader{job="pinion", instance="a"}
        values: 0x14
      - series: pinion_scheduler_regions_without_leader{job="pinion", instance="a"}
        values: 0x4 2x90
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionRegionsWithoutLeader", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_scheduler_reachable{job="pinion", instance="a"}
        values: 0x14
      - series: pinion_scheduler_reachable{job="pinion", instance="b"}
        values: 1x4 0x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionNoScheduler", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_stores_down{job="pinion", instance="a"}
        values: 0x4 2x90
      - series: pinion_stores_down{job="pinion", instance="b"}
        values: 0x4 2x90
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionStoresSilent", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_regions_with_missing_voters{job="pinion", instance="a"}
        values: 0x4 2x4 0x9
      - series: pinion_regions_with_few_voters{job="pinion", instance="a"}
        values: 0x9 2x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="PinionVotersMissing", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_scheduler_regions_with_defects{job="pinion", instance="a"}
        values: 0x4 2x29 0x39
      - series: pinion_scheduler_regions_with_defects{job="pinion", instance="b"}
        values: 0x34 2x39
    promql_expr_test:
      - expr: *has_fired
        eval_time: 64m
        exp_samples: []
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - labels: '{alertname="PinionPlacementDefects", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_regions_with_damaged_files{job="pinion", instance="a"}
        values: 0x4 1 1 0x9
      - series: pinion_regions_that_wait_for_all_voters{job="pinion", instance="a"}
        values: 0x6 1x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="PinionReplicasDamaged", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_set_aside_files{job="pinion", instance="a", core="0"}
        values: 0x4 3x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="PinionFilesSetAside", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_shortages{job="pinion", instance="a"}
        values: 0x4 2x90
    promql_expr_test:
      - expr: *has_fired
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="PinionShortage", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_file_losses_total{job="pinion", instance="a", core="1"}
        values: 0x4 1x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="PinionFilesLost", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_disk_full{job="pinion", instance="a", core="1"}
        values: 0x4 1x9
    promql_expr_test:
      - expr: *has_fired
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="PinionDiskFull", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_quota_size_bytes{job="pinion", instance="a", quota="shop"}
        values: 100x40
      - series: pinion_quota_used_bytes{job="pinion", instance="a", quota="shop"}
        values: 90x4 95x19 101x15
    promql_expr_test:
      - expr: *has_fired
        eval_time: 19m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="PinionQuotaAlmostExceeded"}'
            value: 1
      - expr: *firing
        eval_time: 26m
        exp_samples:
          - labels: '{alertname="PinionQuotaExceeded"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_disk_available_bytes{job="pinion", instance="a"}
        values: 1000-1x90
      - series: pinion_disk_available_bytes{job="pinion", instance="b"}
        values: 9000-1x90
    promql_expr_test:
      - expr: *has_fired
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - labels: '{alertname="PinionDiskAlmostFull", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_write_pressure{job="pinion", instance="a", core="1"}
        values: 1x4 1.5x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="PinionWritesDelayed", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_cpu_throttled_seconds_total{job="pinion", instance="a"}
        values: 0x9 60+60x30
      - series: pinion_cpu_throttled_seconds_total{job="pinion", instance="b"}
        values: 0+1x40
    promql_expr_test:
      - expr: *has_fired
        eval_time: 24m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="PinionCpuThrottled", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_stage_seconds_bucket{instance="a", stage="log_write", le="0.05"}
        values: 0+50x20
      - series: pinion_stage_seconds_bucket{instance="a", stage="log_write", le="0.5"}
        values: 0+100x20
      - series: pinion_stage_seconds_bucket{instance="a", stage="log_write", le="+Inf"}
        values: 0+100x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionSlowLogWrites", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_calls_refused_total{job="pinion", instance="a", reason="server_busy"}
        values: 0+6000x20
      - series: pinion_calls_refused_total{job="pinion", instance="b", reason="not_leader"}
        values: 0+6000x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - labels: '{alertname="PinionCallsRefused", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_scheduler_unmet_rules{job="pinion", instance="a"}
        values: 0 1 0 0 0 1x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="PinionRulesUnmet", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_scheduler_lacks_regions{job="pinion", instance="a"}
        values: 0 1 0 0 0 1x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="PinionRegionsUnreported", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_certificate_expiry_seconds{job="pinion", instance="a", certificate="store"}
        values: 2592060-60x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="PinionCertificateExpires", instance="a"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_store_fault{job="pinion", instance="a", cause="unreachable"}
        values: 0 1 0 0 0 1x9
      - series: pinion_store_fault{job="pinion", instance="a", cause="behind"}
        values: 1x14
    promql_expr_test:
      - expr: *has_fired
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PinionStoreFaulty", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_store_fault{job="pinion", instance="a", cause="behind"}
        values: 0 1 0 1x14
    promql_expr_test:
      - expr: *has_fired
        eval_time: 12m
        exp_samples: []
      - expr: *firing
        eval_time: 13m
        exp_samples:
          - labels: '{alertname="PinionStoreBehind", instance="a", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_txn_aborts_total{job="pinion", instance="a", cause="write_conflict"}
        values: 0+6000x20
      - series: pinion_txn_commits_total{job="pinion", instance="a"}
        values: 0+6000x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - labels: '{alertname="PinionTransactionsConflict", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_txn_seconds_bucket{job="pinion", instance="a", le="1"}
        values: 0+50x20
      - series: pinion_txn_seconds_bucket{job="pinion", instance="a", le="2"}
        values: 0+100x20
      - series: pinion_txn_seconds_bucket{job="pinion", instance="a", le="+Inf"}
        values: 0+100x20
      - series: pinion_txn_aborts_total{job="pinion", instance="a", cause="condition"}
        values: 0+6000x20
      - series: pinion_txn_commits_total{job="pinion", instance="a"}
        values: 0+100x20
    promql_expr_test:
      - expr: *has_fired
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - labels: '{alertname="PinionSlowTransactions", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_gc_retention_seconds{job="pinion", instance="a"}
        values: 600x30
      - series: pinion_gc_holder_age_seconds{job="pinion", instance="a", kind="barrier", owner="dump"}
        values: 21200+60x30
      - series: pinion_gc_safe_point_age_seconds{job="pinion", instance="a"}
        values: 21200+60x30
    promql_expr_test:
      - expr: *has_fired
        eval_time: 21m
        exp_samples: []
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - labels: '{alertname="PinionGarbageCollectionHeld", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_gc_retention_seconds{job="pinion", instance="a"}
        values: 600x30
      - series: pinion_gc_safe_point_age_seconds{job="pinion", instance="a"}
        values: 4100+60x30
    promql_expr_test:
      - expr: *has_fired
        eval_time: 16m
        exp_samples: []
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - labels: '{alertname="PinionGarbageCollectionStuck", job="pinion"}'
            value: 1
  - interval: 1m
    input_series:
      - series: pinion_backup_age_seconds{job="pinion", instance="a"}
        values: 172700+60x10
    promql_expr_test:
      - expr: *has_fired
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="PinionBackupOld", job="pinion"}'
            value: 1
