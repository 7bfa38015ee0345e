//! A naive model of features from later cluster versions: release of dead tasks' unique keys, replacing submits, results, runs,
//! and task expiry.

use uuid::Uuid;

use super::model::{Entry, Event, Model};
use super::model_types::{ModelResponse, Row};
use crate::proto::durable::{Complete, Filter, Release, Submit, UniqueMode};

const NS_PER_S: i64 = 1_000_000_000;
const HOUR_NS: i64 = 3600 * NS_PER_S;

/// A run's task counts: submitted, completed, canceled, expired.
pub type RunSums = [u64; 4];

/// The visible dependency state of a join.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct JoinRow {
    pub is_held: bool,
    pub parts: u64,
    pub left: u64,
    /// The delay that starts once all parts have finished.
    pub planned: i64,
}

/// How a submit treats the live task that holds its unique key.
pub enum Holder {
    /// The submit creates a task: either the key is now free, or the task is queued behind its holder.
    Makes {
        behind: Option<Uuid>,
    },
    Answers(Box<Row>),
}

impl Model {
    pub fn has_results(&self) -> bool {
        self.version >= 3
    }

    /// The index of the live task with this unique key. A dead task loses its key as soon as a submit requests it.
    pub fn holder(&mut self, submit: &Submit) -> Option<usize> {
        if submit.unique_key.is_empty() {
            return None;
        }
        let holder = self.holder_of(&submit.queue, &submit.unique_key)?;
        let is_free = self.version >= 2 && self.tasks[holder].row.is_dead();
        (!is_free).then_some(holder)
    }

    pub fn holder_of(&self, queue: &str, key: &str) -> Option<usize> {
        // A task that is queued behind another acquires the key as soon as that one ends.
        let is_over = |ahead: Uuid| {
            let ahead = self.tasks.iter().find(|entry| entry.row.uuid == ahead);
            ahead.is_none_or(|ahead| ahead.archived.is_some())
        };
        let has_key = |entry: &Entry| {
            let row = &entry.row;
            let has_turn = row.lost_key == key && row.behind.is_some_and(is_over);
            entry.archived.is_none() && row.queue == queue && (row.unique_key == key || has_turn)
        };
        self.tasks.iter().position(has_key)
    }

    /// Releases the key if a dead task holds it.
    pub fn free_key(&mut self, queue: &str, key: &str) {
        if !key.is_empty()
            && let Some(dead) = self.holder_of(queue, key)
        {
            if self.tasks[dead].row.behind.is_some() {
                self.let_go();
            }
            self.tasks[dead].row.lose_key();
        }
    }

    /// Restores the key that a moved task had lost. Fails with the current holder, if there is one.
    pub fn take_key_back(&self, row: &mut Row) -> Result<(), Uuid> {
        if row.lost_key.is_empty() || row.state == "dead" || row.behind.is_some() {
            return Ok(());
        }
        if let Some(holder) = self.holder_of(&row.queue, &row.lost_key) {
            return Err(self.tasks[holder].row.uuid);
        }
        row.unique_key = std::mem::take(&mut row.lost_key);
        Ok(())
    }

    /// The live task that is queued behind the given one.
    fn follower(&self, ahead: Uuid) -> Option<usize> {
        let stands_behind =
            |entry: &Entry| entry.archived.is_none() && entry.row.behind == Some(ahead);
        self.tasks.iter().position(stands_behind)
    }

