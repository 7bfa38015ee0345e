//! Compares backlogs with their acceptable waits, and combines their incidents with those that cause them.

use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_clock::durations;
use tonic::Status;

use super::{failure_message, stage_backlogs, stalls};
use crate::api::convert::formatting;
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::delay_message::{Delay, estimate_drain_time};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::failure_counts::FailureEntry;
use crate::diagnostics::incident_log::{DECLINED, Entry, Part};
use crate::diagnostics::worker_roster::Roster;
use crate::node::TimeSlice;
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::Incident;
use crate::read::acceptable_wait::AcceptableWait;
use crate::read::delay_analysis::LATE_AFTER_NS;
use crate::read::largest_group;
use crate::read::overview::QueueSummary;
use crate::store::View;

/// The maximum number of late queues that are sampled for their most common metadata value.
const MAX_SAMPLED_QUEUES: usize = 5;

/// How long the tasks of each queue and stage may wait.
pub struct AcceptableWaits {
    default_ns: Option<i64>,
    /// The queues that declare a wait, each with the stages that declare their own.
    queues: BTreeMap<String, (AcceptableWait, BTreeMap<String, AcceptableWait>)>,
}

impl AcceptableWaits {
    pub fn read(view: &dyn View, default: Option<Duration>) -> Self {
        let queues = view.controls().iter().filter_map(|(queue, control)| {
            let settings = &control.settings;
            let stages = settings.stages.keys().filter_map(|stage| {
                let wait = AcceptableWait::of_stage_alone(Some(settings), stage);
                wait.is_declared().then(|| (stage.clone(), wait))
            });
            let stages: BTreeMap<_, _> = stages.collect();
            let wait = AcceptableWait::of_queue_alone(settings);
            (wait.is_declared() || !stages.is_empty()).then(|| (queue.to_string(), (wait, stages)))
        });
        Self {
            default_ns: default.map(|wait| i64::try_from(wait.as_nanos()).unwrap_or(i64::MAX)),
            queues: queues.collect(),
        }
    }

    /// The wait of a queue's stages that declare none; `None` if any wait is acceptable.
    pub fn of(&self, queue: &str) -> Option<i64> {
        let wait = self.queues.get(queue).map(|(wait, _)| *wait);
        wait.unwrap_or_default().limit_ns(self.default_ns)
    }

    /// `None` if any wait is acceptable.
    pub fn of_stage(&self, queue: &str, stage: &str) -> Option<i64> {
        match self.queues.get(queue).and_then(|it| it.1.get(stage)) {
            Some(wait) => wait.limit_ns(self.default_ns),
            None => self.of(queue),
        }
    }
}

/// The starts of the waits that count, each with its acceptable wait: any wait under a declared one, and otherwise only an
/// unintended one.
fn counted_waits(
    queue: &QueueSummary,
    delay: &Delay,
    roster: &Roster,
) -> Vec<(i64, AcceptableWait)> {
    if delay.stages.is_empty() {
        let since_ns = match queue.acceptable {
            AcceptableWait::Any => None,
            AcceptableWait::UpTo(_) => queue.waiting_since_ns,
            AcceptableWait::Undeclared if is_throttled_on_purpose(queue, delay, None) => None,
            AcceptableWait::Undeclared => delay.unintended_since_ns,
        };
        return Vec::from_iter(since_ns.map(|since_ns| (since_ns, queue.acceptable)));
    }
    let stages = delay.stages.iter().filter(|stage| {
        stage.counts
            && (stage.acceptable.is_declared()
                || !is_throttled_on_purpose(queue, delay, Some(&*stage.state))
                || stage_backlogs::is_stopped(queue, stage, roster))
    });
    stages.map(|it| (it.since_ns, it.acceptable)).collect()
}

