//! Describes what a change would do to the current tasks and tenants.

use std::collections::{BTreeMap, BTreeSet};

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::timestamp::format_timestamp;
use futures::{StreamExt, TryStreamExt, stream};

use super::objects::{CONCURRENT_CALLS, Id, Kind, Settings};
use super::plan::{Change, KeyChange, Plan};
use super::stage_effects::{self, time_limit};
use crate::cli::commands::limit::{fetch_limits, owning_queue};
use crate::cli::commands::queue::affected_tasks::{PAGE_SIZE, ago, count, get_queue, list_tasks};
use crate::cli::commands::queue::retention;
use crate::cli::connection::client::ClientFlags;
use crate::cli::connection::unknown_key::mistyped_keys;
use crate::cli::connection::unknown_queue::{fetch_used_queues, has_had_tasks};
use crate::cli::output::name_hints::did_you_mean;
use crate::proto::durable;
use crate::proto::v1alpha1::{
    GetQueueResponse, Limit, ListedTask, QueueSettings, Task, TaskFilter,
};
use crate::queue::schedule_source::APPLICATION;
use crate::store::keyed_limits;
use crate::store::rows::group_key;

/// How many groups or keys a sentence names.
const MAX_NAMED: usize = 5;
/// Each suggestion compares a name with all queues.
const MAX_CHANGES_WITH_SUGGESTIONS: usize = 1000;

/// Adds the effects to all changes.
pub async fn add(client: &ClientFlags, plan: &mut Plan) -> Result<(), CommandError> {
    if plan.changes.is_empty() {
        return Ok(());
    }
    let cluster = Cluster {
        client,
        current: &plan.current,
        wanted: &plan.wanted,
        used_queues: fetch_used_queues(client).await,
        suggests_names: plan.changes.len() <= MAX_CHANGES_WITH_SUGGESTIONS,
    };
    let described = stream::iter(&mut plan.changes).map(|change| cluster.describe(change));
    described.buffered(CONCURRENT_CALLS).try_collect().await
}

struct Cluster<'a> {
    client: &'a ClientFlags,
    current: &'a Settings,
    wanted: &'a Settings,
    /// Queues that have had tasks. With very many, some are missing.
    used_queues: BTreeSet<String>,
    suggests_names: bool,
}