    /// Decides what happens to the holder of a submit's key, and replaces the payload of the waiting task.
    pub fn meet(&mut self, submit: &Submit, holder: usize) -> Holder {
        let keeps = submit.unique_mode() == UniqueMode::Keep;
        let (ahead, is_held) = (
            self.tasks[holder].row.uuid,
            self.tasks[holder].row.is_held(),
        );
        let waits = match self.follower(ahead) {
            _ if keeps => return Holder::Answers(Box::new(self.tasks[holder].row.clone())),
            Some(follower) => follower,
            None if is_held => {
                return Holder::Makes {
                    behind: Some(ahead),
                };
            }
            None => holder,
        };
        let before = self.tasks[waits].row.clone();
        let (clock, steady, costs) = (self.clock, self.steady, self.costs_of(submit));
        let row = &mut self.tasks[waits].row;
        row.payload = submit.payload.to_vec();
        row.costs = costs;
        row.updated = clock;
        let has_failed = row.failures > 0 && self.version >= 4;
        if has_failed {
            row.failures = 0;
        }
        if submit.unique_mode() == UniqueMode::Debounce || (has_failed && row.delayed) {
            match (row.behind, &mut row.join) {
                (Some(_), _) => row.planned = submit.not_before_ns,
                (None, Some(join)) if join.is_held => join.planned = submit.not_before_ns,
                _ => row.delay(clock, steady, submit.not_before_ns),
            }
        }
        self.note_held(waits, "updated", &before);
        self.replaced += 1;
        Holder::Answers(Box::new(self.tasks[waits].row.clone()))
    }

    /// Propagates a change to dependent tasks.
    pub fn follow(&mut self) {
        self.let_go();
        self.count_parts();
    }

    /// Blocks a new task until its dependencies have finished, and returns them.
    pub fn join(&self, row: &mut Row, submit: &Submit) -> Vec<Uuid> {
        let mut parts = Vec::new();
        for part in &submit.after {
            let is_it = |entry: &&Entry| entry.row.uuid.as_bytes()[..] == part[..];
            let part = self.tasks.iter().find(is_it).unwrap();
            if row.run.is_empty() {
                row.run = part.row.run.clone();
            }
            if !parts.contains(&part.row.uuid) {
                parts.push(part.row.uuid);
            }
        }
        if !parts.is_empty() {
            let count = parts.len() as u64;
            row.join = Some(JoinRow {
                is_held: true,
                parts: count,
                left: count,
                planned: std::mem::replace(&mut row.not_before, i64::MAX),
            });
            row.delayed = true;
        }
        parts
    }

    /// Unblocks joins that have no unfinished parts left.
    fn count_parts(&mut self) {
        let unfinished = |entry: &&Entry| entry.archived.is_none() && !entry.row.is_dead();
        let unfinished = self.tasks.iter().filter(unfinished);
        let unfinished: Vec<Uuid> = unfinished.map(|entry| entry.row.uuid).collect();
        let (clock, steady) = (self.clock, self.steady);
        let live = self.tasks.iter_mut();
        for entry in live.filter(|entry| entry.archived.is_none()) {
            let left = entry.parts.iter().filter(|part| unfinished.contains(part));
            let left = left.count() as u64;
            let Some(join) = entry.row.join.as_mut().filter(|join| join.is_held) else {
                continue;
            };
            (join.left, join.is_held) = (left, left > 0);
            if left == 0 {
                let (planned, from) = (join.planned, entry.row.timed_from);
                entry.row.delay(clock, steady, planned.max(clock));
                let to = entry.row.timed_from;
                for (by, at) in entry.row.start_by.iter_mut().flatten().zip(0..) {
                    *by += to[at] - from[at];
                }
            }
        }
    }

    /// Whether a live join needs the result of a task, which may have left the archive.
    fn is_named(&self, uuid: Uuid) -> bool {
        let mut live = self.tasks.iter().filter(|entry| entry.archived.is_none());
        live.any(|entry| entry.parts.contains(&uuid))
    }

