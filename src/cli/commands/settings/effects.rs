//! Describes what a change would do to the current tasks and tenants.

use std::collections::BTreeMap;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::timestamp::format_timestamp;
use futures::{StreamExt, TryStreamExt, stream};

use super::objects::{CONCURRENT_CALLS, Kind, Settings};
use super::plan::{Action, Change, Plan};
use crate::cli::commands::limit::fetch_limits;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::clock;
use crate::proto::durable;
use crate::proto::v1alpha1::{
    GetQueueRequest, GetQueueResponse, Limit, ListTasksRequest, ListedTask, QueueSettings, Task,
    TaskFilter,
};
use crate::store::keyed_limits;
use crate::store::rows::group_key;

/// The largest page of tasks, groups or keys.
const PAGE_SIZE: i32 = 1000;
/// After this many pages of tasks, a count is a lower bound.
const MAX_PAGES: usize = 10;
/// How many groups or keys a sentence names.
const MAX_NAMED: usize = 5;

/// Adds the effects to the changes that `is_wanted` accepts. Fails if a retention that the file omits would delete tasks.
pub async fn add(
    client: &ClientFlags,
    plan: &mut Plan,
    is_wanted: impl Fn(&Change) -> bool,
) -> Result<(), CommandError> {
    let changes = plan
        .changes
        .iter_mut()
        .filter(|change| resets_retention(change) || is_wanted(change));
    let changes: Vec<&mut Change> = changes.collect();
    if changes.is_empty() {
        return Ok(());
    }
    let cluster = Cluster {
        client,
        current: &plan.current,
        wanted: &plan.wanted,
        defaults: get_queue(client, &clock::random_uuid().to_string(), 0)
            .await
            .ok(),
    };
    let described = stream::iter(changes).map(|change| cluster.describe(change));
    described.buffered(CONCURRENT_CALLS).try_collect().await
}

fn resets_retention(change: &Change) -> bool {
    let mut keys = change.keys.iter();
    keys.any(|one| one.key.ends_with("retention") && one.new.is_none())
}

struct Cluster<'a> {
    client: &'a ClientFlags,
    current: &'a Settings,
    wanted: &'a Settings,
    /// A queue without settings, which shows the server's defaults, unless the caller may not read it.
    defaults: Option<GetQueueResponse>,
}

