//! The numbers of a task's values, which determine the order of a replay; see proto/step-order.md.

use std::collections::{BTreeMap, HashSet};

use super::store::Source;
use crate::proto::{Step, StepOrder};

#[derive(Default)]
pub struct Order {
    /// Whether the handler has had concurrent operations, in any run.
    pub has_branches: bool,
    /// All values below this number are known.
    pub horizon: i64,
    /// The names that this run did not reach in time.
    pub skipped: HashSet<String>,
    /// The names that an earlier run has reached, and this one hasn't.
    expected: BTreeMap<i64, String>,
    numbers: HashSet<i64>,
}

impl Order {
    pub fn record(&mut self, step: &Step, is_reached: bool) {
        if step.source == Source::PENDING {
            return;
        }
        self.has_branches |= step.order() == StepOrder::Concurrent;
        let is_required = matches!(step.order(), StepOrder::Sequential | StepOrder::Concurrent);
        if self.numbers.insert(step.number) && is_required && !is_reached {
            self.expected.insert(step.number, step.name.clone());
        }
        self.advance(0);
    }

    pub fn advance(&mut self, horizon: i64) {
        self.horizon = self.horizon.max(horizon);
        while self.numbers.contains(&self.horizon) {
            self.horizon += 1;
        }
    }

    pub fn next_number(&self) -> i64 {
        self.numbers.iter().max().map_or(0, |last| last + 1)
    }

    pub fn reach(&mut self, step: &Step) {
        self.expected.remove(&step.number);
    }

    pub fn expects_before(&self, number: i64) -> bool {
        self.expected.range(..number).next().is_some()
    }

    pub fn skip_before(&mut self, number: i64) {
        let later = self.expected.split_off(&number);
        let earlier = std::mem::replace(&mut self.expected, later);
        self.skipped.extend(earlier.into_values());
    }
}
