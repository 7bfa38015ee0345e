//! The calls that change an object from one state to another. None of them ends an operator's pause.

use std::collections::BTreeMap;
use std::mem::discriminant;

use corndogs_console::CommandError;
use corndogs_protocol::queue_settings::{OFF, SCALARS};
use corndogs_server::api::queues::list_unlimited;
use futures::{StreamExt, TryStreamExt, stream};

use super::keys::time_zone;
use super::objects::{CONCURRENT_CALLS, Id, Kind, Settings};
use crate::cli::commands::limit::{check_stage_settings, check_stage_support};
use crate::cli::commands::queue::{clear_stage_request, find_stage, stage_request};
use crate::cli::commands::schedule::fetch_schedule;
use crate::cli::connection::client::{MutationFlags, ScheduleService, TaskService};
use crate::proto::v1alpha1::{
    DeleteScheduleRequest, Limit, PutScheduleRequest, QueueSettings, Schedule, SetLimitRequest,
    SetQueueRequest, SetStage, StageSettings,
};
use crate::queue::schedule_source::FILE;
use crate::store::controls::MAX_WEIGHTS;
use crate::store::keyed_limits::{MAX_OVERRIDES, MAX_TIERS};

#[derive(Clone)]
pub enum Write {
    Queue(Box<SetQueueRequest>),
    Limit(Box<SetLimitRequest>),
    Schedule(Box<PutScheduleRequest>),
    DeleteSchedule(String),
}

impl Write {
    pub fn limit(limit: Limit, remove: bool) -> Self {
        let limit = Some(list_unlimited(limit));
        Self::Limit(Box::new(SetLimitRequest { limit, remove }))
    }

    /// The writes that change an object from `old` to `new`.
    pub fn between(old: &Settings, new: &Settings, Id { kind, name }: &Id) -> Vec<Self> {
        match kind {
            Kind::Queue => change_queue(&old.queue(name), new.queue(name)),
            Kind::Limit => {
                let old = old.limits.get(name).cloned().unwrap_or_default();
                match new.limits.get(name) {
                    Some(new) => change_limit(&old, new),
                    None => vec![Self::limit(named_limit(name), true)],
                }
            }
            Kind::Schedule => vec![match new.schedules.get(name) {
                Some(new) => Self::Schedule(Box::new(to_request(new.clone()))),
                None => Self::DeleteSchedule(name.clone()),
            }],
        }
    }

    async fn send(self, client: &MutationFlags) -> Result<(), CommandError> {
        match self {
            Self::Queue(set) => {
                if set.stage.is_some() {
                    check_stage_settings(&client.client, &set.queue).await?;
                }
                client.mutate(*set, TaskService::set_queue).await.map(drop)
            }
            Self::Limit(set) => {
                if let Some(limit) = &set.limit {
                    check_stage_support(&client.client, limit).await?;
                }
                client.mutate(*set, TaskService::set_limit).await.map(drop)
            }
            Self::Schedule(schedule) => put_schedule(client, *schedule).await,
            Self::DeleteSchedule(name) => {
                let request = DeleteScheduleRequest { name };
                let call = client.mutate(request, ScheduleService::delete_schedule);
                call.await.map(drop)
            }
        }
    }
}

/// Sends the writes in order. Neighbors that don't depend on each other are sent concurrently, so that they share commits.
pub async fn send_all(client: &MutationFlags, writes: &[(Id, Write)]) -> Result<(), CommandError> {
    let send = async |(id, write): &(Id, Write)| {
        let sent = write.clone().send(client).await;
        sent.map_err(|(CommandError::Failed(why) | CommandError::Usage(why))| {
            CommandError::Failed(format!(
                "{id}: {why}\nhint: the file may be partly applied; run the command again to continue"
            ))
        })
    };
    let are_independent = |(id, write): &(Id, Write), (next_id, next): &(Id, Write)| {
        id.kind != Kind::Limit && id != next_id && discriminant(write) == discriminant(next)
    };
    for group in writes.chunk_by(are_independent) {
        let calls = stream::iter(group).map(send);
        calls.buffered(CONCURRENT_CALLS).try_collect::<()>().await?;
    }
    Ok(())
}

/// Sends only the settings that differ.
fn change_queue(old: &QueueSettings, new: QueueSettings) -> Vec<Write> {
    let named = SetQueueRequest {
        queue: new.queue.clone(),
        ..SetQueueRequest::default()
    };
    let (mut request, stages) = (named.clone(), change_stages(old, &new));
    for scalar in SCALARS {
        let value = scalar.response.get(&new);
        let differs = value != scalar.response.get(old);
        scalar
            .request
            .set(&mut request, differs.then(|| scalar.to_requested(value)));
    }
    // A rate limit replaces `max_claims_per_s`.
    if request.max_claims_per_s.take().is_some() || new.rate_limit != old.rate_limit {
        request.rate_limit = Some(new.rate_limit.unwrap_or_default());
    }
    if new.default_retry_backoff != old.default_retry_backoff {
        request.default_retry_backoff = Some(new.default_retry_backoff.unwrap_or_default());
    }
    if new.order_by != old.order_by {
        request.order_by = new.order_by;
        if request.order_by.is_empty() {
            request.order_by.push(String::new());
        }
    }
    request.group_by = Some(new.group_by).filter(|key| *key != old.group_by);
    let weights;
    (weights, request.weights) = change_entries(&old.weights, &new.weights, 0, MAX_WEIGHTS);
    let first = SetQueueRequest {
        weights,
        ..named.clone()
    };
    let requests = [first, request].into_iter().filter(|one| *one != named);
    let requests = requests.chain(stages);
    requests.map(|one| Write::Queue(Box::new(one))).collect()
}

