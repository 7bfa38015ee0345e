//! Incidents for a customer, function or other label whose tasks only fail, in a queue whose other tasks succeed. Such
//! failures may be too few, or too steady, to be unusual for the queue.
//!
//! Successes are not counted by label, so they are looked up among the queue's newest finished tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::failure_message;
use super::failures::MAX_CAUSES;
use crate::api::convert::formatting::{format_count, format_list};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::live_causes;
use crate::failure_counts::{FailureEntry, FailureTable, labels};
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::Incident;
use crate::store::rows::{Direction, Name, SharedExtras, Status, TaskList};
use crate::store::{StoreError, View};

/// This many failed tasks without a success between them are not a coincidence.
const MIN_TASKS: usize = 5;
/// A label needs at least one in this many of the failures. A rarer one may be missing from the sample by chance.
const MIN_SHARE_DIVISOR: usize = 10;
const SAMPLE_SIZE: usize = 200;
const MAX_QUEUES: usize = 10;
/// Failures that precede the sample by longer than this may have been followed by successes that it lacks.
const MAX_GAP_NS: i64 = 600_000_000_000;

/// A queue's failed tasks, oldest failure first, and the successes to compare them with.
pub struct Suspects {
    queue: Name,
    failed: Vec<FailureEntry>,
    completed: Vec<(i64, SharedExtras)>,
    /// When the sample begins; 0 if it has all finished tasks.
    sampled_from_ns: i64,
}

/// Selects the queues with the most failures since `since_ns` that no episode covers.
pub fn select(
    table: &FailureTable,
    episodes: &[Episode],
    sees: &dyn Fn(&str) -> bool,
    since_ns: i64,
) -> Vec<Suspects> {
    let mut queues: BTreeMap<&Name, Vec<FailureEntry>> = BTreeMap::new();
    // Each queue's latest episode remains. The sort is stable, so its current state replaces the stored one.
    let mut episodes: Vec<_> = episodes.iter().collect();
    episodes.sort_by_key(|one| one.until_ns);
    let reported: BTreeMap<_, _> = episodes
        .iter()
        .map(|one| {
            (
                &*one.queue,
                if one.has_ended {
                    one.until_ns.max(since_ns)
                } else {
                    i64::MAX
                },
            )
        })
        .collect();
    for task in table.recent.values() {
        if task.failed_ns >= *reported.get(&*task.queue).unwrap_or(&since_ns)
            && labels(&task.extras).next().is_some()
        {
            queues.entry(&task.queue).or_default().push(task.clone());
        }
    }
    queues.retain(|queue, failed| failed.len() >= MIN_TASKS && sees(queue));
    let all = queues.into_iter().map(|(queue, failed)| Suspects {
        queue: queue.clone(),
        failed,
        completed: Vec::new(),
        sampled_from_ns: 0,
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|one| Reverse(one.failed.len()));
    all.truncate(MAX_QUEUES);
    all
}

type Streaks<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a FailureEntry>>;

impl Suspects {
    pub fn sample_successes(&mut self, view: &dyn View) -> Result<(), StoreError> {
        let list = TaskList::Archived { queue: &self.queue };
        let page = view.list_page(list, None, Direction::Backward, SAMPLE_SIZE)?;
        for uuid in page.uuids {
            let task = view
                .archived(uuid)?
                .filter(|task| task.status(true) == Status::Completed);
            self.completed
                .extend(task.map(|task| (task.update_time_ns, task.extras.clone())));
        }
        self.completed.sort_by_key(|(at_ns, _)| *at_ns);
        self.sampled_from_ns = page
            .resume
            .and(self.completed.first())
            .map_or(0, |(at_ns, _)| *at_ns);
        Ok(())
    }

    /// The labels that only fail, each with the tasks that failed since its last success.
    fn streaks(&self) -> Streaks<'_> {
        let mut succeeded = BTreeMap::new();
        for (at_ns, extras) in &self.completed {
            succeeded.extend(labels(extras).map(|label| (label, *at_ns)));
        }
        let mut streaks = Streaks::new();
        for task in &self.failed {
            for label in labels(&task.extras) {
                if succeeded.get(&label) < Some(&task.failed_ns) {
                    streaks.entry(label).or_default().push(task);
                }
            }
        }
        let last_success_ns = self.completed.last().map_or(0, |(at_ns, _)| *at_ns);
        streaks.retain(|_, tasks| {
            tasks.len() >= MIN_TASKS.max(self.failed.len() / MIN_SHARE_DIVISOR)
                && tasks.iter().any(|task| task.failed_ns < last_success_ns)
                && tasks
                    .iter()
                    .any(|task| task.failed_ns >= self.sampled_from_ns - MAX_GAP_NS)
        });
        streaks
    }

    pub fn incident(&self, table: &FailureTable) -> Option<Incident> {
        let streaks = self.streaks();
        let tasks: BTreeMap<_, _> = streaks
            .values()
            .flatten()
            .map(|task| (task.uuid, task))
            .collect();
        let names: BTreeSet<_> = tasks
            .values()
            .filter_map(|task| task.cause.as_ref())
            .collect();
        let causes = names.iter().map(|cause| {
            let groups = table
                .queues_with_cause(cause)
                .filter(|(queue, _)| **queue == self.queue);
            live_causes::cause_to_proto(cause, groups, false)
        });
        let mut causes: Vec<_> = causes.collect();
        causes.sort_by_key(|cause| Reverse(cause.dead + cause.retried));
        causes.truncate(MAX_CAUSES);
        let mut incident = Incident {
            kind: "failing".to_owned(),
            since: tasks.values().map(|task| task.first_failed_ns).min()?,
            tasks: saturating_i64(tasks.len() as u64),
            dead: saturating_i64(tasks.values().filter(|task| task.is_dead).count() as u64),
            queues: vec![self.queue.to_string()],
            causes,
            cause_count: saturating_i64(names.len() as u64),
            ..Incident::default()
        };
        let who: Vec<_> = streaks
            .keys()
            .map(|(key, value)| format!("{key} {value:.80}"))
            .collect();
        incident.text = format!(
            "{} with {} failed in {}, and none succeeded recently: {}",
            format_count(tasks.len() as u64, "task"),
            format_list(who.iter().map(String::as_str), "label"),
            self.queue,
            failure_message::describe_causes(&incident)?,
        );
        Some(incident)
    }
}
