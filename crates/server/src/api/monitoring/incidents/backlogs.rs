//! Combines the incidents of backlogs with those that cause them.

use tonic::Status;

use super::stalls;
use crate::api::convert::formatting;
use crate::api::monitoring::delay_message::{Delay, estimate_drain_time};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::incident_log::{DAY_NS, Entry};
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::Incident;
use crate::queue::read::largest_group;
use crate::queue::read::overview::QueueSummary;
use crate::worker_roster::Roster;

/// The maximum number of late queues that are sampled for their most common metadata value.
const MAX_SAMPLED_QUEUES: usize = 5;
/// Workers need this many minutes to show that they are draining a burst.
const TREND_MINUTES: i64 = 4;
/// Behind long tasks, a backlog appears steady although it is being drained.
const STEADY_MINUTES: i64 = 60;
/// A backlog that will be drained within this time needs no notification.
const MAX_DRAIN_NS: i64 = DAY_NS / 4;

/// Adds incidents for paused and late queues. The backlog of a queue with ongoing failures is part of that incident.
pub fn add(
    incidents: &mut Vec<Entry>,
    queues: &[(&QueueSummary, &Delay)],
    roster: &Roster,
    now_ns: i64,
) {
    for one in incidents.iter_mut().filter(|one| one.kind == "failing") {
        let late = queues
            .iter()
            .map(|(queue, _)| *queue)
            .filter(|queue| queue.late.is_some());
        let theirs: Vec<_> = late
            .filter(|queue| one.queues.iter().any(|name| **name == *queue.name))
            .collect();
        one.done_at = estimate_drain_time(&theirs, now_ns);
    }
    for (queue, delay) in queues {
        let Some(mut backlog) = stalls::backlog_incident(queue, delay, now_ns).map(Entry::from)
        else {
            continue;
        };
        let is_late = backlog.kind == "late";
        if is_late && roster.queues.contains_key(&*queue.name) {
            let is_draining = (1..now_ns + MAX_DRAIN_NS).contains(&backlog.done_at);
            let is_busy = queue.tasks.in_flight > 0 && queue.activity.trend().growth() == 0;
            backlog.notify_after = (!is_draining).then_some(if is_busy {
                STEADY_MINUTES
            } else {
                TREND_MINUTES
            });
        }
        let failing = incidents.iter_mut().find(|one| {
            is_late
                && one.state.episodes.iter().any(|it| !it.has_ended)
                && one.queues.iter().any(|name| **name == *queue.name)
        });
        match failing {
            Some(failing) => {
                failing.notify_after = failing.notify_after.or(backlog.notify_after);
                failing.is_tentative = false;
            }
            None => incidents.push(backlog),
        }
    }
}

/// Adds the metadata value that most of a backlog's tasks have to its incident.
pub fn add_largest_groups(backend: &Backend, incidents: &mut [Entry]) -> Result<(), Status> {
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

/// Adds incidents for full queues and for schedules that skipped ticks. A full queue's backlog, and the ticks that are
/// skipped because it is full, are merged into its incident.
pub fn add_full_queues(incidents: &mut Vec<Entry>, full: Vec<Episode>, mut skipped: Vec<Incident>) {
    for episode in full {
        let mut one = Entry::from(stalls::full_queue_incident(&episode));
        one.state.episodes.push(episode);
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
    incidents.extend(skipped.into_iter().map(Entry::from));
}
