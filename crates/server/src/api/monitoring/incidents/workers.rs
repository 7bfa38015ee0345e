//! Incidents of tasks that hang in their workers, or that keep losing them.

use std::collections::BTreeMap;

use corndogs_clock::durations;

use super::backlogs::AcceptableWaits;
use super::failure_message;
use crate::api::convert::formatting::{format_count, format_list};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::worker_messages::describe_overdue;
use crate::diagnostics::failure_counts::FailureEntry;
use crate::diagnostics::incident_log::{Entry, Part};
use crate::diagnostics::worker_roster::{OverdueTasks, QueueWorkers, Roster};
use crate::now::Now;
use crate::proto::durable::Hold;
use crate::proto::v1alpha1::Incident;
use crate::queue::handlers::holds;
use crate::store::View;
use crate::store::rows::is_custom_state;

/// Handlers may take this long to clean up.
const CLEAN_UP_NS: i64 = 10_000_000_000;

/// One incident for each queue with handlers that keep running after their attempts have ended.
pub fn hold_incidents(view: &dyn View, now: Now, sees: &dyn Fn(&str) -> bool) -> Vec<Incident> {
    let mut queues: BTreeMap<&str, Vec<(&str, &Hold)>> = BTreeMap::new();
    for (name, hold) in view.controls().holds().iter() {
        // Without a renewal, the worker may have died before the attempt ended.
        let is_renewed = hold.expires_ns != hold.since_ns + hold.lease_ns.min(holds::MAX_HOLD_NS);
        if sees(&hold.queue)
            && (is_renewed || !hold.is_keyless)
            && now.steady_ns - hold.since_ns > CLEAN_UP_NS
        {
            queues.entry(&hold.queue).or_default().push((name, hold));
        }
    }
    let incidents = queues.into_iter().filter_map(|(queue, all)| {
        let (name, oldest) = all.iter().min_by_key(|(_, hold)| (hold.is_keyless, hold.since_ns))?;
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
            "{queue}: the handler of task {uuid} is still running on worker {}, {} after its attempt ended; {effect}",
            oldest.worker,
            durations::approximate(age_ns),
        );
        if all.len() > 1 {
            text += &format!("; the queue has {} such handlers", all.len());
        }
        Some(Incident {
            kind: "hung".to_owned(),
            text,
            since: now.wall_ns - age_ns,
            tasks: saturating_i64(all.len() as u64),
            queues: vec![queue.to_owned()],
            subject: oldest.worker.clone(),
            ..Incident::default()
        })
    });
    incidents.collect()
}

/// Adds an incident for each queue with overdue tasks. It replaces the incident of the backlog that those cause, and is
/// minor until a task has been held for the queue's acceptable wait.
pub fn add_hung(
    incidents: &mut Vec<Entry>,
    roster: &Roster,
    acceptable: &AcceptableWaits,
    sees: &dyn Fn(&str) -> bool,
) {
    for (queue, workers) in roster.queues.iter().filter(|(queue, _)| sees(queue)) {
        let Some(overdue) = &workers.overdue else {
            continue;
        };
        if incidents
            .iter()
            .any(|one| one.kind == "vanished" && one.subject == overdue.worker)
        {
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
        let is_backlog = |one: &mut Entry| {
            one.kind == "late" && one.queues.contains(queue) && one.text.contains(&text)
        };
        let backlog = incidents.extract_if(.., is_backlog).next();
        let hung = Entry::from(Incident {
            kind: "hung".to_owned(),
            since: overdue.longest.claim_time,
            tasks: saturating_i64(overdue.tasks) + backlog.as_ref().map_or(0, |late| late.tasks),
            text: backlog.as_ref().map_or_else(
                || format!("{queue}: {prefix}{text}"),
                |late| late.text.clone(),
            ),
            queues: vec![queue.clone()],
            subject: overdue.worker.clone(),
            ..Incident::default()
        });
        let is_serious = |overdue: &OverdueTasks| {
            let held_ns = roster.read_at - overdue.longest.claim_time;
            acceptable
                .of(queue)
                .is_some_and(|limit_ns| held_ns > limit_ns)
        };
        let mut hung = hung.serious_if(is_serious(overdue));
        let stages = stages.iter().filter(|(_, overdue)| is_serious(overdue));
        hung.parts
            .extend(stages.map(|(state, it)| Part::of_stage("hung", state, it.tasks)));
        backlog.into_iter().for_each(|late| hung.absorb(late));
        incidents.push(hung);
    }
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
