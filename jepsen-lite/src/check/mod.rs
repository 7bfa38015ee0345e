//! Checks whether a correct server could have returned all responses in a history. Each guarantee is a pure function in its own
//! file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::Operation;

mod agreement;
mod backoff;
mod canceled_runs;
mod claim_order;
mod conservation;
mod counts;
mod double_completion;
mod double_lease;
mod early_lease;
mod effects;
mod fencing;
mod finding;
mod history_index;
mod idempotency;
mod interval_tree;
mod joins;
mod limits;
mod linearizability;
mod lost_tasks;
mod monotonic_clock;
mod monotonic_reads;
mod op;
mod origin;
mod orphan_leases;
mod phantom;
pub mod planted;
mod results;
mod shrink;
mod state_intervals;
mod steps;
mod unique_keys;

pub use finding::{Findings, Violation};
use history_index::HistoryIndex;

/// Looks for one kind of violation in a history.
type CheckFn = fn(&HistoryIndex, &mut Findings);

/// A checker.
struct Checker {
    name: &'static str,
    /// The guarantee, in words.
    promise: &'static str,
    check: CheckFn,
    /// Whether its violations contain more calls than necessary.
    is_broad: bool,
}

const fn checker(name: &'static str, promise: &'static str, check: CheckFn) -> Checker {
    Checker {
        name,
        promise,
        check,
        is_broad: false,
    }
}

impl Checker {
    /// Shrinks its violations before they are reported.
    const fn with_shrinking(self) -> Self {
        Self {
            is_broad: true,
            ..self
        }
    }
}

/// All checkers.
const CHECKERS: [Checker; 31] = [
    checker(
        "lost",
        "every later read and list finds an acknowledged task",
        lost_tasks::check,
    ),
    checker(
        "phantom",
        "every task was submitted, with these fields",
        phantom::check,
    ),
    checker(
        "double lease",
        "each attempt of a task belongs to one claim",
        double_lease::check,
    ),
    checker(
        "early lease",
        "a task is claimed again only after its lease has ended",
        early_lease::check,
    ),
    checker(
        "backoff",
        "a failed task without a retry policy waits for at least a second",
        backoff::check,
    ),
    checker(
        "acted after fencing",
        "a call with an earlier attempt changes nothing",
        fencing::check,
    ),
    checker(
        "completed twice",
        "a task finishes only once",
        double_completion::check,
    ),
    checker(
        "counted once",
        "all requests with the same idempotency key have one effect and the same response",
        idempotency::check,
    ),
    checker(
        "order",
        "a claim returns the first task by priority, then submit time, if there is one",
        claim_order::check,
    ),
    checker(
        "conservation",
        "submitted = live + archived, and matches the acknowledged calls",
        conservation::check,
    ),
    checker(
        "counts",
        "a queue's counts by state match the tasks that existed during the read",
        counts::check,
    ),
    checker(
        "orphan lease",
        "each attempt belongs to a claim",
        orphan_leases::check,
    )
    .with_shrinking(),
    checker(
        "results",
        "a task keeps the result that it was completed with",
        results::check,
    ),
    checker(
        "effects",
        "an attempt's tasks and records take effect together and once, if it was finished",
        effects::check,
    ),
    checker(
        "newest",
        "of the tasks with the same unique key, the newest runs, and no two run concurrently",
        unique_keys::check,
    ),
    checker(
        "joins",
        "a join is delivered once all its dependencies have finished, and not before",
        joins::check,
    ),
    checker(
        "runs",
        "no task of a canceled run is delivered",
        canceled_runs::check,
    ),
    checker(
        "limits",
        "no task is delivered that would exceed a limit",
        limits::exceeded::check,
    ),
    checker(
        "limits leak",
        "a task's usage of a limit is released, however the task ends",
        limits::leaked::check,
    ),
    checker(
        "pauses",
        "no task is delivered while a limit is paused for its key",
        limits::paused::check,
    ),
    checker(
        "key order",
        "in an ordered queue, a key's next task is delivered after the previous one has finished",
        limits::key_order::check,
    ),
    checker(
        "saved steps",
        "no saved step runs again, or changes its value",
        steps::values::check_saved_steps,
    ),
    checker(
        "signals",
        "no accepted signal is lost, and each sender learns whether its signal won",
        steps::values::check_signals,
    ),
    checker(
        "signal or timeout",
        "exactly one of a signal and a timeout wins, and no wait times out early",
        steps::values::check_timeouts,
    ),
    checker(
        "children",
        "each name has exactly one child, whose result becomes its value",
        steps::tasks::check_children,
    ),
    checker(
        "messages",
        "each acknowledged message is received once and in order, also by a next task",
        steps::messages::check,
    ),
    checker(
        "wake-ups",
        "a suspended task resumes when its wait ends, and not before",
        steps::tasks::check_wake_ups,
    ),
    checker(
        "reads go backwards",
        "no later response shows an earlier state of a task",
        monotonic_reads::check,
    ),
    checker(
        "clock goes back",
        "a later change never has an earlier time",
        monotonic_clock::check,
    ),
    checker(
        "linearizable",
        "one order of all calls on a task explains every response",
        linearizability::check,
    )
    .with_shrinking(),
    checker(
        "nodes disagree",
        "one cluster, one leader per term, one state hash per log entry",
        agreement::check,
    ),
];

/// A guarantee and the result of its checker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckerSummary {
    /// The guarantee, in words.
    pub promise: String,
    /// How many answers it could check: if none, the result means nothing.
    pub looked_at: u64,
    /// How many questions it could not decide within its limits.
    pub undecided: u64,
    /// How many violations it found.
    pub violations: u64,
}

/// The result for a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The result of each checker.
    pub checkers: BTreeMap<String, CheckerSummary>,
    /// The first violations, those with the fewest calls first.
    pub violations: Vec<Violation>,
}

impl Verdict {
    /// Whether there is no violation.
    pub fn is_valid(&self) -> bool {
        self.checkers.values().all(|looked| looked.violations == 0)
    }

    /// Adds the result for a later part of the run.
    pub fn merge(&mut self, later: Self) {
        for (name, looked) in later.checkers {
            let known = self.checkers.entry(name).or_default();
            known.promise = looked.promise;
            known.looked_at += looked.looked_at;
            known.undecided += looked.undecided;
            known.violations += looked.violations;
        }
        self.violations.extend(later.violations);
    }
}

/// How many violations are reported with their calls.
const MAX_REPORTED: usize = 20;
/// How many of them may come from one checker.
const MAX_REPORTED_PER_CHECKER: usize = 5;

/// Runs all checkers on a history. Its operations must be in the order in which they began.
pub fn check(operations: &[Operation]) -> Verdict {
    let view = HistoryIndex::new(operations);
    let mut verdict = Verdict::default();
    for Checker {
        name,
        promise,
        check,
        is_broad,
    } in CHECKERS
    {
        let mut findings = Findings::default();
        check(&view, &mut findings);
        let looked = CheckerSummary {
            promise: promise.to_owned(),
            looked_at: findings.looked_at,
            undecided: findings.undecided,
            violations: findings.number,
        };
        verdict.checkers.insert(name.to_owned(), looked);
        let mut violations = findings.into_violations(name);
        violations.truncate(MAX_REPORTED_PER_CHECKER);
        for violation in &mut violations {
            if is_broad {
                shrink::shrink(operations, violation, check);
            }
            violation.truncate();
        }
        verdict.violations.extend(violations);
    }
    verdict.violations.sort_by_key(Violation::sort_key);
    verdict.violations.truncate(MAX_REPORTED);
    verdict
}
