//! The node's own statistics, read at each scrape: its Raft group, log, checkpoint and disk.

use std::collections::BTreeMap;

use crate::http::prometheus_text::MetricsText;
use crate::node::{Node, ReplicationState};
use crate::raft::Member;
use crate::store::rows::ExpiringKind;

/// Writes the metrics that need no lock that a thread may hold while it is blocked on the disk.
pub fn write_without_storage(text: &mut MetricsText, node: &Node) {
    write_raft(text, node);
    write_disk(text, node);
    let disk = node.disk().status();
    text.gauge(
        "corndogs_disk_stalled",
        "1 while a read, write or sync in the data directory is not completing",
        u8::from(disk.stalled.is_some()),
    );
    text.gauge(
        "corndogs_disk_wait_seconds",
        "Time that the oldest pending disk operation has taken so far, in seconds",
        disk.wait.as_secs_f64(),
    );
}

/// Writes the node's metrics.
pub fn write(text: &mut MetricsText, node: &Node) {
    write_without_storage(text, node);
    write_backup(text, node);
    write_replication(text, node);
    write_history(text, node);
    write_space(text, node);
    write_deliveries(text, node);
    write_state_lock(text, node);
    let log = node.raft().log().stats();
    let store = node.store().metrics();
    text.gauge(
        "corndogs_waiting_commands",
        "Commands waiting to be appended to the log",
        node.queued_commands(),
    );
    text.gauge(
        "corndogs_waiting_claims",
        "Claims waiting for a task on this node",
        node.waiting_claims(),
    );
    text.gauge(
        "corndogs_waiting_asks",
        "Calls waiting on this node for a task to finish",
        node.waiting_reads(),
    );
    text.gauge(
        "corndogs_log_bytes",
        "Size of the log on disk, in bytes",
        log.disk_bytes,
    );
    text.counter(
        "corndogs_log_syncs_total",
        "Log syncs since the node started",
        log.syncs,
    );
    text.gauge(
        "corndogs_memtable_bytes",
        "Size of the in-memory changes not yet written to the checkpoint, in bytes",
        store.memtable_bytes,
    );
    text.gauge(
        "corndogs_checkpoint_index",
        "Log index of the latest checkpoint",
        store.checkpoint_index,
    );
    text.counter(
        "corndogs_checkpoints_total",
        "Checkpoints written since the node started",
        store.checkpoints,
    );
    text.gauge(
        "corndogs_checkpoint_last_seconds",
        "Time taken to write the latest checkpoint, in seconds",
        store.checkpoint_duration.as_secs_f64(),
    );
    text.counter(
        "corndogs_checkpoint_failures_total",
        "Failed checkpoint writes since the node started",
        store.checkpoint_failures,
    );
    text.gauge(
        "corndogs_sled_bytes",
        "Size of the checkpoint on disk, including the payload segments, in bytes",
        store.checkpoint_disk_bytes,
    );
    text.gauge(
        "corndogs_clock_wall_ahead_seconds",
        "Seconds by which the wall clock is ahead of the cluster's time; negative if it is behind",
        node.clock().wall_ahead_ns() as f64 / 1e9,
    );
}

fn write_state_lock(text: &mut MetricsText, node: &Node) {
    let lock = node.store().lock_metrics();
    text.counter(
        "corndogs_state_lock_acquisitions_total",
        "Acquisitions of the state's lock since the node started",
        lock.acquisitions,
    );
    text.gauge(
        "corndogs_state_lock_longest_hold_seconds",
        "Longest time for which the state's lock was held in the last 10 to 20 seconds, in seconds",
        lock.longest_hold.as_secs_f64(),
    );
}

fn write_deliveries(text: &mut MetricsText, node: &Node) {
    text.gauge(
        "corndogs_delivery_bytes",
        "Memory for tasks that are being claimed, or that workers have yet to read, in bytes",
        node.deliveries().used_bytes(),
    );
    text.gauge(
        "corndogs_delivery_waiting_claims",
        "Claims waiting for memory on this node, until workers have read earlier deliveries",
        node.deliveries().waiting_claims(),
    );
}

fn write_space(text: &mut MetricsText, node: &Node) {
    text.gauge(
        "corndogs_payload_segment_bytes",
        "Size of the files that hold large payloads, including those not yet reclaimed, in bytes",
        node.store().segment_bytes(),
    );
    text.gauge(
        "corndogs_disk_rejects_submits",
        "1 while the node rejects submits for lack of disk space",
        u8::from(node.disk_rejects_submits()),
    );
    text.gauge(
        "corndogs_memory_names_bytes",
        "Estimated memory for the keys, states, queues and runs of tasks, in bytes",
        node.memory().used_bytes(),
    );
    text.gauge(
        "corndogs_memory_names_max_bytes",
        "Estimated memory above which new keys, states, queues and runs are rejected, in bytes; 0 if there is no limit",
        node.memory().budget_bytes().unwrap_or(0),
    );
    text.gauge(
        "corndogs_memory_rejects_submits",
        "1 while the node rejects submits for lack of memory",
        u8::from(node.memory().problem().is_some()),
    );
}

fn write_replication(text: &mut MetricsText, node: &Node) {
    let me = node.raft().me().id();
    let members = node.replication().into_iter().filter(|(id, _)| *id != me);
    let members: Vec<_> = members.map(|(id, state)| (id.to_string(), state)).collect();
    text.gauges(
        "corndogs_peer_replication_stalled",
        "1 if replication to a reachable member is stalled; reported only by the leader",
        members.iter().map(|(peer, state)| {
            (
                [("peer", peer.as_str())],
                u8::from(*state == ReplicationState::Stalled),
            )
        }),
    );
}

