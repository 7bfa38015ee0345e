//! Incidents: current problems and those of the last day, with one message for each group of related problems.

mod data_loss;
mod failing_labels;
mod failure_message;
mod failures;
mod records;
mod stalls;
mod workers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tonic::Status;

use super::delay_message::{Delay, describe_slowdown, estimate_drain_time};
use super::formatting;
use crate::access::{Caller, RoleScope};
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::durable::Schedule;
use crate::proto::v1alpha1::Incident;
use crate::queue::base::payloads::{self, PayloadBudget};
use crate::queue::read::incidents::{self, QueueIncident, QueueIncidents};
use crate::queue::read::overview::QueueSummary;
use crate::queue::read::{functions, largest_group, stuck};
use crate::queue::schedule;
use crate::store::reserved;
use crate::store::rows::Task;
use crate::store::{StoreError, View};
use crate::worker_roster::Roster;
use failures::FailureAnalysis;

const DAY_NS: i64 = 24 * 3_600_000_000_000;
/// The maximum number of incidents in a response.
const MAX_INCIDENTS: usize = 200;
/// The maximum number of late queues that are sampled for their most common metadata value.
const MAX_SAMPLED_QUEUES: usize = 5;
/// Shorter run times vary severalfold with the load of the network and the disks, which is no incident.
const MIN_SLOW_US: u64 = 250_000;

/// Returns the incidents, and the percentage of live tasks scanned so far. Ongoing incidents come first, ordered by the
/// number of affected tasks, followed by resolved ones. `queues` are the queues that need attention, each with the
/// reasons for its delay.
///
/// # Errors
/// If the node cannot serve the read.
pub async fn collect(
    backend: &Backend,
    queues: &[(&QueueSummary, &Delay)],
    roster: &Roster,
    caller: &Caller,
    now_ns: i64,
) -> Result<(Vec<Incident>, i32), Status> {
    let sees = |queue: &str| caller.has_role(READ, RoleScope::Queue(queue));
    let look = |view: &dyn View| {
        let QueueIncidents {
            failing,
            full,
            successes,
        } = incidents::detect(view, now_ns, None);
        let ours = |all: Vec<QueueIncident>| {
            let ours = all.into_iter().filter(|one| sees(&one.queue));
            ours.collect::<Vec<_>>()
        };
        let skipped = match caller.has_role(READ, RoleScope::AllQueues) {
            true => skipped_schedules(view, now_ns)?,
            false => Vec::new(),
        };
        Ok::<_, StoreError>((ours(failing), ours(full), skipped, successes))
    };
    let (failing, full, skipped, successes) = backend.node.read_local(look).map_err(to_status)?;
    let told = backend.tally.read(|book| {
        let troubles = FailureAnalysis {
            episodes: &failing,
            successes: &successes,
            now_ns,
            book,
            sees: &sees,
        };
        let parts: Vec<_> = book.dead_parts().collect();
        let poison = book
            .poison
            .values()
            .filter(|task| sees(&task.queue) && task.failed_ns > now_ns - DAY_NS);
        let mut incidents = troubles.incidents();
        incidents.extend(workers::poison_incidents(poison));
        (incidents, parts, book.percent)
    });
    let (mut incidents, parts, percent) = told.await.map_err(to_status)?;
    add_backlogs(&mut incidents, queues, &failing, now_ns);
    incidents.extend(label_incidents(backend, &failing, caller, now_ns).await?);
    incidents.extend(slowdown_incidents(backend, &sees, now_ns)?);
    add_largest_groups(backend, &mut incidents)?;
    let full = full.iter().map(stalls::full_queue_incident);
    let skipped = skipped
        .iter()
        .map(|(name, one)| stalls::skipped_schedule_incident(name, one));
    add_full_queues(&mut incidents, full.collect(), skipped.collect());
    let mut missed = backend.tally.orphaned_tasks().await.map_err(to_status)?;
    missed.retain(|(task, _)| sees(&task.queue));
    incidents.extend(stalls::missing_worker_incidents(&missed));
    workers::add_hung(&mut incidents, roster, &sees);
    let now = backend.node.clock().now();
    let holds = |view: &dyn View| Ok(workers::hold_incidents(view, now, &sees));
    incidents.extend(backend.node.read_local(holds).map_err(to_status)?);
    let joins = backend
        .node
        .read_local(|view| blocked_joins(view, &parts))
        .map_err(to_status)?;
    let joins = joins.iter().filter(|(join, _)| sees(&join.queue));
    let joins = joins.map(|(join, part)| (&**join, &**part));
    incidents.extend(stalls::stuck_join_incidents(joins, &sees));
    incidents.extend(storage_incidents(backend, caller, now_ns)?);
    incidents.sort_by_key(rank);
    incidents.truncate(MAX_INCIDENTS);
    for incident in &mut incidents {
        incident.text = formatting::escape_bidi(&incident.text);
    }
    Ok((incidents, i32::try_from(percent).unwrap_or(100)))
}

