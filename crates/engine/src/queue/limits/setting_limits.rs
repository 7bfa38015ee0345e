//! The settings that are stored as ordinary limits: a queue's rate limit, and a stage's rate limit and concurrency. They
//! change in one step with the queue's other settings.
//!
//! Such a limit is named `QUEUE-rate-limit`, `QUEUE-STAGE-rate-limit` or `QUEUE-STAGE-concurrency`. If that name is too long
//! or belongs to another limit, it includes a hash. A limit with such a name but another definition is never changed: the
//! caller may have no role for its queues.

use std::borrow::Cow;
use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{set_limit, stage_attempts};
use crate::now::Now;
use crate::proto::durable::{self, RateLimit, SetQueue};
use crate::queue::Rejection;
use crate::queue::base::document;
use crate::store::keyed_limits::{Limit, Limits};
use crate::store::reserved::{LIMITS, SEPARATOR};
use crate::store::rows::Name;
use crate::store::{Change, StoreError, View, limit_capacity};
use crate::version;

/// The longest name by which the API can address a limit.
const MAX_NAME_BYTES: usize = 255;
/// Leaves room for the hash and the suffix.
const MAX_STEM_BYTES: usize = 200;
/// The largest `max_claims_per_s` that a request may have. Clients send back what they have read.
const MAX_CLAIMS_PER_S: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setting {
    Rate,
    Concurrency,
}

impl Setting {
    fn suffix(self) -> &'static str {
        match self {
            Self::Rate => "rate-limit",
            Self::Concurrency => "concurrency",
        }
    }

    fn field(self, stage: &str) -> &'static str {
        match self {
            Self::Rate if stage.is_empty() => "rate_limit",
            Self::Rate => "stage.rate_limit",
            Self::Concurrency => "stage.max_in_flight",
        }
    }
}

/// The usual name of a limit, and the one with a hash. An empty stage stands for the whole queue.
fn names(queue: &str, stage: &str, suffix: &str) -> [String; 2] {
    let stem = match stage {
        "" => queue.to_owned(),
        stage => format!("{queue}-{stage}"),
    };
    let hash = xxh3_64(format!("{queue}{SEPARATOR}{stage}").as_bytes());
    let (short, _) = stem.split_at(stem.floor_char_boundary(MAX_STEM_BYTES));
    [
        format!("{stem}-{suffix}"),
        format!("{short}-{hash:016x}-{suffix}"),
    ]
}

/// The setting that a limit stores, if any.
fn setting_of(limit: &Limit, allows_hash: bool) -> Option<Setting> {
    let kept = &limit.kept;
    let [queue] = kept.queues.as_slice() else {
        return None;
    };
    let setting = match kept.per_s {
        _ if !kept.by.is_empty() || !kept.unit.is_empty() => return None,
        1.. => Setting::Rate,
        _ if kept.stage.is_empty() => return None,
        _ => Setting::Concurrency,
    };
    let [usual, hashed] = names(queue, &kept.stage, setting.suffix());
    (*limit.name == *usual || allows_hash && *limit.name == *hashed).then_some(setting)
}

/// Whether a limit stores a setting of its queue or stage.
pub fn is_setting(limit: &Limit) -> bool {
    setting_of(limit, true).is_some()
}

fn find<'a>(
    view: &'a (impl View + ?Sized),
    queue: &str,
    stage: &str,
    setting: Setting,
) -> Option<&'a Limit> {
    let allows_hash = view.has(version::ONE_RATE_LIMIT);
    let limits = view.controls().limits().for_queue(queue);
    let mut limits = limits.map(|limit| &**limit);
    limits.find(|it| it.kept.stage == stage && setting_of(it, allows_hash) == Some(setting))
}

/// A limit's amount and period; `None` if it is unlimited.
fn capacity_of(limit: &Limit) -> Option<RateLimit> {
    let durable::Limit { amount, per_s, .. } = limit.kept;
    (amount > 0).then_some(RateLimit { amount, per_s })
}

fn queue_rate(view: &(impl View + ?Sized), queue: &str) -> Option<RateLimit> {
    find(view, queue, "", Setting::Rate).and_then(capacity_of)
}

