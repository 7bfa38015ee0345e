# For `promtool test rules`, which test_alerts.py runs: each alert fires by its fault, and is silent for what only looks like it.
# A series has a value a minute: 1x3 is 1 1 1 1, and 5-1x3 is 5 4 3 2.
rule_files: [../../../statefulset/prometheus-rules.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster with a restart of each node, and a queue that is worked on now and then
    interval: 1m
    input_series:
      - {series: 'corndogs_ready{job="c",instance="1"}', values: '1x20 0x2 1x100'}
      - {series: 'corndogs_ready{job="c",instance="2"}', values: '1x25 stale _x2 1x100'}
      - {series: 'corndogs_ready{job="c",instance="3"}', values: '1x31 0x1 1x100'}
      - {series: 'corndogs_raft_voters{job="c",instance="1"}', values: '3x120'}
      - {series: 'corndogs_state_differs{job="c",instance="1",peer="2"}', values: '0x120'}
      - {series: 'corndogs_disk_size_bytes{job="c",instance="1"}', values: '1000x120'}
      - {series: 'corndogs_disk_free_bytes{job="c",instance="1"}', values: '400-0.5x120'}
      - {series: 'corndogs_disk_size_bytes{job="c",instance="2"}', values: '1000x120'}
      - {series: 'corndogs_disk_free_bytes{job="c",instance="2"}', values: '1000-4x120'}
      - {series: 'corndogs_log_fsync_seconds_bucket{job="c",instance="1",le="0.01"}', values: '0+100x120'}
      - {series: 'corndogs_log_fsync_seconds_bucket{job="c",instance="1",le="+Inf"}', values: '0+100x120'}
      - {series: 'corndogs_certificate_end_timestamp_seconds{job="c",instance="1",of="peers"}', values: '9000000x120'}
      - {series: 'corndogs_last_backup_timestamp_seconds{job="c",instance="1"}', values: '0x120'}
      - {series: 'corndogs_backup_failures{job="c",instance="1"}', values: '0x120'}
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="mail"}', values: '0 60 1900x3 0x120'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="mail",condition="waiting"}', values: '3x120'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="mail",condition="dead"}', values: '7x120'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="mail",event="claimed"}', values: '0x8 5 0x8 5 0x8 5x120'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="mail",event="dead"}', values: '0x120'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 2h, exp_samples: []}
      - expr: queue:corndogs_queue_recent_events:rate{event="claimed"}
        eval_time: 1h
        exp_samples: [{labels: 'queue:corndogs_queue_recent_events:rate{job="c",queue="mail",event="claimed"}', value: 0.016666666666666666}]

  - name: one node is lost, then another, then all of them for hours
    interval: 1m
    input_series:
      - {series: 'corndogs_ready{job="c",instance="1"}', values: '1x39 0x19 stale'}
      - {series: 'corndogs_ready{job="c",instance="2"}', values: '1x39 stale'}
      - {series: 'corndogs_ready{job="c",instance="3"}', values: '1x10 stale'}
      - {series: 'corndogs_ready{job="other",instance="4"}', values: '1x600'}
      - {series: 'corndogs_raft_voters{job="c",instance="1"}', values: '3x59 stale'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsNodeNotReady",alertstate="firing",job="c",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 50m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsNoQuorum",alertstate="firing",job="c",severity="critical"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8h
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsNoQuorum",alertstate="firing",job="c",severity="critical"}', value: 1}]

  - name: two nodes see that the third has another state
    interval: 1m
    input_series:
      - {series: 'corndogs_state_differs{job="c",instance="1",peer="3"}', values: '0x5 1x20'}
      - {series: 'corndogs_state_differs{job="c",instance="2",peer="3"}', values: '0x5 1x20'}
      - {series: 'corndogs_state_differs{job="c",instance="2",peer="1"}', values: '0x25'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsStatesDiffer",alertstate="firing",job="c",severity="critical"}', value: 1}]

  - name: replication stalls for one scrape, and an explicit retention outgrows the archive
    interval: 1m
    input_series:
      - {series: 'corndogs_peer_replication_stalled{job="c",instance="1",peer="2"}', values: '0x30'}
      - {series: 'corndogs_peer_replication_stalled{job="c",instance="1",peer="3"}', values: '0x5 1 0x23'}
      - {series: 'corndogs_archive_retention_at_risk{job="c",instance="1"}', values: '0 1x2 0x10 1x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsReplicationStalled",alertstate="firing",job="c",peer="3",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsRetentionAtRisk",alertstate="firing",job="c",severity="warning"}', value: 1}]

  - name: a value is repaired before the first scrape, and another is lost later
    interval: 1m
    input_series:
      - {series: 'corndogs_repaired_values_total{job="c",instance="1"}', values: '1x150'}
      - {series: 'corndogs_lost_values_total{job="c",instance="1"}', values: '0x69 1x80'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsValuesDamaged",alertstate="firing",instance="1",job="c",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 75m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsValuesLost",alertstate="firing",instance="1",job="c",severity="critical"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 140m, exp_samples: []}

  - name: records are evicted, and later rejected, while the archive is trimmed
    interval: 1m
    input_series:
      - {series: 'corndogs_history_evicted_total{job="c",instance="1",kind="archive"}', values: '0+9x30'}
      - {series: 'corndogs_history_evicted_total{job="c",instance="1",kind="records"}', values: '0x5 3x24'}
      - {series: 'corndogs_record_writes_rejected_total{job="c",instance="2"}', values: '0x19 1x10'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsRecordsEvicted",alertstate="firing",job="c",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsRecordsRejected",alertstate="firing",job="c",severity="warning"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: anonymous requests are denied throughout, and an application for five minutes
    interval: 1m
    input_series:
      - {series: 'corndogs_call_failures_total{job="c",instance="1",method="SubmitTask",code="UNAUTHENTICATED"}', values: '0+60x30'}
      - {series: 'corndogs_lockout_denials_total{job="c",instance="1"}', values: '0x9 9+9x4 45x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsCallerLockedOut",alertstate="firing",job="c",severity="critical"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: []}

  - name: a disk stalls for one scrape
    interval: 1m
    input_series:
      - {series: 'corndogs_disk_stalled{job="c",instance="1"}', values: '0x5 1 0x23'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsDiskStalled",alertstate="firing",instance="1",job="c",severity="warning"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: a disk fills up, and another one is slow
    interval: 1m
    input_series:
      - {series: 'corndogs_disk_size_bytes{job="c",instance="1"}', values: '1000x120'}
      - {series: 'corndogs_disk_free_bytes{job="c",instance="1"}', values: '800-5x120'}
      - {series: 'corndogs_log_fsync_seconds_bucket{job="c",instance="2",le="0.1"}', values: '0+10x120'}
      - {series: 'corndogs_log_fsync_seconds_bucket{job="c",instance="2",le="0.25"}', values: '0+100x120'}
      - {series: 'corndogs_log_fsync_seconds_bucket{job="c",instance="2",le="+Inf"}', values: '0+100x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 75m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsDiskFillsUp",alertstate="firing",instance="1",job="c",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsSlowSyncs",alertstate="firing",instance="2",job="c",severity="warning"}', value: 1}

  - name: a disk stops filling because submits are rejected, with short breaks
    interval: 1m
    input_series:
      - {series: 'corndogs_disk_rejects_submits{job="c",instance="1"}', values: '0x9 1x119 0 0 1x7 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 131m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsDiskRejectsSubmits",alertstate="firing",instance="1",job="c",severity="critical"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 146m, exp_samples: []}

  - name: memory is almost full for ten minutes
    interval: 1m
    input_series:
      - {series: 'corndogs_memory_rejects_submits{job="c",instance="1"}', values: '0x9 1x9 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsMemoryRejectsSubmits",alertstate="firing",instance="1",job="c",severity="critical"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 26m, exp_samples: []}

  - name: the time is a month ahead of the only node's clock, and another node's clock was just set right
    interval: 1m
    input_series:
      - {series: 'corndogs_clock_wall_ahead_seconds{job="c",instance="1"}', values: '-2592000x20'}
      - {series: 'corndogs_clock_wall_ahead_seconds{job="d",instance="2"}', values: '0.3x5 100 40 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsClockIsWrong",alertstate="firing",instance="1",job="c",severity="warning"}', value: 1}]

  - name: two nodes cannot download an issuer's keys
    interval: 1m
    input_series:
      - {series: 'corndogs_issuer_keys_stale{job="c",instance="1"}', values: '0x4 1x5 0x10'}
      - {series: 'corndogs_issuer_keys_stale{job="c",instance="2"}', values: '0x6 1x3 0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsIssuerKeysStale",alertstate="firing",job="c",severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: a reload fails briefly on one node, and permanently on another
    interval: 1m
    input_series:
      - {series: 'corndogs_config_reload_failed{job="c",instance="1",file="/access/rules.toml"}', values: '1x12 0x10'}
      - {series: 'corndogs_config_reload_failed{job="c",instance="2",file="/tls/client/tls.crt"}', values: '0x6 1x2 0x12'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsConfigReloadFailed",alertstate="firing",file="/access/rules.toml",job="c",severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: "queues: one is alone, one has a long task, one is paused, in one tasks died until somebody requeued them"
    interval: 1m
    input_series:
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="alone"}', values: '1700+60x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="alone",condition="waiting"}', values: '3x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="alone",condition="in_flight"}', values: '0x60'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="alone",event="claimed"}', values: '0x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="long",condition="waiting"}', values: '3x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="long",condition="in_flight"}', values: '1x60'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="long",event="claimed"}', values: '0x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="paused",condition="waiting"}', values: '3x60'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="paused",event="claimed"}', values: '0x60'}
      - {series: 'corndogs_queue_paused{job="c",instance="1",queue="paused"}', values: '1x60'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="sick",condition="dead"}', values: '0x4 2x20 0x60'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="sick",event="dead"}', values: '0x4 2x4 0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsDeadTasksGrow",alertstate="firing",job="c",queue="sick",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsNobodyClaims",alertstate="firing",job="c",queue="alone",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsOldBacklog",alertstate="firing",job="c",queue="alone",severity="warning"}', value: 1}
      - expr: ALERTS{alertstate="firing",queue="sick"}
        eval_time: 30m
        exp_samples: []

  - name: "relays: one of two is gone, the only one restarts, and a backlog is gone after four minutes"
    interval: 1m
    input_series:
      - {series: 'corndogs_relay_reaches{job="shop",instance="1",peer="postgres"}', values: '1x10 stale'}
      - {series: 'corndogs_relay_reaches{job="shop",instance="2",peer="postgres"}', values: '1x20 stale _x2 1x10 0x2 1x30'}
      - {series: 'corndogs_relay_lag_seconds{job="shop",instance="2"}', values: '0x20 stale _x2 180 240 0x40'}
      - {series: 'corndogs_relay_refused_rows{job="shop",instance="2"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: "relays: two lag and have refused rows until somebody acts, one can't reach its database, and one is gone for hours"
    interval: 1m
    input_series:
      - {series: 'corndogs_relay_lag_seconds{job="shop",instance="1"}', values: '0+60x20 0x20'}
      - {series: 'corndogs_relay_lag_seconds{job="shop",instance="2"}', values: '0+60x20 0x20'}
      - {series: 'corndogs_relay_refused_rows{job="shop",instance="1"}', values: '0x5 2x15 0x20'}
      - {series: 'corndogs_relay_refused_rows{job="shop",instance="2"}', values: '0x5 2x15 0x20'}
      - {series: 'corndogs_relay_reaches{job="cut",instance="3",peer="postgres"}', values: '1x20 0x20 1x600'}
      - {series: 'corndogs_relay_reaches{job="cut",instance="3",peer="corndogs"}', values: '1x600'}
      - {series: 'corndogs_relay_reaches{job="gone",instance="4",peer="postgres"}', values: '1x60 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsRelayLags",alertstate="firing",job="shop",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsRelayRefusedRows",alertstate="firing",job="shop",severity="warning"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsNoRelay",alertstate="firing",job="cut",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8h
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsNoRelay",alertstate="firing",job="gone",severity="warning"}', value: 1}]

  - name: "schedules: one dies until it is fixed, one retries indefinitely, and one recovers at its next tick"
    interval: 1m
    input_series:
      - {series: 'corndogs_schedule_failed_tasks{job="c",instance="1",schedule="dies"}', values: '1x20 0x20'}
      - {series: 'corndogs_schedule_failed_tasks{job="c",instance="2",schedule="dies"}', values: '1x20 0x20'}
      - {series: 'corndogs_schedule_failed_tasks{job="c",instance="1",schedule="retries"}', values: '0x40'}
      - {series: 'corndogs_schedule_failed_attempts{job="c",instance="1",schedule="retries"}', values: '0+1x40'}
      - {series: 'corndogs_schedule_failed_tasks{job="c",instance="1",schedule="recovers"}', values: '0x8 1x5 0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsScheduleFails",alertstate="firing",job="c",schedule="dies",severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples: [{labels: 'ALERTS{alertname="CorndogsScheduleFails",alertstate="firing",job="c",schedule="retries",severity="warning"}', value: 1}]

  - name: "acceptable waits: a queue or stage fires only beyond its own, and a limit exempts only its own stage"
    interval: 1m
    input_series:
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="export"}', values: '9000+60x30'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="export",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="export",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_queue_wait_exceeded{job="c",instance="1",queue="export"}', values: '0x30'}
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="codes"}', values: '120+60x30'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="codes",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="codes",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_queue_wait_exceeded{job="c",instance="1",queue="codes"}', values: '1x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="docs",state="review"}', values: '9000+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="docs",state="review",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="docs",state="review",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_wait_exceeded{job="c",instance="1",queue="docs",state="review"}', values: '0x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="docs",state="scan"}', values: '120+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="docs",state="scan",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="docs",state="scan",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_wait_exceeded{job="c",instance="1",queue="docs",state="scan"}', values: '1x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="docs",state="enrich"}', values: '0+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="docs",state="enrich",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="docs",state="enrich",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_held_up{job="c",instance="1",queue="docs",state="enrich"}', values: '1x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsNobodyClaims",alertstate="firing",job="c",queue="codes",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsNobodyClaims",alertstate="firing",job="c",queue="docs",state="scan",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsOldBacklog",alertstate="firing",job="c",queue="codes",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsOldBacklog",alertstate="firing",job="c",queue="docs",state="scan",severity="warning"}', value: 1}

  - name: "a pipeline: only the stopped stage fires, and not those that work, rest, are paused or run a long task"
    interval: 1m
    input_series:
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="orders"}', values: '9000+60x30'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="orders",condition="waiting"}', values: '15x30'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="orders",event="claimed"}', values: '50x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="orders",state="new"}', values: '1x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="new",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="orders",state="new",event="claimed"}', values: '50x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="orders",state="paid"}', values: '1700+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="paid",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="orders",state="paid",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="orders",state="render"}', values: '0+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="render",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="render",condition="in_flight"}', values: '1x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="orders",state="render",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="orders",state="packed"}', values: '9000+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="packed",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="orders",state="packed",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_wait_intended{job="c",instance="1",queue="orders",state="packed",reason="paused"}', values: '1x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="orders",state="shipped"}', values: '9000+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="orders",state="shipped",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="orders",state="shipped",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_wait_intended{job="c",instance="1",queue="orders",state="shipped",reason="resting"}', values: '1x30'}
      # A long task of another stage holds this queue's concurrency limit.
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="videos",condition="in_flight"}', values: '1x30'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="videos",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="videos",state="new"}', values: '0+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="videos",state="new",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="videos",state="new",event="claimed"}', values: '0x30'}
      # Only approvals wait in this idle queue.
      - {series: 'corndogs_queue_waiting_seconds{job="c",instance="1",queue="loans"}', values: '9000+60x30'}
      - {series: 'corndogs_queue_tasks{job="c",instance="1",queue="loans",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_queue_recent_events{job="c",instance="1",queue="loans",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_waiting_seconds{job="c",instance="1",queue="loans",state="review"}', values: '9000+60x30'}
      - {series: 'corndogs_stage_tasks{job="c",instance="1",queue="loans",state="review",condition="waiting"}', values: '3x30'}
      - {series: 'corndogs_stage_recent_events{job="c",instance="1",queue="loans",state="review",event="claimed"}', values: '0x30'}
      - {series: 'corndogs_stage_wait_intended{job="c",instance="1",queue="loans",state="review",reason="resting"}', values: '1x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsNobodyClaims",alertstate="firing",job="c",queue="orders",state="paid",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsOldBacklog",alertstate="firing",job="c",queue="orders",state="paid",severity="warning"}', value: 1}
