//! Incidents of tasks that hang in their workers, or that keep losing them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use corndogs_clock::durations;

use super::backlogs::{self, AcceptableWaits};
use super::failure_message;
use crate::api::convert::formatting::{format_count, format_list};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::worker_messages::describe_overdue;
use crate::diagnostics::failure_counts::FailureEntry;
use crate::diagnostics::incident_log::{Entry, Part};
use crate::diagnostics::worker_roster::{OverdueTasks, QueueWorkers, Roster};
use crate::node::{Node, NodeError, TimeSlice};
use crate::now::Now;
use crate::proto::durable::Hold;
use crate::proto::v1alpha1::Incident;
use crate::queue::handlers::holds;
use crate::store::rows::{Name, is_custom_state};

/// Handlers may take this long to clean up.
const CLEAN_UP_NS: i64 = 10_000_000_000;

/// One incident for each queue with handlers that keep running after their attempts have ended.
pub async fn hold_incidents(
    node: &Node,
    now: Now,
    sees: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<Incident>, NodeError> {
    // The oldest hold of each queue, with the number of all.
    let mut queues: BTreeMap<String, (Name, Hold, u64)> = BTreeMap::new();
    let mut after = Name::default();
    node.scan(|view| {
        let Some((name, hold)) = view.controls().holds().next_after(&after) else {
            return Ok(ControlFlow::Break(()));
        };
        after = name.clone();
        // Without a renewal, the worker may have died before the attempt ended.
        let is_renewed = hold.expires_ns != hold.since_ns + hold.lease_ns.min(holds::MAX_HOLD_NS);
        if sees(&hold.queue)
            && (is_renewed || !hold.is_keyless)
            && now.steady_ns - hold.since_ns > CLEAN_UP_NS
        {
            let found = queues.entry(hold.queue.clone());
            let (its_name, oldest, count) =
                found.or_insert_with(|| (name.clone(), hold.clone(), 0));
            *count += 1;
            if (hold.is_keyless, hold.since_ns) < (oldest.is_keyless, oldest.since_ns) {
                (*its_name, *oldest) = (name.clone(), hold.clone());
            }
        }
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    let (mut incidents, mut slice) = (Vec::new(), TimeSlice::start());
    for (name, oldest, count) in queues.into_values() {
        slice.step().await;
        incidents.push(hold_incident(&name, oldest, count, now));
    }
    Ok(incidents)
}

fn hold_incident(name: &str, oldest: Hold, count: u64, now: Now) -> Incident {
    let age_ns = now.steady_ns - oldest.since_ns;
    let uuid = holds::task_of(name);
    let effect = match oldest.is_keyless {
        true => "restart the worker to stop it".to_owned(),
        false => format!(
            "it keeps its keys and limits for up to {} more; to free them, restart the worker, or discard the task with `corndogs task cancel --force {uuid}`",
            durations::approximate((holds::MAX_HOLD_NS - age_ns).max(0)),
        ),
    };
    let mut text = format!(
        "{}: the handler of task {uuid} is still running on worker {}, {} after its attempt ended; {effect}",
        oldest.queue,
        oldest.worker,
        durations::approximate(age_ns),
    );
    if count > 1 {
        text += &format!("; the queue has {count} such handlers");
    }
    Incident {
        kind: "hung".to_owned(),
        text,
        since: now.wall_ns - age_ns,
        tasks: saturating_i64(count),
        queues: vec![oldest.queue],
        subject: oldest.worker,
        ..Incident::default()
    }
}

/// Adds an incident for each queue with overdue tasks. It replaces the incident of the backlog that those cause, and is
/// minor until a task has been held for its stage's acceptable wait.
pub async fn add_hung(
    incidents: &mut Vec<Entry>,
    roster: &Roster,
    acceptable: &AcceptableWaits,
    sees: &(dyn Fn(&str) -> bool + Sync),
) {
    let vanished = incidents.iter().filter(|one| one.kind == "vanished");
    let vanished: BTreeSet<String> = vanished.map(|one| one.subject.clone()).collect();
    let (mut late, mut slice) = (backlogs::take_late(incidents), TimeSlice::start());
    for (queue, workers) in &roster.queues {
        slice.step().await;
        let Some(overdue) = &workers.overdue else {
            continue;
        };
        if !sees(queue) || vanished.contains(&overdue.worker) {
            continue;
        }
        let stages = hung_stages(workers);
        let (prefix, text) = match stages.first() {
            Some((state, overdue)) => (
                format!("in the stage {state}, "),
                describe_overdue(overdue, roster.read_at),
            ),
            None => (String::new(), describe_overdue(overdue, roster.read_at)),
        };
        let queues = vec![queue.clone()];
        let is_cause = late.get(&queues).is_some_and(|it| it.text.contains(&text));
        let backlog = is_cause.then(|| late.remove(&queues)).flatten();
        let hung = Entry::from(Incident {
            kind: "hung".to_owned(),
            since: overdue.longest.claim_time,
            tasks: saturating_i64(overdue.tasks) + backlog.as_ref().map_or(0, |late| late.tasks),
            text: backlog.as_ref().map_or_else(
                || format!("{queue}: {prefix}{text}"),
                |late| late.text.clone(),
            ),
            queues,
            subject: overdue.worker.clone(),
            ..Incident::default()
        });
        let is_serious = |stage: &str, overdue: &OverdueTasks| {
            let held_ns = roster.read_at - overdue.longest.claim_time;
            acceptable
                .of_stage(queue, stage)
                .is_some_and(|limit_ns| held_ns > limit_ns)
        };
        let mut hung = hung.serious_if(match stages.is_empty() {
            true => is_serious("submitted", overdue),
            false => stages.iter().any(|(state, it)| is_serious(state, it)),
        });
        let stages = stages.iter().filter(|(state, it)| is_serious(state, it));
        hung.parts
            .extend(stages.map(|(state, it)| Part::of_stage("hung", state, it.tasks)));
        backlog.into_iter().for_each(|late| hung.absorb(late));
        incidents.push(hung);
    }
    incidents.extend(late.into_values());
}

/// The stages with overdue tasks, the longest first. Empty if the workers claim only from the default state.
fn hung_stages(workers: &QueueWorkers) -> Vec<(&String, &OverdueTasks)> {
    let is_pipeline = workers.stages.keys().any(|state| is_custom_state(state));
    let stages = workers.stages.iter().filter(|_| is_pipeline);
    let hung = stages.filter_map(|(state, it)| Some((state, it.overdue.as_ref()?)));
    let mut hung: Vec<_> = hung.collect();
    hung.sort_by_key(|(_, overdue)| overdue.longest.claim_time);
    hung
}

/// One incident for each queue, which names the tasks whose leases have expired most often. A task that always ran
/// beside the poison task cannot be told from it, so both are named.
pub fn poison_incidents<'a>(tasks: impl Iterator<Item = &'a FailureEntry>) -> Vec<Incident> {
    let mut queues: BTreeMap<&str, Vec<&FailureEntry>> = BTreeMap::new();
    tasks.for_each(|task| queues.entry(&task.queue).or_default().push(task));
    let incidents = queues.into_iter().filter_map(|(queue, mut tasks)| {
        let times = tasks.iter().map(|task| task.expired_leases).max()?;
        tasks.retain(|task| task.expired_leases == times);
        let uuids: Vec<String> = tasks.iter().map(|task| task.uuid.to_string()).collect();
        let names = format_list(uuids.iter().map(String::as_str), "task");
        let (who, whose) = match tasks.len() {
            1 => ("task", "its lease"),
            _ => ("one of the tasks", "their leases"),
        };
        let mut text = format!("{who} {names} in {queue} may be crashing its workers: ");
        text += &format!("{whose} expired {times} times in a row");
        if let Some(stages) = failure_message::describe_stages(tasks.iter().map(|it| &*it.stage)) {
            text += &format!(" {stages}");
        }
        let dead = tasks.iter().filter(|task| task.is_dead).count() as u64;
        if dead > 0 {
            text += &format!("; {} dead", format_count(dead, "task"));
        }
        Some(Incident {
            kind: "poison".to_owned(),
            text,
            since: tasks.first()?.first_expiry_ns,
            tasks: saturating_i64(tasks.len() as u64),
            queues: vec![queue.to_owned()],
            subject: uuids.first()?.clone(),
            ..Incident::default()
        })
    });
    incidents.collect()
}
