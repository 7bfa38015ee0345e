//! The outcome of a run: its statistics and its verdict.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::time_series::{self, SecondStats};
use super::worker_paths::WorkerPaths;
use crate::check::{CheckerSummary, Verdict, Violation};
use crate::format::format_count;
use crate::history::{Event, Operation, Outcome, to_events};
use crate::settings::RunSettings;
use crate::timeline::Timeline;

/// Calls of one kind, by how they ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCounts {
    /// Answered.
    pub ok: u64,
    /// Refused, or nothing was done.
    pub fail: u64,
    /// The outcome is unknown.
    pub unknown: u64,
}

/// A run and its verdict.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Whether no checker found a violation.
    pub is_valid: bool,
    /// The seed of the run's random numbers.
    pub seed: u64,
    /// How long clients worked, seconds.
    pub time_s: u64,
    /// How many clients each workload had.
    pub clients: u64,
    /// The workloads.
    pub workloads: Vec<String>,
    /// The nemeses.
    pub nemeses: Vec<String>,
    /// How many rounds there were.
    pub rounds: u64,
    /// Calls by kind.
    pub calls: BTreeMap<String, CallCounts>,
    /// The use of automatic prefetch, handler reports and effects.
    pub worker_paths: WorkerPaths,
    /// Calls by the second in which they ended, since the start of the run.
    pub seconds: Vec<SecondStats>,
    /// The ids of the nodes that got calls.
    pub nodes: Vec<u64>,
    /// The faults, and the changes of the leader.
    pub timeline: Timeline,
    /// The result of each checker.
    pub checkers: BTreeMap<String, CheckerSummary>,
    /// The first violations, those with the fewest calls first.
    pub violations: Vec<Violation>,
    /// The calls of the first violation.
    pub smallest: Vec<Event>,
}

impl Report {
    /// A report without calls, for a run that begins.
    pub fn new(settings: &RunSettings) -> Self {
        let nemeses = settings.nemeses.iter().map(|kind| kind.name().to_owned());
        let workloads = settings.workloads.iter().map(|kind| kind.name().to_owned());
        Self {
            is_valid: true,
            seed: settings.seed,
            time_s: settings.time_s,
            clients: settings.clients,
            workloads: workloads.collect(),
            nemeses: nemeses.collect(),
            ..Self::default()
        }
    }

    /// Adds a round and its result.
    pub fn add_round(&mut self, operations: &[Operation], verdict: Verdict) {
        let mut all = Verdict {
            checkers: std::mem::take(&mut self.checkers),
            violations: std::mem::take(&mut self.violations),
        };
        all.merge(verdict);
        self.is_valid = all.is_valid();
        if let Some(first) = all.violations.first().filter(|_| self.smallest.is_empty()) {
            let calls = operations
                .iter()
                .filter(|one| first.calls.contains(&one.call));
            self.smallest = to_events(calls);
        }
        self.checkers = all.checkers;
        self.violations = all.violations;
        // Calls from earlier rounds were counted there.
        let began_us = time_series::round_start_us(operations);
        let new = operations.iter().filter(|one| one.at_us >= began_us);
        for operation in new.clone() {
            self.count_call(operation);
            self.worker_paths.count(operation);
        }
        time_series::add_round(&mut self.seconds, new);
        self.rounds += 1;
    }

    fn count_call(&mut self, operation: &Operation) {
        let kind = operation.request.name();
        let ends = self.calls.entry(kind.to_owned()).or_default();
        match operation.outcome {
            Outcome::Ok(_) => ends.ok += 1,
            Outcome::Fenced(_) | Outcome::Fail(_) => ends.fail += 1,
            Outcome::Unknown(_) => ends.unknown += 1,
        }
        if let Err(place) = self.nodes.binary_search(&operation.node) {
            self.nodes.insert(place, operation.node);
        }
    }

    /// The number of calls.
    pub fn total_calls(&self) -> u64 {
        let ends = self.calls.values();
        ends.map(|ends| ends.ok + ends.fail + ends.unknown).sum()
    }

    /// The verdict in one sentence.
    pub fn verdict(&self) -> String {
        let calls = format_count(self.total_calls());
        let faults = format_count(self.timeline.faults.len() as u64);
        match self.violations.first() {
            None => {
                format!("valid: {calls} calls under {faults} faults, no guarantee was violated")
            }
            Some(first) => {
                let all: u64 = self.checkers.values().map(|looked| looked.violations).sum();
                format!(
                    "NOT valid: {all} violations in {calls} calls under {faults} faults; the smallest: {}: {}",
                    first.checker, first.says
                )
            }
        }
    }
}
