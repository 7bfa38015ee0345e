//! A naive model of the API's contract: a list of tasks, and scans.
//!
//! It shares only the messages with the state machine, so both agree on a mistake only if both make the same one.

mod fencing;
mod retries;
mod schedules;

use std::collections::BTreeMap;

use prost::Message;
use uuid::Uuid;

use super::model_types::{ModelResponse, Row};
use super::queue_settings_model::Limits;
use super::versioned_features_model::{Holder, RunSums};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Claim, ClaimTasks, Command, Complete, CompleteTasks, Extend, Fail, Forget, Found, PurgeArchive,
    Schedule, Submit, SubmitTasks, Target, TimeOut, Update,
};
use crate::proto::v1alpha1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Submitted,
    Claimed,
    /// Updated or extended.
    Updated,
    /// A release of a task that never began, which has no run time.
    Unstarted,
    /// Changed by a bulk operation.
    Managed,
    Completed,
    Canceled,
    TimedOut,
    Failed,
    /// Released without using an attempt.
    Throttled,
    Expired,
    /// Rejected because the queue was full.
    Refused,
}

/// An event that is counted in the statistics.
#[derive(Clone, Debug)]
pub struct RecordedEvent {
    pub at: i64,
    pub what: Event,
    /// When the task entered the state that it had before the event.
    pub since: i64,
    /// The row before the event.
    pub before: Row,
    /// The row after the event; for a completed task, that of the task that was submitted with it.
    pub after: Row,
    /// Whether the cluster counts first failures.
    pub counts_first: bool,
    /// Whether it counts as a move to another stage.
    pub is_move: bool,
}