fn storage_incidents(
    backend: &Backend,
    caller: &Caller,
    now_ns: i64,
) -> Result<Vec<Incident>, Status> {
    let sees = |queue: &str| caller.has_role(READ, RoleScope::Queue(queue));
    let (node, since_ns) = (&backend.node, now_ns - DAY_NS);
    let mut incidents = records::incidents(node, &sees, since_ns, now_ns).map_err(to_status)?;
    if caller.has_role(READ, RoleScope::AllQueues) {
        let lost = node.read_local(|view| data_loss::incident(view, since_ns, now_ns));
        incidents.extend(lost.map_err(to_status)?);
    }
    Ok(incidents)
}

async fn label_incidents(
    backend: &Backend,
    episodes: &[QueueIncident],
    caller: &Caller,
    now_ns: i64,
) -> Result<Vec<Incident>, Status> {
    let sees = |queue: &str| caller.has_role(READ, RoleScope::Queue(queue));
    let queues = backend
        .tally
        .read(|table| failing_labels::select(table, episodes, &sees, now_ns - DAY_NS));
    let mut queues = queues.await.map_err(to_status)?;
    if queues.is_empty() {
        return Ok(Vec::new());
    }
    for queue in &mut queues {
        backend
            .node
            .read_local(|view| queue.sample_successes(view))
            .map_err(to_status)?;
        tokio::task::yield_now().await;
    }
    let incidents = backend.tally.read(|table| {
        queues
            .iter()
            .filter_map(|queue| queue.incident(table))
            .collect()
    });
    incidents.await.map_err(to_status)
}

fn slowdown_incidents(
    backend: &Backend,
    sees: &dyn Fn(&str) -> bool,
    now_ns: i64,
) -> Result<Vec<Incident>, Status> {
    let find = |view: &dyn View| Ok(functions::slowdowns(view, now_ns, |it| sees(&it.queue)));
    let mut found = backend.node.read_local(find).map_err(to_status)?;
    found.retain(|_, slowdown| slowdown.now_us >= MIN_SLOW_US);
    let incidents = found.into_iter().map(|(subject, slowdown)| {
        let (function, queue) = (subject.worker.to_string(), subject.queue.to_string());
        let change = describe_slowdown(slowdown, now_ns);
        Incident {
            kind: "slower".to_owned(),
            text: format!("{function} in {queue} has become slower: its {change}"),
            since: slowdown.since_ns,
            queues: vec![queue],
            subject: function,
            ..Incident::default()
        }
    });
    Ok(incidents.collect())
}

fn rank(incident: &Incident) -> (u8, Reverse<i64>, Reverse<i64>) {
    let since = Reverse(incident.since);
    match (incident.until, &*incident.kind) {
        // Dead tasks rank lower, because they were already reported or died long ago.
        (0, "dead") => (1, Reverse(incident.tasks), since),
        // Only one of the suspects is meant. When a deployment crashes on every task, all of them are suspects, and they
        // must not outrank the incident that names the workers.
        (0, "poison") => (0, Reverse(0), since),
        (0, _) => (0, Reverse(incident.tasks), since),
        (until, _) => (2, Reverse(until), since),
    }
}

/// Adds the metadata value that most of a backlog's tasks have to its incident.
fn add_largest_groups(backend: &Backend, incidents: &mut [Incident]) -> Result<(), Status> {
    for late in incidents
        .iter_mut()
        .filter(|one| one.kind == "late")
        .take(MAX_SAMPLED_QUEUES)
    {
        let most = backend.node.read_local(|view| match late.queues.first() {
            Some(queue) => largest_group::find(view, queue),
            None => Ok(None),
        });
        if let Some((key, value)) = most.map_err(to_status)? {
            late.text = format!("{}; most of its tasks have {key} {value}", late.text);
        }
    }
    Ok(())
}