/// The `max_claims_per_s` in a queue's stored settings. See [`Plan::convert_pace`].
fn stored_pace(view: &(impl View + ?Sized), queue: &str) -> u64 {
    let control = view.controls().get(queue);
    control.map_or(0, |control| control.settings.max_claims_per_s)
}

/// The limits among a stage's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageLimits {
    /// 0 means no limit.
    pub max_in_flight: u64,
    /// Its rate limit.
    pub rate: Option<RateLimit>,
}

/// The limits among the settings of a queue and its stages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingLimits {
    /// The rate limit of the whole queue.
    pub rate: Option<RateLimit>,
    /// The stages that have a limit.
    pub stages: BTreeMap<String, StageLimits>,
    has_one_rate_limit: bool,
}

impl SettingLimits {
    /// The current limits of a queue.
    pub fn of(view: &(impl View + ?Sized), queue: &str) -> Self {
        let mut found = Self {
            has_one_rate_limit: view.has(version::ONE_RATE_LIMIT),
            ..Self::default()
        };
        // If both names of a setting exist, the first limit counts, as in `find`.
        let limits = Vec::from_iter(view.controls().limits().for_queue(queue));
        for limit in limits.into_iter().rev() {
            if let Some(setting) = setting_of(limit, found.has_one_rate_limit) {
                found.set(&limit.kept.stage, setting, capacity_of(limit));
            }
        }
        found
    }

    /// The limits of a queue after this command, whether or not the view already includes it.
    pub fn after(view: &(impl View + ?Sized), set: &SetQueue) -> Self {
        let mut limits = Self::of(view, &set.queue);
        for (stage, setting, capacity) in requests(view, set) {
            limits.set(stage, setting, capacity);
        }
        limits
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.rate.is_none() && self.stages.is_empty()
    }

    /// The queue's rate limit as a `max_claims_per_s`, if that can express it.
    pub fn claims_per_s(&self) -> Option<u64> {
        let rate = self.rate.filter(|_| self.has_one_rate_limit)?;
        (rate.per_s == 1 && rate.amount <= MAX_CLAIMS_PER_S).then_some(rate.amount)
    }

    fn set(&mut self, stage: &str, setting: Setting, capacity: Option<RateLimit>) {
        if stage.is_empty() {
            self.rate = capacity;
            return;
        }
        let limits = self.stages.entry(stage.to_owned()).or_default();
        match setting {
            Setting::Rate => limits.rate = capacity,
            Setting::Concurrency => limits.max_in_flight = capacity.map_or(0, |it| it.amount),
        }
        if *limits == StageLimits::default() {
            self.stages.remove(stage);
        }
    }
}

/// How many claims count against a rate limit that is reported as the queue's `max_claims_per_s`; otherwise 0.
///
/// # Errors
/// If the view can't be read.
pub fn claims_used(view: &(impl View + ?Sized), queue: &str, now: Now) -> Result<u64, StoreError> {
    let is_reported =
        stored_pace(view, queue) == 0 && SettingLimits::of(view, queue).claims_per_s().is_some();
    let Some(limit) = find(view, queue, "", Setting::Rate).filter(|_| is_reported) else {
        return Ok(0);
    };
    let now_ns = now.at_least(view.header().now).steady_ns;
    let slots = limit_capacity::load_key_state(view, limit, "")?.spent;
    let slots = slots.iter();
    let current = slots.filter(|slot| now_ns < limit.release_time_ns(slot.begin_ns));
    Ok(current.map(|slot| slot.units).sum())
}

/// Whether a queue's rate limit can be set.
pub fn can_set_rate(view: &(impl View + ?Sized), queue: &str) -> bool {
    let limits = view.controls().limits();
    let names = names(queue, "", Setting::Rate.suffix());
    let name = free_name(limits, names, view.has(version::ONE_RATE_LIMIT));
    find(view, queue, "", Setting::Rate).is_some()
        || name.is_ok() && set_limit::can_add(limits, queue, "")
}

/// The name for a new limit. The error is the last name that was tried.
fn free_name(
    limits: &Limits,
    [usual, hashed]: [String; 2],
    allows_hash: bool,
) -> Result<String, String> {
    let is_usable = usual.len() <= MAX_NAME_BYTES && limits.get(&usual).is_none();
    let name = if allows_hash && !is_usable {
        hashed
    } else {
        usual
    };
    match limits.get(&name) {
        Some(_) => Err(name),
        None => Ok(name),
    }
}