impl Cluster<'_> {
    async fn describe(&self, change: &mut Change) -> Result<(), CommandError> {
        let name = &change.id.name;
        match change.id.kind {
            Kind::Queue => {
                let new = self.wanted.queue(name);
                let old = get_queue(self.client, name, PAGE_SIZE).await?;
                change.effects = self.deletions(&old, &new).await?;
                change.deletes_tasks = !change.effects.is_empty();
                if change.deletes_tasks && resets_retention(change) {
                    self.reject_implied_deletions(change, &old, &new).await?;
                }
                change.effects.extend(rejected_submits(&old, &new));
                change.effects.extend(self.running_tasks(&old, &new).await?);
                let limit = format!("{name}-rate-limit");
                if new.rate_limit != self.current.queue(name).rate_limit {
                    change.effects.extend(self.blocked_keys(&limit).await?);
                }
            }
            Kind::Limit => change.effects = self.blocked_keys(name).await?,
            Kind::Schedule => change.effects.extend(self.next_tick(name)),
        }
        Ok(())
    }

    /// Only a retention that the file states may delete tasks, because a missing one may be a mistake, or a truncated file.
    async fn reject_implied_deletions(
        &self,
        change: &Change,
        old: &GetQueueResponse,
        new: &QueueSettings,
    ) -> Result<(), CommandError> {
        let mut reset = self.current.queue(&new.queue);
        if new.retention == 0 {
            reset.retention = 0;
        }
        if new.payload_retention == 0 {
            reset.payload_retention = 0;
        }
        let deletions = self.deletions(old, &reset).await?;
        if deletions.is_empty() {
            return Ok(());
        }
        let verb = if change.action == Action::Remove {
            "prune"
        } else {
            "change"
        };
        Err(CommandError::Failed(format!(
            "cannot {verb} {}, because the default retention {}; nothing was done\n\
             hint: name the queue in the file, with the retention that it should have",
            change.id,
            deletions.join(", and ")
        )))
    }

    async fn deletions(
        &self,
        old: &GetQueueResponse,
        new: &QueueSettings,
    ) -> Result<Vec<String>, CommandError> {
        // These retentions include the server's defaults. Unknown defaults are assumed to be the shortest.
        let (archive, payloads) = self
            .defaults
            .as_ref()
            .map_or((1, 0), |all| (all.retention, all.payload_retention));
        let resolve = |new: i64, own: i64, effective: i64, default: i64| match (new, own) {
            (0, 0) => effective,
            (0, _) => default,
            _ => new.max(0),
        };
        let forever_if_zero = |seconds| if seconds == 0 { i64::MAX } else { seconds };
        let own = self.current.queue(&new.queue);
        let retention = resolve(new.retention, own.retention, old.retention, archive);
        let payload_retention = resolve(
            new.payload_retention,
            own.payload_retention,
            old.payload_retention,
            payloads,
        );
        let mut effects = Vec::new();
        for (what, is_dead, before, after) in [
            (
                "",
                false,
                forever_if_zero(old.retention),
                forever_if_zero(retention),
            ),
            (
                "the kept payloads of ",
                false,
                old.payload_retention,
                payload_retention,
            ),
            (
                "",
                true,
                forever_if_zero(own.dead_retention),
                forever_if_zero(new.dead_retention),
            ),
        ] {
            if after >= before {
                continue;
            }
            let filter = TaskFilter {
                queue: new.queue.clone(),
                current_state: if is_dead { DEAD } else { "" }.to_owned(),
                is_archived: Some(!is_dead),
                updated_from: ago(before),
                updated_before: ago(after),
                ..TaskFilter::default()
            };
            let (tasks, has_more) = self.list(filter).await?;
            let kind = if is_dead { "dead" } else { "finished" };
            effects.extend(
                count(tasks.len(), has_more, kind)
                    .map(|tasks| format!("would delete {what}{tasks}")),
            );
        }
        Ok(effects)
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
        let has_lower_limit = is_lower(group_limit, new.max_in_flight_per_group)
            || is_lower(own.time_limit, new.time_limit);
        if running == 0 || !has_lower_limit {
            return Ok(effects);
        }
        let (tasks, has_more) = self.list_running(&new.queue).await?;
        if is_lower(own.time_limit, new.time_limit) {
            let late = tasks
                .iter()
                .filter(|task| task.claim_time < ago(new.time_limit));
            let late = count(late.count(), has_more, "running");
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

    async fn blocked_keys(&self, name: &str) -> Result<Vec<String>, CommandError> {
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
        let Some(new) = self.wanted.limits.get(name) else {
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
        // A new limit counts the running tasks, but not earlier claims.
        if old.is_none() && new.per == 0 {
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
        self.list(filter).await
    }

    /// Returns the matching tasks, and whether there may be more.
    async fn list(&self, filter: TaskFilter) -> Result<(Vec<ListedTask>, bool), CommandError> {
        let mut request = ListTasksRequest {
            filter: Some(filter),
            page_size: PAGE_SIZE,
            ..ListTasksRequest::default()
        };
        let mut tasks = Vec::new();
        for _ in 0..MAX_PAGES {
            let page = self
                .client
                .read(request.clone(), TaskService::list_tasks)
                .await?;
            tasks.extend(page.tasks);
            if page.next_page_token.is_empty() {
                return Ok((tasks, false));
            }
            request.page_token = page.next_page_token;
        }
        Ok((tasks, true))
    }
}

async fn get_queue(
    client: &ClientFlags,
    queue: &str,
    max_groups: i32,
) -> Result<GetQueueResponse, CommandError> {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        max_groups,
        largest_first: true,
        ..GetQueueRequest::default()
    };
    client.read(request, TaskService::get_queue).await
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

fn ago(seconds: i64) -> i64 {
    let length_ns = seconds.saturating_mul(1_000_000_000);
    clock::wall_ns().saturating_sub(length_ns).max(1)
}

fn count(tasks: usize, has_more: bool, kind: &str) -> Option<String> {
    match (tasks, has_more) {
        (0, false) => None,
        (0, true) => Some(format!("an unknown number of {kind} tasks")),
        (1, false) => Some(format!("1 {kind} task")),
        (_, false) => Some(format!("{tasks} {kind} tasks")),
        (_, true) => Some(format!("at least {tasks} {kind} tasks")),
    }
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
            key => format!("{} ({used} of {amount})", escape_name(key)),
        });
    let mut named: Vec<String> = named.collect();
    if keys.len() > MAX_NAMED {
        named.push(format!("and {} more", keys.len() - MAX_NAMED));
    }
    (!keys.is_empty()).then(|| format!("{effect} for {}", named.join(", ")))
}
