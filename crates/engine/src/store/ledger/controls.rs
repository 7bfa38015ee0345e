//! Queue settings, claim rate limiter state and limits. They are decoded once each time their documents change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;

use super::documents::Documents;
use super::holds::Holds;
use super::keyed_limits::{Limit, LimitChange, Limits};
use crate::proto::durable::{Hold, Pace, PartialPause, QueueSettings, StageSettings};
use crate::store::error::{Result, StoreError};
use crate::store::reserved::{HOLDS, LIMITS, PACES, SETTINGS};
use crate::store::rows::{DEAD, DocumentKey, Name, Task, group_key};

/// The maximum number of weighted groups per queue.
pub const MAX_WEIGHTS: usize = 1000;

/// The settings and claim rate limiter state of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueControl {
    /// Its settings.
    pub settings: QueueSettings,
    /// The steady time at which the token bucket that limits claims per second is full again; 0 means now.
    pub rested_ns: i64,
}

impl QueueControl {
    /// The maximum number of in-flight tasks per group; `u64::MAX` if there is no limit.
    pub fn group_limit(&self) -> u64 {
        match self.settings.max_in_flight_per_group {
            0 => u64::MAX,
            _ if self.settings.group_by.is_empty() => u64::MAX,
            limit => limit,
        }
    }

    /// Whether the queue uses fair scheduling between its groups.
    pub fn is_fair(&self) -> bool {
        self.settings.is_fair && !self.settings.group_by.is_empty()
    }

    /// Whether the queue's `order_by` applies to the tasks with this group key.
    pub fn is_ordered(&self, key: &str) -> bool {
        let depth = self.settings.order_by.len();
        depth > 0 && group_key::known_prefix(key, depth).is_some()
    }

    /// A group's weight in fair scheduling, relative to the default of 1.
    pub fn weight(&self, group: &str) -> u64 {
        self.settings
            .weights
            .get(group)
            .copied()
            .unwrap_or(1)
            .max(1)
    }
}

/// The effect of a document change on the groups of queues.
#[derive(Clone, Debug)]
pub enum ControlChange {
    /// No effect.
    None,
    /// The settings of this queue changed.
    Queue(Name),
    /// A limit changed.
    Limit(LimitChange),
    /// A hold began or ended.
    Hold {
        /// The hold.
        hold: Box<Hold>,
        /// Whether it began.
        is_new: bool,
    },
}

/// The controls of all queues that have settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Controls {
    queues: BTreeMap<Name, QueueControl>,
    /// The queues whose tasks are being moved to other groups.
    regrouping: BTreeSet<Name>,
    /// The steady time at which each queue's next pause expires, its own or that of a function or state.
    pauses: BTreeSet<(i64, Name)>,
    /// The queues with fair scheduling.
    fair: BTreeSet<Name>,
    /// The queues with an ordering key.
    ordered: BTreeSet<Name>,
    limits: Limits,
    holds: Holds,
}

impl Controls {
    /// Decodes the documents.
    ///
    /// # Errors
    /// If one can't be decoded.
    pub fn read(documents: &Documents) -> Result<Self> {
        let mut controls = Self::default();
        for kind in [SETTINGS, PACES, LIMITS, HOLDS] {
            for (name, value) in documents.of_kind(kind) {
                let name = name.clone();
                controls.apply(&DocumentKey { kind, name }, Some(value))?;
            }
        }
        Ok(controls)
    }

    /// The settings and rate limiter state of a queue; `None` if it has no settings. Costs nothing if no queue has any.
    pub fn get(&self, queue: &str) -> Option<&QueueControl> {
        match self.queues.is_empty() {
            true => None,
            false => self.queues.get(queue),
        }
    }

    /// The settings of one stage of a queue; `None` if it has none of its own.
    pub fn stage(&self, queue: &str, stage: &str) -> Option<&StageSettings> {
        self.get(queue)?.settings.stages.get(stage)
    }