impl Cluster<'_> {
    async fn describe(&self, change: &mut Change) -> Result<(), CommandError> {
        let name = &change.id.name;
        match change.id.kind {
            Kind::Queue => {
                let new = self.wanted.queue(name);
                let old = get_queue(self.client, name, PAGE_SIZE).await?;
                change.effects = retention::deletions(self.client, &old, &new).await?;
                change.deletes_tasks = !change.effects.is_empty();
                change.effects.extend(lifted_restrictions(&old, change));
                change.effects.extend(rejected_submits(&old, &new));
                change.effects.extend(self.running_tasks(&old, &new).await?);
                change.effects.extend(self.own_limits(name).await?);
                let of_stages = stage_effects::describe(self.client, &old, &new).await?;
                change.effects.extend(of_stages);
            }
            Kind::Limit => {
                change.effects = self
                    .blocked_keys(name, self.wanted.limits.get(name))
                    .await?;
                change.effects.extend(self.released_queues(name).await?);
            }
            Kind::Schedule => {
                change.effects.extend(self.next_tick(name));
                change.effects.extend(self.takeover(name));
            }
        }
        let unused = self.unused_queues(change).await?;
        change.effects.extend(unused);
        let mistyped = self.mistyped_keys(&change.id).await;
        change.effects.extend(mistyped);
        Ok(())
    }

    /// Warns about newly named metadata keys that resemble those of the tasks.
    async fn mistyped_keys(&self, id: &Id) -> Vec<String> {
        let named = self.current.metadata_keys(id);
        let mut keys = self.wanted.metadata_keys(id);
        keys.retain(|key| !named.contains(key));
        let mut queues = self.wanted.queues_of(id);
        if queues.is_empty() {
            queues.push(String::new());
        }
        let mut warnings = BTreeSet::new();
        for queue in queues.iter().take(MAX_NAMED) {
            warnings.extend(mistyped_keys(self.client, queue, keys.clone()).await);
        }
        warnings.into_iter().collect()
    }

    /// The effects of changing the limits that enforce the settings of a queue and its stages.
    async fn own_limits(&self, queue: &str) -> Result<Vec<String>, CommandError> {
        let mut effects = Vec::new();
        let limits = self.current.limits.values();
        for old in limits.filter(|limit| owning_queue(limit) == Some(queue)) {
            // The names can differ, because they depend on the other limits.
            let new = self.wanted.limits.values().find(|new| {
                (&new.queues, &new.stage, new.per > 0) == (&old.queues, &old.stage, old.per > 0)
                    && owning_queue(new).is_some()
            });
            if new.is_some_and(|new| (new.amount, new.per) == (old.amount, old.per)) {
                continue;
            }
            let place = match old.stage.as_str() {
                "" => String::new(),
                stage => format!(" in the stage {}", escape_name(stage)),
            };
            let blocked = self.blocked_keys(&old.name, new).await?;
            effects.extend(blocked.into_iter().map(|effect| effect + &place));
        }
        Ok(effects)
    }

    /// Warns about newly named queues that have never had a task, most of which are typos.
    async fn unused_queues(&self, change: &Change) -> Result<Vec<String>, CommandError> {
        let (id, mut effects) = (&change.id, Vec::new());
        let named = self.current.keys(id).map(|_| self.current.queues_of(id));
        let mut queues = self.wanted.queues_of(id);
        queues.retain(|queue| {
            !self.used_queues.contains(queue) && !named.iter().flatten().any(|one| one == queue)
        });
        for queue in queues {
            let candidates = self.used_queues.iter().filter(|_| self.suggests_names);
            let meant = did_you_mean(&queue, candidates.cloned());
            // A schedule is often the only source of its queue's tasks.
            let is_expected = id.kind == Kind::Schedule && meant.is_empty();
            if !is_expected && !has_had_tasks(self.client, &queue).await? {
                effects.push(format!(
                    "the queue {} has had no tasks yet{meant}",
                    escape_name(&queue)
                ));
            }
        }
        Ok(effects)
    }

    /// The waiting tasks of the queues that a limit no longer names.
    async fn released_queues(&self, name: &str) -> Result<Vec<String>, CommandError> {
        let mut effects = Vec::new();
        if let (Some(old), Some(new)) =
            (self.current.limits.get(name), self.wanted.limits.get(name))
        {
            for queue in old
                .queues
                .iter()
                .filter(|queue| !new.queues.contains(queue))
            {
                let tasks = count_waiting(&get_queue(self.client, queue, 0).await?);
                let queue = escape_name(queue);
                effects.extend(
                    tasks.map(|tasks| {
                        format!("would no longer restrict {tasks} of the queue {queue}")
                    }),
                );
            }
        }
        Ok(effects)
    }

    /// What a schedule loses besides its keys: its author, its application or its pause.
    fn takeover(&self, name: &str) -> Option<String> {
        let old = self.current.schedules.get(name)?;
        if !self.wanted.schedules.contains_key(name) {
            let warning = "would end its pause, which a schedule with another name doesn't inherit";
            return old.paused.then(|| warning.to_owned());
        }
        let author = escape_name(&old.author);
        let from = match old.declared_by.as_str() {
            _ if old.is_author_denied => format!("{author}, who may no longer submit its tasks"),
            APPLICATION => "an application, which may change it back".to_owned(),
            _ if old.is_taken_from_file && author.is_empty() => {
                "an operator, who has replaced it".to_owned()
            }
            _ if old.is_taken_from_file => {
                format!("{author}, who has changed it since the last apply")
            }
            _ => return None,
        };
        Some(format!("would take the schedule over from {from}"))
    }

    async fn running_tasks(
        &self,
        old: &GetQueueResponse,
        new: &QueueSettings,
    ) -> Result<Vec<String>, CommandError> {
        let (own, mut effects) = (self.current.queue(&new.queue), Vec::new());
        let running = old.figures.as_ref().map_or(0, |figures| figures.in_flight);
        if is_reached(running, own.max_in_flight, new.max_in_flight) {
            effects.push(format!(
                "would block claims: {running} running, limit {}",
                new.max_in_flight
            ));
        }
        let group_limit = if own.group_by == new.group_by {
            own.max_in_flight_per_group
        } else {
            0
        };
        let is_shorter = |stage: &str| is_lower(time_limit(&own, stage), time_limit(new, stage));
        let mut stages = own.stages.iter().chain(&new.stages);
        let has_lower_limit = is_lower(group_limit, new.max_in_flight_per_group)
            || is_lower(own.time_limit, new.time_limit)
            || stages.any(|stage| is_shorter(&stage.stage));
        if running == 0 || !has_lower_limit {
            return Ok(effects);
        }
        let (tasks, has_more) = self.list_running(&new.queue).await?;
        let late = tasks.iter().filter(|listed| {
            let stage = listed.task.as_ref().map_or("", |task| task.stage.as_str());
            is_shorter(stage) && listed.claim_time < ago(old, time_limit(new, stage))
        });
        if let late @ 1.. = late.count() {
            let late = count(late, has_more, "running");
            effects.extend(late.map(|tasks| format!("would end the attempt of {tasks}, unless a recent step restarted the time limit")));
        }
        let groups = usage_by_key(&tasks, std::slice::from_ref(&new.group_by), "");
        let groups = groups
            .into_iter()
            .filter(|(_, used)| is_reached(*used, group_limit, new.max_in_flight_per_group));
        let groups = groups.map(|(group, used)| (group, used, new.max_in_flight_per_group));
        effects.extend(name_keys("would block claims", groups.collect()));
        Ok(effects)
    }

    async fn blocked_keys(
        &self,
        name: &str,
        new: Option<&Limit>,
    ) -> Result<Vec<String>, CommandError> {
        let old = self.current.limits.get(name);
        let uses = match old {
            Some(_) => {
                fetch_limits(self.client, name.to_owned(), PAGE_SIZE)
                    .await?
                    .uses
            }
            None => Vec::new(),
        };
        let uses = uses.into_iter().filter(|used| used.queue.is_empty());
        let Some(new) = new else {
            let ends_pause = uses.clone().any(|used| used.paused_until != 0);
            let waiting: i64 = uses.map(|used| used.waiting).sum();
            let waiting = count(usize::try_from(waiting).unwrap_or(0), false, "waiting");
            let effects = waiting.map(|tasks| format!("would no longer restrict {tasks}"));
            let pause = ends_pause.then(|| "would end the limit's pauses".to_owned());
            return Ok(effects.into_iter().chain(pause).collect());
        };
        let mut usage: Vec<_> = uses
            .map(|used| (used.key, used.reserved + used.spent, used.amount))
            .collect();
        // A new limit counts the running tasks, but not earlier claims. That of a stage counts neither.
        if old.is_none() && new.per == 0 && new.stage.is_empty() {
            let (mut tasks, all) = (Vec::new(), [String::new()]);
            for queue in if new.queues.is_empty() {
                &all[..]
            } else {
                &new.queues
            } {
                tasks.extend(self.list_running(queue).await?.0);
            }
            usage.extend(
                usage_by_key(&tasks, &new.by, &new.unit)
                    .into_iter()
                    .map(|(key, used)| (key, used, 0)),
            );
        }
        let amounts = amounts_of(new);
        let blocked = usage.into_iter().filter_map(|(key, used, before)| {
            let amount = amounts.amount_of(&group_key::from_text(&key)).cast_signed();
            is_reached(used, before, amount).then_some((key, used, amount))
        });
        Ok(Vec::from_iter(name_keys(
            "would block claims",
            blocked.collect(),
        )))
    }

    fn next_tick(&self, name: &str) -> Option<String> {
        let (old, new) = (
            self.current.schedules.get(name),
            self.wanted.schedules.get(name),
        );
        let before = old.map(|old| old.next_tick).filter(|tick| *tick != 0);
        let Some(new) = new.filter(|new| !new.paused) else {
            return Some(format!(
                "would no longer tick at {}",
                format_timestamp(before?)
            ));
        };
        if old.is_some_and(|old| old.paused) {
            return None;
        }
        let replaced = before.filter(|tick| *tick != new.next_tick);
        let replaced = replaced.map(|tick| format!(", instead of {}", format_timestamp(tick)));
        Some(format!(
            "next tick: {}{}",
            format_timestamp(new.next_tick),
            replaced.unwrap_or_default()
        ))
    }

    async fn list_running(&self, queue: &str) -> Result<(Vec<ListedTask>, bool), CommandError> {
        let filter = TaskFilter {
            queue: queue.to_owned(),
            is_in_flight: Some(true),
            ..TaskFilter::default()
        };
        list_tasks(self.client, filter).await
    }
}