/// A transition: time, kind, from, to, worker, attempt.
pub type HistoryItem = (i64, &'static str, String, String, String, i64);

#[derive(Clone, Debug)]
pub struct Entry {
    pub row: Row,
    pub history: Vec<HistoryItem>,
    /// The submit of a client-chosen uuid.
    pub request: Option<Submit>,
    /// When it was archived: log index and steady clock.
    pub archived: Option<(u64, i64)>,
    /// The tasks that it waits for.
    pub parts: Vec<Uuid>,
    /// The states of its last claim from a state other than `dead`, and the stage in which it last stopped waiting.
    pub claimed: Option<(String, String)>,
    pub stage: String,
    pub policy: retries::Policy,
}

/// The response stored for an idempotency key and request.
#[derive(Clone, Debug)]
pub struct IdempotencyRecord {
    pub key: String,
    pub request: Vec<u8>,
    pub expires: i64,
    pub answer: ModelResponse,
}

#[derive(Default)]
pub struct Model {
    pub version: u32,
    /// The wall time.
    pub clock: i64,
    pub steady: i64,
    pub index: u64,
    pub tasks: Vec<Entry>,
    pub remembered: Vec<IdempotencyRecord>,
    pub submitted: u64,
    pub completed: u64,
    pub canceled: u64,
    pub timed_out: u64,
    pub happened: Vec<RecordedEvent>,
    pub failed: u64,
    /// The attempt, state and payload of each task's last move by a worker.
    pub moves: BTreeMap<Uuid, (i64, Update)>,
    pub schedules: BTreeMap<String, Schedule>,
    pub limits: BTreeMap<String, Limits>,
    /// Retained results: the task, the expiry time on the steady clock, and the result.
    pub results: Vec<(Uuid, i64, Found)>,
    pub runs: BTreeMap<String, RunSums>,
    /// How many times a submit replaced the payload of a waiting task.
    pub replaced: u64,
}

impl Model {
    pub fn begin(&mut self, now: Now) {
        self.index += 1;
        self.clock = self.clock.max(now.wall_ns);
        self.steady = self.steady.max(now.steady_ns);
        let apart = self.clock - self.steady;
        let live = self
            .tasks
            .iter_mut()
            .filter(|entry| entry.archived.is_none());
        for row in live.map(|entry| &mut entry.row).filter(|row| row.delayed) {
            let (due, clock) = row.due();
            row.delayed = due > [self.clock, self.steady][clock];
            // If the offset between the clocks has changed since the task began to wait, its timeout starts now.
            if !row.delayed && row.not_before - row.timed_from[1] != apart {
                let planned = std::mem::replace(&mut row.timed_from, [self.clock, self.steady]);
                match self.version {
                    ..4 => {}
                    4..11 => row.start_later(planned),
                    11.. => row.start_later(row.timed_from),
                }
            }
        }
        self.expire_unstarted();
        self.follow();
    }

    pub fn apply(&mut self, command: &Command) -> ModelResponse {
        let kind = command.kind.as_ref().unwrap();
        let Some(key) = &command.key else {
            return self.act(kind);
        };
        let before = self.remembered.iter().find(|one| one.key == key.key);
        if let Some(before) = before.filter(|before| before.expires > self.steady) {
            return match key.request_digest == before.request {
                true => before.answer.clone(),
                false => ModelResponse::Reused,
            };
        }
        let answer = self.act(kind);
        let forgets = match &answer {
            ModelResponse::TimedOut(_, resume) => resume.is_some(),
            ModelResponse::Bulk(.., done) => !done,
            ModelResponse::Task(None) => key.skips_empty,
            ModelResponse::Tasks(tasks) => tasks.is_empty() && key.skips_empty,
            ModelResponse::Malformed
            | ModelResponse::Full(_)
            | ModelResponse::NeverFits(..)
            | ModelResponse::Regrouped(..)
            | ModelResponse::Expired(..)
            | ModelResponse::Ripened(..)
            | ModelResponse::Forgotten(..) => true,
            _ => false,
        };
        if !forgets {
            self.remembered.retain(|one| one.key != key.key);
            self.remembered.push(IdempotencyRecord {
                key: key.key.clone(),
                request: key.request_digest.to_vec(),
                expires: self.steady + key.window_ns,
                answer: answer.clone(),
            });
        }
        answer
    }

    pub fn happened(&mut self, what: Event, since: i64, before: &Row, after: &Row) {
        self.happened.push(RecordedEvent {
            is_move: false,
            at: self.clock,
            what,
            since: since.max(before.not_before),
            before: before.clone(),
            after: after.clone(),
            counts_first: self.version >= 4,
        });
    }

    pub fn act(&mut self, kind: &Kind) -> ModelResponse {
        let answer = self.act_alone(kind);
        self.note_refused(kind, &answer);
        self.follow();
        answer
    }

    fn note_refused(&mut self, kind: &Kind, answer: &ModelResponse) {
        let ModelResponse::Full(queue) = answer else {
            return;
        };
        let row = Row {
            queue: queue.clone(),
            state: "submitted".into(),
            ..Row::default()
        };
        let tasks = match kind {
            _ if self.version < 4 => 0,
            Kind::SubmitTasks(batch) => batch.tasks.len(),
            _ => 1,
        };
        (0..tasks).for_each(|_| self.happened(Event::Refused, 0, &row, &row));
    }

    pub fn act_alone(&mut self, kind: &Kind) -> ModelResponse {
        match kind {
            Kind::Submit(submit) => self.submit(submit),
            Kind::Claim(claim) => self.claim(claim),
            Kind::Update(update) => self.update(update),
            Kind::Complete(complete) => self.complete(complete),
            Kind::Cancel(cancel) => self.cancel(cancel.target.as_ref()),
            Kind::BeginStep(_)
            | Kind::SendMessage(_)
            | Kind::SaveStep(_)
            | Kind::Signal(_)
            | Kind::Suspend(_) => {
                panic!("steps have their own model")
            }
            Kind::Fail(fail) => self.fail(fail),
            Kind::Release(release) => self.release(release),
            Kind::Extend(extend) => self.extend(extend),
            Kind::SubmitTasks(batch) => self.submit_tasks(batch),
            Kind::ClaimTasks(batch) => self.claim_tasks(batch),
            Kind::CompleteTasks(batch) => self.complete_tasks(batch),
            Kind::TimeOut(time_out) => self.time_out(time_out),
            Kind::PurgeArchive(expire) => self.expire(expire),
            // Every entry first makes due tasks claimable, and no test has more of them than one entry can process.
            Kind::Ripen(_) => ModelResponse::Ripened(0, false),
            Kind::Forget(forget) => self.forget(forget),
            Kind::Bulk(bulk) => self.bulk(bulk),
            Kind::PutSchedule(put) => self.put_schedule(put),
            Kind::DeleteSchedule(delete) => {
                ModelResponse::Schedule(self.schedules.remove(&delete.name))
            }
            Kind::Tick(tick) => self.tick(tick),
            Kind::RunSchedule(run) => match self.schedules.contains_key(&run.name) {
                true => self.scheduled(&run.name, &run.uuid, (run.run_ns, 0), &run.run_time),
                false => ModelResponse::Task(None),
            },
            Kind::SetQueue(set) => self.set_queue(set),
            Kind::Regroup(regroup) => self.regroup(regroup),
            Kind::RaiseVersion(raise) => {
                self.version = self.version.max(raise.version);
                ModelResponse::Set
            }
            // The model's logs have only one clock epoch.
            Kind::PlanTick(_) => ModelResponse::Schedule(None),
            Kind::WriteRecords(_) => unreachable!("the model has no records"),
            Kind::SetLimit(_) | Kind::PauseLimit(_) => unreachable!("the model has no limits"),
            Kind::RunTimers(_) | Kind::TrimArchive(_) | Kind::ForgetEarly(_) => {
                unreachable!("the model has no bursts")
            }
            Kind::UndoClaim(_) => unreachable!("the model receives every response"),
            Kind::Fenced(_) => unreachable!("the model has no fences"),
            Kind::TakeOver(_)
            | Kind::Audit(_)
            | Kind::NoteBackup(_)
            | Kind::SetRemovals(_)
            | Kind::SetPayloadRetention(_)
            | Kind::PurgePayloads(_)
            | Kind::DiscardValues(_)
            | Kind::PurgeDead(_)
            | Kind::FailOverdue(_)
            | Kind::EraseErrors(_)
            | Kind::RecordIncidents(_)
            | Kind::CancelRun(_) => ModelResponse::Task(None),
        }
    }

    /// Records a transition by a worker; `before` is the task's previous row.
    pub fn note(&mut self, at: usize, what: &'static str, before: &Row, worker: &str) {
        let clock = self.clock;
        let entry = &mut self.tasks[at];
        let to = entry.row.state.clone();
        let moment = (
            clock,
            what,
            before.state.clone(),
            to,
            worker.to_owned(),
            entry.row.attempt,
        );
        let after = entry.row.clone();
        if !before.is_held() && !before.is_dead() {
            entry.stage = before.state.clone();
        }
        if what == "claimed" {
            if self.version >= 10 {
                entry.stage = entry.stage_of(before).to_owned();
            }
            entry.claimed = Some((entry.stage.clone(), after.state.clone()));
        }
        let moved = |moment: &&HistoryItem| moment.1 != "updated" || moment.2 != moment.3;
        let since = entry.history.iter().rev().find(moved).unwrap().0;
        entry.history.push(moment);
        let event = match what {
            "claimed" => Event::Claimed,
            "completed" => Event::Completed,
            "canceled" => Event::Canceled,
            "timed_out" => Event::TimedOut,
            "failed" => Event::Failed,
            "expired" => Event::Expired,
            _ => Event::Updated,
        };
        self.happened(event, since, before, &after);
        let has_left = before.is_held() && !after.is_held() && !after.is_dead();
        self.happened.last_mut().unwrap().is_move = self.version >= 10
            && what == "updated"
            && has_left
            && self.tasks[at].stage != after.state;
    }

    /// Like `note`, for the worker that holds the task, if any.
    pub fn note_held(&mut self, at: usize, what: &'static str, before: &Row) {
        let worker = if before.is_held() {
            before.worker.clone()
        } else {
            String::new()
        };
        self.note(at, what, before, &worker);
    }

    /// Live tasks of a queue and state.
    pub fn live(&self, queue: &str, state: &str) -> usize {
        let entries = self.tasks.iter().filter(|entry| entry.archived.is_none());
        entries
            .filter(|entry| entry.row.queue == queue && entry.row.state == state)
            .count()
    }

    /// The live tasks that can't be claimed yet, the first to become claimable first.
    pub fn delayed(&self) -> Vec<(i64, Uuid)> {
        let entries = self.tasks.iter().filter(|entry| entry.archived.is_none());
        let mut rows: Vec<&Row> = entries
            .map(|entry| &entry.row)
            .filter(|row| row.delayed)
            .collect();
        rows.sort_by_key(|row| (row.due().1, row.due().0, row.arrival));
        rows.iter().map(|row| (row.due().0, row.uuid)).collect()
    }

    /// The claimable tasks of a queue and state, the first to be claimed first.
    pub fn order(&self, queue: &str, state: &str) -> Vec<usize> {
        let live = |entry: &Entry| entry.archived.is_none();
        let mut found: Vec<usize> = (0..self.tasks.len())
            .filter(|at| live(&self.tasks[*at]))
            .filter(|at| !self.tasks[*at].row.delayed && !self.tasks[*at].row.is_held())
            .filter(|at| self.tasks[*at].row.queue == queue && self.tasks[*at].row.state == state)
            .collect();
        found.sort_by(|a, b| {
            let (a, b) = (&self.tasks[*a].row, &self.tasks[*b].row);
            let by_priority = b.priority.cmp(&a.priority);
            let by_age = a.submitted.cmp(&b.submitted);
            by_priority.then(by_age).then(a.arrival.cmp(&b.arrival))
        });
        found
    }

    pub fn submit(&mut self, submit: &Submit) -> ModelResponse {
        self.submit_after(submit, "")
    }

    /// A task without a run inherits the run of its predecessor.
    pub fn submit_after(&mut self, submit: &Submit, run: &str) -> ModelResponse {
        let Ok(uuid) = Uuid::from_slice(&submit.uuid) else {
            return ModelResponse::Malformed;
        };
        let holder = self.holder(submit);
        let existing = self.tasks.iter().find(|entry| entry.row.uuid == uuid);
        if let Some(existing) = existing {
            let holder = holder.map(|holder| &self.tasks[holder].row);
            if let Some(holder) = holder.filter(|holder| holder.uuid != uuid) {
                return ModelResponse::KeyTaken(uuid, submit.unique_key.clone(), holder.uuid);
            }
            let same = |request: &Submit| {
                let mut request = request.clone();
                request.is_default_timeout = submit.is_default_timeout;
                request.times_out_waiting = submit.times_out_waiting;
                request == *submit
            };
            return match existing.request.as_ref().is_some_and(same) {
                true => ModelResponse::Task(Some(existing.row.clone())),
                false => ModelResponse::Taken(uuid),
            };
        }
        let ahead = match holder.map(|holder| self.meet(submit, holder)) {
            Some(Holder::Answers(row)) => return ModelResponse::Task(Some(*row)),
            Some(Holder::Makes { behind }) => behind,
            None => None,
        };
        let mut row = self.new_row(uuid, submit);
        let policy = self.submit_policy(submit, &mut row);
        if let Some(ahead) = ahead {
            row.stand_behind(ahead);
        }
        if row.run.is_empty() {
            row.run = run.to_owned();
        }
        let parts = self.join(&mut row, submit);
        if self.takes_room(&row) && self.is_full(&submit.queue) {
            return ModelResponse::Full(submit.queue.clone());
        }
        if ahead.is_none() {
            self.free_key(&submit.queue, &submit.unique_key);
        }
        self.count_run(&row.run, 0);
        self.submitted += 1;
        self.happened(Event::Submitted, self.clock, &row, &row);
        self.tasks.push(Entry {
            row: row.clone(),
            history: vec![(
                self.clock,
                "submitted",
                String::new(),
                row.state.clone(),
                String::new(),
                0,
            )],
            request: submit.client_uuid.then(|| submit.clone()),
            archived: None,
            parts,
            claimed: None,
            stage: String::new(),
            policy,
        });
        ModelResponse::Task(Some(row))
    }

    pub fn new_row(&self, uuid: Uuid, submit: &Submit) -> Row {
        let (timeout, given) = self.timeouts(submit);
        let starts = submit.not_before_ns.max(self.clock);
        Row {
            uuid,
            arrival: self.submitted,
            queue: submit.queue.clone(),
            state: submit.current_state.clone(),
            target: submit.auto_target_state.clone(),
            submitted: self.clock,
            updated: self.clock,
            timeout: if submit.times_out_waiting {
                timeout.max(0)
            } else {
                0
            },
            timed_from: [starts, self.steady + starts - self.clock],
            given: given.max(-1),
            priority: submit.priority,
            payload: submit.payload.to_vec(),
            attempt: 0,
            worker: String::new(),
            claim_timeout: submit.claim_timeout_s.max(0),
            not_before: submit.not_before_ns.max(0),
            delayed: submit.not_before_ns > self.clock,
            max_attempts: self.max_attempts_of(submit),
            unique_key: submit.unique_key.clone(),
            metadata: submit.metadata.clone(),
            failures: 0,
            next: None,
            held_since: 0,
            backoff: self.backoff_of(submit).map(|backoff| {
                let (initial, cap) = (backoff.initial_s, backoff.cap_s);
                [initial, cap, backoff.factor_percent, backoff.jitter_percent]
            }),
            error: String::new(),
            group: self.group_of(submit),
            keeps_result: submit.keeps_result,
            start_by: self.start_by(submit, starts),
            unstarted: 0,
            run: submit.run.clone(),
            lost_key: String::new(),
            behind: None,
            planned: 0,
            join: None,
            costs: self.costs_of(submit),
        }
    }

    pub fn costs_of(&self, submit: &Submit) -> BTreeMap<String, u64> {
        match self.version >= 4 {
            true => submit.costs.clone(),
            false => BTreeMap::new(),
        }
    }

    pub fn submit_tasks(&mut self, batch: &SubmitTasks) -> ModelResponse {
        let (tasks, submitted) = (self.tasks.clone(), self.submitted);
        let (happened, runs) = (self.happened.len(), self.runs.clone());
        let mut rows = Vec::new();
        for submit in &batch.tasks {
            match self.submit(submit) {
                ModelResponse::Task(row) => rows.extend(row),
                refused => {
                    (self.tasks, self.submitted) = (tasks, submitted);
                    self.runs = runs;
                    self.happened.truncate(happened);
                    return refused;
                }
            }
        }
        ModelResponse::Tasks(rows)
    }

    /// The first claimable task across the claim's queues, excluding those in `but`.
    pub fn best(&self, claim: &Claim, but: &[Row]) -> Option<usize> {
        let mut queues = claim.queues.clone();
        if queues.is_empty() || !claim.queue.is_empty() {
            queues.push(claim.queue.clone());
        }
        let lines = queues
            .iter()
            .filter(|queue| self.lets_through(queue))
            .map(|queue| self.order(queue, &claim.current_state));
        let all = lines.flatten().filter(|at| {
            let row = &self.tasks[*at].row;
            let uuid = row.uuid;
            self.lets_group_through(row) && but.iter().all(|row| row.uuid != uuid)
        });
        all.min_by_key(|at| {
            let row = &self.tasks[*at].row;
            (std::cmp::Reverse(row.priority), row.submitted, row.arrival)
        })
    }

    pub fn claim(&mut self, claim: &Claim) -> ModelResponse {
        let Some(at) = self.best(claim, &[]) else {
            return ModelResponse::Task(None);
        };
        let before = self.tasks[at].row.clone();
        self.tasks[at].row = self.claimed(at, claim);
        self.note(at, "claimed", &before, &claim.worker);
        self.note_claim(&self.tasks[at].row.queue.clone());
        ModelResponse::Task(Some(self.tasks[at].row.clone()))
    }

    pub fn claim_tasks(&mut self, batch: &ClaimTasks) -> ModelResponse {
        let Some(claim) = &batch.next else {
            return ModelResponse::Malformed;
        };
        let mut answer = v1alpha1::GetNextTasksResponse::default();
        let mut rows = Vec::new();
        while rows.len() < batch.max_tasks as usize {
            let Some(at) = self.best(claim, &rows) else {
                break;
            };
            let row = self.claimed(at, claim);
            answer.tasks.push(row.message(self.version));
            let bytes = match self.version >= 9 {
                true => answer.tasks.iter().map(reserved_bytes).sum(),
                false => answer.encoded_len(),
            };
            if !rows.is_empty() && bytes as u64 > batch.max_bytes {
                break;
            }
            let before = std::mem::replace(&mut self.tasks[at].row, row.clone());
            self.note(at, "claimed", &before, &claim.worker);
            self.note_claim(&row.queue);
            rows.push(row);
        }
        ModelResponse::Tasks(rows)
    }

    /// The task's row after the claim.
    pub fn claimed(&self, at: usize, claim: &Claim) -> Row {
        let mut row = self.tasks[at].row.clone();
        self.apply_policy(self.tasks[at].policy, &mut row);
        row.state = row.target.clone();
        row.target = claim.current_state.clone();
        row.attempt += 1;
        row.worker = claim.worker.clone();
        row.touch(self.clock, self.steady);
        row.held_since = self.clock;
        let said = [
            claim.override_timeout_s,
            row.claim_timeout,
            row.given,
            self.claim_timeout_of(&row.queue),
            claim.default_timeout_s,
        ];
        let said = said.into_iter().find(|timeout| *timeout != 0);
        row.timeout = said.unwrap_or(0).max(0);
        if !claim.override_current_state.is_empty() {
            row.state = claim.override_current_state.clone();
        }
        if !claim.override_auto_target_state.is_empty() {
            row.target = claim.override_auto_target_state.clone();
        }
        row
    }

    /// The live task that a target identifies, or the response that rejects the command.
    pub fn find(&self, target: Option<&Target>) -> Result<Option<usize>, ModelResponse> {
        let target = target.ok_or(ModelResponse::Malformed)?;
        let uuid = Uuid::from_slice(&target.uuid).map_err(|_| ModelResponse::Malformed)?;
        let live = |entry: &Entry| entry.archived.is_none() && entry.row.uuid == uuid;
        let Some(at) = self.tasks.iter().position(live) else {
            return Ok(None);
        };
        let row = &self.tasks[at].row;
        let mismatch = match self.version >= 11 {
            true => Err(ModelResponse::Mismatch(
                uuid,
                row.queue.clone(),
                row.state.clone(),
            )),
            false => Ok(None),
        };
        if !target.queue.is_empty() && row.queue != target.queue {
            return mismatch;
        }
        if target.attempt > 0 && target.attempt != row.attempt {
            return Err(ModelResponse::Stale(uuid, row.attempt, row.worker.clone()));
        }
        if target.current_state.is_empty() || row.state == target.current_state {
            return Ok(Some(at));
        }
        match self.tasks[at].last_working_state() == Some(&target.current_state) {
            true => Ok(None),
            false => mismatch,
        }
    }

    /// The archived task, if the target's attempt ended it in that state.
    pub fn ended_before(&self, target: Option<&Target>, state: &str) -> Option<Row> {
        let target = target.filter(|target| target.attempt > 0)?;
        let archived = self.tasks.iter().filter(|entry| entry.archived.is_some());
        let mut rows = archived.map(|entry| &entry.row);
        let is_meant = |row: &&Row| {
            (&row.uuid.as_bytes()[..], row.attempt, &*row.state)
                == (&target.uuid, target.attempt, state)
        };
        rows.find(is_meant).cloned()
    }

    pub fn update(&mut self, update: &Update) -> ModelResponse {
        let at = match self.find_for_update(update) {
            Ok(Some(at)) => at,
            Ok(None) => return ModelResponse::Task(None),
            Err(response) => return response,
        };
        let before = self.tasks[at].row.clone();
        let mut row = before.clone();
        if row.state != update.new_state {
            row.held_since = 0;
        }
        row.state = update.new_state.clone();
        row.target = update.auto_target_state.clone();
        row.timeout = match (row.is_held(), update.timeout_s) {
            (true, 0) => row.timeout,
            (true, timeout) => timeout.max(0),
            (false, timeout) if update.times_out_waiting => timeout.max(0),
            (false, _) => 0,
        };
        if update.timeout_s > 0 {
            row.given = update.timeout_s;
        }
        row.priority = update.priority;
        row.touch(self.clock, self.steady);
        if !update.payload.is_empty() {
            row.payload = update.payload.to_vec();
        }
        row.bury(self.version, &before.state);
        self.finish_update(at, &before, &mut row);
        if let Err(holder) = self.take_key_back(&mut row) {
            return ModelResponse::KeyTaken(row.uuid, row.lost_key, holder);
        }
        self.tasks[at].row = row;
        self.renew_attempts(at, &before, false);
        self.note_move(at, update);
        self.note_held(at, "updated", &before);
        ModelResponse::Task(Some(self.tasks[at].row.clone()))
    }

    pub fn extend(&mut self, extend: &Extend) -> ModelResponse {
        let at = match self.find(extend.target.as_ref()) {
            Ok(Some(at)) => at,
            Ok(None) => return ModelResponse::Task(None),
            Err(refused) => return refused,
        };
        let before = self.tasks[at].row.clone();
        let target = extend.target.as_ref().unwrap();
        if self.version >= 11 && target.attempt > 0 && !before.is_held() {
            return ModelResponse::LeaseEnded(before.uuid, before.attempt);
        }
        let may_expire = self.times_out_waiting(&before);
        let is_workers = target.attempt > 0 || target.current_state.is_empty();
        let is_late = self.version >= 9 && before.attempt > 0 && is_workers;
        let has_no_timer = !before.is_held() && before.timeout == 0 && may_expire;
        if is_late && has_no_timer && target.attempt == 0 && extend.timeout_s > 0 {
            return ModelResponse::Late(before.uuid, before.target);
        }
        let row = &mut self.tasks[at].row;
        row.touch(self.clock, self.steady);
        if extend.timeout_s < 0 {
            row.timeout = 0;
        } else if extend.timeout_s > 0
            && (row.is_held() || row.timeout > 0 || may_expire && !is_late)
        {
            row.timeout = extend.timeout_s;
        }
        let row = row.clone();
        self.happened(Event::Updated, 0, &before, &row);
        ModelResponse::Task(Some(row))
    }

    pub fn archive(&mut self, at: usize, state: &'static str) -> Row {
        let before = self.tasks[at].row.clone();
        let count = match state {
            "completed" => {
                self.completed += 1;
                1
            }
            "canceled" => {
                self.canceled += 1;
                2
            }
            _ => 3,
        };
        self.count_run(&before.run, count);
        let entry = &mut self.tasks[at];
        entry.row.held_since = 0;
        entry.archived = Some((self.index, self.steady));
        entry.row.delayed = false;
        if let Some(join) = entry.row.join.as_mut().filter(|join| join.is_held) {
            join.is_held = false;
            entry.row.not_before = join.planned;
        }
        entry.row.timed_from = [0, 0];
        entry.row.state = state.into();
        entry.row.target = state.into();
        entry.row.updated = self.clock;
        entry.row.payload.clear();
        self.note_held(at, state, &before);
        self.tasks[at].row.clone()
    }

    pub fn complete(&mut self, complete: &Complete) -> ModelResponse {
        let at = match self.find_for_outcome(complete.target.as_ref()) {
            Ok(Some(at)) => at,
            Ok(None) => {
                let row = self.ended_before(complete.target.as_ref(), "completed");
                let next = row.as_ref().and_then(|row| row.next);
                let next = self.tasks.iter().find(|entry| Some(entry.row.uuid) == next);
                return ModelResponse::Completed(row, next.map(|next| Box::new(next.row.clone())));
            }
            Err(refused) => return refused,
        };
        let before = (self.tasks.clone(), self.runs.clone());
        let counts = (self.completed, self.submitted, self.replaced);
        let happened = self.happened.len();
        let row = self.archive(at, "completed");
        let (submits, ended) = (self.submits_of(complete), self.tasks.clone());
        let next = match self.submit_all(&submits, &row.run) {
            Ok(next) => next,
            Err(refused) => {
                let refused = match refused {
                    ModelResponse::Full(_) => self.never_fits(&submits, &ended).unwrap_or(refused),
                    refused => refused,
                };
                (self.tasks, self.runs) = before;
                (self.completed, self.submitted, self.replaced) = counts;
                self.happened.truncate(happened);
                return refused;
            }
        };
        self.keep_result(&row, complete);
        let Some((next, is_new)) = next else {
            return ModelResponse::Completed(Some(row), None);
        };
        if is_new {
            self.happened[happened].after = next.clone();
        }
        self.tasks[at].row.next = Some(next.uuid);
        let row = self.tasks[at].row.clone();
        // The next task's request may be the one that created this task.
        let next = if next.uuid == row.uuid {
            row.clone()
        } else {
            next
        };
        ModelResponse::Completed(Some(row), Some(Box::new(next)))
    }

    pub fn complete_tasks(&mut self, batch: &CompleteTasks) -> ModelResponse {
        let results = batch.tasks.iter().map(|item| {
            let result = self.complete(item);
            self.follow();
            result
        });
        ModelResponse::Completions(results.collect())
    }

    pub fn time_out(&mut self, time_out: &TimeOut) -> ModelResponse {
        let after = time_out
            .after
            .as_ref()
            .map(|after| (after.at_ns, after.seq));
        let at_time_ns = match time_out.at_time_ns {
            0 => self.clock,
            at_time_ns => at_time_ns,
        };
        let mut due = Vec::new();
        for (at, entry) in self.tasks.iter().enumerate() {
            let row = &entry.row;
            let timeout = i128::from(row.timeout) * 1_000_000_000;
            let shown = i128::from(row.timed_from[0]) + timeout;
            let runs = entry.archived.is_none() && row.timeout > 0 && !row.is_held_back();
            let passes = i128::from(row.timed_from[1]) + timeout;
            let from_now = at_time_ns.saturating_sub(self.clock);
            let at_steady = self.steady.saturating_add(from_now);
            if runs && shown <= i128::from(i64::MAX) && passes < i128::from(at_steady) {
                let deadline = (passes as i64, row.arrival);
                if after.is_none_or(|after| after < deadline) {
                    let has_begun = !row.delayed || shown < i128::from(at_time_ns);
                    due.push((deadline, at, has_begun));
                }
            }
        }
        due.sort();
        let limit = if time_out.limit == 0 {
            1000
        } else {
            time_out.limit as usize
        };
        let full = due.len() >= limit;
        due.truncate(limit);
        let mut tasks = 0;
        for (_, at, has_begun) in &due {
            let before = self.tasks[*at].row.clone();
            let row = &mut self.tasks[*at].row;
            if *has_begun && (time_out.queue.is_empty() || time_out.queue == row.queue) {
                row.go_back(self.clock, self.steady, 0, true);
                if self.version >= 5 && row.failures > before.failures {
                    row.error = "lease expired: worker lost or not responding".into();
                }
                if time_out.uses_up_timeout {
                    row.given = 0;
                }
                self.note_held(*at, "timed_out", &before);
                self.end_outdated(*at, &before, "its attempt timed out");
                tasks += 1;
            }
        }
        self.timed_out += tasks;
        let last = due.last().map(|due| due.0);
        ModelResponse::TimedOut(time_out.already + tasks, last.filter(|_| full))
    }

    pub fn fail(&mut self, fail: &Fail) -> ModelResponse {
        let at = match self.find(fail.target.as_ref()) {
            Ok(Some(at)) => at,
            Ok(None) => return self.failed_before(fail),
            Err(refused) => return refused,
        };
        let before = self.tasks[at].row.clone();
        if !before.is_held() {
            return self.failed_before(fail);
        }
        let is_tried = !fail.not_tried || !self.has_results();
        let backoff = self.backoff_after(fail, &before);
        let row = &mut self.tasks[at].row;
        row.backoff = backoff;
        row.go_back(self.clock, self.steady, fail.retry_after_s, is_tried);
        row.backoff = before.backoff;
        row.error = fail.message.clone();
        let is_throttled = !is_tried && row.state != "dead" && self.version >= 5;
        self.note_held(at, "failed", &before);
        match is_throttled {
            true => self.happened.last_mut().unwrap().what = Event::Throttled,
            false => self.failed += 1,
        }
        self.end_outdated(at, &before, &fail.message);
        ModelResponse::Task(Some(self.tasks[at].row.clone()))
    }

    /// The response to a repeated fail of a task that was already released.
    pub fn failed_before(&self, fail: &Fail) -> ModelResponse {
        let target = fail.target.as_ref().unwrap();
        let is_meant = |entry: &&Entry| {
            let row = &entry.row;
            let failed = |moment: &HistoryItem| moment.1 == "failed" && moment.5 == target.attempt;
            let was_outdated = row.error.starts_with("outdated: ");
            (entry.archived.is_none() || was_outdated)
                && row.uuid.as_bytes()[..] == target.uuid
                && target.attempt > 0
                && row.attempt == target.attempt
                && !row.is_held()
                && entry.history.iter().any(failed)
        };
        let task = self.tasks.iter().find(is_meant);
        ModelResponse::Task(task.map(|entry| entry.row.clone()))
    }

    pub fn forget(&mut self, forget: &Forget) -> ModelResponse {
        let limit = match forget.limit {
            0 => 1000,
            limit => limit as usize,
        };
        let clock = self.steady;
        let over = self.remembered.iter().filter(|one| one.expires <= clock);
        let mut over: Vec<(i64, String)> = over.map(|one| (one.expires, one.key.clone())).collect();
        over.sort();
        let more = over.len() > limit;
        over.truncate(limit);
        self.remembered
            .retain(|one| over.iter().all(|(_, key)| *key != one.key));
        let (results, more) = match more {
            true => (0, true),
            false => self.forget_results(limit.saturating_sub(over.len()).max(1)),
        };
        ModelResponse::Forgotten(over.len() as u64 + results, more)
    }

    pub fn expire(&mut self, expire: &PurgeArchive) -> ModelResponse {
        let limit = if expire.limit == 0 {
            1000
        } else {
            u64::from(expire.limit)
        };
        let live = self.tasks.iter().filter(|entry| entry.archived.is_none());
        let parts: Vec<Uuid> = live.flat_map(|entry| entry.parts.clone()).collect();
        let (mut tasks, mut kept) = (0, 0);
        loop {
            let is_meant = |entry: &&Entry| entry.row.queue == expire.queue;
            let meant = self.tasks.iter().filter(is_meant);
            let closed = meant.filter_map(|entry| entry.archived);
            let old = closed.filter(|(index, at)| *index < self.index && *at < expire.before_ns);
            let Some((oldest, _)) = old.min() else {
                return ModelResponse::Expired(tasks, false);
            };
            if tasks + kept >= limit {
                return ModelResponse::Expired(tasks, true);
            }
            let left = |entry: &Entry| {
                let is_oldest = entry.archived.is_some_and(|(index, _)| index == oldest);
                !(is_oldest && is_meant(&entry))
            };
            for entry in &mut self.tasks {
                if self.version >= 6 && !left(entry) && parts.contains(&entry.row.uuid) {
                    entry.archived = Some((self.index, self.steady));
                    kept += 1;
                }
            }
            let before = self.tasks.len();
            self.tasks.retain(left);
            tasks += (before - self.tasks.len()) as u64;
        }
    }
}

/// From version 9, a task counts its texts, 24 bytes for each entry of a map, and a reserve.
fn reserved_bytes(task: &v1alpha1::Task) -> usize {
    let texts = [
        &task.queue,
        &task.current_state,
        &task.auto_target_state,
        &task.worker,
        &task.unique_key,
        &task.last_error,
        &task.run,
    ];
    let labels = task
        .metadata
        .iter()
        .map(|(key, value)| key.len() + value.len());
    let entries = labels
        .chain(task.costs.keys().map(String::len))
        .map(|len| len + 24);
    768 + task.payload.len()
        + texts
            .map(String::len)
            .into_iter()
            .chain(entries)
            .sum::<usize>()
}