/// The archive, idempotency keys, runs, records and task logs.
fn write_history(text: &mut MetricsText, node: &Node) {
    let sizes = node.read_local(|view| {
        let history = view.ledger().history();
        Ok((
            ExpiringKind::ALL.map(|kind| (kind, history.bytes_of(kind))),
            history.logs().bytes(),
        ))
    });
    let (Ok((sizes, log_bytes)), Ok(archive)) = (sizes, node.archive_stats()) else {
        return;
    };
    text.gauge(
        "corndogs_archive_tasks",
        "Finished tasks in the archive",
        archive.tasks,
    );
    text.gauge(
        "corndogs_archive_reach_seconds",
        "Period for which the archive is complete (its effective retention), in seconds",
        archive.effective_retention().as_secs(),
    );
    text.gauge(
        "corndogs_archive_retention_at_risk",
        "1 if an explicit retention period makes the archive exceed its size limit",
        u8::from(archive.retention_risk().is_some()),
    );
    let sizes = sizes.map(|(kind, bytes)| (kind.name(), bytes, node.max_bytes_of(kind)));
    let all = || {
        [("archive", archive.total_bytes(), archive.max_bytes)]
            .into_iter()
            .chain(sizes)
            .chain([(
                "logs",
                log_bytes,
                Some(node.max_log_bytes()).filter(|max| *max < u64::MAX),
            )])
    };
    text.gauges(
        "corndogs_history_bytes",
        "Approximate size of the archive, idempotency keys, runs, records and task logs, in bytes",
        all().map(|(kind, bytes, _)| ([("kind", kind)], bytes)),
    );
    text.gauges(
        "corndogs_history_limit_bytes",
        "Size limits of the archive, idempotency keys, runs, records and task logs, in bytes",
        all().filter_map(|(kind, _, limit)| Some(([("kind", kind)], limit?))),
    );
}

/// Writes the cluster's backup metrics, if a backup has ever been attempted.
fn write_backup(text: &mut MetricsText, node: &Node) {
    let Some(last) = node.last_backup() else {
        return;
    };
    text.gauge(
        "corndogs_backup_failures",
        "Failed backups since the last successful one",
        last.failures_since,
    );
    if last.taken_ns == 0 {
        return;
    }
    text.gauge(
        "corndogs_last_backup_timestamp_seconds",
        "Unix time at which the last successful backup started",
        last.taken_ns as f64 / 1e9,
    );
    text.gauge(
        "corndogs_last_backup_bytes",
        "Size of the last successful backup, in bytes",
        last.bytes,
    );
}

/// Writes the disk metrics, if the file system reports its size.
fn write_disk(text: &mut MetricsText, node: &Node) {
    let space = node.space();
    if space.total_bytes == 0 {
        return;
    }
    text.gauge(
        "corndogs_disk_free_bytes",
        "Free space on the data directory's volume, in bytes",
        space.free_bytes,
    );
    text.gauge(
        "corndogs_disk_size_bytes",
        "Total size of the data directory's volume, in bytes",
        space.total_bytes,
    );
}

/// Writes this node's view of the Raft group. Peers are listed only while they are members. Values that only a leader
/// knows are listed only while this node is the leader.
fn write_raft(text: &mut MetricsText, node: &Node) {
    let status = node.status();
    let compared = node.state_comparison();
    let leads = node.raft().is_leader() && !node.disk().status().needs_standby;
    // A node that is being replaced has two incarnations; report only the later one.
    let members = status.members.iter();
    let members: BTreeMap<u64, &Member> = members.map(|member| (member.id.id(), member)).collect();
    let members: Vec<(String, &Member)> = members
        .into_iter()
        .map(|(id, member)| (id.to_string(), member))
        .collect();
    text.gauge(
        "corndogs_ready",
        "1 if the node is ready to serve reads and writes",
        u8::from(node.health().is_ready()),
    );
    let voters = members.iter().filter(|(_, member)| member.is_voter);
    text.gauge(
        "corndogs_raft_voters",
        "Voting members of the cluster; a quorum is more than half of them",
        voters.count(),
    );
    text.gauge("corndogs_raft_term", "Current Raft term", status.term);
    text.gauge(
        "corndogs_raft_is_leader",
        "1 if this node considers itself the leader",
        u8::from(leads),
    );
    text.gauge(
        "corndogs_raft_last_log_index",
        "Index of the last log entry",
        status.last_log_index,
    );
    text.gauge(
        "corndogs_raft_applied_index",
        "Index of the last applied log entry",
        status.applied_index,
    );
    text.gauge(
        "corndogs_raft_snapshot_index",
        "Log index of the latest snapshot",
        status.snapshot_index,
    );
    let lags = members.iter().filter_map(|(peer, member)| {
        let matched = member.matched_index.filter(|_| leads)?;
        let lag = status.last_log_index.saturating_sub(matched);
        Some(([("peer", peer.as_str())], lag))
    });
    text.gauges(
        "corndogs_peer_lag_entries",
        "Replication lag of a member, in log entries; reported only by the leader",
        lags,
    );
    let differs = members.iter().filter_map(|(peer, member)| {
        let differs = compared.differs.get(&member.id)?;
        Some(([("peer", peer.as_str())], u8::from(*differs)))
    });
    text.gauges(
        "corndogs_state_differs",
        "1 if the peer's state differs from this node's at the same log index",
        differs,
    );
    text.gauge(
        "corndogs_state_compared_index",
        "Log index at which this node last compared its state with its peers",
        compared.index,
    );
}
