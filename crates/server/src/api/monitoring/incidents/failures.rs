//! Incidents for unusual failure rates.
//!
//! Episodes of several queues at about the same time form one incident if their tasks failed with the same cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::failing_tasks::{self, MAX_CAUSES, MIN_SERIOUS_FAILURES};
use super::{episode_causes, failure_message};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::live_causes;
use crate::diagnostics::failure_counts::{CauseGroup, FailureTable};
use crate::diagnostics::incident_log::{DAY_NS, Entry, MINUTE_NS};
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::{Cause, Incident};
use crate::read::incidents::{LastSuccesses, sum};
use crate::store::rows::Name;
use crate::store::stats::Subject;

/// The maximum number of new episodes to correlate, and of episodes in an incident. The largest are kept.
const MAX_EPISODES: usize = 200;
/// The maximum number of queues listed in an incident.
pub const MAX_QUEUES: usize = 100;
/// An episode that starts within this time after the end of another can be merged with it.
const MERGE_GAP_NS: i64 = 3 * MINUTE_NS;

/// The inputs for analyzing the queues' failures.
pub struct FailureAnalysis<'a> {
    pub successes: &'a LastSuccesses,
    pub now_ns: i64,
    pub table: &'a FailureTable,
}

/// Related episodes, and their incident if it is stored already.
struct Group<'a> {
    stored: Option<&'a Entry>,
    episodes: Vec<Episode>,
    /// Whether the failures of an episode stopped only because its attempts did.
    is_unresolved: bool,
}

pub fn open_incidents(stored: &[Entry]) -> impl Iterator<Item = &Entry> {
    stored
        .iter()
        .filter(|one| one.kind == "failing" && one.is_open() && !one.state.episodes.is_empty())
}

