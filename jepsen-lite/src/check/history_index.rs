//! A history, sorted by call and by task for the checkers.

use std::collections::{BTreeMap, HashMap};

use crate::history::{
    ObservedTask, Operation, OperationKind, Request, Response, TaskSpec, WorkerOperation,
};

use super::op::{Op, merge_retries};
use super::origin::Origin;

/// A call's relation to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessKind {
    /// It submits the task, by itself or with the completion of another one.
    Submit,
    /// It claims it.
    Claim,
    /// It acts on it.
    Act,
    /// It reads it.
    Look,
}

/// A call that concerns a task.
#[derive(Debug, Clone, Copy)]
pub struct TaskAccess<'a> {
    pub op: Op<'a>,
    pub role: AccessKind,
    /// The task in the answer.
    pub seen: Option<&'a ObservedTask>,
}

/// Everything that is known about a task.
#[derive(Debug, Default)]
pub struct TaskHistory<'a> {
    /// Its submit; none if nobody submitted it.
    pub origin: Option<Origin<'a>>,
    /// The calls that concern it, in the order in which they began.
    pub touches: Vec<TaskAccess<'a>>,
}

impl<'a> TaskHistory<'a> {
    /// The claims that returned it, and the task in their answers.
    pub fn claims(&self) -> impl Iterator<Item = (Op<'a>, &'a ObservedTask)> {
        let claims = self
            .touches
            .iter()
            .filter(|touch| touch.role == AccessKind::Claim);
        claims.filter_map(|touch| Some((touch.op, touch.seen?)))
    }

    /// Its queue.
    pub fn queue(&self) -> Option<&'a str> {
        let submitted = self.origin.map(|origin| origin.submitted.queue.as_str());
        let shown = self.touches.iter().find_map(|touch| touch.seen);
        submitted.or(shown.map(|seen| seen.queue.as_str()))
    }
}

/// A history, by call and by task.
pub struct HistoryIndex<'a> {
    /// The calls as they were made, in the order in which they began.
    pub operations: &'a [Operation],
    /// The operations in the order in which they began; all tries with one key are one operation.
    pub ops: Vec<Op<'a>>,
    /// The tasks by uuid.
    pub tasks: BTreeMap<&'a str, TaskHistory<'a>>,
    /// Submits with an unknown outcome whose tasks have no known uuid, by payload.
    pub nameless: HashMap<&'a str, Op<'a>>,
}

impl<'a> HistoryIndex<'a> {
    /// Sorts a history.
    pub fn new(operations: &'a [Operation]) -> Self {
        let ops = merge_retries(operations);
        let names = uuids_by_payload(&ops);
        let completions = completion_counts(&ops);
        let mut view = Self {
            operations,
            ops: Vec::new(),
            tasks: BTreeMap::new(),
            nameless: HashMap::new(),
        };
        for op in &ops {
            view.add_op(*op, &names, &completions);
        }
        view.ops = ops;
        view
    }

    fn add_op(
        &mut self,
        op: Op<'a>,
        names: &HashMap<&'a str, &'a str>,
        completions: &HashMap<&'a str, usize>,
    ) {
        match op.request {
            Request::Submit(task) => self.add_submit(op, task, op.task(), names),
            Request::Claim(_) => {
                if let Some(seen) = op.task() {
                    self.add_access(&seen.uuid, op, AccessKind::Claim, Some(seen));
                }
            }
            Request::Act(act) => {
                self.add_access(&act.uuid, op, AccessKind::Act, op.task());
                // If another call had completed the task, it is answered without what this one would have submitted.
                let was_completed = op.task().is_some()
                    && op.outcome.next_task().is_none()
                    && completions.get(&*act.uuid) > Some(&1);
                if let Some(task) = op.request.next_task().filter(|_| !was_completed) {
                    self.add_submit(op, task, op.outcome.next_task(), names);
                }
            }
            Request::Get { uuid } | Request::Wait { uuid } => {
                self.add_access(uuid, op, AccessKind::Look, op.task());
            }
            Request::List { .. } => {
                if let Some(Response::List { tasks }) = op.response() {
                    for seen in tasks {
                        self.add_access(&seen.uuid, op, AccessKind::Look, Some(seen));
                    }
                }
            }
            Request::States { .. }
            | Request::Effects { .. }
            | Request::CancelRun { .. }
            | Request::SetLimit(_)
            | Request::SetStage(_)
            | Request::RemoveLimit { .. }
            | Request::Limits { .. }
            | Request::SetQueue { .. }
            | Request::Totals { .. }
            | Request::Steps(_)
            | Request::Status => {}
        }
    }

    fn add_access(
        &mut self,
        uuid: &'a str,
        op: Op<'a>,
        role: AccessKind,
        seen: Option<&'a ObservedTask>,
    ) {
        let task = self.tasks.entry(uuid).or_default();
        task.touches.push(TaskAccess { op, role, seen });
    }

    fn add_submit(
        &mut self,
        op: Op<'a>,
        task: &'a TaskSpec,
        seen: Option<&'a ObservedTask>,
        names: &HashMap<&'a str, &'a str>,
    ) {
        let shown = seen.map(|seen| seen.uuid.as_str());
        let asked = (!task.uuid.is_empty()).then_some(task.uuid.as_str());
        if let (Some(shown), Some(asked), Request::Act(_)) = (shown, asked, op.request)
            && shown != asked
        {
            // An earlier call had completed the task, and this is its next one.
            return self.add_access(shown, op, AccessKind::Look, seen);
        }
        let named = || names.get(task.payload.as_str()).copied();
        let Some(uuid) = shown.or(asked).or_else(named) else {
            if op.is_unknown() {
                self.nameless.insert(&task.payload, op);
            }
            return;
        };
        let origin = Origin::new(op, task);
        let known = self.tasks.entry(uuid).or_default();
        match &mut known.origin {
            Some(known) => known.merge(origin),
            None => known.origin = Some(origin),
        }
        self.add_access(uuid, op, AccessKind::Submit, seen);
    }
}

/// How many calls may have completed each task.
fn completion_counts<'a>(ops: &[Op<'a>]) -> HashMap<&'a str, usize> {
    let mut completions = HashMap::new();
    for op in ops.iter().filter(|op| !op.had_no_effect()) {
        if let Request::Act(WorkerOperation {
            uuid,
            deed: OperationKind::Complete { .. },
            ..
        }) = op.request
        {
            *completions.entry(uuid.as_str()).or_default() += 1;
        }
    }
    completions
}

/// The uuids that the server chose, by payload, as answers show them.
fn uuids_by_payload<'a>(ops: &[Op<'a>]) -> HashMap<&'a str, &'a str> {
    let mut names = HashMap::new();
    for op in ops {
        let listed = match op.response() {
            Some(Response::List { tasks }) => tasks.as_slice(),
            _ => &[],
        };
        let shown = [op.task(), op.outcome.next_task()].into_iter().flatten();
        for seen in shown.chain(listed) {
            if !seen.payload.is_empty() {
                names
                    .entry(seen.payload.as_str())
                    .or_insert(seen.uuid.as_str());
            }
        }
    }
    names
}