    /// Unblocks tasks that were queued behind a task that has ended or died.
    pub fn let_go(&mut self) {
        let behind = |entry: &Entry| entry.row.behind.filter(|_| entry.archived.is_none());
        for follower in 0..self.tasks.len() {
            let Some(ahead) = behind(&self.tasks[follower]) else {
                continue;
            };
            let live = |entry: &Entry| entry.archived.is_none() && entry.row.uuid == ahead;
            let ahead = self.tasks.iter().position(live);
            if ahead.is_some_and(|ahead| !self.tasks[ahead].row.is_dead()) {
                continue;
            }
            if let Some(dead) = ahead {
                self.tasks[dead].row.lose_key();
            }
            let (clock, steady) = (self.clock, self.steady);
            let row = &mut self.tasks[follower].row;
            row.behind = None;
            row.unique_key = std::mem::take(&mut row.lost_key);
            row.delay(clock, steady, row.planned.max(clock));
            row.planned = 0;
        }
    }

    pub fn release(&mut self, release: &Release) -> ModelResponse {
        let at = match self.find(release.target.as_ref()) {
            Ok(Some(at)) if self.tasks[at].row.is_held() => at,
            Ok(_) => return self.released_before(release),
            Err(refused) => return refused,
        };
        let before = self.tasks[at].row.clone();
        let row = &mut self.tasks[at].row;
        // A task that no worker holds goes back without a failure.
        row.held_since = 0;
        row.go_back(self.clock, self.steady, 0, false);
        let is_unstarted = !release.has_begun && row.unstarted + 1 == row.attempt;
        let start_by = row.start_by.filter(|_| is_unstarted);
        row.unstarted += i64::from(start_by.is_some());
        self.note_held(at, "released", &before);
        if self.version >= 7 && !release.has_begun {
            self.happened.last_mut().unwrap().what = Event::Unstarted;
        }
        if start_by.is_some_and(|start_by| self.has_passed(start_by)) {
            return ModelResponse::Task(Some(self.archive(at, "expired")));
        }
        ModelResponse::Task(Some(self.tasks[at].row.clone()))
    }

    fn released_before(&self, release: &Release) -> ModelResponse {
        let target = release.target.as_ref().unwrap();
        let task = self.tasks.iter().find(|entry| {
            let mut history = entry.history.iter();
            entry.row.uuid.as_bytes()[..] == target.uuid
                && entry.row.attempt == target.attempt
                && history.any(|moment| moment.1 == "released" && moment.5 == target.attempt)
        });
        ModelResponse::Task(task.map(|entry| entry.row.clone()))
    }

    /// Expires the tasks that no worker started in time.
    pub fn expire_unstarted(&mut self) {
        for at in 0..self.tasks.len() {
            let entry = &self.tasks[at];
            let may_start = entry.archived.is_none() && !entry.row.is_held_back();
            let may_start = may_start && entry.row.attempt == entry.row.unstarted;
            let start_by = entry.row.start_by.filter(|_| may_start);
            let Some([wall, _]) = start_by.filter(|start_by| self.has_passed(*start_by)) else {
                continue;
            };
            let waits_longer =
                entry.row.delayed && entry.row.behind.is_none() && entry.row.attempt == 0;
            match waits_longer && self.version >= 4 && (self.version < 11 || wall > self.clock) {
                true => {
                    let steady = self.steady + (wall - self.clock).max(1);
                    self.tasks[at].row.start_by = Some([wall, steady]);
                }
                false => {
                    self.archive(at, "expired");
                }
            }
        }
    }

    fn has_passed(&self, [wall, steady]: [i64; 2]) -> bool {
        steady <= self.steady || self.version >= 11 && wall <= self.clock
    }

    /// The deadline for starting a new task.
    pub fn start_by(&self, submit: &Submit, starts: i64) -> Option<[i64; 2]> {
        let waits = submit.expires_s * NS_PER_S;
        let steady = self.steady + starts - self.clock;
        (waits > 0).then_some([starts + waits, steady + waits])
    }

    /// Keeps the result of a completed task, if its submit asked for that.
    pub fn keep_result(&mut self, row: &Row, complete: &Complete) {
        let Some(found) = complete.found.as_ref().filter(|_| row.keeps_result) else {
            return;
        };
        self.results.retain(|(of, ..)| *of != row.uuid);
        let expires = self.steady + complete.kept_ns;
        self.results.push((row.uuid, expires, found.clone()));
    }

