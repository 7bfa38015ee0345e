//! The model's retry policies, from cluster version 11. Its logs have no stage settings and no library defaults.

use super::{Entry, Model, Row};
use crate::proto::durable::{Backoff, Fail, Submit};

/// The retry policy of a task's submit.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    max_attempts: i64,
    backoff: Option<[i64; 4]>,
    has_moved: bool,
}

fn numbers(it: Backoff) -> [i64; 4] {
    [it.initial_s, it.cap_s, it.factor_percent, it.jitter_percent]
}

impl Entry {
    /// The stage of the task whose row is `row`. One that was submitted dead belongs to its target.
    pub fn stage_of<'a>(&'a self, row: &'a Row) -> &'a str {
        match self.stage.as_str() {
            _ if !row.is_held() && !row.is_dead() => &row.state,
            "" if row.target.starts_with("dead") => "submitted",
            "" => &row.target,
            stage => stage,
        }
    }

    /// Whether a change from `before` to this state takes the task to another stage.
    pub fn is_move(&self, before: &Row, state: &str) -> bool {
        let stage = self.stage_of(before);
        let is_working = self.claimed == Some((stage.to_owned(), state.to_owned()));
        ![stage, before.state.as_str(), "dead"].contains(&state) && !is_working
    }
}

impl Model {
    /// Gives a new row its policy. What an earlier version took from the queue counts as the submit's own.
    pub fn submit_policy(&self, submit: &Submit, row: &mut Row) -> Policy {
        if self.version >= 11 {
            row.max_attempts = submit.max_attempts.max(0);
            row.backoff = submit.backoff.map(numbers);
        }
        let policy = Policy {
            max_attempts: row.max_attempts,
            backoff: row.backoff,
            has_moved: false,
        };
        self.apply_policy(policy, row);
        policy
    }

    /// Applies the queue's current policy to a waiting task.
    pub fn apply_policy(&self, own: Policy, row: &mut Row) {
        if self.version < 11 || row.is_dead() {
            return;
        }
        let plain = Submit {
            queue: row.queue.clone(),
            ..Submit::default()
        };
        let mut attempts = [own.max_attempts, self.max_attempts_of(&plain)];
        let mut backoffs = [own.backoff, self.backoff_of(&plain).map(numbers)];
        if own.has_moved {
            attempts.reverse();
            backoffs.reverse();
        }
        row.backoff = backoffs[0].or(backoffs[1]);
        let most = attempts.into_iter().find(|most| *most > 0).unwrap_or(0);
        if most == 0 || most > row.failures {
            row.max_attempts = most;
        } else if row.max_attempts == 0 || row.max_attempts > row.failures {
            row.max_attempts = row.failures + 1;
        }
    }

    /// A move or a requeue gives the task all its attempts again. `before` is its previous row.
    pub fn renew_attempts(&mut self, at: usize, before: &Row, is_requeue: bool) {
        let mut row = self.tasks[at].row.clone();
        let is_move = self.tasks[at].is_move(before, &row.state);
        if self.version >= 11 && (is_move || is_requeue) {
            row.failures = 0;
            self.tasks[at].policy.has_moved |= is_move;
            self.apply_policy(self.tasks[at].policy, &mut row);
            self.tasks[at].row = row;
        }
    }

    /// The backoff of a reported failure.
    pub fn backoff_after(&self, fail: &Fail, row: &Row) -> Option<[i64; 4]> {
        let default = fail.default_backoff.filter(|_| self.version >= 11);
        row.backoff.or(default.map(numbers))
    }
}
