//! Tasks and responses as plain values, produced by both the model and the state machine.

use std::collections::BTreeMap;

use prost::Message;
use uuid::Uuid;

use super::versioned_features_model::JoinRow;
use crate::proto::durable::{Requeue, Schedule};
use crate::proto::v1alpha1;
use crate::queue::{Outcome, Rejection};
use crate::store::rows::Task;

const NS_PER_S: i64 = 1_000_000_000;

/// A task's fields as plain types.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    pub uuid: Uuid,
    pub arrival: u64,
    pub queue: String,
    pub state: String,
    pub target: String,
    pub submitted: i64,
    pub updated: i64,
    pub timeout: i64,
    /// When the timeout starts, by the wall clock and by the steady one.
    pub timed_from: [i64; 2],
    /// The timeout most recently set by a submit or an update.
    pub given: i64,
    pub priority: i64,
    pub payload: Vec<u8>,
    pub attempt: i64,
    pub worker: String,
    pub claim_timeout: i64,
    pub not_before: i64,
    pub delayed: bool,
    pub max_attempts: i64,
    pub unique_key: String,
    pub metadata: BTreeMap<String, String>,
    /// The attempts that failed since its submit, its last requeue or its last move.
    pub failures: i64,
    /// The next task that its completion submitted.
    pub next: Option<Uuid>,
    /// When the current holder claimed the task; 0 if no worker holds it.
    pub held_since: i64,
    /// Initial delay, cap, factor and jitter.
    pub backoff: Option<[i64; 4]>,
    pub error: String,
    pub group: String,
    pub keeps_result: bool,
    /// The deadline for starting the task, on the wall clock and the steady clock.
    pub start_by: Option<[i64; 2]>,
    /// With such a deadline: how many of the first attempts never began.
    pub unstarted: i64,
    pub run: String,
    /// The unique key that another task took while this one was dead, or that this task acquires once it is unblocked.
    pub lost_key: String,
    /// The task that must end first, since it has this one's unique key.
    pub behind: Option<Uuid>,
    /// The delay that starts when that task ends.
    pub planned: i64,
    pub join: Option<JoinRow>,
    /// What an attempt may cost, by unit.
    pub costs: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ModelResponse {
    Task(Option<Row>),
    Completed(Option<Row>, Option<Box<Row>>),
    Tasks(Vec<Row>),
    Completions(Vec<ModelResponse>),
    TimedOut(u64, Option<(i64, u64)>),
    Bulk(u64, u64, Option<(Uuid, u64)>, bool),
    Expired(u64, bool),
    Forgotten(u64, bool),
    Reused,
    Stale(Uuid, i64, String),
    /// A late checkpoint, and its state.
    Late(Uuid, String),
    Mismatch(Uuid, String, String),
    LeaseEnded(Uuid, i64),
    Taken(Uuid),
    KeyTaken(Uuid, String, Uuid),
    Ripened(u64, bool),
    Set,
    Regrouped(u64, bool),
    Full(String),
    /// A queue, the tasks that would wait there, and its limit.
    NeverFits(String, u64, u64),
    Malformed,
    Schedule(Option<Schedule>),
    TooMany,
}

impl Row {
    /// Makes a task claimable again; returns whether it can be.
    pub fn requeue(&mut self, requeue: &Requeue, died_in: Option<String>) -> bool {
        if !requeue.new_state.is_empty() {
            self.state = requeue.new_state.clone();
            self.target = requeue.auto_target_state.clone();
        } else if self.state == "dead" {
            if self.target == "dead" {
                return false;
            }
            self.state = std::mem::take(&mut self.target);
            self.target = died_in.unwrap_or(format!("{}-working", self.state));
        } else if self.is_held() {
            std::mem::swap(&mut self.state, &mut self.target);
        } else {
            return false;
        }
        self.held_since = 0;
        self.failures = 0;
        self.timeout = 0;
        if self.delayed {
            self.not_before = 0;
            self.delayed = false;
        }
        true
    }