/// Adds incidents for paused and late queues. The backlog of a queue with ongoing failures is part of that incident.
fn add_backlogs(
    incidents: &mut Vec<Incident>,
    queues: &[(&QueueSummary, &Delay)],
    episodes: &[QueueIncident],
    now_ns: i64,
) {
    let ongoing = episodes.iter().filter(|one| one.until_ns.is_none());
    let ongoing: BTreeSet<&str> = ongoing.map(|one| &*one.queue).collect();
    let mut failing = BTreeSet::new();
    for one in incidents.iter_mut().filter(|one| one.kind == "failing") {
        let theirs = queues.iter().map(|(queue, _)| *queue);
        let theirs = theirs.filter(|queue| one.queues.iter().any(|name| **name == *queue.name));
        let theirs: Vec<_> = theirs.filter(|queue| queue.late.is_some()).collect();
        one.done_at = estimate_drain_time(&theirs, now_ns);
        if one.until == 0 && one.queues.iter().any(|queue| ongoing.contains(&**queue)) {
            failing.extend(one.queues.iter().cloned());
        }
    }
    for (queue, delay) in queues {
        let found = stalls::backlog_incident(queue, delay, now_ns);
        let is_told = |one: &Incident| one.kind == "late" && failing.contains(&*queue.name);
        incidents.extend(found.filter(|one| !is_told(one)));
    }
}

/// Adds incidents for full queues and for schedules that skipped ticks. A full queue's backlog, and the ticks that are
/// skipped because it is full, are merged into its incident.
fn add_full_queues(incidents: &mut Vec<Incident>, full: Vec<Incident>, mut skipped: Vec<Incident>) {
    for mut one in full {
        let goes_on = one.until == 0;
        let is_ours = |other: &Incident| goes_on && other.until == 0 && other.queues == one.queues;
        let late = incidents
            .iter()
            .position(|other| other.kind == "late" && is_ours(other));
        let late = late.map(|at| incidents.remove(at));
        let (lost, others) = skipped.into_iter().partition(is_ours);
        let lost: Vec<Incident> = lost;
        skipped = others;
        if let Some(late) = late {
            let why = late.text.split_once(": ").map_or("", |(_, why)| why);
            one.text = format!("{}: {why}", one.text);
            one.done_at = late.done_at;
        }
        if !lost.is_empty() {
            let schedules =
                formatting::format_list(lost.iter().map(|one| &*one.subject), "schedule");
            one.text = format!(
                "{}; scheduled ticks of {schedules} are being skipped",
                one.text
            );
        }
        incidents.push(one);
    }
    incidents.extend(skipped);
}

/// The schedules that skipped a tick within the last day.
fn skipped_schedules(view: &dyn View, now_ns: i64) -> Result<Vec<(String, Schedule)>, StoreError> {
    let since_ns = now_ns.saturating_sub(DAY_NS);
    let mut skipped = Vec::new();
    for (name, value) in view.documents().of_kind(reserved::SCHEDULES) {
        let schedule = schedule::decode(value)?;
        if schedule.last_skipped_ns > since_ns {
            skipped.push((name.to_string(), schedule));
        }
    }
    Ok(skipped)
}

type BlockedJoin = (Arc<Task>, Arc<Task>);

/// The joins that are blocked by dead tasks, each with one of those tasks.
fn blocked_joins(view: &dyn View, parts: &[uuid::Uuid]) -> Result<Vec<BlockedJoin>, StoreError> {
    let mut found = BTreeMap::new();
    let mut budget = PayloadBudget::for_read();
    for uuid in parts {
        if budget.is_spent() {
            break;
        }

        let joins = stuck::joins_blocked_by(view, *uuid, &mut budget)?;
        if let Some(part) = view.live(*uuid)?.filter(|_| !joins.is_empty()) {
            let part = payloads::strip(&part);
            for join in joins {
                found.entry(join.uuid).or_insert((join, part.clone()));
            }
        }
    }
    Ok(found.into_values().collect())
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
