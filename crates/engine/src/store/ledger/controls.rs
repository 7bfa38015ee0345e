//! The settings of queues, the pace of their claims, and limits: decoded once for each change of their documents.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;

use super::documents::Documents;
use super::limits::{Limit, LimitChange, Limits};
use super::taken::Measure;
use crate::proto::durable::{Pace, QueueSettings};
use crate::store::error::{Result, StoreError};
use crate::store::reserved::{LIMITS, PACES, SETTINGS};
use crate::store::rows::{DocumentKey, Name};

/// The most groups of a queue that have a weight.
pub const MOST_WEIGHTS: usize = 1000;

/// The settings and pace of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// Its settings.
    pub settings: QueueSettings,
    /// When the bucket of tokens that limits claims per second is full again, steady time; 0 means now.
    pub rested_ns: i64,
}

impl Control {
    /// The most tasks of one group that workers may hold; `u64::MAX` where there is no limit.
    pub fn group_limit(&self) -> u64 {
        match self.settings.max_in_flight_per_group {
            0 => u64::MAX,
            _ if self.settings.group_by.is_empty() => u64::MAX,
            limit => limit,
        }
    }

    /// Whether the groups take turns.
    pub fn is_fair(&self) -> bool {
        self.settings.is_fair && !self.settings.group_by.is_empty()
    }

    /// How many turns a group gets where others get one.
    pub fn weight(&self, group: &str) -> u64 {
        self.settings
            .weights
            .get(group)
            .copied()
            .unwrap_or(1)
            .max(1)
    }
}

/// What a change of a document changes for the groups of queues.
#[derive(Clone, Debug)]
pub enum ControlChange {
    /// Nothing.
    None,
    /// The settings of this queue.
    Queue(Name),
    /// A limit.
    Limit(LimitChange),
}

/// The controls of all queues that have settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Controls {
    queues: BTreeMap<Name, Control>,
    /// The queues whose tasks are being moved to other groups.
    regrouping: BTreeSet<Name>,
    /// When pauses of queues end by themselves, steady time.
    pauses: BTreeSet<(i64, Name)>,
    limits: Limits,
}

impl Controls {
    /// Decodes the documents.
    ///
    /// # Errors
    /// If one can't be decoded.
    pub fn read(documents: &Documents) -> Result<Self> {
        let mut controls = Self::default();
        for kind in [SETTINGS, PACES, LIMITS] {
            for (name, value) in documents.of_kind(kind) {
                let name = name.clone();
                controls.change(&DocumentKey { kind, name }, Some(value))?;
            }
        }
        Ok(controls)
    }

    /// The settings and pace of a queue; none if it has no settings. Costs nothing if no queue has any.
    pub fn of(&self, queue: &str) -> Option<&Control> {
        match self.queues.is_empty() {
            true => None,
            false => self.queues.get(queue),
        }
    }

    /// The most tasks of one group of a queue that workers may hold; `u64::MAX` where there is no limit.
    pub fn group_limit(&self, queue: &str) -> u64 {
        self.of(queue).map_or(u64::MAX, Control::group_limit)
    }

    /// The queues whose tasks are being moved to other groups.
    pub fn regrouping(&self) -> &BTreeSet<Name> {
        &self.regrouping
    }

