//! A naive model of queues' settings.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::model::Model;
use super::model_types::{ModelResponse, Row};
use crate::proto::durable::{Backoff, Regroup, SetQueue, SetStage, StageSettings, Submit};

const NS_PER_S: i64 = 1_000_000_000;

/// One queue's settings; 0 means no limit.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    paused: bool,
    in_flight: u64,
    claims_per_s: u64,
    pub waiting: u64,
    group_by: String,
    per_group: u64,
    /// Whether tasks without the key share a group.
    is_padded: bool,
    /// The last task scanned, while tasks are being regrouped.
    regrouping: Option<Uuid>,
    timeout: i64,
    claim_timeout: i64,
    max_attempts: i64,
    backoff: Option<Backoff>,
    /// The times of the claims that still count towards the limit.
    claimed: Vec<i64>,
    pub stages: BTreeMap<String, StageSettings>,
}

impl Model {
    pub fn set_queue(&mut self, set: &SetQueue) -> ModelResponse {
        let has_tasks = self.count(&set.queue, |_| true) > 0;
        let limits = self.limits.entry(set.queue.clone()).or_default();
        let group_by = set.group_by.clone().unwrap_or(limits.group_by.clone());
        if limits.group_by != group_by {
            limits.group_by = group_by;
            limits.regrouping = has_tasks.then(Uuid::nil);
        }
        let was_padded = limits.is_padded;
        limits.per_group = set.max_in_flight_per_group.unwrap_or(limits.per_group);
        limits.is_padded = self.version >= 11 && limits.limits_groups();
        if limits.is_padded && !was_padded {
            limits.regrouping = has_tasks.then(Uuid::nil);
        }
        limits.paused = set.is_paused.unwrap_or(limits.paused);
        limits.in_flight = set.max_in_flight.unwrap_or(limits.in_flight);
        limits.waiting = set.max_waiting.unwrap_or(limits.waiting);
        limits.timeout = set.default_timeout_s.unwrap_or(limits.timeout);
        limits.claim_timeout = set.default_claim_timeout_s.unwrap_or(limits.claim_timeout);
        if self.version >= 3 {
            limits.max_attempts = set.default_max_attempts.unwrap_or(limits.max_attempts);
            if let Some(backoff) = set.default_backoff {
                limits.backoff = Some(backoff).filter(|backoff| backoff.initial_s > 0);
            }
        }
        if let Some(claims_per_s) = set.max_claims_per_s {
            limits.claims_per_s = claims_per_s;
            if claims_per_s == 0 {
                limits.claimed.clear();
            }
        }
        if let Some(stage) = set.stage.as_ref().filter(|_| self.version >= 11) {
            limits.set_stage(stage);
        }
        ModelResponse::Set
    }

    fn count(&self, queue: &str, counts: impl Fn(&Row) -> bool) -> u64 {
        let live = self.tasks.iter().filter(|entry| entry.archived.is_none());
        let rows = live.map(|entry| &entry.row);
        rows.filter(|row| row.queue == queue && counts(row)).count() as u64
    }

    pub fn lets_through(&self, queue: &str) -> bool {
        let Some(limits) = self.limits.get(queue) else {
            return true;
        };
        let in_flight = self.count(queue, |row| row.is_held());
        let has_slot = limits.in_flight == 0 || in_flight < limits.in_flight;
        let is_moving = limits.regrouping.is_some() && limits.limits_groups();
        !limits.paused && !is_moving && has_slot && limits.has_token(self.steady)
    }

    /// Whether another task of a task's group may be in flight.
    pub fn lets_group_through(&self, row: &Row) -> bool {
        let limits = self
            .limits
            .get(&row.queue)
            .filter(|_| !row.group.is_empty());
        let Some(limits) = limits.filter(|limits| limits.limits_groups()) else {
            return true;
        };
        let held = self.count(&row.queue, |other| {
            other.is_held() && other.group == row.group
        });
        held < limits.per_group
    }

    pub fn group_of(&self, submit: &Submit) -> String {
        let limits = self.limits.get(&submit.queue);
        limits.map_or_else(String::new, |limits| limits.group_in(&submit.metadata))
    }

