//! The amounts that a limit may have had at a given time, according to the responses to its changes.

use std::collections::BTreeMap;

use crate::history::{Limit, Request, Response};

use super::super::history_index::HistoryIndex;
use super::super::op::Op;

/// A value that a call may have written.
#[derive(Clone, Copy)]
struct Write<'a, T> {
    op: Option<Op<'a>>,
    value: T,
}

/// A value with all calls that may have written it.
struct Register<'a, T>(Vec<Write<'a, T>>);

impl<'a, T: Copy> Register<'a, T> {
    fn new(first: T) -> Self {
        Self(vec![Write {
            op: None,
            value: first,
        }])
    }

    fn write(&mut self, op: Op<'a>, value: T) {
        let op = Some(op);
        self.0.push(Write { op, value });
    }

    /// All values that it may have had between these positions.
    fn possible_values(&self, from: usize, to: usize) -> impl Iterator<Item = T> {
        // Whatever had ended before the last call that was certainly done before `from` began, is overwritten.
        let done = self.0.iter().filter_map(|write| write.op);
        let last = done.filter(|op| op.returned < from).map(|op| op.invoked);
        let last = last.max().unwrap_or_default();
        let is_possible = move |write: &&Write<T>| match write.op {
            Some(op) => op.invoked < to && op.returned >= last,
            None => last == 0,
        };
        self.0.iter().filter(is_possible).map(|write| write.value)
    }
}

/// A limit, and the calls that changed it.
pub struct LimitHistory<'a> {
    /// Its fields that never change.
    pub limit: &'a Limit,
    /// Whether it counts tasks.
    holds: Register<'a, bool>,
    amount: Register<'a, i64>,
    /// The amounts of single keys; none is that of all others.
    amounts: BTreeMap<&'a str, Register<'a, Option<i64>>>,
    calls: Vec<Op<'a>>,
}

impl<'a> LimitHistory<'a> {
    /// The least and the most that a key's amount may have been between these positions. None if there may have been no limit.
    pub fn amount_range(&self, key: &str, from: usize, to: usize) -> Option<(i64, i64)> {
        if self.holds.possible_values(from, to).any(|holds| !holds) {
            return None;
        }
        let own = self.amounts.get(key);
        let own = own.map(|own| own.possible_values(from, to).collect());
        let own: Vec<Option<i64>> = own.unwrap_or_else(|| vec![None]);
        let mut possible: Vec<i64> = own.iter().copied().flatten().collect();
        if own.contains(&None) {
            possible.extend(self.amount.possible_values(from, to));
        }
        let least = possible.iter().copied().min()?;
        let most = possible.into_iter().max()?;
        // 0 stands for no amount.
        (least > 0).then_some((least, most))
    }

    /// Whether it certainly was there, and counted tasks, all the time between these positions.
    pub fn is_enforced(&self, from: usize, to: usize) -> bool {
        self.holds.possible_values(from, to).all(|holds| holds)
    }

    /// The calls that say what its amount was then.
    pub fn evidence(&self, from: usize, to: usize) -> Vec<Op<'a>> {
        let calls = self.calls.iter().copied();
        let last = calls.clone().filter(|op| op.returned < from);
        let last = last.map(|op| op.invoked).max().unwrap_or_default();
        let is_part = |op: &Op| op.invoked < to && op.returned >= last && !op.is_unknown();
        calls.filter(is_part).collect()
    }

    fn add(&mut self, op: Op<'a>) {
        match (op.request, op.response()) {
            (
                Request::SetLimit(_) | Request::Limits { .. },
                Some(Response::Limits { holds, .. }),
            ) => self.holds.write(op, *holds),
            (Request::SetStage(_), Some(_)) => self.holds.write(op, true),
            _ => {}
        }
        match op.request {
            Request::SetLimit(set) | Request::SetStage(set) => {
                self.amount.write(op, set.amount);
                for (key, amount) in &set.amounts {
                    let own = self.amounts.entry(key);
                    let own = own.or_insert_with(|| Register::new(None));
                    own.write(op, (*amount >= 0).then_some(*amount));
                }
                self.calls.push(op);
            }
            Request::RemoveLimit { .. } => {
                self.holds.write(op, false);
                for own in self.amounts.values_mut() {
                    own.write(op, None);
                }
            }
            _ => {}
        }
    }
}

/// All limits by their names.
pub fn limit_histories<'a>(view: &HistoryIndex<'a>) -> BTreeMap<&'a str, LimitHistory<'a>> {
    let mut all: BTreeMap<&str, LimitHistory> = BTreeMap::new();
    for op in view.ops.iter().filter(|op| !op.had_no_effect()) {
        let name = match op.request {
            Request::SetLimit(limit) | Request::SetStage(limit) => {
                all.entry(&limit.name).or_insert_with(|| LimitHistory {
                    limit,
                    holds: Register::new(false),
                    amount: Register::new(0),
                    amounts: BTreeMap::new(),
                    calls: Vec::new(),
                });
                &limit.name
            }
            Request::RemoveLimit { name } | Request::Limits { name } => name,
            _ => continue,
        };
        if let Some(changes) = all.get_mut(name.as_str()) {
            changes.add(*op);
        }
    }
    all
}
