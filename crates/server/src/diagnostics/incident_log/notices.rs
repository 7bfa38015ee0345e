//! Decides which incidents a notification reports, and when.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{Entry, MINUTE_NS, Part};
use super::error_text::replace_quote;
use super::history::IncidentLog;
use crate::proto::durable::NoticeState;
use crate::proto::v1alpha1::Incident;
use crate::queue::incidents;
use crate::store::rows::Task;
use crate::store::{StoreError, View};

/// The queue of the tasks that deliver notifications.
pub const NOTIFICATION_QUEUE: &str = "corndogs.notifications";

/// A resolution is reported once it has lasted this long.
pub const SETTLE_NS: i64 = MINUTE_NS / 2;
/// A problem that returns within this time is flapping. Its resolution must then last equally long.
pub const FLAPPING_NS: i64 = 30 * MINUTE_NS;
/// After this many messages within `BURST_NS`, further ones are `FLOOD_INTERVAL_NS` apart.
const BURST_MESSAGES: usize = 10;
const BURST_NS: i64 = 60 * MINUTE_NS;
const FLOOD_INTERVAL_NS: i64 = 5 * MINUTE_NS;
/// A count is reported again once it has grown by this factor.
const GROWTH_FACTOR: u64 = 10;
const MAX_PARTS: usize = 100;
/// Fewer newly failing tasks are no new outage, but retries of the reported one.
const MIN_NEW_TASKS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Opened,
    Updated,
    Resolved,
}

/// An event that a message reports.
#[derive(Debug)]
pub struct Notice {
    pub event: Event,
    pub incident: Incident,
    /// For a resolution: how many tasks of its queues are still dead.
    pub still_dead: u64,
}

/// The task and body of the message that has yet to be delivered. There is only one at a time, so messages arrive in
/// order, and an outage of the webhook is followed by one summary.
pub fn pending_message(view: &dyn View) -> Result<Option<(Arc<Task>, Bytes)>, StoreError> {
    // A task that an operator has made dead, or has moved elsewhere, must not block later messages.
    let task = message_task(view)?.filter(|task| {
        *task.queue == *NOTIFICATION_QUEUE && task.current_state.starts_with("submitted")
    });
    task.map(|task| Ok((task, incidents::header(view)?.message)))
        .transpose()
}

/// The task of the latest message, unless it has finished.
pub fn message_task(view: &dyn View) -> Result<Option<Arc<Task>>, StoreError> {
    Uuid::from_slice(&incidents::header(view)?.message_uuid)
        .map_or(Ok(None), |uuid| view.live(uuid))
}

/// Whether a duration has passed. A time in the future, from before a reset of the clock, must not delay messages.
fn has_passed(duration_ns: i64, since_ns: i64, now_ns: i64) -> bool {
    (now_ns - since_ns).abs() >= duration_ns
}

/// Forgets the reported causes that have stopped, and lowers the counts of those that have receded, so that their return
/// is news.
fn forget_stopped_causes(log: &mut IncidentLog) {
    let mut problems: BTreeMap<String, BTreeMap<u64, u64>> = BTreeMap::new();
    for one in log.entries.iter().filter(|one| one.is_open()) {
        let current = problems.entry(one.state.key.clone()).or_default();
        // An incident's total is no cause, and varies with each batch.
        current.insert(digest_of(&Part::default()), u64::MAX);
        for part in one.parts.iter().chain(&one.lingering) {
            let tasks = current.entry(digest_of(part)).or_default();
            *tasks = part.tasks.max(*tasks);
        }
    }
    let is_reported = |one: &&mut Entry| one.state.notice() == NoticeState::Opened;
    for one in log.entries.iter_mut().filter(is_reported) {
        match (reported_counts(one), problems.get(&one.state.key)) {
            // An earlier version has reported it.
            (None, _) if one.is_open() => remember(one, &one.parts.clone()),
            (Some(counts), Some(current)) if log.has_all_failures => {
                let lower = |(digest, tasks)| Some((digest, *current.get(&digest)?.min(&tasks)));
                store_counts(one, counts.into_iter().filter_map(lower).collect());
            }
            _ => {}
        }
    }
}

