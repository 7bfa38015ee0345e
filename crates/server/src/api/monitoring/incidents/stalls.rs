//! Incidents that do not resolve automatically, other than failing attempts.

use std::collections::BTreeMap;

use super::failure_message;
use crate::api::convert::formatting::{
    format_count, format_limit_key, format_list, format_number, quote,
};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::delay_message::{Delay, estimate_drain_time};
use crate::api::monitoring::status_messages;
use crate::diagnostics::failure_counts::OrphanedTask;
use crate::diagnostics::incident_log::Entry;
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::Incident;
use crate::read::overview::QueueSummary;
use crate::store::rows::Task;

/// The incident for a queue that is paused, late, or blocked by a paused limit.
pub fn backlog_incident(queue: &QueueSummary, delay: &Delay, now_ns: i64) -> Option<Incident> {
    let name = queue.name.to_string();
    let tasks = queue.tasks.waiting;
    let incident = |kind: &str, text: String, since| Incident {
        kind: kind.to_owned(),
        text,
        since,
        tasks: saturating_i64(tasks),
        queues: vec![name.clone()],
        ..Incident::default()
    };
    let settings = queue.settings.as_ref();
    if let Some(settings) = settings.filter(|settings| settings.is_paused) {
        let (why, wait) = (format_reason(&settings.pause_reason), format_waiting(tasks));
        let text = format!("{name} is paused{why}: {wait}");
        return (tasks > 0).then(|| incident("paused", text, settings.paused_since_ns));
    }
    let (since_ns, holds) = (queue.late.as_ref()?.1.began_ns, &delay.limits);
    if delay.is_function_paused {
        return Some(incident("paused_function", delay.text.clone(), since_ns));
    }
    if let Some(paused) = holds.iter().find(|hold| hold.is_paused) {
        let (limit, tasks) = (quote(&paused.limit.name), delay.paused_limit_tasks);
        let are = if tasks == 1 { "is" } else { "are" };
        let text = format!(
            "{} in {name} {are} blocked by the limit {limit}{}, which is paused",
            format_count(tasks, "task"),
            format_limit_key(&paused.key)
        );
        let subject = paused.limit.name.to_string();
        return Some(Incident {
            subject,
            tasks: saturating_i64(tasks),
            ..incident("paused", text, since_ns)
        });
    }
    let text = delay.text.clone();
    Some(Incident {
        done_at: estimate_drain_time(&[queue], now_ns),
        ..incident("late", text, since_ns)
    })
}

pub fn format_waiting(tasks: u64) -> String {
    match tasks {
        1 => "1 task is waiting".to_owned(),
        tasks => format!("{} are waiting", format_count(tasks, "task")),
    }
}

pub fn format_reason(reason: &str) -> String {
    match reason {
        "" => String::new(),
        reason => format!(" ({})", quote(reason)),
    }
}

/// The incident for a period in which a queue was full.
pub fn full_queue_incident(episode: &Episode) -> Incident {
    let (queue, total) = (&episode.queue, episode.total.unwrap_or_default());
    let refused = format!(
        "{} of {}",
        format_number(total.rejected),
        format_count(total.submitted + total.rejected, "task")
    );
    Incident {
        kind: "full".to_owned(),
        text: match episode.has_ended {
            false => format!("{queue} is full and has rejected {refused}"),
            true => format!("{queue} was full and rejected {refused}"),
        },
        since: episode.since_ns,
        until: if episode.has_ended {
            episode.until_ns
        } else {
            0
        },
        tasks: saturating_i64(total.rejected),
        queues: vec![queue.clone()],
        ..Incident::default()
    }
}

/// The incidents for missing workers that still hold tasks.
/// They are minor unless a lease never ends.
pub fn missing_worker_incidents(missed: &[OrphanedTask]) -> Vec<Entry> {
    let mut workers: BTreeMap<&str, Vec<&OrphanedTask>> = BTreeMap::new();
    for one in missed {
        workers.entry(&one.0.worker).or_default().push(one);
    }
    let told = workers.into_iter().map(|(worker, held)| {
        let mut queues: Vec<&str> = held.iter().map(|(task, _)| &*task.queue).collect();
        queues.sort_unstable();
        queues.dedup();
        let mut runs = held.iter().map(|(task, _)| &*task.extras.run);
        let run = runs
            .next()
            .filter(|run| !run.is_empty() && runs.all(|other| other == *run));
        let run = run.map_or_else(String::new, |run| format!(" (run {})", quote(run)));
        let who = match worker {
            "" => "an unnamed worker".to_owned(),
            worker => format!("worker {worker}"),
        };
        let stages = failure_message::describe_stages(held.iter().map(|(task, _)| &**task.stage()));
        let stages = stages.map(|it| format!(", {it}")).unwrap_or_default();
        let tasks = held.len() as u64;
        let incident = Incident {
            kind: "vanished".to_owned(),
            text: format!(
                "{who} is missing and still holds {} in {}{run}{stages}",
                format_count(tasks, "task"),
                format_list(queues.iter().copied(), "queue"),
            ),
            since: held
                .iter()
                .map(|(_, since_ns)| *since_ns)
                .max()
                .unwrap_or(0),
            tasks: saturating_i64(tasks),
            queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
            subject: worker.to_owned(),
            ..Incident::default()
        };
        Entry::from(incident).serious_if(held.iter().any(|(task, _)| task.timeout_s <= 0))
    });
    told.collect()
}

/// The incidents for joins that are blocked by a dead part: one per run, or one per join without a run.
pub fn stuck_join_incidents<'a>(
    joins: impl Iterator<Item = (&'a Task, &'a Task)>,
    sees: &dyn Fn(&str) -> bool,
) -> Vec<Incident> {
    let mut found: BTreeMap<(String, bool), Incident> = BTreeMap::new();
    for (join, part) in joins {
        let run = &join.extras.run;
        let (subject, what) = match &**run {
            "" => (join.uuid.to_string(), format!("a task in {}", join.queue)),
            // The dashboard matches the prefix "the run ".
            run => (run.to_owned(), format!("the run {}", quote(run))),
        };
        let entry = found.entry((subject.clone(), run.is_empty()));
        let incident = entry.or_insert_with(|| Incident {
            kind: "stuck".to_owned(),
            text: format!(
                "{what} is stuck: {}",
                status_messages::describe_dead_part(Some(part).filter(|part| sees(&part.queue)))
            ),
            since: part.update_time_ns,
            queues: vec![join.queue.to_string()],
            subject,
            ..Incident::default()
        });
        incident.tasks += 1;
        incident.since = incident.since.min(part.update_time_ns);
    }
    found.into_values().collect()
}
