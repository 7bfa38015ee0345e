//! Tasks that keep failing, although their queue's failure rate is not unusual.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::failure_message;
use crate::api::convert::formatting::{escape_bidi, format_count, quote};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::live_causes;
use crate::diagnostics::failure_counts::{CauseGroup, FailureTable};
use crate::diagnostics::incident_log::{DAY_NS, Entry, MINUTE_NS, Part, shortlist};
use crate::proto::v1alpha1::Incident;
use crate::store::rows::Name;

/// The maximum number of causes listed in an incident.
pub const MAX_CAUSES: usize = 5;
/// Fewer failed attempts may be ordinary retries in a quiet queue.
pub const MIN_SERIOUS_FAILURES: u64 = 5;
/// The maximum number of an incident's causes and queues that can cause a notification. The latest are kept.
const MAX_TRACKED_GROUPS: usize = 1000;

/// A cause and a queue, with their tasks.
pub type NamedGroup<'a> = (&'a str, &'a Name, &'a CauseGroup);

/// One incident for each queue with such tasks whose causes are not part of another incident.
pub fn incidents(
    table: &FailureTable,
    (observed, stored): (&[Entry], &[Entry]),
    sees: &dyn Fn(&str) -> bool,
    now_ns: i64,
) -> Vec<Entry> {
    let episodes = observed
        .iter()
        .filter(|one| one.is_open())
        .flat_map(|one| &one.state.episodes);
    let covered: BTreeSet<_> = episodes
        .flat_map(|episode| {
            episode
                .causes
                .iter()
                .map(|one| (&*one.cause, &*episode.queue))
        })
        .collect();
    let mut queues: BTreeMap<&Name, Vec<NamedGroup>> = BTreeMap::new();
    for (cause, groups) in table.causes() {
        for (queue, group) in groups {
            if sees(queue) && !covered.contains(&(&**cause, &**queue)) {
                queues.entry(queue).or_default().push((cause, queue, group));
            }
        }
    }
    queues.retain(|_, groups| persistent_tasks(groups) > 0);
    let open = stored
        .iter()
        .filter(|one| one.kind == "failing" && one.is_open());
    let open: BTreeSet<&str> = open
        .filter_map(|one| one.queues.first().map(String::as_str))
        .collect();
    let queues = shortlist::candidates(
        queues,
        |(queue, _)| open.contains(&***queue),
        |(_, groups)| persistent_tasks(groups),
    );
    let queues = queues.into_iter();
    queues
        .map(|(queue, groups)| incident(queue, groups, now_ns))
        .collect()
}

fn persistent_tasks(groups: &[NamedGroup]) -> u64 {
    groups.iter().map(|(.., group)| group.persistent).sum()
}

fn incident(queue: &str, mut groups: Vec<NamedGroup>, now_ns: i64) -> Entry {
    let lingering = lingering(&groups, now_ns);
    groups.retain(|(.., group)| group.persistent > 0);
    groups.sort_by_key(|(cause, _, group)| (Reverse(group.persistent), *cause));
    let live: Vec<_> = groups.iter().map(|(.., group)| *group).collect();
    let tasks = persistent_tasks(&groups);
    let causes = groups.iter().take(MAX_CAUSES).map(|(cause, queue, group)| {
        live_causes::cause_to_proto(cause, [(*queue, *group)].into_iter(), false)
    });
    let mut incident = Incident {
        kind: "failing".to_owned(),
        since: live.iter().map(|group| group.first_ns).min().unwrap_or(0),
        tasks: saturating_i64(tasks),
        queues: vec![queue.to_owned()],
        causes: causes.collect(),
        cause_count: saturating_i64(groups.len() as u64),
        ..Incident::default()
    };
    let mut facts = Vec::from_iter(failure_message::describe_causes(&incident));
    facts.extend(failure_message::describe_affected(&mut incident, &live));
    let keep = if tasks == 1 { "keeps" } else { "keep" };
    incident.text = format!(
        "{} {keep} failing in {queue}: {}",
        format_count(tasks, "task"),
        facts.join("; ")
    );
    // The incident of dead tasks reports the deaths.
    let mut parts = parts(&groups, now_ns);
    parts.retain(|part| !part.name.starts_with(DEAD_PART));
    Entry {
        parts,
        lingering,
        ..Entry::from(incident)
    }
}

pub const DEAD_PART: &str = "dead with ";
const FAILING_PART: &str = "failing with ";

/// Between two failing tasks, a cause has not stopped if it has failed in the last minutes, or has left dead tasks.
pub fn lingering(groups: &[NamedGroup], now_ns: i64) -> Vec<Part> {
    let parts = groups.iter().filter_map(|named @ (.., group)| {
        let failures = group.failures_between(now_ns - 3 * MINUTE_NS, i64::MAX);
        (failures + group.dead > 0).then_some((group.last_ns, FAILING_PART, named, failures))
    });
    latest_parts(parts.collect())
}

/// Names the latest of some parts, each of which has a time, a description, a group and a number of tasks.
fn latest_parts(mut parts: Vec<(i64, &str, &NamedGroup, u64)>) -> Vec<Part> {
    parts.sort_by_key(|(at_ns, ..)| Reverse(*at_ns));
    let latest = parts.into_iter().take(MAX_TRACKED_GROUPS);
    let named = latest.map(|(_, what, (cause, queue, _), tasks)| {
        let name = escape_bidi(&format!("{what}{} in {queue}", quote(cause)));
        Part { name, tasks }
    });
    named.collect()
}

/// The failing and the dead tasks of each group, latest first. Deaths count for half a day, so that a nightly failure is
/// reported every night.
pub fn parts(groups: &[NamedGroup], now_ns: i64) -> Vec<Part> {
    let mut parts = Vec::new();
    for named @ (.., group) in groups {
        if group.dead > 0 && group.last_death_ns > now_ns - DAY_NS / 2 {
            parts.push((group.last_death_ns, DEAD_PART, named, group.dead));
        }
        let failing = group.retried - group.requested;
        if group.persistent > 0 || failing >= MIN_SERIOUS_FAILURES {
            parts.push((group.last_ns, FAILING_PART, named, failing));
        }
    }
    latest_parts(parts)
}
