//! Predicts which tasks the commands of a log entry will make claimable, so that waiting claims can share that entry.
//!
//! The result is only a hint. A task too many costs an empty claim, and a missed task is claimed in a later entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::{Complete, Submit, Target, command::Kind};
use crate::queue::base::lookup::Lookup;
use crate::queue::limits::{grouping, ordering, queue_limits};
use crate::queue::steps::save::find_recipient;
use crate::queue::workflows::links;
use crate::store::claim_wakeups::Lane;
use crate::store::controls::UsageScope;
use crate::store::rows::{ClaimOrder, Costs, Extras, Name, Task, group_key};
use crate::store::{StoreError, View, limit_capacity};

type Result<T = ()> = std::result::Result<T, StoreError>;

/// The states for which claims are waiting, by queue.
pub type AwaitedStates = BTreeMap<Name, Vec<String>>;

/// The maximum number of tasks that a forecast examines.
const MAX_EXAMINED: usize = 256;
/// A payload may come from the disk, so this many of its bytes count as another task.
const BYTES_PER_TASK: usize = 4 << 10;

/// The expected tasks of the commands that were added so far.
pub struct Forecast<'a, V> {
    view: &'a V,
    now: Now,
    /// How many more tasks may be examined.
    budget: usize,
    /// The number of expected tasks in each lane.
    pub lanes: BTreeMap<Lane, u64>,
    /// The capacity that these tasks take, less that of the ended leases, by queue and limit key.
    taken: BTreeMap<(Name, Name), i64>,
    /// How many of a join's or parent's dependencies end.
    resolved: BTreeMap<Uuid, u64>,
    /// The states with waiting claims, in the queues whose stages compete for a limit.
    awaited: &'a AwaitedStates,
    /// The earliest task in those states, for each queue that has been examined.
    earliest: BTreeMap<Name, Option<(ClaimOrder, &'a String)>>,
}

impl<'a, V: View> Forecast<'a, V> {
    /// Starts a forecast from the applied state.
    pub fn new(view: &'a V, now: Now, awaited: &'a AwaitedStates) -> Self {
        Self {
            view,
            awaited,
            now: now.at_least(view.header().now),
            budget: MAX_EXAMINED,
            lanes: BTreeMap::new(),
            taken: BTreeMap::new(),
            resolved: BTreeMap::new(),
            earliest: BTreeMap::new(),
        }
    }

