//! A task and its descendants, with the clock that they share.

use std::time::Duration;

use super::task::{MemoryTask, OpenWait, child_step, step};
use crate::proto::{OnCancel, Step, StepOrder, SuspendTaskRequest, Wait};
use crate::steps::store::Source;
use crate::{Error, json};

/// The index of the task under test.
pub const ROOT: usize = 0;
const MAX_OPENED_LOSERS: usize = 32;

#[derive(Debug, Default)]
pub struct World {
    pub replays: bool,
    pub runs_children: bool,
    /// The root's signals, messages, child outcomes and cancellation, with their times.
    pub inputs: Vec<(Duration, Step)>,
    pub tasks: Vec<MemoryTask>,
    pub now: Duration,
}

impl World {
    pub fn take_inputs(&mut self) {
        while let Some(at) = self.inputs.iter().position(|(time, _)| *time <= self.now) {
            let (input, root) = (self.inputs.remove(at).1, &mut self.tasks[ROOT]);
            match input.source.as_str() {
                Source::CANCELED => self.cancel(ROOT),
                Source::MESSAGE => {
                    let number = root.next_number();
                    root.inbox.push(Step { number, ..input });
                }
                _ if root.find(&input.name).is_none() => _ = root.write(input),
                _ => {}
            }
        }
    }

    /// Returns a task that can run. While there is none, the clock jumps to the next input or deadline.
    pub fn next_ready(&mut self) -> Option<usize> {
        loop {
            let canceling =
                |world: &Self| world.tasks.iter().filter(|task| task.is_canceling).count();
            let before = canceling(self);
            let ready = (0..self.tasks.len()).find(|id| self.is_ready(*id));
            if ready.is_some() {
                return ready;
            }
            if canceling(self) == before {
                self.advance()?;
            }
        }
    }

    fn is_ready(&mut self, id: usize) -> bool {
        let task = &self.tasks[id];
        !task.has_ended
            && task.starts_at <= self.now
            && task.follows.is_none_or(|ahead| self.tasks[ahead].has_ended)
            && self.tasks[id]
                .awaited
                .clone()
                .is_none_or(|request| self.resolve(id, &request))
    }

    fn advance(&mut self) -> Option<()> {
        let inputs = self.inputs.iter().map(|(time, _)| (*time, None));
        let deadlines = self.tasks.iter().enumerate().flat_map(|(id, task)| {
            let waits = task.waits.iter();
            waits.filter_map(move |wait| Some((wait.deadline?, Some((id, wait.name.clone())))))
        });
        let delayed = self
            .tasks
            .iter()
            .filter(|task| !task.has_ended && task.starts_at > self.now);
        let starts = delayed.map(|task| (task.starts_at, None));
        let (time, due) = inputs
            .chain(deadlines)
            .chain(starts)
            .min_by_key(|(time, _)| *time)?;
        self.now = time;
        match due {
            Some((id, name)) => self.tasks[id].time_out(&name),
            None => self.take_inputs(),
        }
        Some(())
    }

    pub(super) fn cancel(&mut self, id: usize) {
        let task = &mut self.tasks[id];
        task.is_canceling = true;
        if !task.handles_cancel && !task.has_ended {
            self.end(id, child_step("", "canceled"));
        }
    }

    /// Ends a task, and reports that to the tasks that wait for it.
    pub fn end(&mut self, id: usize, outcome: Step) {
        let is_canceled = outcome.child_outcome == "canceled";
        self.tasks[id].has_ended = true;
        let waits = std::mem::take(&mut self.tasks[id].waits);
        for child in waits
            .iter()
            .filter_map(|wait| wait.child.filter(|_| is_canceled && !wait.is_shared))
        {
            self.cancel(child);
        }
        for parent in &mut self.tasks {
            let is_due =
                |wait: &&OpenWait| wait.child == Some(id) && !(is_canceled && wait.is_stopping);
            let waits = parent.waits.iter().filter(is_due);
            for name in waits.map(|wait| wait.name.clone()).collect::<Vec<_>>() {
                parent.write(Step {
                    name,
                    ..outcome.clone()
                });
            }
        }
    }

    /// The handler continues without a replay, unless another task must run first.
    pub fn suspend(&mut self, id: usize, request: &SuspendTaskRequest) -> Result<Vec<Step>, Error> {
        let (task, waits) = (&mut self.tasks[id], &request.waits);
        task.catch(&request.caught);
        task.handles_cancel = waits.iter().any(|wait| wait.on_cancel() != OnCancel::Stop);
        if !self.resolve(id, request) && !request.keeps_lease {
            self.tasks[id].check_limits()?;
            self.tasks[id].awaited = Some(request.clone());
            if self.next_ready() != Some(id) {
                return Err(Error::Suspended);
            }
            self.tasks[id].awaited = None;
        }
        let steps = waits
            .iter()
            .filter_map(|wait| self.tasks[id].find(&wait.name));
        Ok(steps.cloned().collect())
    }