fn count_waiting(queue: &GetQueueResponse) -> Option<String> {
    let waiting = queue.figures.as_ref()?.waiting;
    count(usize::try_from(waiting).unwrap_or(0), false, "waiting")
}

/// The ordering and the limits that the waiting tasks would lose.
fn lifted_restrictions(old: &GetQueueResponse, change: &Change) -> Vec<String> {
    let Some(tasks) = count_waiting(old) else {
        return Vec::new();
    };
    let effect = |KeyChange { key, old, new }: &KeyChange| match (key.as_str(), old, new) {
        ("order-by", Some(_), _) => {
            Some(format!("would no longer keep the current order of {tasks}"))
        }
        ("max-in-flight" | "max-in-flight-per-group" | "max-claims-per-s", Some(_), None) => {
            Some(format!("would no longer restrict {tasks} by {key}"))
        }
        _ => None,
    };
    change.keys.iter().filter_map(effect).collect()
}

fn rejected_submits(old: &GetQueueResponse, new: &QueueSettings) -> Vec<String> {
    let (own, figures) = (
        old.settings.clone().unwrap_or_default(),
        old.figures.clone().unwrap_or_default(),
    );
    let mut effects = Vec::new();
    for (used, what, before, after) in [
        (figures.waiting, "waiting", own.max_waiting, new.max_waiting),
        (figures.live_bytes, "bytes", own.max_bytes, new.max_bytes),
    ] {
        if is_reached(used, before, after) {
            effects.push(format!(
                "would reject submits: {used} {what}, limit {after}"
            ));
        }
    }
    let (before, after) = (own.max_waiting_per_group, new.max_waiting_per_group);
    if own.group_by == new.group_by {
        let full = old
            .groups
            .iter()
            .filter(|group| !group.group.is_empty() && is_reached(group.waiting, before, after));
        let full = full.map(|group| (group.group.clone(), group.waiting, after));
        effects.extend(name_keys("would reject submits", full.collect()));
    } else if figures.waiting > 0 && !new.group_by.is_empty() {
        effects.push(format!(
            "would regroup the waiting tasks ({}); the size of the new groups is unknown",
            figures.waiting
        ));
    }
    effects
}