    /// Whether its target is the default one, to which only a claim leads.
    pub fn is_for_workers(&self) -> bool {
        self.target == format!("{}-working", self.state)
    }

    /// Whether a worker holds it.
    pub fn is_held(&self) -> bool {
        self.held_since > 0
    }

    /// The delay before the next attempt, if the task has a backoff.
    pub fn wait(&self) -> Option<i64> {
        let [initial, cap, factor, jitter] = self.backoff?;
        let mut wait = initial * NS_PER_S;
        let failures = self.failures.max(1);
        for _ in 1..failures {
            wait = (wait / 100).saturating_mul(factor);
        }
        if cap > 0 {
            wait = wait.min(cap * NS_PER_S);
        }
        let seed = [self.uuid.as_bytes(), &failures.to_le_bytes()[..]].concat();
        let chance = i128::from(xxhash_rust::xxh3::xxh3_64(&seed) >> 32);
        let jitter = i128::from(wait) * i128::from(jitter) / 100;
        Some(wait - (jitter * chance / (1 << 32)) as i64)
    }

    /// When a delayed task becomes claimable, and by which clock: 0 is the wall clock, 1 the steady one.
    pub fn due(&self) -> (i64, usize) {
        match self.attempt {
            0 => (self.not_before, 0),
            _ => (self.timed_from[1], 1),
        }
    }

    /// Records a change, and restarts the timeout if the task isn't delayed.
    pub fn touch(&mut self, clock: i64, steady: i64) {
        self.updated = clock;
        if !self.delayed {
            self.timed_from = [clock, steady];
        }
    }

    /// Ends the lease or timeout. The task can be claimed again after `retry_after` seconds; 0 means its backoff, less
    /// than 0 never. An attempt that wasn't tried doesn't count.
    pub fn go_back(&mut self, clock: i64, steady: i64, retry_after: i64, is_tried: bool) {
        let is_failure = self.is_held() && self.target != "dead";
        self.touch(clock, steady);
        std::mem::swap(&mut self.state, &mut self.target);
        self.timeout = 0;
        self.held_since = 0;
        if !is_failure {
            return;
        }
        let counts = is_tried || retry_after < 0;
        self.failures += i64::from(counts);
        let is_last = self.max_attempts > 0 && self.failures >= self.max_attempts;
        if retry_after < 0 || (counts && is_last) {
            self.target = std::mem::replace(&mut self.state, "dead".into());
            return;
        }
        let wait = match retry_after {
            0 => self.wait(),
            seconds => Some(seconds * NS_PER_S),
        };
        if let Some(wait) = wait {
            self.not_before = clock.saturating_add(wait);
            self.timed_from = [self.not_before, steady.saturating_add(wait)];
            self.delayed = wait > 0;
        }
    }

    /// The live task as clients see it, with the fields that clusters of that version count.
    pub fn message(&self, version: u32) -> v1alpha1::Task {
        let counts_all = version >= 4;
        let passes = i128::from(self.timed_from[0]) + i128::from(self.timeout) * 1_000_000_000;
        let expires_at = i64::try_from(passes).ok().filter(|_| self.timeout > 0);
        v1alpha1::Task {
            uuid: self.uuid.to_string(),
            queue: self.queue.clone(),
            current_state: self.state.clone(),
            auto_target_state: self.target.clone(),
            submit_time: self.submitted,
            update_time: self.updated,
            timeout: self.timeout,
            payload: self.payload.clone().into(),
            priority: self.priority,
            attempt: self.attempt,
            worker: self.worker.clone(),
            expires_at: expires_at.unwrap_or(0),
            claim_timeout: self.claim_timeout,
            not_before: self.not_before,
            max_attempts: self.max_attempts,
            unique_key: self.unique_key.clone(),
            metadata: self.metadata.clone(),
            retry_backoff: self.backoff.map(|backoff| v1alpha1::RetryBackoff {
                initial: backoff[0],
                cap: backoff[1],
                factor_percent: backoff[2],
                jitter_percent: backoff[3],
            }),
            last_error: self.error.clone(),
            failed_attempts: if version >= 5 { self.failures } else { 0 },
            keep_result: counts_all && self.keeps_result,
            start_by: match self.start_by {
                Some([wall, _]) if counts_all => wall,
                _ => 0,
            },
            run: match counts_all {
                true => self.run.clone(),
                false => String::new(),
            },
            join: self.join.filter(|_| counts_all).map(|join| v1alpha1::Join {
                parts: join.parts as i64,
                left: join.left as i64,
                ..Default::default()
            }),
            costs: {
                let costs = self.costs.iter();
                let costs = costs.map(|(unit, cost)| (unit.clone(), *cost as i64));
                costs.filter(|_| counts_all).collect()
            },
            ..Default::default()
        }
    }
}

