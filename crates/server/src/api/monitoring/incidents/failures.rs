//! Incidents for unusual failure rates and for dead tasks.
//!
//! Incidents of several queues at about the same time are merged if their tasks failed with the same cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::failure_message;
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::formatting::{format_count, format_list, quote};
use crate::api::monitoring::live_causes;
use crate::failure_counts::{CauseGroup, FailureTable};
use crate::proto::v1alpha1::{Cause, Incident};
use crate::queue::read::incidents::{LastSuccesses, QueueIncident};
use crate::store::rows::Name;
use crate::store::stats::Subject;

/// The maximum number of queue incidents to correlate. The largest are kept.
const MAX_QUEUE_INCIDENTS: usize = 200;
/// A cause with less than 1/n of the failures, where n is this number, is treated as unrelated background noise.
const MIN_CAUSE_SHARE_DIVISOR: u64 = 100;
/// The maximum number of causes listed in an incident.
pub const MAX_CAUSES: usize = 5;
/// The maximum number of queues listed in an incident.
const MAX_QUEUES: usize = 100;
/// An incident that starts within this time after the end of another can be merged with it.
const MERGE_GAP_NS: i64 = 180_000_000_000;

/// The inputs for analyzing the queues' failures.
pub struct FailureAnalysis<'a> {
    /// The queues' periods of unusual failures, restricted to the queues that the caller may read.
    pub episodes: &'a [QueueIncident],
    pub successes: &'a LastSuccesses,
    pub now_ns: i64,
    pub book: &'a FailureTable,
    pub sees: &'a dyn Fn(&str) -> bool,
}

/// The number of failures for each cause.
type FailuresByCause<'a> = BTreeMap<&'a Name, u64>;

/// A group of related queue incidents.
#[derive(Default)]
struct IncidentGroup<'a> {
    episodes: Vec<&'a QueueIncident>,
    causes: FailuresByCause<'a>,
    /// Whether the failures of an episode stopped only because its attempts did.
    is_unresolved: bool,
}

impl<'a> FailureAnalysis<'a> {
    /// Returns one incident for each group of related failures, and one for the dead tasks that those do not cover.
    pub fn incidents(&self) -> Vec<Incident> {
        let together = self.correlate();
        let mut told = BTreeSet::new();
        for one in &together {
            for episode in &one.episodes {
                told.extend(one.causes.keys().map(|cause| (&***cause, &*episode.queue)));
            }
        }
        let incidents = together.iter().map(|one| self.build_incident(one));
        incidents.chain(self.dead_tasks_incident(&told)).collect()
    }

