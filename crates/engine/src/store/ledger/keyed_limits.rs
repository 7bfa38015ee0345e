//! Limits, decoded once each time their documents change.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use crate::proto::durable;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::{Costs, Name, group_key};

/// A second, in nanoseconds.
pub const NS_PER_S: i64 = 1_000_000_000;
/// The maximum number of per-key overrides across all limits.
pub const MAX_OVERRIDES: usize = 10_000;
/// The maximum number of tiers per limit.
pub const MAX_TIERS: usize = 100;
/// The maximum number of units in a limit's amount or a task's cost.
pub const MAX_LIMIT_UNITS: u64 = 1 << 40;
/// The number of slots per period in which a limit records its spending. Units are therefore released at most one slot
/// late.
const SLOTS: i64 = 60;

/// A decoded limit, in the form used for checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Its name.
    pub name: Name,
    /// Its document.
    pub kept: durable::Limit,
    /// The overrides of the amount, by key.
    amounts: HashMap<Name, u64>,
    /// The key patterns and their amounts, in order of precedence.
    tiers: Vec<(Name, u64)>,
}

impl Limit {
    /// Builds a limit from its document.
    pub fn new(name: Name, kept: durable::Limit) -> Self {
        let amounts = kept.amounts.iter();
        let tiers = kept.tiers.iter();
        let mut tiers: Vec<(Name, u64)> = tiers
            .map(|(pattern, amount)| (group_key::from_text(pattern), *amount))
            .collect();
        tiers.sort_by_cached_key(|(pattern, _)| {
            let wildcards = pattern.split(SEPARATOR).map(|value| value == "*");
            wildcards.collect::<Vec<bool>>()
        });
        Self {
            name,
            tiers,
            amounts: amounts
                .map(|(key, amount)| (group_key::from_text(key), *amount))
                .collect(),
            kept,
        }
    }

    /// How many values its keys have.
    pub fn depth(&self) -> usize {
        self.kept.by.len()
    }

    /// Whether it counts tasks of a queue.
    pub fn covers(&self, queue: &str) -> bool {
        self.kept.queues.is_empty() || self.kept.queues.iter().any(|name| name == queue)
    }

    /// Whether it applies to one stage, and not to its queues as a whole.
    pub fn has_stage(&self) -> bool {
        !self.kept.stage.is_empty()
    }

    /// Whether it counts the claims from a stage of its queues.
    pub fn covers_stage(&self, stage: &str) -> bool {
        !self.has_stage() || self.kept.stage == stage
    }

    /// Whether the limit is enforced, which requires that tasks have been grouped by its keys.
    pub fn is_enforced(&self) -> bool {
        self.kept.preparing.is_none()
    }