    /// Whether no queue has settings, and there are no limits.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.limits.is_empty()
    }

    /// The queues whose pause is over at this steady time.
    pub fn pauses_over(&self, now_ns: i64) -> impl Iterator<Item = &Name> {
        let over = self
            .pauses
            .iter()
            .take_while(move |(until_ns, _)| *until_ns <= now_ns);
        over.map(|(_, queue)| queue)
    }

    /// When the next pause ends by itself, steady time.
    pub fn next_pause_end(&self) -> Option<i64> {
        self.pauses.first().map(|(until_ns, _)| *until_ns)
    }

    /// The limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The metadata keys by which a queue's tasks are sorted, the outermost first. All keys of its limits and settings are the beginning of
    /// these.
    pub fn path(&self, queue: &str) -> &[String] {
        let paths = self.paths(queue);
        paths.max_by_key(|path| path.len()).unwrap_or_default()
    }

    /// The keys of a queue's limits, of its groups, and of its order.
    pub fn paths(&self, queue: &str) -> impl Iterator<Item = &[String]> {
        let limits = self.limits.of(queue).map(|limit| &*limit.kept.by);
        let settings = self.of(queue).map(|control| &control.settings);
        limits.chain(settings.into_iter().flat_map(sorted_by))
    }

    /// By how many keys all tasks of a queue are sorted: none while they are being moved.
    pub fn sorted_depth(&self, queue: &str) -> usize {
        let limits = self.limits.of(queue).filter(|limit| limit.holds());
        let settings = self.of(queue).map(|control| &control.settings);
        let settings = settings.filter(|settings| settings.regrouping.is_none());
        let settings = settings.into_iter().flat_map(sorted_by);
        let paths = limits.map(|limit| &*limit.kept.by).chain(settings);
        paths.map(<[String]>::len).max().unwrap_or(0)
    }

    /// What is counted of a queue's tasks, by which keys.
    pub fn measures(&self, queue: &Name) -> impl Iterator<Item = (Measure, usize, Option<&Limit>)> {
        let limits = self.limits.of(queue).map(|limit| {
            let limit: &Limit = limit;
            (
                Measure::Limit(limit.kept.number),
                limit.depth(),
                Some(limit),
            )
        });
        let control = self.of(queue);
        let groups =
            control.filter(|control| control.is_fair() || control.group_limit() < u64::MAX);
        let groups = groups.map(|_| (Measure::Groups(queue.clone()), 1, None));
        let order = control.map_or(0, |control| control.settings.order_by.len());
        let order = (order > 0).then(|| (Measure::Order(queue.clone()), order, None));
        limits.chain(groups).chain(order)
    }

    /// How many queues have settings.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// The queues that have settings, by name.
    pub fn all(&self) -> impl Iterator<Item = (&Name, &Control)> {
        self.queues.iter()
    }

    /// The queues that have settings and whose names come after `queue`.
    pub fn after(&self, queue: &str) -> impl Iterator<Item = (&Name, &Control)> {
        let from = (std::ops::Bound::Excluded(queue), std::ops::Bound::Unbounded);
        self.queues.range::<str, _>(from)
    }

    /// Follows the change of a document of any kind. A pace is kept only with settings, so delete the pace first.
    ///
    /// # Errors
    /// If it can't be decoded.
    pub fn change(&mut self, key: &DocumentKey, after: Option<&Bytes>) -> Result<ControlChange> {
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
                let change = self.limits.change(&key.name, limit);
                return Ok(change.map_or(ControlChange::None, ControlChange::Limit));
            }
            _ => {}
        }
        Ok(ControlChange::None)
    }

    /// What [`Self::change`] would return, or a change that affects no key. Changes nothing.
    ///
    /// # Errors
    /// If the document can't be decoded.
    pub fn preview(&self, key: &DocumentKey, after: Option<&Bytes>) -> Result<ControlChange> {
        Ok(match key.kind {
            SETTINGS => {
                let after = after.map(|value| decode(key, value)).transpose()?;
                let none = QueueSettings::default();
                let before = self
                    .of(&key.name)
                    .map_or(&none, |control| &control.settings);
                match sorts_alike(before, after.as_ref().unwrap_or(&none)) {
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
            .is_some_and(|after| after.regrouping.is_some());
        match is_regrouping {
            true => self.regrouping.insert(queue.clone()),
            false => self.regrouping.remove(queue),
        };
        let until_ns = after.as_ref().map_or(0, |after| after.paused_until_ns);
        let settings = after.clone().unwrap_or_default();
        let before = match after {
            Some(_) => {
                let control = self.queues.entry(queue.clone()).or_default();
                std::mem::replace(&mut control.settings, settings.clone())
            }
            None => self.queues.remove(queue).unwrap_or_default().settings,
        };
        self.pauses.remove(&(before.paused_until_ns, queue.clone()));
        if until_ns > 0 {
            self.pauses.insert((until_ns, queue.clone()));
        }
        match sorts_alike(&before, &settings) {
            true => ControlChange::None,
            false => ControlChange::Queue(queue.clone()),
        }
    }
}

/// Whether two settings sort a queue's tasks and groups alike, and let the same groups through.
fn sorts_alike(one: &QueueSettings, other: &QueueSettings) -> bool {
    one.group_by == other.group_by
        && one.max_in_flight_per_group == other.max_in_flight_per_group
        && one.is_fair == other.is_fair
        && one.weights == other.weights
        && one.order_by == other.order_by
        && one.dead_stops_order == other.dead_stops_order
}

/// By what a queue's settings sort its tasks.
pub fn sorted_by(settings: &QueueSettings) -> [&[String]; 2] {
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
        StoreError::damaged("a queue's document", detail)
    })
}
