//! Set limit: creates a limit, changes it, or removes it.
//!
//! Every list of keys by which a queue's tasks are limited, grouped or ordered must be a prefix of the longest such
//! list, so that each task has exactly one position in a tree of keys. If a new limit has a longer list than the
//! existing ones, the tasks must be regrouped first ([`super::regroup`]).

use std::collections::{BTreeMap, BTreeSet};

use super::grouping::needs_padding;
use super::stage_attempts;
use crate::proto::durable::{self, Regrouping, SetLimit};
use crate::queue::base::document;
use crate::queue::base::step::{Step, reject};
use crate::queue::{Outcome, Rejection};
use crate::store::controls::{Controls, grouping_keys};
use crate::store::keyed_limits::{Limit, Limits, MAX_OVERRIDES, MAX_TIERS};
use crate::store::reserved::{LIMITS, SETTINGS};
use crate::store::rows::{Name, group_key};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The maximum number of limits. All limits are kept in memory.
const MAX_LIMITS: usize = 1000;
/// The maximum number of limits that apply to one stage of a queue, with those of the whole queue. Each claim checks all of them.
const MAX_LIMITS_PER_QUEUE: usize = 8;

pub(crate) fn step(view: &impl View, mut set: SetLimit) -> Result<Step, StoreError> {
    if !view.has(version::STAGE_LIMITS) {
        set.stage.clear();
    }
    let limits = view.controls().limits();
    let known = limits.get(&set.name).cloned();
    let done = |is_known, changes| Ok((Outcome::Limit { is_known }, changes));
    let number = known.as_ref().map_or(0, |known| known.kept.number);
    // If the limit was created after authorization, it has the queues named here, or the command is rejected.
    let is_checked = set.checked_number == 0 || set.checked_number == number;
    if !is_checked
        || known
            .as_ref()
            .is_some_and(|known| !is_within(known, &set.checked_queues))
    {
        return done(false, Vec::new());
    }
    if set.remove {
        let removed = known.map(|limit| document::replace(view, LIMITS, limit.name.clone(), None));
        return done(removed.is_some(), removed.into_iter().collect());
    }
    let after = match &known {
        Some(known) => update_limit(view, known, set),
        None => create_limit(view, set),
    };
    let (name, after) = match after {
        Ok(after) => after,
        Err(refusal) => return Ok(reject(refusal)),
    };
    if let Err(refusal) = check_amounts(view, &name, &after) {
        return Ok(reject(refusal));
    }
    let mut changes = stage_attempts::mark_for_limit(view, known.as_deref(), &after)?;
    if known.is_none() {
        let last = durable::Limit {
            number: after.number,
            ..durable::Limit::default()
        };
        changes.push(document::write(view, LIMITS, "", &last));
    }
    if let Some(known) = &known {
        changes.extend(regroup_added_queues(view, known, &after));
    }
    if known.is_none_or(|known| known.kept != after) {
        changes.push(document::write(view, LIMITS, name, &after));
    }
    done(true, changes)
}

/// Whether a limit still covers only queues for which the caller was authorized. An empty list means all queues.
pub(super) fn is_within(limit: &Limit, authorized: &[String]) -> bool {
    let queues = &limit.kept.queues;
    authorized.is_empty()
        || (!queues.is_empty() && queues.iter().all(|queue| authorized.contains(queue)))
}

/// Starts regrouping in added queues that are not grouped by the limit's keys yet. Their claims wait until that has
/// finished, so the limit stays enforced throughout.
fn regroup_added_queues(view: &impl View, known: &Limit, after: &durable::Limit) -> Vec<Change> {
    let controls = view.controls();
    let added = after.queues.iter().filter(|queue| {
        let lacks_keys = !known.covers(queue) && known.depth() > controls.grouped_depth(queue);
        let is_added = !known.kept.queues.contains(queue);
        view.counts().queue(queue).is_some()
            && (lacks_keys || is_added && needs_padding(view, queue, known.depth()))
    });
    let changes = added.map(|queue| {
        let mut settings = controls.get(queue).cloned().unwrap_or_default().settings;
        settings.regrouping = Some(Regrouping::default());
        document::write(view, SETTINGS, queue.as_str(), &settings)
    });
    changes.collect()
}