    fn correlate(&self) -> Vec<IncidentGroup<'a>> {
        let mut largest: Vec<_> = self.episodes.iter().collect();
        largest.sort_by_key(|episode| Reverse(episode.tasks));
        largest.truncate(MAX_QUEUE_INCIDENTS);
        let mut together: Vec<IncidentGroup<'a>> = Vec::new();
        for episode in largest {
            let causes = self.causes_of(episode);
            let mut new = IncidentGroup {
                episodes: vec![episode],
                is_unresolved: self.is_unresolved(episode, &causes),
                causes,
            };
            // The new incident may connect several existing groups.
            let (ours, others) = together.into_iter().partition(|one| new.is_related_to(one));
            let ours: Vec<IncidentGroup<'a>> = ours;
            for one in ours {
                new.merge(one);
            }
            together = others;
            together.push(new);
        }
        together
    }

    /// Whether an episode that has ended left failed tasks, and their queue or their functions have not succeeded since.
    fn is_unresolved(&self, episode: &QueueIncident, causes: &FailuresByCause<'a>) -> bool {
        let is_earlier = |success: Option<&i64>| {
            success
                .zip(episode.until_ns)
                .is_some_and(|(success_ns, until_ns)| *success_ns < until_ns)
        };
        let has_not_succeeded = |name: &String| {
            is_earlier(self.successes.functions.get(&Subject::function(
                episode.queue.clone(),
                name.as_str().into(),
            )))
        };
        let groups = causes
            .keys()
            .flat_map(|cause| self.book.queues_with_cause(cause));
        let mut groups = groups
            .filter(|(queue, group)| **queue == episode.queue && group.task_count() > 0)
            .peekable();
        groups.peek().is_some()
            && groups.all(|(queue, group)| {
                let functions = group.values.get("function").filter(|it| !it.is_empty());
                is_earlier(self.successes.queues.get(queue))
                    || functions.is_some_and(|it| it.keys().all(has_not_succeeded))
            })
    }

    fn causes_of(&self, episode: &QueueIncident) -> FailuresByCause<'a> {
        let until_ns = episode.until_ns.unwrap_or(i64::MAX);
        let found = self.book.causes().filter_map(|(cause, queues)| {
            let group = queues.get(&episode.queue)?;
            let failures = group.failures_between(episode.since_ns, until_ns);
            (failures > 0).then_some((cause, failures))
        });
        let mut causes: FailuresByCause<'a> = found.collect();
        let all: u64 = causes.values().sum();
        causes.retain(|_, failures| *failures * MIN_CAUSE_SHARE_DIVISOR >= all);
        causes
    }

    /// The counts of a cause in the affected queues.
    fn cause_groups<'s>(
        &'s self,
        one: &'s IncidentGroup<'a>,
        cause: &'s str,
    ) -> impl Iterator<Item = (&'s Name, &'s CauseGroup)> + Clone {
        let groups = self.book.queues_with_cause(cause);
        groups.filter(|(queue, _)| one.episodes.iter().any(|episode| episode.queue == **queue))
    }

    fn build_incident(&self, one: &IncidentGroup<'a>) -> Incident {
        let mut queues: BTreeMap<&str, u64> = BTreeMap::new();
        for episode in &one.episodes {
            let until_ns = episode.counted_until_ns;
            let repeats =
                self.book
                    .repeats
                    .count_between(&episode.queue, episode.since_ns, until_ns);
            *queues.entry(&episode.queue).or_default() +=
                episode.tasks.saturating_sub(repeats).max(1);
        }
        let dead = self.count_dead(one);
        // A task that died in the incident may have first failed before it.
        let tasks = saturating_i64(dead.max(queues.values().sum()));
        let mut queues: Vec<_> = queues.into_iter().collect();
        queues.sort_by_key(|(queue, tasks)| (Reverse(*tasks), *queue));
        let queues: Vec<&str> = queues.into_iter().map(|(queue, _)| queue).collect();
        let mut causes: Vec<_> = one.causes.iter().collect();
        causes.sort_by_key(|(cause, failures)| (Reverse(**failures), **cause));
        let causes: Vec<&Name> = causes.into_iter().map(|(cause, _)| *cause).collect();
        let until = one.episodes.iter().map(|one| one.until_ns);
        let until = until
            .reduce(|a, b| a.zip(b).map(|(a, b)| a.max(b)))
            .flatten();
        let shown = causes.iter().take(MAX_CAUSES);
        let shown = shown.map(|cause| Cause {
            failures: saturating_i64(one.causes.get(cause).copied().unwrap_or(0)),
            ..live_causes::cause_to_proto(cause, self.cause_groups(one, cause), false)
        });
        let mut incident = Incident {
            kind: "failing".to_owned(),
            since: one
                .episodes
                .iter()
                .map(|one| one.since_ns)
                .min()
                .unwrap_or(0),
            until: until.filter(|_| !one.is_unresolved).unwrap_or(0),
            tasks,
            dead: saturating_i64(dead),
            causes: shown.collect(),
            cause_count: saturating_i64(causes.len() as u64),
            queues: queues
                .iter()
                .take(MAX_QUEUES)
                .map(|queue| (*queue).to_owned())
                .collect(),
            ..Incident::default()
        };
        let groups = causes
            .iter()
            .flat_map(|cause| self.cause_groups(one, cause));
        let groups: Vec<_> = groups.map(|(_, group)| group).collect();
        failure_message::describe(&mut incident, &queues, &groups, self.now_ns);
        if one.is_unresolved && until.is_some() {
            incident.text += "; no success since";
        }
        incident
    }

    /// The number of the incident's tasks that are dead now, capped at the number that died during the incident.
    fn count_dead(&self, one: &IncidentGroup<'a>) -> u64 {
        let groups = one
            .causes
            .keys()
            .flat_map(|cause| self.cause_groups(one, cause));
        let dead: u64 = groups.map(|(_, group)| group.dead).sum();
        dead.min(one.episodes.iter().map(|one| one.dead).sum())
    }

    /// The incident for dead tasks that no other incident covers.
    fn dead_tasks_incident(&self, told: &BTreeSet<(&str, &str)>) -> Option<Incident> {
        let mut queues: BTreeMap<&str, u64> = BTreeMap::new();
        let mut causes: Vec<(u64, &Name)> = Vec::new();
        let mut since = i64::MAX;
        for (cause, groups) in self.book.causes() {
            let mut dead = 0;
            for (queue, group) in groups {
                let is_ours =
                    group.dead > 0 && (self.sees)(queue) && !told.contains(&(&**cause, &**queue));
                if is_ours {
                    *queues.entry(queue).or_default() += group.dead;
                    dead += group.dead;
                    since = since.min(group.first_ns);
                }
            }
            if dead > 0 {
                causes.push((dead, cause));
            }
        }
        causes.sort_unstable_by_key(|(dead, cause)| (Reverse(*dead), *cause));
        let mut queues: Vec<_> = queues.into_iter().collect();
        queues.sort_by_key(|(queue, dead)| (Reverse(*dead), *queue));
        let dead: u64 = causes.iter().map(|(dead, _)| dead).sum();
        let are = if dead == 1 { "is" } else { "are" };
        let why = match causes.first()? {
            (_, cause) if causes.len() == 1 && cause.is_empty() => String::new(),
            (_, cause) if causes.len() == 1 => format!(": {}", quote(cause)),
            _ => format!(": {}", format_count(causes.len() as u64, "cause")),
        };
        let in_queues = format_list(queues.iter().map(|(queue, _)| *queue), "queue");
        let shown = causes.iter().take(MAX_CAUSES).map(|(_, cause)| {
            let groups = self.book.queues_with_cause(cause);
            live_causes::cause_to_proto(cause, groups.filter(|(queue, _)| (self.sees)(queue)), true)
        });
        Some(Incident {
            kind: "dead".to_owned(),
            text: format!(
                "{} {are} dead in {in_queues}{why}",
                format_count(dead, "task")
            ),
            since,
            tasks: saturating_i64(dead),
            dead: saturating_i64(dead),
            causes: shown.collect(),
            cause_count: saturating_i64(causes.len() as u64),
            queues: queues
                .iter()
                .take(MAX_QUEUES)
                .map(|(queue, _)| (*queue).to_owned())
                .collect(),
            ..Incident::default()
        })
    }
}

impl<'a> IncidentGroup<'a> {
    fn is_related_to(&self, other: &Self) -> bool {
        let is_near = |a: &&QueueIncident, b: &&QueueIncident| {
            let end_ns = |one: &QueueIncident, group: &Self| {
                one.until_ns
                    .filter(|_| !group.is_unresolved)
                    .unwrap_or(i64::MAX)
                    .saturating_add(MERGE_GAP_NS)
            };
            a.since_ns <= end_ns(b, other) && b.since_ns <= end_ns(a, self)
        };
        let are_near = self
            .episodes
            .iter()
            .any(|a| other.episodes.iter().any(|b| is_near(a, b)));
        are_near
            && self
                .causes
                .keys()
                .any(|cause| other.causes.contains_key(cause))
    }

    fn merge(&mut self, other: Self) {
        self.episodes.extend(other.episodes);
        self.is_unresolved |= other.is_unresolved;
        for (cause, failures) in other.causes {
            *self.causes.entry(cause).or_default() += failures;
        }
    }
}