impl FailureAnalysis<'_> {
    /// Continues the stored incidents with the detected episodes, and adds incidents for the others.
    pub fn incidents(&self, stored: &[Entry], detected: &[Episode]) -> Vec<Entry> {
        let mut new: BTreeMap<_, _> = detected
            .iter()
            .map(|one| ((&one.queue, one.since_ns), one))
            .collect();
        let mut groups = Vec::new();
        for entry in open_incidents(stored) {
            let current = entry.state.episodes.iter().map(|old| {
                new.remove(&(&old.queue, old.since_ns))
                    .unwrap_or(old)
                    .clone()
            });
            groups.push(Group::new(Some(entry), current.collect()));
        }
        let mut new: Vec<_> = new.into_values().collect();
        new.sort_by_key(|one| (one.has_ended, Reverse(sum(&one.total).failed)));
        groups.extend(
            new.into_iter()
                .take(MAX_EPISODES)
                .map(|one| Group::new(None, vec![one.clone()])),
        );
        episode_causes::update(
            groups.iter_mut().flat_map(|one| &mut one.episodes),
            self.table,
        );
        for group in &mut groups {
            group.is_unresolved = self.table.percent < 100 && group.stored.is_some()
                || group.episodes.iter().any(|one| self.is_unresolved(one));
        }
        correlate(groups)
            .into_iter()
            .map(|one| self.build_entry(one))
            .collect()
    }

    /// Whether an episode that has ended left failed tasks, and their queue or their functions have not succeeded since.
    fn is_unresolved(&self, episode: &Episode) -> bool {
        let is_earlier =
            |success: Option<&i64>| success.is_some_and(|at_ns| *at_ns < episode.until_ns);
        let has_not_succeeded = |name: &String| {
            is_earlier(self.successes.functions.get(&Subject::function(
                episode.queue.as_str().into(),
                name.as_str().into(),
            )))
        };
        let mut groups = episode_causes::main_groups(episode, self.table)
            .filter(|group| group.task_count() > 0)
            .peekable();
        episode.has_ended
            && episode.until_ns > self.now_ns - DAY_NS
            && groups.peek().is_some()
            && groups.all(|group| {
                let functions = group.values.get("function").filter(|it| !it.is_empty());
                is_earlier(self.successes.queues.get(&*episode.queue))
                    || functions.is_some_and(|it| it.keys().all(has_not_succeeded))
            })
    }

    /// The counts of a cause in the affected queues.
    fn cause_groups(&self, queues: &[&str], cause: &str) -> Vec<(&Name, &CauseGroup)> {
        let group_of = |queue: &&str| self.table.named_group(cause, queue);
        let mut groups: Vec<_> = queues.iter().filter_map(group_of).collect();
        groups.sort_by_key(|(queue, _)| *queue);
        groups
    }

    fn build_entry(&self, mut group: Group) -> Entry {
        episode_causes::combine_ended(&mut group.episodes);
        let (mut incident, queues) = summarize(&group.episodes);
        let has_stopped = incident.until != 0;
        let causes = failures_by_cause(&group.episodes);
        let mut named = Vec::new();
        for (cause, _) in &causes {
            named.extend(
                self.cause_groups(&queues, cause)
                    .into_iter()
                    .map(|(queue, group)| (*cause, queue, group)),
            );
        }
        let live: Vec<_> = named.iter().map(|(.., group)| *group).collect();
        let is_persistent = live.iter().any(|it| it.persistent > 0);
        let keeps_failing =
            |one| episode_causes::main_groups(one, self.table).any(|it| it.persistent > 0);
        // An episode that was never stored may be old, and its tasks then get their own incident.
        if group.is_unresolved || group.stored.is_some() && group.episodes.iter().any(keeps_failing)
        {
            incident.until = 0;
        }
        let dead = incident
            .dead
            .min(saturating_i64(live.iter().map(|it| it.dead).sum()));
        if incident.until == 0 {
            incident.dead = dead;
        }
        for cause in &mut incident.causes {
            self.add_details(cause, &queues, group.stored);
        }
        let affected = affected(&mut incident, &live, &group);
        let none_left = live.iter().all(|it| it.task_count() == 0);
        failure_message::describe(&mut incident, &queues, &affected, none_left, self.now_ns);
        if group.is_unresolved && has_stopped {
            incident.text += "; no success since";
        }
        incident.id = group.stored.map(|old| old.id.clone()).unwrap_or_default();
        let total = sum(group.episodes.iter().flat_map(|one| &one.total));
        let failing: u64 = live.iter().map(|it| it.retried - it.requested).sum();
        let is_serious = is_persistent
            || failing >= MIN_SERIOUS_FAILURES && group.episodes.iter().any(is_widespread);
        let mut entry =
            Entry::from(incident).with_key_suffix(causes.first().map_or("", |(cause, _)| cause));
        entry.notify_after = if dead > 0 {
            Some(0)
        } else {
            entry.notify_after.filter(|_| is_serious)
        };
        entry.parts = failing_tasks::parts(&named, self.now_ns);
        entry.lingering = failing_tasks::lingering(&named, self.now_ns);
        entry.is_tentative = !has_stopped
            && !is_persistent
            && total.dead == 0
            && total.failed < MIN_SERIOUS_FAILURES;
        (entry.state.episodes, entry.state.affected) = (group.episodes, affected);
        entry
    }

    fn add_details(&self, cause: &mut Cause, queues: &[&str], stored: Option<&Entry>) {
        let groups = self.cause_groups(queues, &cause.cause).into_iter();
        *cause = Cause {
            failures: cause.failures,
            ..live_causes::cause_to_proto(&cause.cause, groups, false)
        };
        let Some(old) = stored.and_then(|old| old.causes.iter().find(|it| it.cause == cause.cause))
        else {
            return;
        };
        cause.first_time = old.first_time;
        if old.last_time > cause.last_time {
            (cause.last_time, cause.last_error, cause.last_uuid) =
                (old.last_time, old.last_error.clone(), old.last_uuid.clone());
        }
    }
}

/// Whether a third of the attempts fail.
fn is_widespread(episode: &Episode) -> bool {
    let counts = sum(&episode.total);
    // A deployment that kills a worker makes its leases expire together.
    let is_brief = episode.until_ns - episode.since_ns <= 2 * MINUTE_NS;
    counts
        .failed
        .saturating_sub(if is_brief { counts.timed_out } else { 0 })
        >= MIN_SERIOUS_FAILURES
        && counts.failed * 2 >= counts.succeeded
}

/// Describes whom the failures affected, if this node has counted exactly those, or the stored description still holds.
fn affected(incident: &mut Incident, live: &[&CauseGroup], group: &Group) -> Vec<String> {
    let count = |episodes: &[Episode]| {
        episodes
            .iter()
            .flat_map(|one| &one.causes)
            .map(|it| it.failures)
            .sum::<u64>()
    };
    let counted: u64 = live.iter().map(|it| it.series.failures).sum();
    if counted >= count(&group.episodes)
        && live.iter().all(|it| it.series.after_ns < incident.since)
    {
        return failure_message::describe_affected(incident, live);
    }
    let stored = group
        .stored
        .filter(|old| count(&old.state.episodes) == count(&group.episodes));
    incident.subject = stored.map(|old| old.subject.clone()).unwrap_or_default();
    stored
        .map(|old| old.state.affected.clone())
        .unwrap_or_default()
}

