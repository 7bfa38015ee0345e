{{/*
Recording and alerting rules, in the format of a Prometheus rule file. [[ ]] is converted to double braces, which Prometheus expands.

Task statistics are identical on every node, so `max` selects one of them. A node that is down has no metrics, so rules about missing
nodes use the metrics of the other nodes, or those of the last day. A queue with per-stage metrics is judged only by those.
*/}}
{{- define "corndogs.alerts" -}}
{{- with .Values.prometheusRule.thresholds -}}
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
          summary: No node of [[ $labels.job ]] is ready.
          runbook: >-
            All writes fail, but no data is lost. Start the missing nodes: a majority must be running and able to store log entries. `corndogs cluster status` and
            `curl NODE:8080/readyz` report what a running node is waiting for. If no majority of the volumes survives, recover the cluster from the remaining data.
      - alert: CorndogsNodeNotReady
        expr: |-
          max by (namespace, job) (corndogs_raft_voters)
          - count by (namespace, job) (corndogs_ready == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "[[ $value ]] of the nodes of [[ $labels.job ]] are not ready."
          runbook: >-
            The cluster is available, but may not survive another node failure. `corndogs cluster status` identifies the node. Its log and `/readyz` show
            whether it needs a restart or disk space. A node that lost its volume rejoins automatically with `--auto-replace`, the chart's default, once
            all other voters are healthy; otherwise, run `corndogs cluster replace-node`.
      - alert: CorndogsReplicationStalled
        expr: max by (namespace, job, peer) (max_over_time(corndogs_peer_replication_stalled[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Replication to node [[ $labels.peer ]] of [[ $labels.job ]] has stalled.
          runbook: >-
            The leader restarts replication automatically. Do not restart another node until `corndogs cluster status` reports that all voters are caught up.
            If the alert persists, check the log and the disk of the lagging node.
      - alert: CorndogsDiskStalled
        expr: max_over_time(corndogs_disk_stalled[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The disk of [[ $labels.instance ]] has stalled.
          runbook: >-
            A read, write or sync in the data directory is not completing. The other nodes take over if they have a quorum, and the node recovers
            when its disk does. Check the volume and the kernel log, and do not restart another node. If the volume is lost, replace the node.
      - alert: CorndogsStatesDiffer
        expr: max by (namespace, job) (corndogs_state_differs) > 0
        labels:
          severity: critical
        annotations:
          summary: The nodes of [[ $labels.job ]] have diverged.
          runbook: >-
            A disk or memory fault has corrupted data. The affected node stops serving and logs the reason; `corndogs cluster status` identifies it. Restart it
            with an empty volume, and treat its hardware as suspect. Without `--auto-replace`, the chart's default, also run `corndogs cluster replace-node`.
      - alert: CorndogsDiskFillsUp
        expr: |-
          predict_linear(corndogs_disk_free_bytes[1h], {{ int64 .diskFullSeconds }}) < 0
          and corndogs_disk_free_bytes < corndogs_disk_size_bytes / 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of [[ $labels.instance ]] will be full within [[ {{ int64 .diskFullSeconds }} | humanizeDuration ]].
          runbook: >-
            A node with a full disk rejects writes. Expand the volume, or free space: let workers catch up, purge dead tasks, and reduce `--max-archive` or an explicit
            retention.
      - alert: CorndogsDiskRejectsSubmits
        expr: max_over_time(corndogs_disk_rejects_submits[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "[[ $labels.instance ]] is rejecting submits, because its disk is almost full."
          runbook: >-
            Workers can still finish tasks, unless the disk is completely full. Expand the volume, or free space: let workers catch up, or purge tasks.
            The node accepts submits again automatically, and this alert resolves five minutes later.
      - alert: CorndogsMemoryRejectsSubmits
        expr: max_over_time(corndogs_memory_rejects_submits[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "[[ $labels.instance ]] is rejecting submits, because keys, states, queues or runs have almost filled its memory."
          runbook: >-
            Workers can still finish tasks. `corndogs overview` shows what uses the memory. Let workers catch up, purge tasks, remove the setting that
            creates the keys, or give the nodes more memory. The node accepts submits again automatically, and this alert resolves five minutes later.
      - alert: CorndogsRetentionAtRisk
        expr: max by (namespace, job) (corndogs_archive_retention_at_risk) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The archive of [[ $labels.job ]] will exceed its size limit because of an explicit retention.
          runbook: >-
            Tasks with an explicit retention are never deleted early, so they can fill the disk. `corndogs overview` shows the largest queue and the
            projected size. Shorten the retention, or expand the volume and raise `--max-archive`.
      - alert: CorndogsValuesDamaged
        expr: corndogs_damaged_values > 0 or (corndogs_repaired_values_total > 0 unless corndogs_repaired_values_total == corndogs_repaired_values_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: "[[ $labels.instance ]] has found corrupt payloads on its disk."
          runbook: >-
            The node repairs them automatically, which can require all other nodes to be running. Check its log and its disk.
      - alert: CorndogsValuesLost
        expr: corndogs_lost_values_total > 0 unless corndogs_lost_values_total == corndogs_lost_values_total offset 1h
        labels:
          severity: critical
        annotations:
          summary: "[[ $labels.instance ]] has given up corrupt payloads of which no copy exists."
          runbook: >-
            Search the node's log for `data loss`. Affected live tasks are in the dead-letter queue.
      - alert: CorndogsRecordsEvicted
        expr: sum by (namespace, job) (increase(corndogs_history_evicted_total{kind="records"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Records of [[ $labels.job ]], such as Celery results, are deleted before they expire.
          runbook: >-
            `corndogs overview` names the namespace. Shorten its time to live (Celery's `result_expires`), store fewer results, or raise `--max-results`.
      - alert: CorndogsRecordsRejected
        expr: sum by (namespace, job) (increase(corndogs_record_writes_rejected_total[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A namespace of records in [[ $labels.job ]] is full, and rejects writes.
          runbook: >-
            Celery tasks wait to store their results. `corndogs overview` names the namespace. Raise `--max-results`, or delete records.
      - alert: CorndogsCallerLockedOut
        expr: sum by (namespace, job) (increase(corndogs_lockout_denials_total[6m])) > 0
        labels:
          severity: critical
        annotations:
          summary: An application is locked out of [[ $labels.job ]].
          runbook: >-
            An application that used to submit or claim tasks is being denied. `corndogs overview` names the caller and the cause, and `corndogs audit` shows its address.
            Restore its token or role in the access file, or give it the new token. If the revocation was intended, stop the application.
      - alert: CorndogsIssuerKeysStale
        expr: max by (namespace, job) (corndogs_issuer_keys_stale) > 0
        labels:
          severity: warning
        annotations:
          summary: A node of [[ $labels.job ]] cannot download the signing keys of a JWT issuer.
          runbook: >-
            The node uses its stored keys for 24 hours after the last successful download, and then rejects that issuer's JWTs.
            `corndogs overview` and the node's log name the issuer and the cause.
            Check that the provider is running, and check its certificate, the proxy and the token file.
      - alert: CorndogsSlowSyncs
        expr: instance:corndogs_log_fsync_seconds:p99 > {{ .syncSeconds }}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of [[ $labels.instance ]] is slow: p99 log fsync latency is [[ $value | humanizeDuration ]]."
          runbook: >-
            Every write waits for the disks of a majority of the nodes. Check for other workloads on this disk, and check the volume's IOPS limit.
            If the node is the leader, `corndogs cluster transfer-leader` helps immediately.
      - alert: CorndogsClockIsWrong
        expr: abs(corndogs_clock_wall_ahead_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of [[ $labels.instance ]] differs from cluster time by [[ $value | humanizeDuration ]].
          runbook: >-
            Delayed tasks and schedules use cluster time, so they may run early or late. `corndogs cluster status` shows which clock is wrong; correct it.
            If cluster time is wrong, then run `corndogs cluster set-clock` to adopt the corrected time.
      - alert: CorndogsCertificateEnds
        expr: min by (namespace, job, of) (corndogs_certificate_end_timestamp_seconds) - time() < {{ int64 .certificateSeconds }}
        labels:
          severity: warning
        annotations:
          summary: The certificate that [[ $labels.job ]] presents to [[ $labels.of ]] expires in [[ $value | humanizeDuration ]].
          runbook: >-
            Connections fail after it expires. Renew the secret or the files; the nodes reload them without a restart. If the chart generated the
            certificate, `helm upgrade` renews it.
      - alert: CorndogsConfigReloadFailed
        expr: max by (namespace, job, file) (corndogs_config_reload_failed) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node of [[ $labels.job ]] cannot reload [[ $labels.file ]].
          runbook: >-
            A token file that is missing or invalid grants nothing, and so does a missing or empty access file, key set or client CA. In all other cases,
            the node still uses the file's previous content. Its log shows the error. Fix the file or its secret, or remove its name from the access
            file, before any node restarts.
      - alert: CorndogsBackupIsOld
        expr: |-
          time() - max by (namespace, job) (corndogs_last_backup_timestamp_seconds) > {{ int64 .backupSeconds }}
          {{- if or $.Values.backup.to $.Values.backup.volumeClaim }}
          {{- $nodes := printf "namespace=%q,pod=~%q" $.Release.Namespace (printf "%s-[0-9]+" (include "corndogs.fullname" $)) }}
          or {{ int64 .backupSeconds }} * group by (namespace, job) (max_over_time(corndogs_ready{ {{- $nodes -}} }[1h] offset {{ int64 .backupSeconds }}s))
          unless group by (namespace, job) (corndogs_last_backup_timestamp_seconds)
          {{- end }}
        labels:
          severity: warning
        annotations:
          summary: "[[ $labels.job ]] has had no backup for [[ $value | humanizeDuration ]]."
          runbook: >-
            No newer backup has been reported. Check that the job that runs `corndogs backup` is still running. `corndogs cluster status` shows the last
            backup and who created it.
      - alert: CorndogsBackupFails
        expr: max by (namespace, job) (corndogs_backup_failures) > 0
        labels:
          severity: warning
        annotations:
          summary: "[[ $value ]] backups of [[ $labels.job ]] have failed since the last successful one."
          runbook: >-
            `corndogs cluster status` shows why the last backup failed. Usually the backup location is full, is unreachable, or rejects the credentials.
            The next successful backup resolves this alert.

      - alert: CorndogsOldBacklog
        expr: |-
          (
            (
              queue:corndogs_queue_waiting_seconds:max > {{ int64 .waitingSeconds }}
              unless on (namespace, job, queue) corndogs_queue_wait_exceeded == 0
              or queue:corndogs_queue_waiting_seconds:max
              and on (namespace, job, queue) corndogs_queue_wait_exceeded == 1
            )
            unless on (namespace, job, queue) corndogs_stage_waiting_seconds
          ) or (
            (
              max by (namespace, job, queue, state) (corndogs_stage_waiting_seconds) > {{ int64 .waitingSeconds }}
              unless on (namespace, job, queue, state) corndogs_stage_wait_exceeded == 0
              or max by (namespace, job, queue, state) (corndogs_stage_waiting_seconds)
              and on (namespace, job, queue, state) corndogs_stage_wait_exceeded == 1
            )
            unless on (namespace, job, queue, state) corndogs_stage_wait_intended
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tasks in queue [[ $labels.queue ]][[ with $labels.state ]] (stage [[ . ]])[[ end ]] have been waiting for [[ $value | humanizeDuration ]].
          runbook: >-
            `corndogs overview` and the dashboard show the cause: too few workers, slower workers, no workers, a paused queue, or a rate or concurrency
            limit. Add workers, or raise the limit.
      - alert: CorndogsNobodyClaims
        expr: |-
          (
            (
              max by (namespace, job, queue) (corndogs_queue_tasks{condition="waiting"}) > 0
              and max by (namespace, job, queue) (corndogs_queue_recent_events{event="claimed"}) == 0
              unless max by (namespace, job, queue) (corndogs_queue_tasks{condition="in_flight"}) > 0
              unless on (namespace, job, queue) corndogs_stage_waiting_seconds
              unless on (namespace, job, queue) corndogs_queue_wait_exceeded == 0
              unless on (namespace, job, queue) corndogs_stage_held_up == 1
            ) or (
              max by (namespace, job, queue, state) (corndogs_stage_tasks{condition="waiting"}) > 0
              and max by (namespace, job, queue, state) (corndogs_stage_recent_events{event="claimed"}) == 0
              unless on (namespace, job, queue, state) corndogs_stage_tasks{condition="in_flight"} > 0
              unless on (namespace, job, queue, state) corndogs_stage_wait_intended
              unless on (namespace, job, queue, state) corndogs_stage_wait_exceeded == 0
              unless on (namespace, job, queue, state) corndogs_stage_held_up == 1
              unless on (namespace, job, queue) (
                max by (namespace, job, queue) (corndogs_queue_recent_events{event="claimed"}) == 0
                and max by (namespace, job, queue) (corndogs_queue_tasks{condition="in_flight"}) > 0
              )
            )
          )
          unless on (namespace, job, queue) corndogs_queue_paused == 1
          unless on (namespace, job, queue) corndogs_queue_held_up == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "[[ $value ]] tasks are waiting in queue [[ $labels.queue ]][[ with $labels.state ]] (stage [[ . ]])[[ end ]], and no worker is claiming them."
          runbook: >-
            The queue's workers are down, cannot connect, or are not authorized for it, or the queue name is misspelled. `corndogs worker list` shows
            recently seen workers. The node logs and `corndogs audit` show rejected callers.
      - alert: CorndogsDeadTasksGrow
        expr: |-
          max by (namespace, job, queue) (max_over_time(corndogs_queue_recent_events{event="dead"}[30m])) > {{ int64 .deadTasks }}
          and max by (namespace, job, queue) (corndogs_queue_tasks{condition="dead"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "[[ $value ]] tasks in queue [[ $labels.queue ]] failed all attempts and moved to the dead-letter queue within five minutes."
          runbook: >-
            `corndogs dead causes` shows why they failed. After fixing a cause, retry its tasks with `corndogs dead requeue --cause TEXT`, or discard
            them with `corndogs dead purge`. Either resolves this alert.
      - alert: CorndogsScheduleFails
        expr: |-
          max by (namespace, job, schedule) (corndogs_schedule_failed_tasks) >= {{ int64 (.scheduleFailures | default 1) }}
          or max by (namespace, job, schedule) (corndogs_schedule_failed_attempts) >= {{ int64 (.scheduleFailedAttempts | default 5) }}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The tasks of schedule [[ $labels.schedule ]] are failing.
          runbook: >-
            `corndogs schedule get NAME` shows the recent tasks and their errors. After fixing the cause, retry a failed task, or submit a new one with
            `corndogs schedule trigger NAME`. The next completed task resolves this alert, and so does pausing the schedule.

      - alert: CorndogsRelayLags
        expr: max by (namespace, job) (corndogs_relay_lag_seconds) > {{ int64 .relayLagSeconds }}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Rows in the outbox of [[ $labels.job ]] have been waiting for [[ $value | humanizeDuration ]].
          runbook: >-
            Their tasks have not been submitted yet, but no data is lost. The relay's log shows the cause: the database or the server is unreachable, or a
            queue is full. If it logs no error, rows arrive faster than it can relay them; start another relay.
      - alert: CorndogsNoRelay
        expr: |-
          group by (namespace, job) (max_over_time(corndogs_relay_reaches[1d]))
          unless group by (namespace, job) (corndogs_relay_reaches{peer="postgres"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No relay of [[ $labels.job ]] is reading the outbox.
          runbook: >-
            Applications continue to write rows, which accumulate in the table. Start a relay; if it exits immediately, its log shows what is missing. If a
            relay is running, its log shows why it cannot reach the database.
      - alert: CorndogsRelayRefusedRows
        expr: max by (namespace, job) (corndogs_relay_refused_rows) > 0
        labels:
          severity: warning
        annotations:
          summary: "[[ $value ]] rows in the outbox of [[ $labels.job ]] were rejected."
          runbook: >-
            These rows do not become tasks until an operator intervenes. `SELECT uuid, refused FROM corndogs_outbox WHERE refused IS NOT NULL` shows why.
            Fix the rows or the relay's permissions and set `refused` to `NULL`, or delete the rows. Either resolves this alert.
{{- end -}}
{{- end -}}
