//! What the server has stored for a task, and which of it the handler has seen in this run.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::order::Order;
use super::store::Source;
use crate::Failure;
use crate::proto::{CaughtError, GetStepsResponse, Step, Wait};

/// Marks the point at which the cancellation had reached all concurrent operations.
pub const BRANCHES: &str = "cancellation/branches";
/// A marker that workers up to 0.7.0 saved. No handler asks for it, so it must not count as a value that a replay has
/// yet to reach.
const UNPROTECTED: &str = "cancellation/unprotected";

/// What becomes of a task whose handler returns the error of a durable operation.
#[derive(Debug, Clone)]
pub enum Uncaught {
    Retry,
    Dead,
    Canceled,
    Fail(Failure),
}

#[derive(Default)]
pub struct Ledger {
    pub steps: HashMap<String, Step>,
    pub order: Order,
    /// The names that were recorded since the scheduler last ran.
    pub changed: HashSet<String>,
    pub open_waits: HashSet<String>,
    /// The names that this run has asked for.
    pub asked: HashSet<String>,
    pub read_signals: BTreeSet<String>,
    /// The errors that the handler has received, with their names and texts.
    pub raised: Vec<(String, String, Uncaught)>,
    /// Those of them that the server must learn of before the handler begins new work.
    pub unreported: BTreeMap<String, CaughtError>,
    /// The steps whose copied error the handler has caught in an earlier run, but not yet in this one.
    pub unrecognized: BTreeSet<String>,
    /// Whether the handler has continued after the failure of a step without a policy.
    pub has_caught: bool,
    /// Whether the server has reset the task's count of failures.
    pub has_progress: bool,
    /// Whether the latest failure of a step without a policy is a replay of its last attempt.
    pub replays_last_attempt: bool,
}

pub fn failures(step: &Step) -> i64 {
    step.failure.as_ref().map_or(0, |failure| failure.count)
}

/// Names the value whose presence makes replays run a step despite its final failure.
pub fn unrecognized_marker(name: &str) -> String {
    format!("{name}/unrecognized")
}

pub fn is_plain_failure(step: &Step) -> bool {
    step.source == Source::FAILURE && step.failure.as_ref().is_some_and(|each| !each.has_policy)
}

impl Ledger {
    /// Records a name. A handler that gets to the work that followed a final failure has recognized its copy.
    pub fn reach(&mut self, name: &str, may_have_moved: bool) {
        self.asked
            .extend([name.to_owned(), unrecognized_marker(name)]);
        let reached = self
            .steps
            .get(name)
            .filter(|step| step.source != Source::PENDING);
        if let Some(step) = reached {
            self.order.reach(step);
        }
        self.unrecognized.retain(|failed| {
            let both = reached.zip(self.steps.get(failed));
            failed != name
                && both.is_some_and(|(step, failure)| {
                    step.number < failure.number && !may_have_moved || is_plain_failure(step)
                })
        });
    }

    pub fn may_run(&self, step: &Step) -> bool {
        if !is_plain_failure(step) {
            return step.source == Source::PENDING && !step.is_backing_off;
        }
        let marker = self.steps.get(&unrecognized_marker(&step.name));
        // The handler may try a step again after it has received the failure.
        self.raised.iter().any(|each| each.0 == step.name)
            || marker.is_some_and(|marker| marker.source == Source::WORKER)
    }

    pub fn load(&mut self, all: GetStepsResponse) {
        self.open_waits = all.waits.into_iter().map(|wait| wait.name).collect();
        for step in all.steps {
            self.record(step);
        }
        self.order.advance(self.order.next_number());
    }

    /// Keeps a value, unless a concurrent response has brought a newer one.
    pub fn record(&mut self, step: Step) {
        let is_stale = self.steps.get(&step.name).is_some_and(|known| {
            step.source == Source::PENDING
                && (known.source == Source::WORKER || failures(known) > failures(&step))
        });
        self.open_waits.remove(&step.name);
        if !is_stale {
            self.order.record(&step, self.asked.contains(&step.name));
            self.changed.insert(step.name.clone());
            self.steps.insert(step.name.clone(), step);
        }
    }

    /// The name's final value.
    pub fn value(&self, name: &str) -> Option<&Step> {
        self.steps
            .get(name)
            .filter(|step| step.source != Source::PENDING)
    }

    pub fn knows(&self, name: &str) -> bool {
        self.steps.contains_key(name) || self.open_waits.contains(name)
    }

    pub fn has_ended(&self, wait: &Wait) -> bool {
        let step = self.steps.get(&wait.name);
        step.is_some_and(|step| !step.is_backing_off)
    }

    pub fn holds(&self, waits: &[Wait], for_all: bool) -> bool {
        match for_all {
            true => waits.iter().all(|wait| self.has_ended(wait)),
            false => waits.iter().any(|wait| self.has_ended(wait)),
        }
    }

    pub fn unasked(&self) -> impl Iterator<Item = &Step> {
        let steps = self.steps.values();
        steps.filter(|step| {
            !self.asked.contains(&step.name) && ![BRANCHES, UNPROTECTED].contains(&&*step.name)
        })
    }

    /// Whether an earlier run got further than this one has.
    pub fn is_replaying(&self) -> bool {
        let was_reached = |step: &Step| match step.source.as_str() {
            Source::SIGNAL => step.was_awaited,
            // A test can supply a result before the child is submitted.
            Source::CHILD => !step.child_uuid.is_empty(),
            _ => true,
        };
        !self.open_waits.is_subset(&self.asked) || self.unasked().any(was_reached)
    }

    /// Records that the server has acknowledged these errors.
    pub fn reported(&mut self, caught: Vec<CaughtError>) {
        for CaughtError { name, failure, .. } in caught {
            self.unreported.remove(&name);
            if failure.is_some() {
                self.has_caught = true;
                self.record(Step {
                    name,
                    failure,
                    source: Source::PENDING.into(),
                    ..Default::default()
                });
            }
        }
    }
}
