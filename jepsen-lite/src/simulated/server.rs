//! A queue in memory, as docs/reference/api.md describes it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::history::{
    ObservedTask, OperationKind, Outcome, Request, Response, TaskSpec, WorkerOperation,
};

const NS_PER_S: i64 = 1_000_000_000;
/// How many changes a stale read is behind.
const STALE_READ_LAG: usize = 5;

/// The last answers by key.
pub type IdempotencyRecords = BTreeMap<String, Outcome>;

/// The server's bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Sometimes loses an acknowledged submit.
    LosesSubmits,
    /// Doesn't compare attempts.
    ForgetsFencing,
    /// Ignores idempotency keys.
    ForgetsKeys,
    /// Puts returned tasks behind later ones.
    OrdersByUpdateTime,
    /// Reads return an earlier state.
    ReadsStale,
    /// Leases end after a tenth of their time.
    EndsLeasesEarly,
    /// A claimed task can be claimed again.
    GivesTwice,
    /// Forgets the next task of a completion.
    ForgetsNext,
    /// Sometimes gives a change an earlier time.
    SetsClockBack,
    /// A claim takes two tasks and returns one.
    ClaimsForNobody,
    /// Counts include ended tasks.
    CountsEnded,
}

/// A task's place in the order of claims.
type OrderKey = (Reverse<i64>, i64, u64);

#[derive(Clone)]
struct Task {
    seen: ObservedTask,
    place: OrderKey,
    lease_s: i64,
    is_held: bool,
}

/// The server.
pub struct Server {
    bug: Option<Bug>,
    now_ns: i64,
    changes: u64,
    tasks: BTreeMap<String, Task>,
    lines: BTreeMap<String, BTreeSet<(OrderKey, String)>>,
    /// Tasks by the time when their timeout ends.
    due: BTreeSet<(i64, String)>,
    live: BTreeMap<String, i64>,
    answers: IdempotencyRecords,
    /// The last changed tasks, in their earlier state.
    before: VecDeque<(String, Option<Task>)>,
}