    pub fn regroup(&mut self, regroup: &Regroup) -> ModelResponse {
        let Some(limits) = self.limits.get_mut(&regroup.queue) else {
            return ModelResponse::Regrouped(0, false);
        };
        let Some(after) = limits.regrouping else {
            return ModelResponse::Regrouped(0, false);
        };
        let entries = self.tasks.iter_mut();
        let live = entries.filter(|entry| entry.archived.is_none());
        let mut rows: Vec<&mut Row> = live.map(|entry| &mut entry.row).collect();
        rows.sort_by_key(|row| row.uuid);
        rows.retain(|row| row.uuid > after);
        let more = rows.len() >= regroup.limit as usize;
        rows.truncate(regroup.limit as usize);
        let last = rows.last().map_or(after, |row| row.uuid);
        limits.regrouping = more.then_some(last);
        let mut moved = 0;
        for row in rows.iter_mut().filter(|row| row.queue == regroup.queue) {
            let group = limits.group_in(&row.metadata);
            moved += u64::from(group != row.group);
            row.group = group;
        }
        ModelResponse::Regrouped(moved, more)
    }

    pub fn note_claim(&mut self, queue: &str) {
        let clock = self.steady;
        if let Some(limits) = self.limits.get_mut(queue)
            && limits.claims_per_s > 0
        {
            limits.claimed.push(clock);
        }
    }

    /// Whether a task counts as waiting. Later versions exclude dead tasks.
    pub fn takes_room(&self, row: &Row) -> bool {
        let is_dead = row.is_dead() && !row.delayed && self.version >= 4;
        !row.is_held() && !row.is_held_back() && !is_dead
    }

    /// How many tasks of a queue wait.
    pub fn waiting(&self, queue: &str) -> u64 {
        self.count(queue, |row| self.takes_room(row))
    }

    /// Whether the queue has no capacity for another waiting task.
    pub fn is_full(&self, queue: &str) -> bool {
        let waiting = self.waiting(queue);
        let limits = self.limits.get(queue);
        limits.is_some_and(|limits| limits.waiting > 0 && waiting >= limits.waiting)
    }

    /// After how many failures a new task dies.
    pub fn max_attempts_of(&self, submit: &Submit) -> i64 {
        let limits = self.limits.get(&submit.queue);
        match submit.max_attempts {
            ..=0 => limits.map_or(0, |limits| limits.max_attempts),
            given => given,
        }
    }

    pub fn backoff_of(&self, submit: &Submit) -> Option<Backoff> {
        let limits = self.limits.get(&submit.queue);
        submit.backoff.or(limits.and_then(|limits| limits.backoff))
    }

    /// The timeout of a new task, and the initial timeout of its claims.
    pub fn timeouts(&self, submit: &Submit) -> (i64, i64) {
        let limits = self.limits.get(&submit.queue).cloned().unwrap_or_default();
        if !submit.is_default_timeout {
            return (submit.timeout_s, submit.timeout_s);
        }
        let timeout = match limits.timeout {
            0 => submit.timeout_s,
            timeout => timeout,
        };
        (timeout, if limits.claim_timeout > 0 { 0 } else { timeout })
    }

    /// The queue's default lease duration, which the claim or the task can override.
    pub fn claim_timeout_of(&self, queue: &str) -> i64 {
        self.limits
            .get(queue)
            .map_or(0, |limits| limits.claim_timeout)
    }
}

impl Limits {
    fn set_stage(&mut self, set: &SetStage) {
        if set.clear {
            self.stages.remove(&set.stage);
        }
        let stage = self.stages.entry(set.stage.clone()).or_default();
        stage.time_limit_s = set.time_limit_s.unwrap_or(stage.time_limit_s);
        stage.acceptable_wait_s = set.acceptable_wait_s.unwrap_or(stage.acceptable_wait_s);
        stage.releases_key = set.releases_key.unwrap_or(stage.releases_key);
        self.stages
            .retain(|_, stage| *stage != StageSettings::default());
    }

    fn limits_groups(&self) -> bool {
        self.per_group > 0 && !self.group_by.is_empty()
    }

    fn group_in(&self, metadata: &BTreeMap<String, String>) -> String {
        let value = metadata.get(&self.group_by);
        let value = value.filter(|_| !self.group_by.is_empty());
        let mut group = value.cloned().unwrap_or_default();
        crate::store::rows::group_key::pad(&mut group, self.is_padded.into());
        group
    }

    /// A token bucket that refills at a constant rate, and is full before the first claim.
    fn has_token(&self, clock: i64) -> bool {
        if self.claims_per_s == 0 {
            return true;
        }
        let rate = self.claims_per_s as i64;
        let a_token = (NS_PER_S + rate - 1) / rate;
        let (mut held, mut at) = (rate * a_token, i64::MIN / 2);
        for claimed in &self.claimed {
            held = (rate * a_token).min(held + (claimed - at)) - a_token;
            at = *claimed;
        }
        (rate * a_token).min(held + (clock - at)) >= a_token
    }
}