/// Returns the existing limit with the specified fields updated.
fn update_limit(
    view: &impl View,
    known: &Limit,
    set: SetLimit,
) -> Result<(Name, durable::Limit), Rejection> {
    let kept = &known.kept;
    let queues = sorted_queues(&set);
    let changes_queues = !queues.is_empty() && queues != kept.queues;
    let differs = [
        (
            "queues",
            changes_queues && !view.has(version::LIMIT_QUEUE_CHANGES),
        ),
        ("by", !set.by.is_empty() && set.by != kept.by),
        ("stage", !set.stage.is_empty() && set.stage != kept.stage),
        ("unit", !set.unit.is_empty() && set.unit != kept.unit),
        ("per", set.per_s != 0 && set.per_s != kept.per_s),
    ];
    if let Some((field, _)) = differs.into_iter().find(|(_, differs)| *differs) {
        return Err(Rejection::OtherLimit {
            name: known.name.clone(),
            field: field.into(),
        });
    }
    let mut after = kept.clone();
    if changes_queues {
        for queue in queues.iter().filter(|queue| !known.covers(queue)) {
            check_added_queue(view.controls(), queue, kept)?;
        }
        after.queues = queues;
    }
    set_capacity(&mut after, set)?;
    Ok((known.name.clone(), after))
}

fn sorted_queues(set: &SetLimit) -> Vec<String> {
    let queues: BTreeSet<&String> = set.queues.iter().collect();
    queues.into_iter().cloned().collect()
}

/// Applies the amounts, and the options that determine when they are available.
fn set_capacity(limit: &mut durable::Limit, set: SetLimit) -> Result<(), Rejection> {
    limit.amount = set.amount.unwrap_or(limit.amount);
    set_amounts(&mut limit.amounts, set.amounts);
    set_amounts(&mut limit.tiers, set.tiers);
    if limit.tiers.len() > MAX_TIERS {
        return Err(too_many("tiers per limit", MAX_TIERS));
    }
    limit.is_smooth = set.is_smooth.unwrap_or(limit.is_smooth);
    limit.counts_from_end = set.counts_from_end.unwrap_or(limit.counts_from_end);
    for (field, is_set) in [
        ("smooth", limit.is_smooth),
        ("count_from_end", limit.counts_from_end),
    ] {
        if is_set && limit.per_s <= 0 {
            return Err(Rejection::Requires {
                field: field.into(),
                required: "per".into(),
            });
        }
    }
    Ok(())
}

fn too_many(what: &str, limit: usize) -> Rejection {
    Rejection::TooManyLimits {
        what: what.into(),
        limit: limit as u64,
    }
}

/// The rejection of a limit for which [`can_add`] is false.
pub(super) fn reached_maximum(limits: &Limits, stage: &str) -> Rejection {
    match stage {
        _ if limits.len() >= MAX_LIMITS => too_many("limits", MAX_LIMITS),
        "" => too_many("limits per queue", MAX_LIMITS_PER_QUEUE),
        _ => too_many("limits per stage", MAX_LIMITS_PER_QUEUE),
    }
}

/// Whether one more limit without keys can be created for a stage, or for the whole queue if the stage is empty.
pub(super) fn can_add(limits: &Limits, queue: &str, stage: &str) -> bool {
    limits.len() < MAX_LIMITS && count_applicable(limits, queue, stage) < MAX_LIMITS_PER_QUEUE
}

/// The number of limits that apply to a stage. A limit of the whole queue adds to all stages, so for an empty stage, the one
/// with the most limits counts.
fn count_applicable(limits: &Limits, queue: &str, stage: &str) -> usize {
    let stages = limits
        .for_queue(queue)
        .map(|limit| limit.kept.stage.as_str());
    let stages: BTreeSet<&str> = stages.filter(|_| stage.is_empty()).chain([stage]).collect();
    let counts = stages
        .into_iter()
        .map(|stage| limits.for_stage(queue, stage).count());
    counts.max().unwrap_or(0)
}

/// Checks that a queue can have one more limit with this stage and these keys.
fn check_added_queue(
    controls: &Controls,
    queue: &str,
    limit: &durable::Limit,
) -> Result<(), Rejection> {
    if count_applicable(controls.limits(), queue, &limit.stage) >= MAX_LIMITS_PER_QUEUE {
        let what = match limit.stage.as_str() {
            "" => "limits per queue",
            _ => "limits per stage",
        };
        return Err(too_many(what, MAX_LIMITS_PER_QUEUE));
    }
    let by = limit.by.as_slice();
    check_key_prefixes(queue, controls.key_lists(queue).chain([by]), "by")
}

/// Adds per-key overrides. A negative amount removes the override.
fn set_amounts(overrides: &mut BTreeMap<String, u64>, amounts: BTreeMap<String, i64>) {
    for (key, amount) in amounts {
        // Normalize the key, so that it has only one spelling.
        let key = group_key::to_text(&group_key::from_text(&key));
        match u64::try_from(amount) {
            Ok(amount) => drop(overrides.insert(key, amount)),
            Err(_) => drop(overrides.remove(&key)),
        }
    }
}