    /// The key under which it counts the tasks of a group; `None` if it doesn't count them.
    pub fn key_of<'a>(&self, group: &'a str) -> Option<&'a str> {
        group_key::prefix(group, self.depth()).filter(|key| !self.exempts(key))
    }

    /// A limit on all queues ignores tasks without its key, because most queues' tasks are unrelated to it.
    fn exempts(&self, key: &str) -> bool {
        self.kept.queues.is_empty() && group_key::is_padded(key)
    }

    /// The amount for a key; 0 means unlimited.
    pub fn amount_of(&self, key: &str) -> u64 {
        if self.exempts(key) {
            return 0;
        }
        if let Some(amount) = self.amounts.get(key) {
            return *amount;
        }
        let tier = self.tiers.iter().find(|(pattern, _)| {
            let mut values = pattern.split(SEPARATOR).zip(key.split(SEPARATOR));
            !key.is_empty() && values.all(|(wanted, value)| wanted == "*" || wanted == value)
        });
        tier.map_or(self.kept.amount, |(_, amount)| *amount)
    }

    /// Whether all tasks of its queues compete for a single amount.
    pub fn is_shared(&self) -> bool {
        self.depth() == 0 && self.kept.amount > 0
    }

    /// The maximum cost of an attempt.
    pub fn cost_of(&self, costs: Option<&Costs>) -> u64 {
        match self.kept.unit.as_str() {
            "" => 1,
            unit => costs
                .and_then(|costs| costs.most.get(unit))
                .copied()
                .unwrap_or(0),
        }
    }

    /// What a hold reserves. A limit with a period has already been charged for the attempt.
    pub fn cost_of_hold(&self, hold: &crate::proto::durable::Hold) -> u64 {
        match self.kept.unit.as_str() {
            _ if self.kept.per_s > 0 => 0,
            "" => 1,
            unit => hold.costs.get(unit).copied().unwrap_or(0),
        }
    }

    /// Whether the claim itself spends a unit, regardless of the attempt's outcome.
    pub fn charges_on_claim(&self) -> bool {
        self.kept.per_s > 0 && self.kept.unit.is_empty() && !self.kept.counts_from_end
    }

    /// Whether an attempt's actual cost is spent when it ends.
    pub fn charges_on_end(&self) -> bool {
        self.kept.per_s > 0 && !self.charges_on_claim()
    }

    /// The length of a spending slot, nanoseconds.
    pub fn slot_ns(&self) -> i64 {
        self.kept.per_s.saturating_mul(NS_PER_S) / SLOTS
    }

    /// The steady time at which a slot's units are released.
    pub fn release_time_ns(&self, begin_ns: i64) -> i64 {
        let per_ns = self.kept.per_s.saturating_mul(NS_PER_S);
        begin_ns
            .saturating_add(per_ns)
            .saturating_add(self.slot_ns())
    }

    /// Whether two versions of a limit admit the same claims.
    fn admits_same_claims(&self, other: &Self) -> bool {
        self.eq_ignoring_overrides(other) && self.amounts == other.amounts
    }

    fn eq_ignoring_overrides(&self, other: &Self) -> bool {
        self.kept.amount == other.kept.amount
            && self.kept.per_s == other.kept.per_s
            && self.kept.number == other.kept.number
            && self.kept.queues == other.kept.queues
            && self.kept.is_smooth == other.kept.is_smooth
            && self.kept.counts_from_end == other.kept.counts_from_end
            && self.tiers == other.tiers
            && self.kept.pause == other.kept.pause
            && self.kept.resumed == other.kept.resumed
            && self.is_enforced() == other.is_enforced()
    }
}

/// All limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    by_name: BTreeMap<Name, Arc<Limit>>,
    /// The limits that name specific queues, by queue.
    by_queue: HashMap<Name, Vec<Arc<Limit>>>,
    /// The limits that apply to all queues.
    everywhere: Vec<Arc<Limit>>,
    by_number: HashMap<u64, Arc<Limit>>,
    /// The enforced limits with keys that are or were paused as a whole, and the steady time at which that pause ends.
    pause_ends: Vec<(i64, Arc<Limit>)>,
    /// Whether any limit has a stage.
    has_stages: bool,
    /// The last assigned limit number.
    last_number: u64,
}