/// Whether the tasks of a queue or of one stage wait for a rate limit or quota that is working, or for the end of an
/// operator's timed pause.
fn is_throttled_on_purpose(queue: &QueueSummary, delay: &Delay, stage: Option<&str>) -> bool {
    let claimed = queue.activity.lately.claimed;
    let limits = delay.limits.iter();
    let limits = limits.filter(|it| stage.is_none_or(|stage| it.limit.covers_stage(stage)));
    let limits: Vec<_> = limits.collect();
    let is_rate_limited = !limits.is_empty()
        && (delay.throttled_by.is_some()
            || claimed > 0
            || limits.iter().all(|it| it.limit.has_stage()))
        && limits
            .iter()
            .all(|it| it.limit.kept.per_s > 0 && !it.is_paused && it.oversized.is_none());
    match &queue.settings {
        Some(settings) if settings.is_paused => settings.paused_until_ns != 0,
        Some(settings) if delay.is_function_paused => settings
            .paused_functions
            .values()
            .all(|it| it.until_ns != 0),
        // The claims of five minutes have reached half of the limit.
        Some(settings) if (1..=claimed / 150).contains(&settings.max_claims_per_s) => true,
        _ => is_rate_limited,
    }
}

/// Whether tasks wait only for limits, are being claimed, and their number is not growing.
fn keeps_up_with_limits(queue: &QueueSummary, delay: &Delay) -> bool {
    !delay.limits.is_empty()
        && delay.limits.iter().all(|it| it.oversized.is_none())
        && queue.activity.lately.claimed > 0
        && !queue.needs.contains(&"growing")
}

/// Adds incidents for paused and late queues. A minor backlog of a queue with ongoing failures is part of that incident.
pub fn add(
    incidents: &mut Vec<Entry>,
    queues: &[(&QueueSummary, &Delay)],
    (acceptable, stored): (&AcceptableWaits, &[Entry]),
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
        let times = (acceptable.default_ns, now_ns);
        incidents.extend(stage_backlogs::paused_incident(
            queue,
            &delay.stages,
            roster,
            times,
        ));
        let Some(mut backlog) = stalls::backlog_incident(queue, delay, now_ns).map(Entry::from)
        else {
            continue;
        };
        let waits = counted_waits(queue, delay, roster);
        let exceeds = |divisor: i64| {
            waits.iter().any(|(since_ns, wait)| {
                let limit_ns = wait.limit_ns(acceptable.default_ns);
                limit_ns.is_some_and(|limit_ns| now_ns - since_ns > limit_ns / divisor)
            })
        };
        let is_reported = stored
            .iter()
            .any(|old| old.is_open() && old.awaits_notice() && old.state.key == backlog.state.key);
        if backlog.kind == "late" {
            let is_failing = |one: &Entry| {
                one.state.episodes.iter().any(|it| !it.has_ended)
                    && one.queues.iter().any(|name| **name == *queue.name)
            };
            let is_listed = match is_reported {
                // It has caught up once its wait has fallen to half of the acceptable one.
                true => exceeds(2),
                false => {
                    exceeds(1)
                        || !delay.is_acceptable
                            && waits.iter().any(|it| now_ns - it.0 >= LATE_AFTER_NS)
                            && !incidents.iter().any(is_failing)
                            && !keeps_up_with_limits(queue, delay)
                }
            };
            if !is_listed {
                continue;
            }
            let (name, tasks) = ("waiting without a worker".to_owned(), queue.tasks.waiting);
            if !delay.stages.is_empty() {
                let stages = (&*queue.name, &*delay.stages);
                stage_backlogs::add_causes(&mut backlog, stages, roster, times);
            } else if !roster.is_complete() {
                backlog.lingering.push(Part { name, tasks });
            } else if !roster.queues.contains_key(&*queue.name) {
                backlog.parts.push(Part { name, tasks });
            }
        }
        incidents.push(backlog.serious_if(exceeds(1)));
    }
}