    /// Deletes expired results. Returns their number, and whether more remain.
    pub fn forget_results(&mut self, limit: usize) -> (u64, bool) {
        let over = self.results.iter();
        let over = over.filter(|(_, expires, _)| *expires <= self.steady);
        let mut over: Vec<_> = over.map(|(uuid, expires, _)| (*expires, *uuid)).collect();
        over.sort();
        let more = over.len() > limit;
        over.truncate(limit);
        let (needed, over): (Vec<_>, Vec<_>) =
            over.into_iter().partition(|(_, uuid)| self.is_named(*uuid));
        for (_, uuid) in needed {
            let kept = self.results.iter_mut().find(|(of, ..)| *of == uuid);
            kept.unwrap().1 = self.steady + HOUR_NS;
        }
        self.results
            .retain(|(uuid, ..)| over.iter().all(|(_, gone)| gone != uuid));
        (over.len() as u64, more)
    }

    pub fn count_run(&mut self, run: &str, at: usize) {
        if !run.is_empty() {
            self.runs.entry(run.to_owned()).or_default()[at] += 1;
        }
    }

    /// Whether a bulk operation scans a task. Later versions use the lists by queue and state.
    pub fn looks_at(&self, filter: &Filter, row: &Row) -> bool {
        let queue = filter.queue.is_empty() || row.queue == filter.queue;
        let has_list = !filter.queue.is_empty() || filter.current_state == "dead";
        let state = filter.current_state.is_empty() || row.state == filter.current_state;
        let run = filter.run.is_empty() || row.run == filter.run;
        match filter.run.is_empty() {
            _ if !self.has_results() => true,
            true => !has_list || (queue && state),
            false => run,
        }
    }

    /// Records in a dead task why it was not requeued.
    pub fn note_kept_dead(&mut self, at: usize, holder: Uuid) {
        let error = &mut self.tasks[at].row.error;
        let end = error.find(" (not brought back: ").unwrap_or(error.len());
        error.truncate(end);
        let why = format!(" (not brought back: task {holder} has its unique key)");
        error.push_str(&why);
    }
}

impl Row {
    /// Restarts the task's full start window from now, because its delay did not end at the planned time.
    pub fn start_later(&mut self, planned: [i64; 2]) {
        if let Some([wall, _]) = self.start_by {
            let waits = wall - planned[0];
            self.start_by = Some(self.timed_from.map(|from| from + waits));
        }
    }

    pub fn is_dead(&self) -> bool {
        self.state == "dead" && !self.is_held()
    }

    fn lose_key(&mut self) {
        self.lost_key = std::mem::take(&mut self.unique_key);
    }

    /// Delays the task until `until`, replacing its previous wait.
    fn delay(&mut self, clock: i64, steady: i64, until: i64) {
        let starts = until.max(clock);
        self.not_before = until.max(0);
        self.delayed = until > clock;
        self.timed_from = [starts, steady + starts - clock];
    }

    /// Queues the task behind the holder of its key until the holder ends.
    pub fn stand_behind(&mut self, ahead: Uuid) {
        self.behind = Some(ahead);
        self.lost_key = std::mem::take(&mut self.unique_key);
        self.planned = std::mem::replace(&mut self.not_before, i64::MAX);
        self.delayed = true;
    }

    pub fn is_held_back(&self) -> bool {
        self.join.is_some_and(|join| join.is_held)
    }

    /// Moving a delayed task to the dead state ends its delay.
    pub fn bury(&mut self, version: u32, before: &str) {
        let has_turn = self.behind.is_none() && !self.is_held_back();
        let is_buried = self.state == "dead" && before != "dead" && has_turn;
        if version >= 4 && self.delayed && is_buried {
            (self.delayed, self.not_before) = (false, 0);
        }
    }
}