    /// The maximum number of in-flight tasks per group of a queue; `u64::MAX` if there is no limit.
    pub fn group_limit(&self, queue: &str) -> u64 {
        self.get(queue).map_or(u64::MAX, QueueControl::group_limit)
    }

    /// The queues whose tasks are being moved to other groups, or are getting the deadlines of a changed `max_wait`.
    pub fn regrouping(&self) -> &BTreeSet<Name> {
        &self.regrouping
    }

    /// The queues with fair scheduling.
    pub fn fair_queues(&self) -> &BTreeSet<Name> {
        &self.fair
    }

    /// Whether any queue has an ordering key.
    pub fn has_ordered_queues(&self) -> bool {
        !self.ordered.is_empty()
    }

    /// Whether no queue has settings, and there are no limits.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.limits.is_empty()
    }

    /// The queues with a pause that has expired at this steady time.
    pub fn expired_pauses(&self, now_ns: i64) -> impl Iterator<Item = &Name> {
        let over = self
            .pauses
            .iter()
            .take_while(move |(until_ns, _)| *until_ns <= now_ns);
        over.map(|(_, queue)| queue)
    }

    /// The steady time at which the next pause expires.
    pub fn next_pause_end(&self) -> Option<i64> {
        self.pauses.first().map(|(until_ns, _)| *until_ns)
    }

    /// Whether a queue has paused functions.
    pub fn pauses_functions(&self, queue: &str) -> bool {
        let control = self.get(queue);
        control.is_some_and(|control| !control.settings.paused_functions.is_empty())
    }

    /// The pause of a task's function in its queue.
    pub fn function_pause(&self, task: &Task) -> Option<&PartialPause> {
        let pauses = &self.get(&task.queue)?.settings.paused_functions;
        pauses.get(task.extras.function()?)
    }

    /// Whether a function is paused in a queue.
    pub fn is_function_paused(&self, queue: &str, function: &str) -> bool {
        let control = self.get(queue);
        control.is_some_and(|control| control.settings.paused_functions.contains_key(function))
    }

    /// Whether any state of a queue is paused.
    pub fn pauses_states(&self, queue: &str) -> bool {
        let control = self.get(queue);
        control.is_some_and(|control| !control.settings.paused_states.is_empty())
    }

    /// Whether one state of a queue is paused. This is independent of a pause of the whole queue.
    pub fn is_state_paused(&self, queue: &str, state: &str) -> bool {
        let control = self.get(queue);
        control.is_some_and(|control| control.settings.paused_states.contains_key(state))
    }

    /// The handlers that have outlived their attempts.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// The limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The metadata keys by which a queue's tasks are grouped, outermost first. The key list of each of its limits and
    /// settings is a prefix of these.
    pub fn group_keys(&self, queue: &str) -> &[String] {
        let paths = self.key_lists(queue);
        paths.max_by_key(|path| path.len()).unwrap_or_default()
    }

    /// The number of keys that the queue's own limits require. Tasks that lack them get placeholders.
    pub fn padded_depth(&self, queue: &str) -> usize {
        let limits = self.limits.for_queue(queue);
        let own = limits.filter(|limit| !limit.kept.queues.is_empty());
        let per_group = usize::from(self.group_limit(queue) < u64::MAX);
        own.map(|limit| limit.depth()).fold(per_group, usize::max)
    }

    /// The key lists of a queue's limits, grouping and ordering.
    pub fn key_lists(&self, queue: &str) -> impl Iterator<Item = &[String]> {
        let limits = self.limits.for_queue(queue).map(|limit| &*limit.kept.by);
        let settings = self.get(queue).map(|control| &control.settings);
        limits.chain(settings.into_iter().flat_map(grouping_keys))
    }

    /// The number of keys by which all tasks of a queue are grouped. Keys for which tasks are still being regrouped
    /// don't count.
    pub fn grouped_depth(&self, queue: &str) -> usize {
        let limits = self
            .limits
            .for_queue(queue)
            .filter(|limit| limit.is_enforced());
        let settings = self.get(queue).map(|control| &control.settings);
        let settings = settings.filter(|settings| settings.regrouping.is_none());
        let settings = settings.into_iter().flat_map(grouping_keys);
        let paths = limits.map(|limit| &*limit.kept.by).chain(settings);
        paths.map(<[String]>::len).max().unwrap_or(0)
    }

    /// The usage scopes that count a queue's tasks, each with its key depth and limit.
    pub fn measures(
        &self,
        queue: &Name,
    ) -> impl Iterator<Item = (UsageScope, usize, Option<&Limit>)> {
        let limits = self.limits.for_queue(queue).map(|limit| {
            let limit: &Limit = limit;
            (
                UsageScope::Limit(limit.kept.number),
                limit.depth(),
                Some(limit),
            )
        });
        let control = self.get(queue);
        let groups = control.filter(|control| {
            control.is_fair()
                || control.group_limit() < u64::MAX
                || control.settings.max_waiting_per_group > 0
        });
        let groups = groups.map(|_| (UsageScope::Groups(queue.clone()), 1, None));
        let order = control.map_or(0, |control| control.settings.order_by.len());
        let order = (order > 0).then(|| (UsageScope::Order(queue.clone()), order, None));
        limits.chain(groups).chain(order)
    }

    /// How many queues have settings.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// The queues that have settings, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &QueueControl)> {
        self.queues.iter()
    }

    /// The queues that have settings and whose names come after `queue`.
    pub fn iter_after(&self, queue: &str) -> impl Iterator<Item = (&Name, &QueueControl)> {
        let from = (std::ops::Bound::Excluded(queue), std::ops::Bound::Unbounded);
        self.queues.range::<str, _>(from)
    }

    /// Applies a change to a document of any kind. A queue's `Pace` is kept only while it has settings, so delete the
    /// `Pace` first.
    ///
    /// # Errors
    /// If the document can't be decoded.
    pub fn apply(&mut self, key: &DocumentKey, after: Option<&Bytes>) -> Result<ControlChange> {
        match key.kind {
            SETTINGS => {
                let settings = after.map(|value| decode(key, value)).transpose()?;
                return Ok(self.change_settings(&key.name, settings));
            }
            PACES => {
                let pace: Pace = after.map_or(Ok(Pace::default()), |value| decode(key, value))?;
                if let Some(control) = self.queues.get_mut(&key.name) {
                    control.rested_ns = pace.rested_ns;
                }
            }
            LIMITS => {
                let limit = after.map(|value| decode(key, value)).transpose()?;
                let change = self.limits.apply(&key.name, limit);
                return Ok(change.map_or(ControlChange::None, ControlChange::Limit));
            }
            HOLDS => {
                let after: Option<Hold> = after.map(|value| decode(key, value)).transpose()?;
                let is_new = after.is_some();
                if let Some(hold) = self
                    .holds
                    .replace(&key.name, after.clone())
                    .xor(after)
                    .map(Box::new)
                {
                    return Ok(ControlChange::Hold { hold, is_new });
                }
            }
            _ => {}
        }
        Ok(ControlChange::None)
    }

    /// What [`Self::apply`] would return, or a change that affects no key. Changes nothing.
    ///
    /// # Errors
    /// If the document can't be decoded.
    pub fn preview(&self, key: &DocumentKey, after: Option<&Bytes>) -> Result<ControlChange> {
        Ok(match key.kind {
            SETTINGS => {
                let after = after.map(|value| decode(key, value)).transpose()?;
                let none = QueueSettings::default();
                let before = self
                    .get(&key.name)
                    .map_or(&none, |control| &control.settings);
                match has_same_grouping(before, after.as_ref().unwrap_or(&none)) {
                    true => ControlChange::None,
                    false => ControlChange::Queue(key.name.clone()),
                }
            }
            LIMITS if !key.name.is_empty() => {
                let after = after.map(|value| decode(key, value)).transpose()?;
                ControlChange::Limit(LimitChange {
                    before: self.limits.get(&key.name).cloned(),
                    after: after.map(|kept| Limit::new(key.name.clone(), kept).into()),
                })
            }
            _ => ControlChange::None,
        })
    }

    fn change_settings(&mut self, queue: &Name, after: Option<QueueSettings>) -> ControlChange {
        let is_regrouping = after
            .as_ref()
            .is_some_and(|after| after.regrouping.is_some() || after.wait_review.is_some());
        match is_regrouping {
            true => self.regrouping.insert(queue.clone()),
            false => self.regrouping.remove(queue),
        };
        let until_ns = after.as_ref().map_or(0, first_pause_end);
        let settings = after.clone().unwrap_or_default();
        let before = match after {
            Some(_) => {
                let control = self.queues.entry(queue.clone()).or_default();
                std::mem::replace(&mut control.settings, settings.clone())
            }
            None => self.queues.remove(queue).unwrap_or_default().settings,
        };
        match self.get(queue).is_some_and(QueueControl::is_fair) {
            true => self.fair.insert(queue.clone()),
            false => self.fair.remove(queue),
        };
        match settings.order_by.is_empty() {
            true => self.ordered.remove(queue),
            false => self.ordered.insert(queue.clone()),
        };
        self.pauses
            .remove(&(first_pause_end(&before), queue.clone()));
        if until_ns > 0 {
            self.pauses.insert((until_ns, queue.clone()));
        }
        match has_same_grouping(&before, &settings) {
            true => ControlChange::None,
            false => ControlChange::Queue(queue.clone()),
        }
    }
}