impl From<&Task> for Row {
    fn from(task: &Task) -> Self {
        let extras = &task.extras;
        Row {
            uuid: task.uuid,
            arrival: task.seq,
            queue: task.queue.to_string(),
            state: task.current_state.to_string(),
            target: task.auto_target_state.to_string(),
            submitted: task.submit_time_ns,
            updated: task.update_time_ns,
            timeout: task.timeout_s,
            timed_from: [task.timed_from.wall_ns, task.timed_from.steady_ns],
            given: task.given_timeout_s,
            priority: task.priority,
            payload: task.payload.load().unwrap().to_vec(),
            attempt: task.attempt,
            worker: task.worker.to_string(),
            claim_timeout: task.claim_timeout_s,
            not_before: task.not_before_ns,
            delayed: task.is_delayed,
            max_attempts: task.max_attempts,
            unique_key: extras.unique_key.to_string(),
            metadata: extras.metadata.clone(),
            failures: extras.failures,
            next: extras.next_task,
            held_since: task.claimed_ns,
            backoff: extras.backoff.map(|backoff| backoff.to_array()),
            error: extras.last_error.to_string(),
            group: extras.group.to_string(),
            keeps_result: extras.keeps_result,
            start_by: extras.start_by.map(|by| [by.wall_ns, by.steady_ns]),
            unstarted: extras.unstarted_attempts,
            run: extras.run.to_string(),
            lost_key: extras.lost_key.to_string(),
            behind: extras.behind.as_ref().map(|behind| behind.uuid),
            planned: extras
                .behind
                .as_ref()
                .map_or(0, |behind| behind.not_before_ns),
            join: extras.join.as_ref().map(|join| JoinRow {
                is_held: join.is_held,
                parts: join.parts,
                left: join.left,
                planned: join.not_before_ns,
            }),
            costs: task
                .costs()
                .map_or_else(BTreeMap::new, |costs| costs.most.clone()),
        }
    }
}

impl From<&Outcome> for ModelResponse {
    fn from(outcome: &Outcome) -> Self {
        let row = |row: &Option<crate::queue::TaskRow>| row.as_deref().map(Row::from);
        match outcome {
            Outcome::Task(task) => ModelResponse::Task(row(task)),
            Outcome::Held(task) => ModelResponse::Task(row(&Some(task.clone()))),
            Outcome::Completed { task, next_task } => {
                ModelResponse::Completed(row(task), row(next_task).map(Box::new))
            }
            Outcome::Tasks(rows) => {
                ModelResponse::Tasks(rows.iter().map(|row| Row::from(&**row)).collect())
            }
            Outcome::Completions(results) => {
                let results = results.iter();
                let results = results.map(|result| match result {
                    Ok(done) => ModelResponse::Completed(
                        row(&done.task),
                        row(&done.next_task).map(Box::new),
                    ),
                    Err(refusal) => ModelResponse::from(&Outcome::Refused(refusal.clone())),
                });
                ModelResponse::Completions(results.collect())
            }
            Outcome::TimedOut { tasks, resume } => {
                ModelResponse::TimedOut(*tasks, resume.map(|resume| (resume.at_ns, resume.seq)))
            }
            Outcome::Bulk {
                matched,
                changed,
                after,
                is_done,
            } => {
                let after = after.map(|after| (after.uuid, after.before_seq));
                ModelResponse::Bulk(*matched, *changed, after, *is_done)
            }
            Outcome::Schedule(schedule) => {
                let schedule = schedule.as_ref();
                ModelResponse::Schedule(
                    schedule.map(|value| Schedule::decode(value.clone()).unwrap()),
                )
            }
            Outcome::Purged { tasks, more, .. } => ModelResponse::Expired(*tasks, *more),
            Outcome::Ripened { tasks, more } => ModelResponse::Ripened(*tasks, *more),
            Outcome::Forgotten { answers, more } => ModelResponse::Forgotten(*answers, *more),
            Outcome::Regrouped { tasks, more } => ModelResponse::Regrouped(*tasks, *more),
            Outcome::Run(_) | Outcome::CanceledRun { .. } => unreachable!("the model has no runs"),
            Outcome::Limit { .. }
            | Outcome::Trimmed { .. }
            | Outcome::Erased { .. }
            | Outcome::Records(_) => {
                unreachable!("the model has no limits")
            }
            Outcome::BulkWithSkips { .. } => Self::from(&outcome.clone().split_skipped().0),
            Outcome::Queue(_) | Outcome::Version(_) => ModelResponse::Set,
            Outcome::Step { .. } | Outcome::Sent { .. } | Outcome::Suspension { .. } => {
                unreachable!("steps have their own model")
            }
            Outcome::Refused(refusal) => ModelResponse::from(refusal),
        }
    }
}