/// Marks the incidents that have been serious for long enough.
pub fn mark_due(log: &mut IncidentLog, now_ns: i64) {
    forget_stopped_causes(log);
    let unclosed = log.entries.iter().filter(|one| one.awaits_notice());
    let unclosed: Vec<_> = unclosed.map(|one| one.state.key.clone()).collect();
    for one in log
        .entries
        .iter_mut()
        .filter(|one| one.state.notice() == NoticeState::None)
    {
        let since_ns = match (one.notify_after, one.state.serious_since_ns) {
            (None, _) => 0,
            (Some(_), 0) => now_ns,
            (Some(_), since_ns) => since_ns,
        };
        one.state.serious_since_ns = since_ns;
        let is_due = one
            .notify_after
            .is_some_and(|minutes| has_passed(minutes * MINUTE_NS, since_ns, now_ns));
        // Recipients still consider the earlier incident with this key open.
        if is_due && !unclosed.contains(&one.state.key) {
            one.state.set_notice(NoticeState::Due);
        }
    }
}

/// Returns the events for the next message, the most important first, and marks them as reported.
pub fn take(log: &mut IncidentLog, now_ns: i64) -> Vec<Notice> {
    let is_within = |at, duration_ns| {
        log.header
            .message_times_ns
            .get(at)
            .is_some_and(|at_ns: &i64| !has_passed(duration_ns, *at_ns, now_ns))
    };
    if is_within(BURST_MESSAGES - 1, BURST_NS) && is_within(0, FLOOD_INTERVAL_NS) {
        return Vec::new();
    }
    let events: Vec<_> = log
        .entries
        .iter()
        .map(|one| next_event(one, &log.entries, now_ns))
        .collect();
    let events = log.entries.iter_mut().zip(events);
    let mut notices: Vec<_> = events
        .filter_map(|(one, event)| Some(report(one, event?, now_ns)))
        .collect();
    notices.sort_by_key(|one| (one.event, -one.incident.tasks));
    if !notices.is_empty() {
        log.header.message_times_ns.insert(0, now_ns);
        log.header.message_times_ns.truncate(BURST_MESSAGES);
    }
    notices
}

/// Adds the dead tasks that remain to the resolutions of failures.
pub fn count_dead(view: &dyn View, notices: &mut [Notice]) {
    for Notice {
        event,
        incident,
        still_dead,
    } in notices
    {
        if *event == Event::Resolved
            && matches!(&*incident.kind, "failing" | "poison" | "schedule" | "stuck")
        {
            let queues = incident
                .queues
                .iter()
                .filter_map(|queue| view.counts().queue(queue));
            *still_dead = queues.map(|counts| counts.dead()).sum();
        }
    }
}

/// An incident's next event, and the latest incident of its problem.
fn next_event(one: &Entry, all: &[Entry], now_ns: i64) -> Option<(Event, Entry)> {
    if !one.awaits_notice() {
        return None;
    }
    let series = all.iter().filter(|other| {
        other.state.key == one.state.key && (other.awaits_notice() || !other.is_minor)
    });
    let series: Vec<_> = series.collect();
    let latest = series
        .iter()
        .max_by_key(|other| (other.is_open(), other.until, other.since))?;
    let totals = latest.state.episodes.iter().flat_map(|it| &it.total);
    let has_returned = latest.since > one.state.notified_ns
        && totals.map(|it| it.first_failed).sum::<u64>() >= MIN_NEW_TASKS;
    let event = if has_settled(one, latest, &series, now_ns)
        && !all.iter().any(|other| absorbs(other, one))
    {
        Event::Resolved
    } else if one.state.notice() == NoticeState::Due {
        Event::Opened
    } else if latest.notify_after.is_some() && (has_returned || news(one, &latest.parts).is_some())
    {
        Event::Updated
    } else {
        return None;
    };
    Some((event, (*latest).clone()))
}

fn digest_of(part: &Part) -> u64 {
    xxh3_64(part.name.as_bytes())
}