impl Server {
    pub fn new(bug: Option<Bug>) -> Self {
        Self {
            bug,
            now_ns: 0,
            changes: 0,
            tasks: BTreeMap::new(),
            lines: BTreeMap::new(),
            due: BTreeSet::new(),
            live: BTreeMap::new(),
            answers: IdempotencyRecords::new(),
            before: VecDeque::new(),
        }
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Advances the clock, and ends leases.
    pub fn tick(&mut self, now_us: u64) {
        self.now_ns = i64::try_from(now_us * 1_000).unwrap_or(i64::MAX);
        while let Some((due_ns, uuid)) = self.due.first().cloned() {
            if due_ns >= self.now_ns {
                return;
            }
            if let Some(task) = self.tasks.get(&uuid).cloned() {
                self.put(release(task, self.now_ns));
            }
            self.due.remove(&(due_ns, uuid));
        }
    }

    pub fn serve(&mut self, request: &Request, key: Option<&str>) -> Outcome {
        let key = key.filter(|_| !self.has_bug(Bug::ForgetsKeys));
        if let Some(known) = key.and_then(|key| self.answers.get(key)) {
            return known.clone();
        }
        let outcome = self.execute(request);
        if let Some(key) = key {
            self.answers.insert(key.to_owned(), outcome.clone());
        }
        outcome
    }

    fn execute(&mut self, request: &Request) -> Outcome {
        match request {
            Request::Submit(task) => task_outcome(Some(self.submit(task)), None),
            Request::Claim(claim) => {
                if self.has_bug(Bug::ClaimsForNobody) && self.changes.is_multiple_of(20) {
                    self.claim(&claim.state);
                }
                let task = self.claim(&claim.state);
                task_outcome(task, None)
            }
            Request::Act(act) => self.apply_operation(act),
            Request::Get { uuid } | Request::Wait { uuid } => task_outcome(self.get(uuid), None),
            Request::List { .. } => {
                let tasks = self.tasks.values().map(|task| task.seen.clone());
                Outcome::Ok(Response::List {
                    tasks: tasks.collect(),
                })
            }
            Request::States { .. } => {
                let states = self.live.iter().filter(|(_, number)| **number > 0);
                let states: BTreeMap<String, i64> = states
                    .map(|(state, number)| (state.clone(), *number))
                    .collect();
                let count = states.values().sum();
                Outcome::Ok(Response::States { count, states })
            }
            _ => Outcome::Fail("not simulated".into()),
        }
    }

    fn submit(&mut self, task: &TaskSpec) -> ObservedTask {
        if let Some(known) = self.tasks.get(&task.uuid) {
            return known.seen.clone();
        }
        let seen = ObservedTask {
            uuid: task.uuid.clone(),
            queue: task.queue.clone(),
            payload: task.payload.clone(),
            state: "submitted".into(),
            auto_target_state: "submitted-working".into(),
            attempt: 0,
            priority: task.priority,
            submit_time_ns: self.now_ns,
            update_time_ns: self.now_ns,
            timeout_s: 0,
            ..ObservedTask::default()
        };
        self.changes += 1;
        if self.has_bug(Bug::LosesSubmits) && self.changes.is_multiple_of(20) {
            return seen;
        }
        self.put(Task {
            place: (Reverse(task.priority), self.now_ns, self.changes),
            seen: seen.clone(),
            lease_s: task.lease_s,
            is_held: false,
        });
        seen
    }

    fn claim(&mut self, state: &str) -> Option<ObservedTask> {
        let (_, uuid) = self.lines.get(state)?.first()?.clone();
        let mut task = self.tasks.get(&uuid)?.clone();
        task.is_held = true;
        let seen = &mut task.seen;
        std::mem::swap(&mut seen.state, &mut seen.auto_target_state);
        seen.attempt += 1;
        seen.timeout_s = task.lease_s;
        seen.update_time_ns = self.now_ns;
        self.changes += 1;
        if self.has_bug(Bug::SetsClockBack) && self.changes.is_multiple_of(20) {
            seen.update_time_ns -= NS_PER_S;
        }
        let shown = seen.clone();
        if !(self.has_bug(Bug::GivesTwice) && self.changes.is_multiple_of(20)) {
            self.put(task);
        }
        Some(shown)
    }

    fn apply_operation(&mut self, act: &WorkerOperation) -> Outcome {
        let live = self.tasks.get(&act.uuid);
        let Some(mut task) = live.filter(|task| !task.seen.is_archived).cloned() else {
            return task_outcome(None, None);
        };
        if task.seen.attempt != act.attempt && !self.has_bug(Bug::ForgetsFencing) {
            return Outcome::Fenced("another attempt".into());
        }
        if task.seen.state != act.state
            || matches!(act.deed, OperationKind::Fail | OperationKind::Release) && !task.is_held
        {
            return task_outcome(None, None);
        }
        task.seen.update_time_ns = self.now_ns;
        let mut next = None;
        match &act.deed {
            OperationKind::Update { new_state, .. } => {
                task.is_held = false;
                task.seen.auto_target_state = format!("{new_state}-working");
                task.seen.state.clone_from(new_state);
                task.seen.timeout_s = 0;
            }
            OperationKind::Fail | OperationKind::Release => task = release(task, self.now_ns),
            OperationKind::Extend => {}
            OperationKind::Complete { next: submitted } => {
                archive(&mut task, "completed");
                next = submitted.as_ref();
            }
            OperationKind::Cancel => archive(&mut task, "canceled"),
        }
        let seen = task.seen.clone();
        self.put(task);
        let next = next.map(|task| {
            let next = self.submit(task);
            if self.has_bug(Bug::ForgetsNext) && self.changes.is_multiple_of(5) {
                self.remove(&next.uuid);
            }
            next
        });
        task_outcome(Some(seen), next)
    }

    fn get(&self, uuid: &str) -> Option<ObservedTask> {
        let now = || self.tasks.get(uuid).map(|task| task.seen.clone());
        if !self.has_bug(Bug::ReadsStale) {
            return now();
        }
        let mut before = self.before.iter();
        match before.find(|(changed, _)| changed == uuid) {
            Some((_, task)) => task.as_ref().map(|task| task.seen.clone()),
            None => now(),
        }
    }

    fn remove(&mut self, uuid: &str) {
        if let Some(task) = self.tasks.remove(uuid) {
            self.update_indexes(&task, false);
        }
    }

    /// Replaces a task by its new state.
    fn put(&mut self, mut task: Task) {
        let uuid = task.seen.uuid.clone();
        if self.has_bug(Bug::OrdersByUpdateTime) {
            task.place.1 = task.seen.update_time_ns;
        }
        let before = self.tasks.get(&uuid).cloned();
        if let Some(before) = &before {
            self.update_indexes(before, false);
        }
        self.update_indexes(&task, true);
        self.tasks.insert(uuid.clone(), task);
        self.before.push_back((uuid, before));
        if self.before.len() > STALE_READ_LAG {
            self.before.pop_front();
        }
    }

    fn update_indexes(&mut self, task: &Task, is_there: bool) {
        let seen = &task.seen;
        let is_live = !seen.is_archived;
        let entry = (task.place, seen.uuid.clone());
        let line = self.lines.entry(seen.state.clone()).or_default();
        let lease_ns = match self.bug {
            Some(Bug::EndsLeasesEarly) => NS_PER_S / 10,
            _ => NS_PER_S,
        };
        let due = (
            seen.update_time_ns + seen.timeout_s * lease_ns,
            seen.uuid.clone(),
        );
        let number = self.live.entry(seen.state.clone()).or_default();
        let counts = is_live || self.bug == Some(Bug::CountsEnded);
        match is_there {
            true => {
                *number += i64::from(counts);
                if is_live && !task.is_held {
                    line.insert(entry);
                }
                if is_live && seen.timeout_s > 0 {
                    self.due.insert(due);
                }
            }
            false => {
                *number -= i64::from(counts);
                line.remove(&entry);
                self.due.remove(&due);
            }
        }
    }
}

fn release(mut task: Task, now_ns: i64) -> Task {
    let seen = &mut task.seen;
    std::mem::swap(&mut seen.state, &mut seen.auto_target_state);
    seen.timeout_s = 0;
    seen.update_time_ns = now_ns;
    task.is_held = false;
    task
}

fn archive(task: &mut Task, state: &str) {
    state.clone_into(&mut task.seen.state);
    state.clone_into(&mut task.seen.auto_target_state);
    task.seen.payload.clear();
    task.seen.is_archived = true;
}

fn task_outcome(task: Option<ObservedTask>, next: Option<ObservedTask>) -> Outcome {
    let [task, next] = [task, next].map(|task| task.map(Box::new));
    Outcome::Ok(Response::Task { task, next })
}