/// Incidents for tasks that no worker accepts, for example because none has their function. They count as delayed, so their
/// queues have no backlog.
pub fn declined_incidents<'a>(
    tasks: impl Iterator<Item = &'a FailureEntry>,
    acceptable: &AcceptableWaits,
    now_ns: i64,
) -> Vec<Entry> {
    let mut queues: BTreeMap<&str, Vec<&FailureEntry>> = BTreeMap::new();
    for task in tasks {
        queues.entry(&task.queue).or_default().push(task);
    }
    let incidents = queues.into_iter().filter_map(|(queue, tasks)| {
        let limits = tasks
            .iter()
            .filter_map(|task| Some((task, acceptable.of_stage(queue, &task.stage)?)));
        let (longest, limit_ns) = limits.max_by_key(|(task, limit_ns)| {
            (task.declined_for_ns > *limit_ns, task.declined_for_ns)
        })?;
        let waited_ns = longest.declined_for_ns;
        let stages = failure_message::describe_stages(tasks.iter().map(|it| &*it.stage));
        let incident = Incident {
            kind: "late".to_owned(),
            text: format!(
                "{queue} is late by {}: {DECLINED}{}{}: {:.200}",
                durations::approximate(waited_ns),
                formatting::format_count(tasks.len() as u64, "task"),
                stages.map(|it| format!(" {it}")).unwrap_or_default(),
                longest.extras.last_error,
            ),
            since: now_ns - waited_ns,
            tasks: saturating_i64(tasks.len() as u64),
            queues: vec![queue.to_owned()],
            ..Incident::default()
        };
        let entry = Entry::from(incident).with_key_suffix("declined");
        (waited_ns >= LATE_AFTER_NS.min(limit_ns)).then(|| entry.serious_if(waited_ns > limit_ns))
    });
    incidents.collect()
}

/// Adds the metadata value that most of a backlog's tasks have to its incident.
pub async fn add_largest_groups(backend: &Backend, incidents: &mut [Entry]) -> Result<(), Status> {
    let late = incidents.iter_mut().filter(|one| one.kind == "late");
    let mut late: Vec<_> = late.take(MAX_SAMPLED_QUEUES).collect();
    let added = backend.node.scan_each(0..late.len(), |view, at| {
        let late = &mut *late[at];
        if let Some(queue) = late.queues.first()
            && let Some((key, value)) = largest_group::find(view, queue)?
        {
            late.text = format!("{}; most of its tasks have {key} {value}", late.text);
        }
        Ok(())
    });
    added.await.map(drop).map_err(to_status)
}

/// Removes the incidents of late queues, and returns them by their queues.
pub fn take_late(incidents: &mut Vec<Entry>) -> BTreeMap<Vec<String>, Entry> {
    let late = incidents.extract_if(.., |one| one.kind == "late");
    late.map(|one| (one.queues.clone(), one)).collect()
}

/// Adds incidents for full queues and for schedules that skipped ticks. A full queue's backlog, and the ticks that are
/// skipped because it is full, are merged into its incident.
pub async fn add_full_queues(incidents: &mut Vec<Entry>, full: Vec<Episode>, skipped: Vec<Entry>) {
    let (mut backlogs, mut slice) = (take_late(incidents), TimeSlice::start());
    let mut skipping: BTreeMap<Vec<String>, Vec<Entry>> = BTreeMap::new();
    for one in skipped {
        slice.step().await;
        match one.is_open() {
            true => skipping.entry(one.queues.clone()).or_default().push(one),
            false => incidents.push(one),
        }
    }
    for episode in full {
        slice.step().await;
        let mut one = Entry::from(stalls::full_queue_incident(&episode));
        one.state.episodes.push(episode);
        let (late, lost) = match one.is_open() {
            true => (backlogs.remove(&one.queues), skipping.remove(&one.queues)),
            false => (None, None),
        };
        if let Some(late) = late {
            let why = late.text.split_once(": ").map_or("", |(_, why)| why);
            one.text = format!("{}: {why}", one.text);
            one.done_at = late.done_at;
            one.absorb(late);
        }
        if let Some(lost) = lost {
            let schedules =
                formatting::format_list(lost.iter().map(|one| &*one.subject), "schedule");
            one.text = format!(
                "{}; scheduled ticks of {schedules} are being skipped",
                one.text
            );
        }
        incidents.push(one);
    }
    incidents.extend(backlogs.into_values());
    incidents.extend(skipping.into_values().flatten());
}