impl From<&Rejection> for ModelResponse {
    fn from(refusal: &Rejection) -> Self {
        match refusal {
            Rejection::StaleAttempt {
                uuid,
                attempt,
                worker,
            } => ModelResponse::Stale(*uuid, *attempt, worker.to_string()),
            Rejection::LateCheckpoint { uuid, state } => {
                ModelResponse::Late(*uuid, state.to_string())
            }
            Rejection::Mismatch { uuid, queue, state } => {
                ModelResponse::Mismatch(*uuid, queue.to_string(), state.to_string())
            }
            Rejection::LeaseEnded { uuid, attempt } => ModelResponse::LeaseEnded(*uuid, *attempt),
            Rejection::UuidTaken { uuid } => ModelResponse::Taken(*uuid),
            Rejection::KeyTaken {
                uuid,
                unique_key,
                holder,
            } => ModelResponse::KeyTaken(*uuid, unique_key.to_string(), *holder),
            Rejection::TooManySchedules { .. } => ModelResponse::TooMany,
            Rejection::KeyReused => ModelResponse::Reused,
            Rejection::QueueFull { queue, .. } => ModelResponse::Full(queue.to_string()),
            Rejection::NeverFits {
                queue,
                tasks,
                max_waiting,
            } => ModelResponse::NeverFits(queue.to_string(), *tasks, *max_waiting),
            Rejection::TooManyQueues { .. } | Rejection::Malformed { .. } => {
                ModelResponse::Malformed
            }
            Rejection::NoPart { .. }
            | Rejection::NotHeldBack { .. }
            | Rejection::WaitsElsewhere { .. }
            | Rejection::TooManyLinks { .. } => unreachable!("the model has no joins: {refusal}"),
            Rejection::NeverHas { .. }
            | Rejection::TooManyLimits { .. }
            | Rejection::OtherLimit { .. }
            | Rejection::KeysCross { .. }
            | Rejection::OtherKey { .. }
            | Rejection::TooManySteps { .. }
            | Rejection::StepsTooLarge { .. }
            | Rejection::AcceptsNoSignal { .. }
            | Rejection::WrongWait { .. }
            | Rejection::InboxFull { .. }
            | Rejection::InvalidChild { .. }
            | Rejection::GroupFull { .. }
            | Rejection::QueueBytesFull { .. }
            | Rejection::LargerThanQueue { .. }
            | Rejection::RecordTotal { .. }
            | Rejection::Requires { .. }
            | Rejection::WaitCycle { .. }
            | Rejection::NoGroups { .. } => {
                unreachable!("the model has no limits or steps: {refusal}")
            }
        }
    }
}