/// 0 if no pause expires.
fn first_pause_end(settings: &QueueSettings) -> i64 {
    let ends = settings
        .paused_functions
        .values()
        .chain(settings.paused_states.values())
        .map(|pause| pause.until_ns);
    let ends = ends.chain([settings.paused_until_ns]);
    ends.filter(|until_ns| *until_ns > 0).min().unwrap_or(0)
}

/// Whether two settings group and order a queue's tasks identically, and admit the same groups.
fn has_same_grouping(one: &QueueSettings, other: &QueueSettings) -> bool {
    one.group_by == other.group_by
        && one.max_in_flight_per_group == other.max_in_flight_per_group
        && (one.max_waiting_per_group > 0) == (other.max_waiting_per_group > 0)
        && one.is_fair == other.is_fair
        && one.weights == other.weights
        && one.order_by == other.order_by
        && stops_order_when_dead(one) == stops_order_when_dead(other)
        && one
            .paused_functions
            .keys()
            .eq(other.paused_functions.keys())
}

/// Whether dead tasks block their ordering key even if they never held it.
pub fn stops_order_when_dead(settings: &QueueSettings) -> bool {
    settings.dead_stops_order && !settings.stages.get(DEAD).is_some_and(|it| it.releases_key)
}

/// The metadata keys by which a queue's settings group its tasks.
pub fn grouping_keys(settings: &QueueSettings) -> [&[String]; 2] {
    let group_by = std::slice::from_ref(&settings.group_by);
    let group_by = if settings.group_by.is_empty() {
        &[]
    } else {
        group_by
    };
    [group_by, &settings.order_by]
}

fn decode<M: Message + Default>(key: &DocumentKey, value: &Bytes) -> Result<M> {
    M::decode(value.clone()).map_err(|error| {
        let detail = format!("queue {:?}: {error}", key.name);
        StoreError::corrupt("a queue's document", detail)
    })
}

/// A scope in which usage is counted by key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum UsageScope {
    /// A limit, identified by its number.
    Limit(u64),
    /// The groups of a queue. Tasks without a group form a group with an empty key.
    Groups(Name),
    /// The ordering keys of a queue.
    Order(Name),
}
