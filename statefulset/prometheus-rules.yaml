# Rules for Prometheus, to be named in its rule_files; docs/alerts.md explains them. render.sh writes this file.
groups:
  - name: corndogs
    rules:
      - record: queue:corndogs_queue_waiting_seconds:max
        expr: max by (namespace, job, queue) (corndogs_queue_waiting_seconds)
      - record: queue:corndogs_queue_recent_events:rate
        expr: max by (namespace, job, queue, event) (corndogs_queue_recent_events) / 300
      - record: instance:corndogs_log_fsync_seconds:p99
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, le) (rate(corndogs_log_fsync_seconds_bucket[10m])))

      - alert: CorndogsNoQuorum
        expr: |-
          group by (namespace, job) (max_over_time(corndogs_ready[1d]))
          unless group by (namespace, job) (corndogs_ready == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No node of {{ $labels.job }} serves.
          runbook: >-
            Every call fails, and nothing is lost. Start the missing nodes: more than half of them must run. `curl NODE:8080/readyz` says what a running node
            waits for. Without more than half of the volumes, go on from what is left.
      - alert: CorndogsNodeNotReady
        expr: |-
          max by (namespace, job) (corndogs_raft_voters)
          - count by (namespace, job) (corndogs_ready == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the nodes of {{ $labels.job }} do not serve."
          runbook: >-
            The others serve, but may not stand the loss of one more. `corndogs cluster status` names the node; its log and `/readyz` say what it needs:
            a restart, space on its disk, or `corndogs cluster replace-node`.
      - alert: CorndogsReplicationStalled
        expr: max by (namespace, job, peer) (max_over_time(corndogs_peer_replication_stalled[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Replication to node {{ $labels.peer }} of {{ $labels.job }} has stalled.
          runbook: >-
            The leader restarts replication automatically. Do not restart another node until `corndogs cluster status` reports that all voters are caught up.
            If the alert persists, check the log and the disk of the lagging node.
      - alert: CorndogsStatesDiffer
        expr: max by (namespace, job) (corndogs_state_differs) > 0
        labels:
          severity: critical
        annotations:
          summary: The nodes of {{ $labels.job }} hold different states.
          runbook: >-
            A disk or memory has changed data. The node that is wrong serves nothing and says so in its log; `corndogs cluster status` names it. Replace it with
            `corndogs cluster replace-node`, and don't trust its machine.
      - alert: CorndogsDiskFillsUp
        expr: |-
          predict_linear(corndogs_disk_free_bytes[1h], 14400) < 0
          and corndogs_disk_free_bytes < corndogs_disk_size_bytes / 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within {{ 14400 | humanizeDuration }}.
          runbook: >-
            A node with a full disk refuses writes. Grow the volume; or let workers catch up, purge dead tasks, and reduce `--max-archive` or an explicit
            retention.
      - alert: CorndogsRetentionAtRisk
        expr: max by (namespace, job) (corndogs_archive_retention_at_risk) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An explicit retention makes the archive of {{ $labels.job }} outgrow its size limit.
          runbook: >-
            Tasks with an explicit retention are never deleted early, so they can fill the disk. `corndogs overview` names the largest queue and the
            projected size. Shorten the retention, or grow the volume and raise `--max-archive`.
      - alert: CorndogsSlowSyncs
        expr: instance:corndogs_log_fsync_seconds:p99 > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow: 1 % of the log's syncs take over {{ $value | humanizeDuration }}."
          runbook: >-
            Each change waits for the disks of more than half of the nodes. Look for others who use this disk, and for the volume's limits of operations a second.
            If it is the leader's, `corndogs cluster transfer-leader` helps at once.
      - alert: CorndogsClockIsWrong
        expr: abs(corndogs_clock_wall_ahead_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of {{ $labels.instance }} and the time of its cluster are {{ $value | humanizeDuration }} apart.
          runbook: >-
            Delayed tasks and schedules go by the cluster's time, and run early or late. `corndogs cluster status` says whose clock is wrong: set it right. If
            the cluster's time is wrong, `corndogs cluster set-clock` then takes the right one.
      - alert: CorndogsCertificateEnds
        expr: min by (namespace, job, of) (corndogs_certificate_end_timestamp_seconds) - time() < 1209600
        labels:
          severity: warning
        annotations:
          summary: The certificate that {{ $labels.job }} shows to {{ $labels.of }} ends in {{ $value | humanizeDuration }}.
          runbook: >-
            After that, nobody can connect. Renew the secret or the files; the nodes use them without a restart. If the chart made the certificate, `helm upgrade` renews it.
      - alert: CorndogsBackupIsOld
        expr: |-
          time() - max by (namespace, job) (corndogs_last_backup_timestamp_seconds) > 108000
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has had no backup for {{ $value | humanizeDuration }}."
          runbook: >-
            Nothing has reported a newer one: see whether the job that runs `corndogs backup` still runs. `corndogs cluster status` shows the last backup and
            who made it.
      - alert: CorndogsBackupFails
        expr: max by (namespace, job) (corndogs_backup_failures) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} backups of {{ $labels.job }} have failed since the last good one."
          runbook: >-
            `corndogs cluster status` says why the last one failed: mostly the place is full, can't be reached, or refuses the credentials. The next good
            backup ends this alert.

      - alert: CorndogsOldBacklog
        expr: queue:corndogs_queue_waiting_seconds:max > 1800
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tasks in the queue {{ $labels.queue }} have waited for {{ $value | humanizeDuration }}.
          runbook: >-
            `corndogs overview` says why, as does the dashboard: workers are too few, slower than before or gone, or the queue is paused or limited. Add
            workers, or raise the limit.
      - alert: CorndogsNobodyClaims
        expr: |-
          max by (namespace, job, queue) (corndogs_queue_tasks{condition="waiting"}) > 0
          and max by (namespace, job, queue) (corndogs_queue_recent_events{event="claimed"}) == 0
          unless max by (namespace, job, queue) (corndogs_queue_tasks{condition="in_flight"}) > 0
          unless max by (namespace, job, queue) (corndogs_queue_paused) == 1
          unless max by (namespace, job, queue) (corndogs_queue_held_up) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} tasks wait in the queue {{ $labels.queue }}, and nobody claims them."
          runbook: >-
            The queue's workers are gone, can't connect, or may not work on it; or the queue's name is a typo. `corndogs workers` shows who was there last;
            a node's log and `corndogs audit` show who was refused.
      - alert: CorndogsDeadTasksGrow
        expr: |-
          max by (namespace, job, queue) (max_over_time(corndogs_queue_recent_events{event="dead"}[30m])) > 0
          and max by (namespace, job, queue) (corndogs_queue_tasks{condition="dead"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "In the queue {{ $labels.queue }}, {{ $value }} tasks died within five minutes: all their attempts failed."
          runbook: >-
            `corndogs dead causes` says why they died. Once a cause is gone, `corndogs dead requeue --cause TEXT` lets its tasks run again, and
            `corndogs dead purge` gives them up. Either ends this alert.

      - alert: CorndogsRelayLags
        expr: max by (namespace, job) (corndogs_relay_lag_seconds) > 300
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Rows in the outbox of {{ $labels.job }} have waited for {{ $value | humanizeDuration }}.
          runbook: >-
            Their tasks don't exist yet, and nothing is lost. The relay's log says what holds it up: the database or the server is away, or a queue is
            full. If it says nothing, rows come faster than it moves them: start another relay.
      - alert: CorndogsNoRelay
        expr: |-
          group by (namespace, job) (max_over_time(corndogs_relay_reaches[1d]))
          unless group by (namespace, job) (corndogs_relay_reaches{peer="postgres"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No relay of {{ $labels.job }} reads the outbox.
          runbook: >-
            Programs go on writing rows, which wait in the table. Start a relay; if it ends at once, its log says what is missing. If it runs, its log says
            why it can't reach the database.
      - alert: CorndogsRelayRefusedRows
        expr: max by (namespace, job) (corndogs_relay_refused_rows) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} rows in the outbox of {{ $labels.job }} were refused."
          runbook: >-
            They make no tasks until somebody acts. `SELECT uuid, refused FROM corndogs_outbox WHERE refused IS NOT NULL` says why. Mend the rows or the
            relay's rights, and set `refused` to `NULL`; or delete them. Either ends this alert.
