//! Decides which incidents a notification reports, and when.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{DAY_NS, Entry, MINUTE_NS};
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
/// The minimum interval between the messages about dead tasks.
const UPDATE_INTERVAL_NS: i64 = 15 * MINUTE_NS;
/// A cause is reported again after this long without a message, so that a nightly failure is reported every night.
const REMINDER_NS: i64 = DAY_NS * 5 / 6;
const MAX_REPORTED_CAUSES: usize = 200;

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

/// Marks the incidents that have been serious for long enough.
pub fn mark_due(log: &mut IncidentLog, now_ns: i64) {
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
    for notice in notices
        .iter_mut()
        .filter(|one| one.event == Event::Resolved)
    {
        // A flapping problem lasted until its last occurrence.
        let key = log
            .entries
            .iter()
            .find(|one| one.id == notice.incident.id)
            .map(|one| &one.state.key);
        let series = log.entries.iter().filter(|one| Some(&one.state.key) == key);
        notice.incident.until = series.map(|one| one.until).max().unwrap_or(now_ns);
    }
    notices.sort_by_key(|one| (one.event, -one.incident.tasks));
    if !notices.is_empty() {
        log.header.message_times_ns.insert(0, now_ns);
        log.header.message_times_ns.truncate(BURST_MESSAGES);
    }
    notices
}

fn next_event(one: &Entry, all: &[Entry], now_ns: i64) -> Option<Event> {
    if !one.awaits_notice() {
        return None;
    }
    if has_settled(one, all, now_ns) {
        return Some(Event::Resolved);
    }
    if one.state.notice() == NoticeState::Due {
        return Some(Event::Opened);
    }
    (has_passed(UPDATE_INTERVAL_NS, one.state.notified_ns, now_ns)
        && unreported_death(one, now_ns).is_some())
    .then_some(Event::Updated)
}

fn unreported_death(one: &Entry, now_ns: i64) -> Option<&String> {
    let is_forgotten = has_passed(REMINDER_NS, one.state.notified_ns, now_ns);
    one.recent_deaths
        .iter()
        .find(|death| is_forgotten || !one.has_reported(death))
}

/// Whether the problem has neither returned nor become part of another incident.
fn has_settled(one: &Entry, all: &[Entry], now_ns: i64) -> bool {
    if one.is_open() {
        return false;
    }
    let series: Vec<_> = all
        .iter()
        .filter(|other| other.state.key == one.state.key)
        .collect();
    let is_flapping = series.iter().any(|other| {
        other.state.notice() == NoticeState::Resolved
            && other.state.notified_ns > one.since - FLAPPING_NS
    });
    let quiet_ns = if is_flapping { FLAPPING_NS } else { SETTLE_NS };
    let is_absorbed = all.iter().any(|other| {
        other.is_open()
            && absorbs(other, one)
            && one.queues.iter().any(|queue| other.queues.contains(queue))
    });
    !is_absorbed
        && series
            .iter()
            .all(|other| !other.is_open() && has_passed(quiet_ns, other.until, now_ns))
}

/// Whether the detectors omit `one` while its queue has the `other` incident.
fn absorbs(other: &Entry, one: &Entry) -> bool {
    match (&*one.kind, &*other.kind) {
        ("failing", "failing") => one.state.episodes.is_empty(),
        ("late", "failing" | "full" | "hung" | "paused" | "paused_function")
        | ("hung", "vanished")
        | ("skipped", "full") => true,
        _ => false,
    }
}

fn report(one: &mut Entry, event: Event, now_ns: i64) -> Notice {
    let mut incident = one.incident.clone();
    if let Some(death) =
        unreported_death(one, now_ns).filter(|_| event != Event::Resolved && one.cause_count > 1)
    {
        incident.text += &format!("; latest: {death}");
    }
    let state = &mut one.state;
    if has_passed(REMINDER_NS, state.notified_ns, now_ns) {
        state.reported_causes.clear();
    }
    let recent: Vec<_> = one
        .recent_deaths
        .iter()
        .map(|death| xxh3_64(death.as_bytes()))
        .collect();
    state
        .reported_causes
        .retain(|cause| !recent.contains(cause));
    state.reported_causes.splice(..0, recent);
    state.reported_causes.truncate(MAX_REPORTED_CAUSES);
    state.notified_ns = now_ns;
    state.set_notice(match event {
        Event::Resolved => NoticeState::Resolved,
        _ => NoticeState::Opened,
    });
    Notice { event, incident }
}