impl Limits {
    /// Whether there are no limits.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of limits.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// All limits, in name order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Limit>> {
        self.by_name.values()
    }

    /// The limit with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Limit>> {
        self.by_name.get(name)
    }

    /// The limit with this number.
    pub fn get_by_number(&self, number: u64) -> Option<&Arc<Limit>> {
        self.by_number.get(&number)
    }

    /// The number of the next limit.
    pub fn next_number(&self) -> u64 {
        self.last_number + 1
    }

    /// The limits that count tasks of a queue, in any stage. Costs nothing if there are none.
    pub fn for_queue(&self, queue: &str) -> impl Iterator<Item = &Arc<Limit>> {
        let named = match self.by_queue.is_empty() {
            true => None,
            false => self.by_queue.get(queue),
        };
        self.everywhere.iter().chain(named.into_iter().flatten())
    }

    /// The limits that count the claims from a stage: its own, and those of the whole queue. An empty stage selects only the
    /// latter.
    pub fn for_stage(&self, queue: &str, stage: &str) -> impl Iterator<Item = &Arc<Limit>> {
        self.for_queue(queue)
            .filter(move |limit| limit.covers_stage(stage))
    }

    /// The limits that apply only to this stage. Costs nothing if no limit has a stage.
    pub fn only_for_stage(&self, queue: &str, stage: &str) -> impl Iterator<Item = &Arc<Limit>> {
        let named = self.has_stages.then(|| self.by_queue.get(queue)).flatten();
        let named = named.into_iter().flatten();
        named.filter(move |limit| limit.has_stage() && limit.covers_stage(stage))
    }

    /// All queues that limits name.
    pub fn queues(&self) -> impl Iterator<Item = &Name> {
        self.by_queue.keys()
    }

    /// The limits whose keys all regain capacity when a pause ends, and that steady time, if it is after `after_ns`.
    pub fn pause_ends_after(&self, after_ns: i64) -> impl Iterator<Item = &(i64, Arc<Limit>)> {
        let ends = self.pause_ends.iter();
        ends.filter(move |(until_ns, _)| *until_ns > after_ns)
    }

    /// Applies a document change. Returns the limit before and after, unless both admit the same claims.
    pub(crate) fn apply(
        &mut self,
        name: &Name,
        after: Option<durable::Limit>,
    ) -> Option<LimitChange> {
        if name.is_empty() {
            self.last_number = after.map_or(0, |last| last.number);
            return None;
        }
        let after = after.map(|kept| Arc::new(Limit::new(name.clone(), kept)));
        let before = match &after {
            Some(after) => self.by_name.insert(name.clone(), after.clone()),
            None => self.by_name.remove(name),
        };
        self.rebuild_indexes();
        match (&before, &after) {
            (Some(before), Some(after)) if before.admits_same_claims(after) => None,
            _ => Some(LimitChange { before, after }),
        }
    }

    fn rebuild_indexes(&mut self) {
        self.by_queue.clear();
        self.everywhere.clear();
        self.by_number.clear();
        self.pause_ends.clear();
        self.has_stages = self.by_name.values().any(|limit| limit.has_stage());
        for limit in self.by_name.values() {
            self.by_number.insert(limit.kept.number, limit.clone());
            if let Some(pause) = &limit.kept.pause
                && limit.depth() > 0
                && limit.is_enforced()
            {
                self.pause_ends.push((pause.until_ns, limit.clone()));
            }
            if limit.kept.queues.is_empty() {
                self.everywhere.push(limit.clone());
            }
            for queue in &limit.kept.queues {
                let of_queue = self.by_queue.entry(queue.as_str().into()).or_default();
                of_queue.push(limit.clone());
            }
        }
    }
}

/// A change to a limit that affects which claims it admits.
#[derive(Clone, Debug)]
pub struct LimitChange {
    /// The previous limit; `None` if it is new.
    pub before: Option<Arc<Limit>>,
    /// The new limit; `None` if it was removed.
    pub after: Option<Arc<Limit>>,
}

/// The keys whose capacity a change of a limit can affect.
#[derive(Debug, PartialEq, Eq)]
pub enum AffectedKeys {
    /// These keys. If [`LimitChange::counts_units`], also the longer keys that begin with them.
    Some(HashSet<Name>),
    /// All keys.
    All,
}

impl LimitChange {
    /// Whether the limit applies to a queue, before or after the change.
    pub fn covers(&self, queue: &str) -> bool {
        self.versions().any(|limit| limit.covers(queue))
    }

    /// The limit before and after the change, where it exists.
    pub fn versions(&self) -> impl Iterator<Item = &Arc<Limit>> {
        self.before.iter().chain(&self.after)
    }

    /// Whether the limit counts units, so that the amount of a key decides which of the tasks below it can never fit.
    pub fn counts_units(&self) -> bool {
        self.versions().any(|limit| !limit.kept.unit.is_empty())
    }

    /// The keys whose capacity the change can affect.
    pub fn affected_keys(&self) -> AffectedKeys {
        // A limit without keys is checked at the claim. If it counts units, it also decides which tasks can never fit.
        let ignores_groups = |limit: &Arc<Limit>| limit.depth() == 0 && limit.kept.unit.is_empty();
        match (&self.before, &self.after) {
            _ if self.versions().all(ignores_groups) => AffectedKeys::Some(HashSet::new()),
            (Some(before), Some(after)) if before.eq_ignoring_overrides(after) => {
                let keys = before.amounts.keys().chain(after.amounts.keys());
                let changed = keys.filter(|key| before.amount_of(key) != after.amount_of(key));
                AffectedKeys::Some(changed.cloned().collect())
            }
            _ => AffectedKeys::All,
        }
    }
}
