//! Incidents: current problems and those of the last week, with one message for each group of related problems.

mod backlogs;
mod data_loss;
mod dead_tasks;
pub mod detection;
mod episode_causes;
pub mod erasure;
mod expiries;
mod failing_tasks;
mod failure_message;
mod failures;
mod held_keys;
mod lockouts;
pub mod notifications;
mod records;
mod redaction;
mod schedules;
mod stage_backlogs;
mod stalls;
mod visibility;
mod workers;

use std::cmp::Reverse;
use std::sync::Arc;

use tonic::Status;

use crate::access::{Caller, Role, RoleScope};
use crate::api::request::authorization::{MONITOR, READ};
use crate::api::request::backend::Backend;
use crate::diagnostics::incident_log::{DAY_NS, Entry};
use crate::diagnostics::worker_roster::Roster;
use crate::node::health::Health;
use crate::now::Now;
use crate::proto::v1alpha1::Incident;

/// The maximum number of incidents in a response, without and with the history.
const MAX_RECENT: usize = 200;
const MAX_WITH_HISTORY: usize = 1000;

/// Returns the incidents, and the percentage of live tasks scanned so far. Ongoing incidents come first, ordered by the
/// number of affected tasks, followed by minor and then resolved ones.
///
/// # Errors
/// If the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    roster: &Roster,
    caller: &Arc<Caller>,
    with_history: bool,
) -> Result<(Vec<Incident>, i32), Status> {
    let now = backend.node.clock().now();
    let (mut incidents, mut percent) = (Vec::new(), 0);
    // An incident can quote the tasks of several queues, so content comes only from a detection among the readable ones.
    if caller.has_role(READ, RoleScope::AnyQueue) {
        (incidents, percent) = detect(backend, roster, (caller, READ), with_history, now).await?;
    }
    if may_monitor_more(caller) {
        let monitored = detect(backend, roster, (caller, MONITOR), with_history, now).await?;
        redaction::merge(&mut incidents, monitored.0);
        percent = monitored.1;
    }
    replace_disk_incident(backend, &mut incidents);
    incidents.sort_by(|a, b| (rank(a), &a.text).cmp(&(rank(b), &b.text)));
    incidents.truncate(if with_history {
        MAX_WITH_HISTORY
    } else {
        MAX_RECENT
    });
    Ok((incidents, i32::try_from(percent).unwrap_or(100)))
}

async fn detect(
    backend: &Backend,
    roster: &Roster,
    viewer: (&Arc<Caller>, &'static [Role]),
    with_history: bool,
    now: Now,
) -> Result<(Vec<Incident>, u64), Status> {
    let (log, percent) = detection::current_log(backend, roster, viewer, now, None).await?;
    let entries = log
        .entries
        .into_iter()
        .filter(|one| with_history || is_recent(one, now.wall_ns));
    Ok((entries.map(|one| one.incident).collect(), percent))
}

/// Whether the caller may monitor queues that it may not read.
fn may_monitor_more(caller: &Caller) -> bool {
    let mut grants = caller.grants();
    !caller.has_role(READ, RoleScope::AllQueues)
        && grants.any(|(roles, _)| roles.contains(&Role::Monitor))
}

/// Released programs take an incident of another kind for an ongoing one.
fn is_recent(entry: &Entry, now_ns: i64) -> bool {
    entry.is_open()
        || entry.until > now_ns - DAY_NS
            && (!entry.state.episodes.is_empty()
                || matches!(&*entry.kind, "skipped" | "evicted" | "lost"))
}

/// A node may be unable to store the incident of its own disk.
fn replace_disk_incident(backend: &Backend, incidents: &mut Vec<Incident>) {
    let subject = backend.node.status().id.id().to_string();
    let stored = incidents
        .extract_if(.., |one| {
            one.kind == "disk" && one.until == 0 && one.subject == subject
        })
        .next();
    if let Health::Tight(why) | Health::ReadOnly(why) = backend.node.health().get() {
        incidents.push(Incident {
            kind: "disk".to_owned(),
            text: format!("on the responding node, {why}"),
            subject,
            ..stored.unwrap_or_default()
        });
    }
}

fn rank(incident: &Incident) -> impl Ord + use<> {
    let (group, size) = match (incident.until, &*incident.kind) {
        (0, "disk" | "memory" | "quorum") => (0, i64::MAX),
        (0, "retention" | "node") => (0, i64::MAX - 1),
        // Dead tasks rank lower, because they were already reported or died long ago.
        (0, "dead") => (1, incident.tasks),
        // Only one of the suspects is meant. When a deployment crashes on every task, all of them are suspects, and they
        // must not outrank the incident that names the workers.
        (0, "poison") => (0, 0),
        (0, _) => (0, incident.tasks),
        (until, _) => (2, until),
    };
    let can_wait = incident.is_minor || incident.until != 0;
    (can_wait, group, Reverse((size, incident.since)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poison_suspects_rank_below_failures_and_above_dead_tasks() {
        let mut incidents =
            [("dead", 50), ("poison", 18), ("failing", 12)].map(|(kind, tasks)| Incident {
                kind: kind.to_owned(),
                tasks,
                ..Incident::default()
            });
        incidents.sort_by_key(rank);
        assert_eq!(incidents.map(|one| one.kind), ["failing", "poison", "dead"]);
    }
}