fn create_limit(view: &impl View, set: SetLimit) -> Result<(Name, durable::Limit), Rejection> {
    let controls = view.controls();
    let limits = controls.limits();
    if limits.len() >= MAX_LIMITS {
        return Err(too_many("limits", MAX_LIMITS));
    }
    if !set.stage.is_empty() && set.queues.is_empty() {
        return Err(Rejection::Requires {
            field: "stage".into(),
            required: "queues".into(),
        });
    }
    let name = Name::from(set.name.as_str());
    let mut after = durable::Limit {
        number: limits.next_number(),
        queues: sorted_queues(&set),
        stage: set.stage.clone(),
        by: set.by.clone(),
        unit: set.unit.clone(),
        per_s: set.per_s,
        ..durable::Limit::default()
    };
    set_capacity(&mut after, set)?;
    for queue in affected_queues(controls, &after.queues) {
        check_added_queue(controls, &queue, &after)?;
    }
    let named = Limit::new(Name::default(), after);
    let mut queues = view.counts().queues().iter().map(|(queue, _)| queue);
    let must_sort = queues.any(|queue| {
        let is_own = named.kept.queues.iter().any(|name| **name == **queue);
        named.covers(queue) && named.depth() > controls.grouped_depth(queue)
            || is_own && needs_padding(view, queue, named.depth())
    });
    let mut after = named.kept;
    after.preparing = must_sort.then(Regrouping::default);
    Ok((name, after))
}

/// Returns the queues whose limits and settings must be compatible with a limit. An empty name stands for all other
/// queues.
fn affected_queues(controls: &Controls, queues: &[String]) -> BTreeSet<Name> {
    if !queues.is_empty() {
        return queues.iter().map(|queue| queue.as_str().into()).collect();
    }
    let with_settings = controls.iter().map(|(queue, _)| queue);
    let named = controls.limits().queues();
    let all = with_settings.chain(named).cloned();
    all.chain([Name::default()]).collect()
}

/// Rejects key lists unless each is a prefix of the longest one.
pub(crate) fn check_key_prefixes<'a>(
    queue: &str,
    paths: impl Iterator<Item = &'a [String]>,
    field: &str,
) -> Result<(), Rejection> {
    let paths: Vec<&[String]> = paths.collect();
    let longest = paths.iter().copied().max_by_key(|path| path.len());
    let longest = longest.unwrap_or_default();
    match paths.iter().find(|path| !longest.starts_with(path)) {
        None => Ok(()),
        Some(path) => Err(Rejection::KeysCross {
            field: field.into(),
            queue: queue.into(),
            one: path.join("/").into(),
            other: longest.join("/").into(),
        }),
    }
}

/// Checks that the keys in a queue's new settings are compatible with each other and with its limits.
pub(crate) fn check_settings(
    view: &impl View,
    queue: &str,
    settings: &durable::QueueSettings,
    field: &str,
) -> Result<(), Rejection> {
    let limits = view.controls().limits().for_queue(queue);
    let limits = limits.map(|limit| &*limit.kept.by);
    check_key_prefixes(queue, limits.chain(grouping_keys(settings)), field)
}

fn check_amounts(view: &impl View, name: &Name, after: &durable::Limit) -> Result<(), Rejection> {
    let overrides = after.amounts.keys().map(|key| ("amounts", key));
    let tiers = after.tiers.keys().map(|pattern| ("tiers", pattern));
    let other = overrides.chain(tiers).find(|(_, text)| {
        let depth = group_key::depth(&group_key::from_text(text));
        depth != after.by.len()
    });
    if let Some((field, key)) = other {
        return Err(Rejection::OtherKey {
            field: field.into(),
            key: key.as_str().into(),
            by: after.by.join("/").into(),
        });
    }
    let others = view.controls().limits().iter();
    let others = others.filter(|limit| limit.name != *name);
    let others: usize = others.map(|limit| limit.kept.amounts.len()).sum();
    match others + after.amounts.len() > MAX_OVERRIDES {
        true => Err(Rejection::TooManyLimits {
            what: "per-key overrides across all limits".into(),
            limit: MAX_OVERRIDES as u64,
        }),
        false => Ok(()),
    }
}

/// Returns the change that records the progress of regrouping for a limit.
pub(crate) fn save_regroup_progress(
    view: &impl View,
    limit: &Limit,
    preparing: Option<Regrouping>,
) -> Change {
    let kept = durable::Limit {
        preparing,
        ..limit.kept.clone()
    };
    document::write(view, LIMITS, limit.name.clone(), &kept)
}