/// The rate limit that a command sets for the whole queue. An amount of 0 removes it.
fn requested_queue_rate(view: &(impl View + ?Sized), set: &SetQueue) -> Option<RateLimit> {
    if !view.has(version::QUEUE_RATE_LIMITS) {
        return None;
    }
    // A removal beside a positive `max_claims_per_s` asks for that rate alone, and not for an unlimited queue.
    let sets_claims = view.has(version::ONE_RATE_LIMIT) && set.max_claims_per_s > Some(0);
    if let Some(rate) = set.rate_limit.filter(|it| it.amount > 0 || !sets_claims) {
        return Some(rate);
    }
    let claims = set.max_claims_per_s?;
    let (current, pace) = (queue_rate(view, &set.queue), stored_pace(view, &set.queue));
    let per_second = |amount| RateLimit { amount, per_s: 1 };
    if !view.has(version::ONE_RATE_LIMIT) {
        // `--rate-limit N/s` sets both, and some clients know only `max_claims_per_s` to raise or remove it.
        return (claims != pace && current == Some(per_second(pace))).then(RateLimit::default);
    }
    match claims {
        0 => current.filter(|it| it.per_s == 1).map(|_| per_second(0)),
        _ if pace > 0 && !can_set_rate(view, &set.queue) => None,
        claims => Some(per_second(claims)),
    }
}

/// The `max_claims_per_s` that a command stores in the queue's settings.
pub(super) fn requested_pace(view: &impl View, set: &SetQueue) -> Option<u64> {
    match requested_queue_rate(view, set) {
        None => set.max_claims_per_s,
        Some(_) if view.has(version::ONE_RATE_LIMIT) => Some(0),
        Some(_) => set.max_claims_per_s.or(Some(0)),
    }
}

/// A stage, one of its settings, and the new amount and period; `None` removes the limit.
type Request<'a> = (&'a str, Setting, Option<RateLimit>);

fn requests<'a>(view: &(impl View + ?Sized), set: &'a SetQueue) -> Vec<Request<'a>> {
    let rate = |rate: RateLimit| Some(rate).filter(|it| it.amount > 0 && it.per_s > 0);
    let of_queue = requested_queue_rate(view, set).map(|it| ("", Setting::Rate, rate(it)));
    let mut requests = Vec::from_iter(of_queue);
    if let Some(change) = set.stage.as_ref().filter(|it| !it.stage.is_empty()) {
        let stage = change.stage.as_str();
        if let Some(amount) = change.max_in_flight.or(change.clear.then_some(0)) {
            let capacity = (amount > 0).then_some(RateLimit { amount, per_s: 0 });
            requests.push((stage, Setting::Concurrency, capacity));
        }
        if let Some(new) = change.rate_limit.or(change.clear.then(RateLimit::default)) {
            requests.push((stage, Setting::Rate, rate(new)));
        }
    }
    requests
}

/// The changes to limits that one step makes.
pub(super) struct Plan<'a, V> {
    view: &'a V,
    /// Includes the limits that this step creates, so that they get distinct names and numbers, and count towards the maxima.
    limits: Cow<'a, Limits>,
    allows_hash: bool,
    changes: Vec<Change>,
}

impl<'a, V: View> Plan<'a, V> {
    /// `version` is the cluster's version after the step.
    pub(super) fn new(view: &'a V, version: u32) -> Self {
        Self {
            view,
            limits: Cow::Borrowed(view.controls().limits()),
            allows_hash: version::ONE_RATE_LIMIT.is_in(version),
            changes: Vec::new(),
        }
    }