    pub fn poll(
        &mut self,
        id: usize,
        request: &SuspendTaskRequest,
        from: i64,
    ) -> Result<Vec<Step>, Error> {
        self.tasks[id].catch(&request.caught);
        for wait in &request.waits {
            let task = &self.tasks[id];
            if task.find(&wait.name).is_none() && !task.delivers_cancel(wait.on_cancel()) {
                self.open(id, wait);
            }
        }
        self.tasks[id].check_limits()?;
        let is_new = |step: &&Step| step.number >= from && step.source != Source::PENDING;
        Ok(self.tasks[id]
            .steps
            .iter()
            .filter(is_new)
            .cloned()
            .collect())
    }

    /// Saves the earliest alternative as the winner, and opens the losing signals and timers.
    pub fn race(&mut self, id: usize, request: &SuspendTaskRequest) -> Result<Vec<Step>, Error> {
        let (task, waits) = (&mut self.tasks[id], request.waits.iter());
        let ended = waits.clone().filter_map(|wait| task.find(&wait.name));
        let earliest = ended.min_by_key(|step| (step.source != Source::MESSAGE, step.number));
        let mut winner = earliest.cloned().unwrap_or_default();
        let open: Vec<_> = waits
            .filter(|wait| task.find(&wait.name).is_none())
            .collect();
        if winner.source != Source::MESSAGE {
            winner = task.receive(&open, Some(&winner.name)).unwrap_or(winner);
        }
        let saved = task.write(Step {
            value: json::encode(&winner.name)?.into(),
            order: StepOrder::Optional.into(),
            ..step(&request.race, Source::WORKER)
        });
        for wait in open {
            let task = &mut self.tasks[id];
            let is_new =
                wait.topic.is_empty() && wait.timeout >= 0 && task.wait(&wait.name).is_none();
            if is_new && task.opened_losers < MAX_OPENED_LOSERS {
                task.opened_losers += 1;
                self.open(id, wait);
            }
        }
        Ok(vec![winner, saved])
    }

    /// Writes the values that are available now, opens the new waits, and returns whether the condition holds.
    fn resolve(&mut self, id: usize, request: &SuspendTaskRequest) -> bool {
        if let Some(open) = self.tasks[id].missing(request)
            && !self.pass_cancel(id, open.clone())
            && self.tasks[id].receive(&open, None).is_none()
        {
            open.iter().for_each(|wait| self.open(id, wait));
        }
        self.tasks[id].missing(request).is_none()
    }

    /// Delivers a pending cancellation once the awaited children have ended. Returns whether there is one.
    fn pass_cancel(&mut self, id: usize, mut waits: Vec<&Wait>) -> bool {
        waits.retain(|wait| self.tasks[id].delivers_cancel(wait.on_cancel()));
        let live = waits.iter().filter(|wait| !self.stop_child(id, &wait.name));
        if live.count() == 0 {
            waits
                .iter()
                .for_each(|wait| _ = self.tasks[id].deliver_cancel(&wait.name));
        }
        !waits.is_empty()
    }

    /// Returns false while the name has a live child.
    fn stop_child(&mut self, id: usize, name: &str) -> bool {
        let child = self.tasks[id].wait(name).and_then(|wait| {
            wait.is_stopping = true;
            wait.child.filter(|_| !wait.is_shared)
        });
        child.is_none_or(|child| {
            self.cancel(child);
            self.tasks[child].has_ended
        })
    }

    fn open(&mut self, id: usize, wait: &Wait) {
        if !wait.cancel_child.is_empty() {
            if self.stop_child(id, &wait.cancel_child) {
                let task = &mut self.tasks[id];
                let child = task.find(&wait.cancel_child).cloned();
                let child =
                    child.unwrap_or_else(|| task.write(child_step(&wait.cancel_child, "canceled")));
                task.write(child_step(&wait.name, &child.child_outcome));
            }
        } else if let Some(child) = self.tasks[id].wait(&wait.name).map(|known| known.child) {
            if child.is_some_and(|child| self.tasks[child].has_ended) {
                self.tasks[id].write(child_step(&wait.name, "canceled"));
            } else if child.is_none() && wait.timeout != 0 {
                let timeout = Duration::from_secs(wait.timeout.max(0).unsigned_abs());
                let waits = self.tasks[id].waits.iter_mut();
                for known in waits.filter(|known| known.name == wait.name) {
                    known
                        .deadline
                        .get_or_insert(self.now.saturating_add(timeout));
                }
            }
        } else if wait.timeout < 0 {
            self.tasks[id].time_out(&wait.name);
        } else {
            let timeout = Duration::from_secs(wait.timeout.unsigned_abs());
            let mut open = OpenWait {
                name: wait.name.clone(),
                deadline: (wait.timeout > 0).then(|| self.now.saturating_add(timeout)),
                ..OpenWait::default()
            };
            self.submit_child(id, wait, &mut open);
            self.tasks[id].waits.push(open);
        }
    }
}
