//! Tasks of customers and their users in two queues that share limits: no limit may be exceeded, and all usage must be released.

use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::*;

use super::{LEASE_S, now_ms, report_violation};

/// In the first queue, a user's tasks have an order. In the second one, customers take turns.
pub const QUEUES: [&str; 2] = ["ordered", "fair"];
pub const ORG: &str = "org";
pub const USER: &str = "user";
pub const UNIT: &str = "tokens";
/// The most that a task costs: no amount is smaller.
pub const MAX_COST: i64 = 3;
/// When all units are back: a lease, the longest period, and some time for the sweep.
pub const RELEASE_WAIT_MS: u64 = 4_000;
/// How long it may take to do all tasks that are left.
pub const DRAIN_TIMEOUT_MS: u64 = 25_000;

/// A limit; its amount changes between the two numbers.
pub struct LimitSpec {
    pub name: &'static str,
    pub by: &'static [&'static str],
    pub unit: &'static str,
    pub per_s: i64,
    pub amounts: std::ops::RangeInclusive<i64>,
}

pub const LIMIT_SPECS: [LimitSpec; 3] = [
    LimitSpec {
        name: "in flight",
        by: &[ORG],
        unit: "",
        per_s: 0,
        amounts: 1..=2,
    },
    LimitSpec {
        name: "pace",
        by: &[ORG],
        unit: "",
        per_s: 1,
        amounts: 2..=4,
    },
    LimitSpec {
        name: "budget",
        by: &[ORG, USER],
        unit: UNIT,
        per_s: 2,
        amounts: MAX_COST..=2 * MAX_COST,
    },
];

/// An amount that a limit may have had from the first time on. Without an answer, it may come at any time.
pub struct AmountChange {
    pub amount: i64,
    pub asked_ms: u64,
    pub told_ms: u64,
}

/// An attempt that takes units.
pub struct Reservation {
    pub task: Task,
    pub asked_ms: u64,
    pub told_ms: u64,
    /// The earliest time at which it can have ended.
    pub ends_ms: u64,
    /// The least that it can have cost.
    pub used: i64,
    /// Whether its end may have taken it out of rate limits.
    pub is_refunded: bool,
}

/// What clients were told of limits.
#[derive(Default)]
pub struct LimitHistory {
    /// Whether all limits hold.
    pub is_ready: bool,
    pub sets: BTreeMap<&'static str, Vec<AmountChange>>,
    pub holds: BTreeMap<(String, i64), Reservation>,
}

pub fn cost(task: &Task) -> i64 {
    task.costs.get(UNIT).copied().unwrap_or_default()
}

pub fn limit_key<'a>(task: &'a Task, by: &[&str]) -> Vec<&'a str> {
    let values = by.iter().map(|by| task.metadata.get(*by));
    values
        .map(|value| value.map_or("", String::as_str))
        .collect()
}

impl LimitHistory {
    /// Remembers a claim.
    pub fn record_claim(&mut self, task: &Task, asked_ms: u64, told_ms: u64) {
        if QUEUES.contains(&task.queue.as_str()) {
            let hold = Reservation {
                task: task.clone(),
                asked_ms,
                told_ms,
                ends_ms: asked_ms + LEASE_S as u64 * 1000,
                used: cost(task),
                is_refunded: false,
            };
            let key = (task.uuid.clone(), task.attempt);
            self.holds.insert(key, hold);
        }
    }

    /// Remembers that the task may end from now on.
    pub fn record_possible_end(&mut self, task: &Task, used: Option<i64>) {
        let key = (task.uuid.clone(), task.attempt);
        if let Some(hold) = self.holds.get_mut(&key) {
            hold.ends_ms = hold.ends_ms.min(now_ms());
            hold.used = hold.used.min(used.unwrap_or(hold.used));
        }
    }

    /// Checks that no more was taken at any time than there was, and that the order was kept.
    pub fn check(&self) {
        for plan in &LIMIT_SPECS {
            let mut keys: BTreeMap<Vec<&str>, Vec<&Reservation>> = BTreeMap::new();
            for hold in self.holds.values() {
                keys.entry(limit_key(&hold.task, plan.by))
                    .or_default()
                    .push(hold);
            }
            for (key, holds) in keys {
                for last in &holds {
                    self.check_at(plan, &key, &holds, last.told_ms);
                }
            }
        }
        for one in self.holds.values() {
            self.check_order(one);
        }
    }

    pub fn check_at(&self, plan: &LimitSpec, key: &[&str], holds: &[&Reservation], at_ms: u64) {
        let taken = holds.iter().map(|hold| (hold, plan.usage_at(hold, at_ms)));
        let taken: Vec<(&&Reservation, i64)> = taken.filter(|(_, taken)| *taken > 0).collect();
        // One of them was claimed last, and all fitted then.
        let Some(from_ms) = taken.iter().map(|(hold, _)| hold.asked_ms).max() else {
            return;
        };
        let sum: i64 = taken.iter().map(|(_, taken)| taken).sum();
        let most = self.max_amount(plan, from_ms, at_ms);
        if sum > most {
            report_violation(format!(
                "usage of {} for {key:?} reached {sum} at {at_ms} ms, but the limit is {most}",
                plan.name
            ));
        }
    }

    /// The most that the amount may have been between these times.
    pub fn max_amount(&self, plan: &LimitSpec, from_ms: u64, to_ms: u64) -> i64 {
        let sets = self.sets.get(plan.name).map_or(&[][..], Vec::as_slice);
        let done = sets.iter().filter(|set| set.told_ms < from_ms);
        let Some(last_ms) = done.map(|set| set.asked_ms).max() else {
            return i64::MAX;
        };
        let possible = sets
            .iter()
            .filter(|set| set.asked_ms <= to_ms && set.told_ms >= last_ms);
        possible.map(|set| set.amount).max().unwrap_or(i64::MAX)
    }

    /// A user's next task is given once the one before is over, since all have the same priority.
    pub fn check_order(&self, one: &Reservation) {
        let is_same = |other: &&Reservation| {
            let keys = [&one.task, &other.task].map(|task| limit_key(task, &[ORG, USER]));
            keys[0] == keys[1] && other.task.queue == one.task.queue
        };
        if one.task.queue != QUEUES[0] {
            return;
        }
        let mut others = self.holds.values().filter(is_same);
        let early = others.find(|other| {
            let is_within = other.asked_ms > one.told_ms && other.told_ms + 2 < one.ends_ms;
            is_within && other.task.uuid != one.task.uuid
        });
        if let Some(early) = early {
            report_violation(format!(
                "{} was delivered at {} ms or earlier, while {} of the same user was in flight",
                early.task.uuid, early.told_ms, one.task.uuid
            ));
        }
    }
}

impl LimitSpec {
    /// What the attempt certainly takes at this time. Simulated time has whole milliseconds.
    pub fn usage_at(&self, hold: &Reservation, at_ms: u64) -> i64 {
        let per_ms = self.per_s as u64 * 1000;
        let is_until = |end_ms: u64| hold.told_ms <= at_ms && at_ms + 2 < end_ms;
        match (self.unit, per_ms) {
            ("", 0) => i64::from(is_until(hold.ends_ms)),
            ("", _) if hold.is_refunded && !is_until(hold.ends_ms) => 0,
            ("", _) => i64::from(is_until(hold.asked_ms + per_ms)),
            _ if is_until(hold.ends_ms) => cost(&hold.task),
            _ if is_until(hold.ends_ms + per_ms) => hold.used,
            _ => 0,
        }
    }
}
