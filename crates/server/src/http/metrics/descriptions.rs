//! Help texts for the metrics that the process records as events occur.

use ::metrics::{describe_counter, describe_gauge, describe_histogram};

fn describe_connections() {
    describe_gauge!(
        "corndogs_open_connections",
        "Open connections, by type of connection"
    );
    describe_counter!(
        "corndogs_connections_closed_for_room_total",
        "Idle connections closed to admit new ones at the connection limit"
    );
    describe_counter!(
        "corndogs_connections_refused_total",
        "Connections rejected at the connection limit because no connection was idle"
    );
    describe_counter!(
        "corndogs_messages_given_up_total",
        "Incomplete requests and unread responses dropped to free memory"
    );
}

fn describe_safeguards() {
    describe_counter!(
        "corndogs_lockout_denials_total",
        "Denied submits and claims of callers that this node used to accept, and has been denying for at least a minute"
    );
    describe_counter!(
        "corndogs_issuer_downloads_total",
        "Downloads of a JWT issuer's signing keys, by outcome: ok or failed"
    );
    describe_gauge!(
        "corndogs_issuer_keys_stale",
        "JWT issuers whose signing keys have failed to download for 15 minutes, or for one minute if JWTs are rejected as a result"
    );
    describe_gauge!(
        "corndogs_config_reload_failed",
        "1 while an access file, token file, JWT key set, TLS file or cluster secret is missing or invalid, else 0"
    );
    describe_counter!(
        "corndogs_replication_restarts_total",
        "Times that this node, as leader, restarted stalled replication to a member"
    );
    describe_counter!(
        "corndogs_history_evicted_total",
        "Archived tasks, their payloads, idempotency keys, runs and records that this node, as leader, deleted early because of their size limit"
    );
    describe_counter!(
        "corndogs_record_writes_rejected_total",
        "WriteRecords calls that this node rejected because their namespace was full"
    );
    describe_counter!(
        "corndogs_task_log_dropped_bytes_total",
        "Text of task logs that this node did not store because of their rate, their size limit or a full disk; workers may send it again"
    );
    describe_counter!(
        "corndogs_task_log_evicted_pages_total",
        "Pages of task logs that this node, as leader, deleted early because of their size limit"
    );
}

/// Registers the descriptions of all these metrics.
pub fn describe_all() {
    describe_histogram!(
        "corndogs_call_seconds",
        "Call latency in seconds, by method, excluding the time that a claim waited for a task"
    );
    describe_counter!(
        "corndogs_call_failures_total",
        "Calls that returned an error, by method and gRPC status code"
    );
    describe_histogram!(
        "corndogs_claim_wait_seconds",
        "Time that claims with wait_ms waited for a task, in seconds, excluding claims that found one immediately"
    );
    describe_counter!(
        "corndogs_wait_turns_total",
        "Times that a waiting claim on this node was notified of an available task"
    );
    describe_counter!(
        "corndogs_wait_empty_turns_total",
        "Times that a waiting claim was notified of a task that another claim took first"
    );
    describe_counter!(
        "corndogs_incident_checks_total",
        "Completed checks for incidents, which one node of the cluster runs every few seconds"
    );
    describe_gauge!("corndogs_worker_streams", "Open worker streams");
    describe_counter!(
        "corndogs_spans_sent_total",
        "Spans accepted by the trace collector"
    );
    describe_counter!(
        "corndogs_spans_dropped_total",
        "Spans dropped because the export queue was full or the trace collector did not accept them"
    );
    describe_counter!(
        "corndogs_tls_handshake_failures_total",
        "Connections that ended before completing the TLS handshake, by type of connection"
    );
    describe_connections();
    describe_safeguards();
    describe_storage();
}

fn describe_storage() {
    describe_histogram!(
        "corndogs_log_fsync_seconds",
        "Time until a log entry is durable on this node's disk, in seconds"
    );
    describe_histogram!("corndogs_entry_commands", "Commands per log entry");
    describe_counter!(
        "corndogs_leader_changes_total",
        "Leader changes seen by this node, including re-elections of the same leader"
    );
    describe_counter!(
        "corndogs_scrub_passes_total",
        "Scrub passes that read all rows on disk and found no corruption"
    );
    describe_gauge!(
        "corndogs_damaged_values",
        "Payloads and other large values that this node cannot read, and has not found a copy of"
    );
    describe_counter!(
        "corndogs_repaired_values_total",
        "Damaged values that this node has repaired; a rebuild of its state counts once"
    );
    describe_counter!(
        "corndogs_lost_values_total",
        "Damaged values that this node has given up, because no node had an intact copy"
    );
    describe_counter!(
        "corndogs_fetched_value_bytes_total",
        "Bytes of large values that this node has fetched from its peers, to catch up or to repair"
    );
    describe_gauge!("corndogs_scrub_rows", "Rows read by the last scrub pass");
    describe_counter!(
        "corndogs_scrub_failures_total",
        "Scrub passes that found corruption or failed to read"
    );
}
