//! Recognizes tasks that wait for a person or for another program, and not for a worker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::lane_heads::{self, MAX_PRIORITIES};
use super::{held_keys, longest_wait, wait_reasons};
use crate::queue::rules::return_state;
use crate::store::rows::{DEAD, Name, Task, is_custom_state};
use crate::store::stats::{Event, Resolution, SubjectKind};
use crate::store::{StoreError, View};

/// The metadata key of a task whose function a person answers.
const QUESTION: &str = "corndogs.question";

/// The queues and states from which workers have claimed, as far back as the statistics go. The steps of a scan share
/// them, so that the statistics are read only once.
#[derive(Clone, Default)]
pub struct ClaimedLanes(Arc<OnceLock<BTreeMap<Name, BTreeSet<Name>>>>);

/// Why the task that holds an ordering key doesn't move on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StalledHolder {
    /// It is dead.
    Dead,
    /// It waits in this paused stage.
    Paused(Name),
    /// It waits in this state, from which no worker has ever claimed.
    Resting(Name),
}

/// Examines the queues of one view.
pub struct IntendedWaits<'a> {
    view: &'a dyn View,
    claimed: ClaimedLanes,
}

impl<'a> IntendedWaits<'a> {
    /// Reads nothing until a task may be waiting on purpose.
    pub fn new(view: &'a dyn View) -> Self {
        Self::with(view, &ClaimedLanes::default())
    }

    /// Like [`IntendedWaits::new`], for one step of a scan.
    pub fn with(view: &'a dyn View, claimed: &ClaimedLanes) -> Self {
        let claimed = claimed.clone();
        Self { view, claimed }
    }

    /// Whether a task waits in a custom state or for an approval, and no worker has ever claimed from there.
    pub fn includes(&self, task: &Task, state: &str) -> bool {
        let extras = &task.extras;
        let is_approval = extras.keeps_result
            && (extras.function().is_none() || extras.metadata.contains_key(QUESTION));
        (is_approval || is_custom_state(state)) && !self.is_claimed(&task.queue, state)
    }

    /// Whether a worker has ever claimed from a state.
    pub fn is_claimed(&self, queue: &str, state: &str) -> bool {
        let states = self.claimed().get(queue);
        states.is_some_and(|states| states.contains(state))
    }

    /// Whether the statistics have tracked every lane. Otherwise, a state with workers may seem to have none.
    pub fn knows_all_claims(&self) -> bool {
        let (stats, now_ns) = (self.view.stats(), self.view.header().now.wall_ns);
        let mut rows = stats.rows_in(stats.window(0, now_ns, now_ns, Some(Resolution::Day)));
        !rows.any(|(_, lane, cell)| {
            lane.kind == SubjectKind::OtherLanes && cell.count(Event::Claimed) > 0
        })
    }

    /// The states of a queue from which workers have ever claimed.
    pub fn claimed_states<'s>(&'s self, queue: &'s str) -> impl Iterator<Item = &'s str> {
        let states = self.claimed().get(queue).into_iter().flatten();
        states.map(|state| &**state)
    }

    fn claimed(&self) -> &BTreeMap<Name, BTreeSet<Name>> {
        self.claimed.0.get_or_init(|| {
            let (stats, now_ns) = (self.view.stats(), self.view.header().now.wall_ns);
            let rows = stats.rows_in(stats.window(0, now_ns, now_ns, Some(Resolution::Day)));
            let mut claimed: BTreeMap<Name, BTreeSet<Name>> = BTreeMap::new();
            for (_, lane, cell) in rows {
                if lane.kind == SubjectKind::Lane && cell.count(Event::Claimed) > 0 {
                    let states = claimed.entry(lane.queue.clone()).or_default();
                    states.insert(lane.state.clone());
                }
            }
            claimed
        })
    }

    /// The state in which the first task of a lane without workers waited until its timeout moved it, and its state now.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn moved_by_timeout(
        &self,
        queue: &str,
        states: &[Name],
    ) -> Result<Option<(Name, Name)>, StoreError> {
        for state in states {
            let first = lane_heads::waiting_tasks(self.view, queue, state)(None)?;
            let displaced = first.and_then(|task| return_state::displaced(self.view, &task));
            if let Some(displaced) = displaced.filter(|it| it.is_timed_out)
                && !self.is_claimed(queue, state)
            {
                return Ok(Some((displaced.states.0, state.clone())));
            }
        }
        Ok(None)
    }

    /// When the longest wait in a state began, whether or not it is intended, in nanoseconds since 1970.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn longest(&self, queue: &str, state: &str) -> Result<Option<i64>, StoreError> {
        let mut looks = MAX_PRIORITIES;
        longest_wait::of_lane(self.view, (queue, state), &mut looks, |_| true)
    }

    /// The stalled task in another state that holds the ordering key of a state's first task.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn stalled_holder(
        &self,
        queue: &str,
        state: &str,
    ) -> Result<Option<StalledHolder>, StoreError> {
        let control = self.view.controls().get(queue);
        if control.is_none_or(|it| it.settings.order_by.is_empty()) {
            return Ok(None);
        }
        let first = lane_heads::waiting_tasks(self.view, queue, state)(None)?;
        Ok(first.and_then(|task| self.stalled_holder_of(&task)))
    }

    fn stalled_holder_of(&self, task: &Task) -> Option<StalledHolder> {
        let key = wait_reasons::ordering_key(self.view, task);
        if key.is_empty() {
            return None;
        }
        let state = held_keys::holder_state(self.view, &task.queue, key)?;
        if state == task.current_state {
            None
        } else if *state == *DEAD {
            Some(StalledHolder::Dead)
        } else if self.view.controls().is_state_paused(&task.queue, &state) {
            Some(StalledHolder::Paused(state))
        } else {
            (!self.is_claimed(&task.queue, &state)).then_some(StalledHolder::Resting(state))
        }
    }

    /// Like [`IntendedWaits::longest`], but without the tasks that wait behind a [`StalledHolder`].
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn longest_unblocked(&self, queue: &str, state: &str) -> Result<Option<i64>, StoreError> {
        let mut looks = MAX_PRIORITIES;
        let is_free = |task: &Task| self.stalled_holder_of(task).is_none();
        longest_wait::of_lane(self.view, (queue, state), &mut looks, is_free)
    }

    /// When the longest of the other waits in these states began, in nanoseconds since 1970.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn longest_other(&self, queue: &str, states: &[Name]) -> Result<Option<i64>, StoreError> {
        let (mut since_ns, mut looks) = (None, MAX_PRIORITIES);
        for state in states {
            let first = lane_heads::waiting_tasks(self.view, queue, state)(None)?;
            if first.is_some_and(|task| !self.includes(&task, state)) {
                let found = longest_wait::of_lane(self.view, (queue, state), &mut looks, |_| true)?;
                since_ns = since_ns.into_iter().chain(found).min();
            }
        }
        Ok(since_ns)
    }
}