    /// Creates, changes and removes the limits that a command specifies.
    pub(super) fn apply(&mut self, set: &SetQueue) -> Result<Result<(), Rejection>, StoreError> {
        let (view, queue) = (self.view, set.queue.as_str());
        for (stage, setting, capacity) in requests(view, set) {
            match (find(view, queue, stage, setting), capacity) {
                (None, None) => {}
                (Some(limit), None) => {
                    let removal = document::replace(view, LIMITS, limit.name.clone(), None);
                    self.changes.push(removal);
                }
                (Some(limit), Some(new)) => self.changes.extend(update(view, limit, new)?),
                (None, Some(new)) => {
                    let names = names(queue, stage, setting.suffix());
                    let kept = match self.create((queue, stage), names, setting.field(stage), new) {
                        Ok(kept) => kept,
                        Err(rejection) => return Ok(Err(rejection)),
                    };
                    // Only a concurrency limit marks tasks, so no task changes twice.
                    let marks = stage_attempts::mark_for_limit(view, None, &kept)?;
                    self.changes.splice(0..0, marks);
                }
            }
        }
        Ok(Ok(()))
    }

    /// Turns a stored `max_claims_per_s` into the queue's rate limit or, if it has a different one, into the ordinary limit
    /// `QUEUE-claims-per-second`. Returns false if no limit can be added: the stored value then stays in force.
    pub(super) fn convert_pace(&mut self, queue: &str, amount: u64) -> bool {
        let rate = RateLimit { amount, per_s: 1 };
        let suffix = match find(self.view, queue, "", Setting::Rate) {
            Some(limit) if capacity_of(limit) == Some(rate) => return true,
            Some(_) => "claims-per-second",
            None => Setting::Rate.suffix(),
        };
        let names = names(queue, "", suffix);
        let created = self.create((queue, ""), names, "max_claims_per_s", rate);
        created.is_ok()
    }

    fn create(
        &mut self,
        (queue, stage): (&str, &str),
        names: [String; 2],
        field: &str,
        RateLimit { amount, per_s }: RateLimit,
    ) -> Result<durable::Limit, Rejection> {
        let name = free_name(&self.limits, names, self.allows_hash);
        let name = name.map_err(|name| Rejection::OtherLimit {
            name: name.into(),
            field: field.into(),
        })?;
        if !set_limit::can_add(&self.limits, queue, stage) {
            return Err(set_limit::reached_maximum(&self.limits, stage));
        }
        let kept = durable::Limit {
            number: self.limits.next_number(),
            queues: vec![queue.to_owned()],
            stage: stage.to_owned(),
            amount,
            per_s,
            ..durable::Limit::default()
        };
        let name = Name::from(name.as_str());
        let change = document::write(self.view, LIMITS, name.clone(), &kept);
        self.changes.push(change);
        let limits = self.limits.to_mut();
        limits.apply(&Name::default(), Some(last_number(kept.number)));
        limits.apply(&name, Some(kept.clone()));
        Ok(kept)
    }

    pub(super) fn into_changes(mut self) -> Vec<Change> {
        if let Cow::Owned(limits) = &self.limits {
            let last = last_number(limits.next_number() - 1);
            let change = document::write(self.view, LIMITS, "", &last);
            self.changes.insert(0, change);
        }
        self.changes
    }
}

/// The document that holds the last assigned number.
fn last_number(number: u64) -> durable::Limit {
    durable::Limit {
        number,
        ..durable::Limit::default()
    }
}

/// Keeps the limit's pause and options. The claims in its current window count against the new one.
fn update(
    view: &impl View,
    before: &Limit,
    RateLimit { amount, per_s }: RateLimit,
) -> Result<Vec<Change>, StoreError> {
    let kept = durable::Limit {
        amount,
        per_s,
        ..before.kept.clone()
    };
    let mut changes = vec![document::write(view, LIMITS, before.name.clone(), &kept)];
    if per_s == before.kept.per_s {
        return Ok(changes);
    }

    let after = Limit::new(before.name.clone(), kept);
    let now_ns = view.header().now.steady_ns;
    let mut usage = limit_capacity::load_key_state(view, before, "")?;
    usage
        .spent
        .retain(|slot| now_ns < before.release_time_ns(slot.begin_ns));
    // A slot's claims may be as recent as its end, so a slot that gets shorter keeps its end.
    let shortened_ns = (before.slot_ns() - after.slot_ns()).max(0);
    for slot in &mut usage.spent {
        slot.begin_ns = slot.begin_ns.saturating_add(shortened_ns).min(now_ns);
    }
    changes.extend(limit_capacity::save_key_state(view, &after, "", &usage)?);
    Ok(changes)
}