/// The digest of each part that has been reported, with its count then. `None` if no counts are stored.
fn reported_counts(one: &Entry) -> Option<Vec<(u64, u64)>> {
    let (pairs, _) = one
        .state
        .reported_causes
        .strip_prefix(&[0])?
        .as_chunks::<2>();
    Some(pairs.iter().map(|pair| (pair[0], pair[1])).collect())
}

/// Whether a notification has reported a part of an incident, and that part has not stopped since.
pub fn has_reported(one: &Entry, part: &Part) -> bool {
    let counts = reported_counts(one).unwrap_or_default();
    counts.iter().any(|(digest, _)| *digest == digest_of(part))
}

fn store_counts(one: &mut Entry, counts: Vec<(u64, u64)>) {
    let pairs = counts
        .into_iter()
        .take(2 * MAX_PARTS)
        .flat_map(<[u64; 2]>::from);
    one.state.reported_causes = [0].into_iter().chain(pairs).collect();
}

fn remember(one: &mut Entry, parts: &[Part]) {
    let mut counts: Vec<_> = parts
        .iter()
        .take(MAX_PARTS)
        .map(|part| (digest_of(part), part.tasks))
        .collect();
    let mut earlier = reported_counts(one).unwrap_or_default();
    earlier.retain(|(digest, _)| counts.iter().all(|(other, _)| other != digest));
    counts.append(&mut earlier);
    store_counts(one, counts);
}

/// The largest of the parts that are new, or have grown tenfold since they were reported.
fn news<'a>(one: &Entry, parts: &'a [Part]) -> Option<&'a Part> {
    let counts = reported_counts(one).unwrap_or_default();
    let is_news = |part: &&Part| {
        let reported = counts.iter().find(|(digest, _)| *digest == digest_of(part));
        reported.is_none_or(|(_, tasks)| part.tasks / GROWTH_FACTOR >= (*tasks).max(1))
    };
    parts
        .iter()
        .take(MAX_PARTS)
        .filter(is_news)
        .max_by_key(|part| part.tasks)
}

/// Whether the problem has ended, and has not returned.
fn has_settled(one: &Entry, latest: &Entry, series: &[&Entry], now_ns: i64) -> bool {
    let is_flapping = series.iter().any(|other| {
        other.state.notice() == NoticeState::Resolved
            && other.state.notified_ns > one.since - FLAPPING_NS
    });
    let quiet_ns = if is_flapping { FLAPPING_NS } else { SETTLE_NS };
    !latest.is_open() && has_passed(quiet_ns, latest.until, now_ns)
}

/// Whether `one` has ended only because it has become part of the `other` incident.
fn absorbs(other: &Entry, one: &Entry) -> bool {
    let is_related = match (&*one.kind, &*other.kind) {
        ("failing", "failing") => one.state.episodes.is_empty(),
        ("late", "expired" | "full" | "hung" | "paused" | "paused_function")
        | ("paused" | "paused_function" | "hung" | "full", "late")
        | ("hung", "vanished")
        | ("skipped", "full") => true,
        _ => false,
    };
    // A minor backlog may last indefinitely.
    is_related
        && other.is_open()
        && !(other.is_minor && other.kind == "late")
        && one.queues.iter().any(|queue| other.queues.contains(queue))
}

fn report(one: &mut Entry, (event, latest): (Event, Entry), now_ns: i64) -> Notice {
    let mut incident = Incident {
        id: one.id.clone(),
        since: one.since,
        ..latest.incident
    };
    let is_one_of_several = event == Event::Updated && latest.parts.len() > 1
        || event != Event::Resolved && (incident.cause_count > 1 || incident.queues.len() > 1);
    if let Some(part) =
        news(one, &latest.parts).filter(|part| is_one_of_several && !part.name.is_empty())
    {
        let name = replace_quote(&part.name, "one cause");
        incident.text += &format!("; latest: {} {name}", part.tasks);
    }
    remember(one, &latest.parts);
    one.state.notified_ns = now_ns;
    one.state.set_notice(match event {
        Event::Resolved => NoticeState::Resolved,
        _ => NoticeState::Opened,
    });
    Notice {
        event,
        incident,
        still_dead: 0,
    }
}