    /// Adds the entry's next command.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn add(&mut self, kind: &Kind) -> Result {
        match kind {
            Kind::Submit(submit) => self.submit([submit], None)?,
            Kind::SubmitTasks(batch) => self.submit(&batch.tasks, None)?,
            Kind::Complete(complete) => self.complete(complete)?,
            Kind::CompleteTasks(batch) => {
                for complete in &batch.tasks {
                    self.complete(complete)?;
                }
            }
            Kind::Fail(fail) => drop(self.end_lease(&fail.target, None)?),
            Kind::Update(update) => {
                let task = self.find(&update.target, "", "")?;
                let is_move = |task: &Arc<Task>| *task.current_state != *update.new_state;
                if let Some(task) = task.filter(|task| !update.keeps_state && is_move(task)) {
                    self.end_lease(&update.target, Some(&update.new_state))?;
                    self.admit(&task, &update.new_state)?;
                }
            }
            Kind::Suspend(suspend) => {
                if !suspend.keeps_lease {
                    self.end_lease(&suspend.target, None)?;
                }
                let waits = suspend.waits.iter();
                self.submit(waits.filter_map(|wait| wait.child.as_ref()), None)?;
            }
            Kind::Signal(signal) => {
                let task = self.find(&signal.target, &signal.queue, &signal.unique_key)?;
                self.resolve(task)?;
            }
            Kind::SendMessage(send) => {
                let task = self.find(&send.target, &send.queue, &send.unique_key)?;
                self.resolve(task)?;
                self.submit(&send.submit, None)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn find(
        &mut self,
        target: &Option<Target>,
        queue: &str,
        key: &str,
    ) -> Result<Option<Arc<Task>>> {
        let Some(left) = self.budget.checked_sub(1) else {
            return Ok(None);
        };
        self.budget = left;
        let Lookup::Live(task) = find_recipient(self.view, target.as_ref(), queue, key)? else {
            return Ok(None);
        };
        self.budget =
            left.saturating_sub((task.payload.len() / BYTES_PER_TASK).min(MAX_EXAMINED / 2));
        Ok(Some(task))
    }

    fn submit<'s>(
        &mut self,
        submits: impl IntoIterator<Item = &'s Submit>,
        ended: Option<Uuid>,
    ) -> Result {
        for submit in submits.into_iter().take(self.budget) {
            self.budget -= 1;
            let holder = match submit.unique_key.as_str() {
                "" => None,
                key => self.view.unique_key_holder(&submit.queue, key)?,
            };
            let waits = submit.not_before_ns > self.now.wall_ns || !submit.after.is_empty();
            let is_paused = submit.metadata.get("function").is_some_and(|function| {
                self.view
                    .controls()
                    .is_function_paused(&submit.queue, function)
            });
            if waits || is_paused || holder.is_some() && holder != ended {
                continue;
            }
            let mut group = Name::default();
            if !self.view.controls().group_keys(&submit.queue).is_empty() {
                let extras = Extras {
                    metadata: submit.metadata.clone(),
                    run: submit.run.as_str().into(),
                    ..Extras::default()
                };
                group = grouping::compute_group(self.view, &submit.queue, &extras).0;
            }
            let costs = Costs {
                most: submit.costs.clone(),
                ..Costs::default()
            };
            let lane = (
                submit.queue.as_str().into(),
                submit.current_state.as_str().into(),
            );
            self.expect(lane, &group, Some(&costs))?;
        }
        Ok(())
    }

    fn complete(&mut self, complete: &Complete) -> Result {
        let Some(task) = self.end_lease(&complete.target, None)? else {
            return Ok(());
        };
        let next = complete.further_tasks.iter().chain(&complete.next_task);
        self.submit(next, Some(task.uuid))?;
        for parent in &task.extras.parents {
            self.resolve(self.view.live(parent.uuid)?)?;
            if self.budget == 0 {
                break;
            }
        }
        if self.view.counts().all_blocked().iter().next().is_some()
            && let Some(link) = links::next_join_link(self.view, task.uuid, 0)?
        {
            self.resolve(links::linked_join(self.view, &link)?)?;
        }
        if let Some(uuid) = task.extras.follower
            && let Some(follower) = self.view.live(uuid)?
            && follower.requested_not_before_ns() <= self.now.wall_ns
        {
            self.admit(&follower, &follower.current_state)?;
        }
        Ok(())
    }

    /// Ends one of the dependencies of a blocked or suspended task.
    fn resolve(&mut self, task: Option<Arc<Task>>) -> Result {
        let Some(task) = task else { return Ok(()) };
        self.budget = self
            .budget
            .saturating_sub(1 + task.payload.len() / BYTES_PER_TASK);
        let missing = match (task.blocked_join(), &task.extras.steps) {
            (Some(join), _) => join.left,
            (None, Some(steps)) if task.is_suspended() => steps.missing.into(),
            _ => return Ok(()),
        };
        let resolved = self.resolved.entry(task.uuid).or_default();
        *resolved += 1;
        match *resolved == missing {
            // Such a task holds its ordering key, which would appear to be taken.
            true if task.is_in_holder_lane() => {
                self.expect((task.queue.clone(), task.current_state.clone()), "", None)
            }
            true => self.admit(&task, &task.current_state),
            false => Ok(()),
        }
    }

    /// Passes the concurrency that a lease holds to the next task.
    fn end_lease(
        &mut self,
        target: &Option<Target>,
        moved_to: Option<&str>,
    ) -> Result<Option<Arc<Task>>> {
        let found = self.find(target, "", "")?;
        let (view, controls) = (self.view, self.view.controls());
        let task = found.as_ref().filter(|task| task.is_in_flight());
        let Some(task) = task.filter(|_| !controls.is_empty()) else {
            return Ok(found);
        };
        let (state, is_heir) = self.next_stage(task, moved_to)?;
        let next_lane = (task.queue.clone(), state);
        let (mut is_limited, mut next) = (false, None);
        if controls
            .get(&task.queue)
            .is_some_and(|control| control.settings.max_in_flight > 0)
        {
            is_limited = true;
            next = (view.claimable(&next_lane.0, &next_lane.1) > 0).then(|| next_lane.clone());
        }
        for (scope, depth, limit) in controls.measures(&task.queue) {
            let Some(key) = group_key::prefix(&task.extras.group, depth) else {
                continue;
            };
            let is_concurrency = match (&scope, limit) {
                (_, Some(limit)) => {
                    limit.kept.per_s == 0 && limit.covers_stage(task.limited_stage())
                }
                (UsageScope::Order(_), _) => true,
                _ => controls.group_limit(&task.queue) < u64::MAX,
            };
            is_limited |= is_concurrency;
            let is_kept = matches!(scope, UsageScope::Order(_))
                && moved_to.is_some_and(|stage| ordering::keeps_key(view, &task.queue, stage));
            if is_concurrency && !is_kept && view.ledger().usage().get(&scope, key).waiting > 0 {
                let lane = match limit {
                    Some(limit) if depth > 0 || limit.has_stage() => {
                        let first = view.first_at_key(limit, key, &|_, _| true)?;
                        first.map(|first| (first.queue.clone(), first.current_state.clone()))
                    }
                    _ => {
                        let mut queues = limit.iter().flat_map(|limit| &limit.kept.queues);
                        let queue = queues.find(|queue| view.claimable(queue, &next_lane.1) > 0);
                        queue.map(|queue| (queue.as_str().into(), next_lane.1.clone()))
                    }
                };
                next = lane.or(Some(next_lane.clone()));
            }
        }
        match next.filter(|_| !is_heir) {
            Some(lane) if self.is_paused(&lane) => {}
            Some(lane) => *self.lanes.entry(lane).or_default() += 1,
            None if is_limited => self.take(&task.queue, &task.extras.group, -1),
            None => {}
        }
        Ok(found)
    }

    /// The stage that gets the capacity of a lease, and whether the task itself takes it there after its move.
    fn next_stage(&mut self, task: &Task, moved_to: Option<&str>) -> Result<(Name, bool)> {
        let (view, awaited, queue) = (self.view, self.awaited, &task.queue);
        let awaited = awaited.get(queue).into_iter().flatten();
        let mut awaited = awaited.filter(|it| !view.controls().is_state_paused(queue, it));
        if !self.earliest.contains_key(queue) {
            let mut firsts = Vec::new();
            for state in awaited.clone() {
                let first = view.next_waiting(queue, state, None)?;
                firsts.extend(first.map(|first| (first.claim_order(), state)));
            }
            self.earliest
                .insert(queue.clone(), firsts.into_iter().min());
        }
        let first = self.earliest[queue].map(|(order, state)| (order, state, false));
        let heir = awaited.find(|state| moved_to == Some(state.as_str()));
        let heir = heir.map(|state| (task.claim_order(), state, true));
        Ok(match first.into_iter().chain(heir).min() {
            Some((_, state, is_heir)) => (state.as_str().into(), is_heir),
            None => (task.auto_target_state.clone(), false),
        })
    }

    fn admit(&mut self, task: &Task, state: &str) -> Result {
        self.expect(
            (task.queue.clone(), state.into()),
            &task.extras.group,
            task.costs(),
        )
    }

    /// Counts a task, if all its limits have capacity for it.
    fn expect(&mut self, lane: Lane, group: &str, costs: Option<&Costs>) -> Result {
        let (view, queue) = (self.view, &lane.0);
        if !view.controls().is_empty() {
            for key in keys_of(group) {
                let at = (queue, &*lane.1);
                let mut left =
                    limit_capacity::at_key(view, at, key, costs, self.now.steady_ns)?.tasks;
                if key.is_empty() {
                    left = left.min(queue_limits::claims_left(view, queue, self.now));
                }
                let taken = self.taken.get(&(queue.clone(), key.into())).unwrap_or(&0);
                if left.saturating_add_signed(-taken) == 0 || self.is_paused(&lane) {
                    return Ok(());
                }
            }
            self.take(queue, group, 1);
        }
        *self.lanes.entry(lane).or_default() += 1;
        Ok(())
    }

    fn take(&mut self, queue: &Name, group: &str, tasks: i64) {
        for key in keys_of(group) {
            *self.taken.entry((queue.clone(), key.into())).or_default() += tasks;
        }
    }

    fn is_paused(&self, (queue, state): &Lane) -> bool {
        let controls = self.view.controls();
        controls.get(queue).is_some_and(|it| it.settings.is_paused)
            || controls.is_state_paused(queue, state)
    }
}

/// The limit keys that count a group's tasks, starting with the empty one.
fn keys_of(group: &str) -> impl Iterator<Item = &str> {
    (0..).map_while(move |depth| group_key::prefix(group, depth))
}