/// One request for each stage that differs.
fn change_stages(old: &QueueSettings, new: &QueueSettings) -> Vec<SetQueueRequest> {
    let (mut requests, defaults) = (Vec::new(), StageSettings::default());
    for stage in &new.stages {
        let before = find_stage(old, &stage.stage).unwrap_or(&defaults);
        if before != stage {
            requests.push(stage_request(&new.queue, change_stage(before, stage)));
        }
    }
    let removed = old.stages.iter();
    let removed = removed.filter(|stage| find_stage(new, &stage.stage).is_none());
    requests.extend(removed.map(|stage| clear_stage_request(&new.queue, &stage.stage)));
    requests
}

/// Sends only the settings that differ, because clearing the stage would discard the usage and pauses of its limits.
fn change_stage(old: &StageSettings, new: &StageSettings) -> SetStage {
    let duration = |old: i64, new: i64| (old != new).then_some(new);
    let limit = |old: i64, new: i64| (old != new).then_some(if new == 0 { OFF } else { new });
    let has_new_target = new.max_wait != 0 && new.after_max_wait != old.after_max_wait;
    SetStage {
        stage: new.stage.clone(),
        max_attempts: limit(old.max_attempts, new.max_attempts),
        retry_backoff: (new.retry_backoff != old.retry_backoff)
            .then(|| new.retry_backoff.unwrap_or_default()),
        claim_timeout: duration(old.claim_timeout, new.claim_timeout),
        time_limit: duration(old.time_limit, new.time_limit),
        max_in_flight: limit(old.max_in_flight, new.max_in_flight),
        rate_limit: (new.rate_limit != old.rate_limit).then(|| new.rate_limit.unwrap_or_default()),
        acceptable_wait: duration(old.acceptable_wait, new.acceptable_wait),
        max_wait: limit(old.max_wait, new.max_wait),
        after_max_wait: has_new_target.then(|| new.after_max_wait.clone()),
        releases_key: (new.releases_key != old.releases_key).then_some(new.releases_key),
        clear: false,
    }
}

fn change_limit(old: &Limit, new: &Limit) -> Vec<Write> {
    let mut request = Limit {
        amount: new
            .amount
            .filter(|amount| *amount > 0)
            .or((old.amount() > 0).then_some(OFF)),
        smooth: (new.smooth() != old.smooth()).then_some(new.smooth()),
        count_from_end: (new.count_from_end() != old.count_from_end())
            .then_some(new.count_from_end()),
        ..new.clone()
    };
    let mut first = Limit {
        queues: old.queues.clone(),
        ..named_limit(&new.name)
    };
    (first.amounts, request.amounts) =
        change_entries(&old.amounts, &new.amounts, -1, MAX_OVERRIDES);
    (first.tiers, request.tiers) = change_entries(&old.tiers, &new.tiers, -1, MAX_TIERS);
    let first = Some(first).filter(|first| first.amounts.len() + first.tiers.len() > 0);
    let requests = first.into_iter().chain([request]);
    requests.map(|one| Write::limit(one, false)).collect()
}

fn named_limit(name: &str) -> Limit {
    Limit {
        name: name.to_owned(),
        ..Limit::default()
    }
}

type Entries = BTreeMap<String, i64>;

/// The entries of two requests that change `old` to `new`. The first is empty, unless the removals don't fit into the second.
fn change_entries(old: &Entries, new: &Entries, removed: i64, max: usize) -> (Entries, Entries) {
    let removals = old.keys().filter(|key| !new.contains_key(*key));
    let mut removals: Entries = removals.map(|key| (key.clone(), removed)).collect();
    let mut changes = new.clone();
    changes.retain(|key, value| old.get(key) != Some(value));
    if removals.len() + changes.len() <= max {
        changes.append(&mut removals);
    }
    (removals, changes)
}

async fn put_schedule(
    client: &MutationFlags,
    mut new: PutScheduleRequest,
) -> Result<(), CommandError> {
    if let Some(old) = fetch_schedule(&client.client, &new.name, 0).await?.schedule {
        if time_zone(&old.time_zone) == time_zone(&new.time_zone) {
            new.time_zone.clone_from(&old.time_zone);
        }
        // An operator may have paused it since the plan was made.
        new.keep_pause |= !old.is_paused_by_file;
    }
    let call = client.mutate(new, ScheduleService::put_schedule);
    call.await.map(drop)
}

pub fn to_request(schedule: Schedule) -> PutScheduleRequest {
    PutScheduleRequest {
        name: schedule.name,
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        paused: schedule.paused,
        missed: schedule.missed,
        task: schedule.task,
        keep_pause: true,
        declared_by: FILE.to_owned(),
    }
}
