# Like alerts.test.yaml, for faults that take days. Evaluating all rules every minute would be slow.
rule_files: [../../../statefulset/prometheus-rules.yaml]
evaluation_interval: 10m
tests:
  - name: a certificate ends, and backups first fail and then stop
    interval: 10m
    input_series:
      - {series: 'corndogs_certificate_end_timestamp_seconds{job="c",instance="1",of="peers"}', values: '9000000x240'}
      - {series: 'corndogs_certificate_end_timestamp_seconds{job="c",instance="2",of="clients"}', values: '1245600x240'}
      - {series: 'corndogs_last_backup_timestamp_seconds{job="c",instance="1"}', values: '0x240'}
      - {series: 'corndogs_backup_failures{job="c",instance="1"}', values: '0x60 2x5 0x240'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10h30m
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsBackupFails",alertstate="firing",job="c",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsCertificateEnds",alertstate="firing",job="c",of="clients",severity="warning"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 31h
        exp_samples:
          - {labels: 'ALERTS{alertname="CorndogsBackupIsOld",alertstate="firing",job="c",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="CorndogsCertificateEnds",alertstate="firing",job="c",of="clients",severity="warning"}', value: 1}