fn failures_by_cause(episodes: &[Episode]) -> Vec<(&str, u64)> {
    let causes = episodes.iter().flat_map(|one| &one.causes);
    sum_by_name(causes.map(|one| (&*one.cause, one.failures)))
}

/// The largest sum comes first.
fn sum_by_name<'a>(counts: impl Iterator<Item = (&'a str, u64)>) -> Vec<(&'a str, u64)> {
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    counts.for_each(|(name, count)| *sums.entry(name).or_default() += count);
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, count)| Reverse(*count));
    sums
}

/// The incident as far as its episodes determine it, without a text, and all its queues.
pub fn summarize(episodes: &[Episode]) -> (Incident, Vec<&str>) {
    let total = sum(episodes.iter().flat_map(|one| &one.total));
    let queues = sum_by_name(episodes.iter().map(|one| {
        (
            &*one.queue,
            sum(&one.total).first_failed.saturating_sub(one.repeats),
        )
    }));
    let repeats: u64 = episodes.iter().map(|one| one.repeats).sum();
    // A task that died in the incident may have first failed before it.
    let tasks = total
        .dead
        .saturating_sub(repeats)
        .max(queues.iter().map(|(_, tasks)| tasks.max(&1)).sum());
    let causes = failures_by_cause(episodes);
    let shown = causes
        .iter()
        .take(MAX_CAUSES)
        .map(|(cause, failures)| Cause {
            cause: (*cause).to_owned(),
            failures: saturating_i64(*failures),
            ..Cause::default()
        });
    let until = episodes.iter().map(|one| one.until_ns).max();
    let incident = Incident {
        kind: "failing".to_owned(),
        since: episodes.iter().map(|one| one.since_ns).min().unwrap_or(0),
        until: until
            .filter(|_| episodes.iter().all(|one| one.has_ended))
            .unwrap_or(0),
        tasks: saturating_i64(tasks),
        dead: saturating_i64(total.dead.min(tasks)),
        causes: shown.collect(),
        cause_count: saturating_i64(causes.len() as u64),
        queues: queues
            .iter()
            .take(MAX_QUEUES)
            .map(|(queue, _)| (*queue).to_owned())
            .collect(),
        ..Incident::default()
    };
    (
        incident,
        queues.into_iter().map(|(queue, _)| queue).collect(),
    )
}

/// Merges related groups. Stored incidents stay apart, because each has been given out under its own id.
fn correlate(groups: Vec<Group>) -> Vec<Group> {
    let mut merged: Vec<Group> = Vec::new();
    for mut new in groups {
        // The new group may connect several existing ones.
        merged.retain_mut(|old| {
            let is_related = new.stored.and(old.stored).is_none()
                && new.episodes.len() + old.episodes.len() <= MAX_EPISODES
                && new.is_related_to(old);
            if is_related {
                new.stored = new.stored.or(old.stored);
                new.episodes.append(&mut old.episodes);
                new.is_unresolved |= old.is_unresolved;
            }
            !is_related
        });
        merged.push(new);
    }
    merged
}

impl<'a> Group<'a> {
    fn new(stored: Option<&'a Entry>, episodes: Vec<Episode>) -> Self {
        Self {
            stored,
            episodes,
            is_unresolved: false,
        }
    }

    fn is_related_to(&self, other: &Self) -> bool {
        let reaches = |one: &Episode, group: &Self, later: &Episode| {
            !one.has_ended || group.is_unresolved || later.since_ns <= one.until_ns + MERGE_GAP_NS
        };
        let share_cause = |a: &Episode, b: &Episode| {
            a.causes
                .iter()
                .take(2 * MAX_CAUSES)
                .any(|x| b.causes.iter().any(|y| x.cause == y.cause))
        };
        self.episodes.iter().any(|a| {
            other
                .episodes
                .iter()
                .any(|b| reaches(a, self, b) && reaches(b, other, a) && share_cause(a, b))
        })
    }
}