/// Whether a limit becomes stricter. 0 is unlimited.
fn is_lower(before: i64, after: i64) -> bool {
    after > 0 && (before == 0 || after < before)
}

fn is_reached(used: i64, before: i64, after: i64) -> bool {
    is_lower(before, after) && used >= after
}

/// The tasks, or their costs in `unit`, for each value of the metadata keys `by`.
fn usage_by_key(tasks: &[ListedTask], by: &[String], unit: &str) -> BTreeMap<String, i64> {
    let key_of = |task: &Task| {
        let run = |key: &String| (key == "run").then_some(&task.run);
        let values = by.iter().map(|key| {
            task.metadata
                .get(key)
                .or(run(key))
                .filter(|value| !value.is_empty())
        });
        let values: Vec<&String> = values.collect::<Option<_>>()?;
        Some(group_key::to_text(&group_key::join(
            values.into_iter().map(String::as_str),
        )))
    };
    let mut usage = BTreeMap::new();
    for task in tasks.iter().filter_map(|listed| listed.task.as_ref()) {
        let cost = task
            .costs
            .get(unit)
            .copied()
            .unwrap_or(unit.is_empty().into());
        if let Some(key) = key_of(task) {
            *usage.entry(key).or_default() += cost;
        }
    }
    usage
}

/// The engine's form of a limit, which resolves overrides and tiers.
fn amounts_of(limit: &Limit) -> keyed_limits::Limit {
    let unsigned = |amounts: &BTreeMap<String, i64>| {
        amounts
            .iter()
            .map(|(key, amount)| (key.clone(), amount.unsigned_abs()))
            .collect()
    };
    let kept = durable::Limit {
        amount: limit.amount().unsigned_abs(),
        amounts: unsigned(&limit.amounts),
        tiers: unsigned(&limit.tiers),
        ..durable::Limit::default()
    };
    keyed_limits::Limit::new(limit.name.as_str().into(), kept)
}

/// A sentence about keys, each with its usage and its new amount. The empty key stands for a whole limit.
fn name_keys(effect: &str, mut keys: Vec<(String, i64, i64)>) -> Option<String> {
    keys.sort_by_key(|(_, used, _)| -used);
    let named = keys
        .iter()
        .take(MAX_NAMED)
        .map(|(key, used, amount)| match key.as_str() {
            "" => format!("all tasks ({used} of {amount})"),
            key => {
                let key = escape_name(&group_key::for_display(key));
                format!("{key} ({used} of {amount})")
            }
        });
    let mut named: Vec<String> = named.collect();
    if keys.len() > MAX_NAMED {
        named.push(format!("and {} more", keys.len() - MAX_NAMED));
    }
    (!keys.is_empty()).then(|| format!("{effect} for {}", named.join(", ")))
}
