//! Reads a bounded number of tasks, for the facts that statistics lack: the time from submit to completion, and the
//! stage of the tasks in a shared working state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lanes::Lanes;
use crate::proto::durable::Filter;
use crate::queue::TaskRow;
use crate::queue::base::payloads::PayloadBudget;
use crate::read::list::{self, Order, Scope, Search};
use crate::store::rows::{Direction, Name, Task, TaskList, TransitionKind};
use crate::store::stats::Histogram;
use crate::store::{StoreError, View};

const MAX_FINISHED_TASKS: usize = 200;
const MAX_FINISHED_PAGES: usize = 4;
const MAX_TASKS_PER_STAGE: usize = 20;
const MAX_RUNNING_TASKS: usize = 500;
/// For a whole response.
const MAX_LIVE_TASKS: usize = 1500;

/// Where a task was after a claim.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Position {
    Running(Name),
    Waiting(Name),
    Finished,
}

/// How often a claim from each stage has led to each position.
#[derive(Default)]
pub struct Sample(BTreeMap<Position, BTreeMap<Name, u64>>);

impl Sample {
    fn add(&mut self, task: &Task, mut position: Position) {
        let history = task.history.newest_first();
        for claim in history.filter(|one| one.kind == TransitionKind::Claimed) {
            let stages = self.0.entry(position).or_default();
            *stages.entry(claim.from.clone()).or_default() += 1;
            position = Position::Waiting(claim.from.clone());
        }
    }

    /// A stage's share of `count` tasks that reached a position through a state with these owners. `None` if none of the
    /// stage's tasks is known to have done that.
    pub fn share(&self, stage: &Name, owners: &[Name], to: &Position, count: u64) -> Option<u64> {
        if owners.len() <= 1 {
            return Some(count);
        }
        let seen = self.0.get(to)?;
        let own = *seen.get(stage)?;
        let all: u64 = owners.iter().filter_map(|owner| seen.get(owner)).sum();
        count
            .saturating_mul(own)
            .saturating_add(all / 2)
            .checked_div(all)
    }
}

pub struct Sampler<'a> {
    view: &'a dyn View,
    live_tasks_left: usize,
    payloads: PayloadBudget,
}

impl<'a> Sampler<'a> {
    pub fn new(view: &'a dyn View) -> Self {
        Self {
            view,
            live_tasks_left: MAX_LIVE_TASKS,
            payloads: PayloadBudget::for_read(),
        }
    }

    pub fn completion_times(&mut self, queue: &str) -> Result<Histogram, StoreError> {
        let mut times = Histogram::default();
        for task in self.newest_completed(queue)? {
            let ns = task.update_time_ns.saturating_sub(task.submit_time_ns);
            times.record(u64::try_from(ns / 1000).unwrap_or(0));
        }
        Ok(times)
    }

    /// Samples the running tasks in shared working states, the tasks that wait in `stages`, and completed tasks.
    pub fn sample(
        &mut self,
        queue: &str,
        lanes: &Lanes,
        stages: &[Name],
    ) -> Result<Sample, StoreError> {
        let mut sample = Sample::default();
        let shared = (lanes.by_state.iter()).filter(|(_, lane)| lane.owners.len() > 1);
        let running = shared.map(|(state, _)| (state, MAX_RUNNING_TASKS));
        for (state, limit) in running.chain(stages.iter().map(|it| (it, MAX_TASKS_PER_STAGE))) {
            for task in self.live_tasks(TaskList::State { queue, state }, limit)? {
                let position = match task.is_in_flight() {
                    true => Position::Running(task.current_state.clone()),
                    false => Position::Waiting(task.current_state.clone()),
                };
                sample.add(&task, position);
            }
        }
        for task in self.newest_completed(queue)? {
            sample.add(&task, Position::Finished);
        }
        Ok(sample)
    }

    fn live_tasks(&mut self, list: TaskList, limit: usize) -> Result<Vec<Arc<Task>>, StoreError> {
        let mut tasks = Vec::new();
        let limit = limit.min(self.live_tasks_left);
        if limit == 0 {
            return Ok(tasks);
        }
        for uuid in (self
            .view
            .list_page(list, None, Direction::Backward, limit)?)
        .uuids
        {
            if self.payloads.is_spent() {
                break;
            }
            self.live_tasks_left = self.live_tasks_left.saturating_sub(1);
            tasks.extend((self.view.live(uuid)?).inspect(|task| self.payloads.charge(task)));
        }
        Ok(tasks)
    }

    fn newest_completed(&mut self, queue: &str) -> Result<Vec<TaskRow>, StoreError> {
        let filter = Filter {
            queue: queue.into(),
            ..Filter::default()
        };
        let search = Search {
            filter: &filter,
            scope: Scope::Archived,
            order: Order::SubmitTime,
            direction: Direction::Backward,
        };
        let (mut rows, mut after) = (Vec::new(), None);
        for _ in 0..MAX_FINISHED_PAGES {
            let page = list::read_page(self.view, search, after, MAX_FINISHED_TASKS)?;
            page.rows.iter().for_each(|row| self.payloads.charge(row));
            rows.extend(page.rows);
            after = page.resume;
            if after.is_none() || self.payloads.is_spent() || rows.len() >= MAX_FINISHED_TASKS {
                break;
            }
        }
        rows.truncate(MAX_FINISHED_TASKS);
        rows.retain(|row| *row.current_state == *"completed");
        Ok(rows)
    }
}
