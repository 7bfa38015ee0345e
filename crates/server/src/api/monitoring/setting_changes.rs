//! Wraps the calls that change queues, limits and schedules, and adds the previous values and the affected queues to
//! their audit records. Annotations show both.

use serde_json::{Value, json};
use tonic::Status;

use crate::api::queues::{limit_changes, limit_usage, schedules, settings};
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::*;
use crate::queue::schedule;
use crate::store::rows::group_key;
use crate::store::{StoreError, View, limit_capacity};

/// A larger previous value is omitted, since the audit trail is kept in memory.
const MAX_VALUE_BYTES: usize = 300;
/// A change that affects more queues is treated as affecting all.
const MAX_QUEUES: usize = 20;

type Changed<T> = Result<(T, i64), Status>;
/// The settings before a change, and the queues that it affects; none means all.
type Before = (Value, Vec<String>);

pub async fn set_queue(
    backend: &Backend,
    request: SetQueueRequest,
    mut context: CommandContext,
) -> Changed<SetQueueResponse> {
    record(backend, &mut context, |view| {
        let old = settings::current_settings(view, &request.queue);
        let mut previous = changed_fields(json!(old), &json!(request));
        if let Some(new) = &request.stage {
            previous["stage"] = previous_of_stage(old, new);
        }
        Ok((previous, Vec::new()))
    })
    .await?;
    let queue = request.queue.clone();
    let read = |view: &dyn View| settings::current_settings(view, &queue);
    count_if_changed(backend, read, settings::set(backend, request, context)).await
}

/// The settings of a stage that a request changes.
fn previous_of_stage(queue: QueueSettings, new: &SetStage) -> Value {
    let old = queue.stages.into_iter().find(|it| it.stage == new.stage);
    let mut old = old.unwrap_or_default();
    old.stage.clone_from(&new.stage);
    if !new.clear {
        return changed_fields(json!(old), &json!(new));
    }
    let defaults = json!(StageSettings::default());
    let mut old = json!(old);
    if let Some(fields) = old.as_object_mut() {
        fields.retain(|field, value| field != "stage" && *value != defaults[field]);
    }
    old
}

pub async fn set_limit(
    backend: &Backend,
    request: SetLimitRequest,
    mut context: CommandContext,
) -> Changed<GetLimitsResponse> {
    let new = request.limit.clone().unwrap_or_default();
    let name = new.name.clone();
    record(backend, &mut context, |view| {
        let Some(old) = find_limit(view, &new.name) else {
            return Ok((Value::Null, new.queues));
        };
        let mut given = json!(new);
        if new.per == 0 {
            given["per"].take();
        }
        let previous = if request.remove {
            json!(old)
        } else {
            changed_fields(json!(old), &given)
        };
        let queues = if old.queues.is_empty() {
            Vec::new()
        } else {
            [old.queues, new.queues].concat()
        };
        Ok((previous, queues))
    })
    .await?;
    let read = |view: &dyn View| find_limit(view, &name);
    count_if_changed(backend, read, limit_changes::set(backend, request, context)).await
}

pub async fn pause_limit(
    backend: &Backend,
    request: PauseLimitRequest,
    mut context: CommandContext,
) -> Changed<GetLimitsResponse> {
    record(backend, &mut context, |view| {
        Ok((
            Value::Null,
            find_limit(view, &request.name).unwrap_or_default().queues,
        ))
    })
    .await?;
    let (name, key) = (request.name.clone(), group_key::from_text(&request.key));
    let read = |view: &dyn View| {
        let limit = view.controls().limits().get(&name)?;
        let state = limit_capacity::load_key_state(view, limit, &key).ok()?;
        let of_key = limit_capacity::pause_of_key(limit, &state).cloned();
        Some((limit.kept.pause.clone(), limit.kept.resumed, of_key))
    };
    count_if_changed(
        backend,
        read,
        limit_changes::pause(backend, request, context),
    )
    .await
}

/// Makes a change, which counts as none if `read` returns the same afterwards. It then adds no annotation.
async fn count_if_changed<T, S: PartialEq>(
    backend: &Backend,
    read: impl Fn(&dyn View) -> S,
    change: impl Future<Output = Changed<T>>,
) -> Changed<T> {
    let read = || backend.node.read_local(|view| Ok(read(view))).ok();
    let before = read();
    let (response, count) = change.await?;
    Ok((
        response,
        if before.is_some() && before == read() {
            0
        } else {
            count
        },
    ))
}

pub async fn put_schedule(
    backend: &Backend,
    request: PutScheduleRequest,
    mut context: CommandContext,
) -> Changed<PutScheduleResponse> {
    record(backend, &mut context, |view| {
        let (previous, mut queues) = find_schedule(view, &request.name)?;
        let queue = request
            .task
            .as_ref()
            .map(|task| &task.queue)
            .filter(|queue| !queue.is_empty());
        queues.push(queue.unwrap_or(&backend.permits.default_queue).clone());
        Ok((previous, queues))
    })
    .await?;
    schedules::put(backend, request, context).await
}

pub async fn delete_schedule(
    backend: &Backend,
    request: DeleteScheduleRequest,
    mut context: CommandContext,
) -> Changed<DeleteScheduleResponse> {
    record(backend, &mut context, |view| {
        find_schedule(view, &request.name)
    })
    .await?;
    schedules::delete(backend, request, context).await
}

/// Adds to the record that the command carries.
async fn record(
    backend: &Backend,
    context: &mut CommandContext,
    read: impl FnOnce(&dyn View) -> Result<Before, StoreError>,
) -> Result<(), Status> {
    let Some(record) = &mut context.audit else {
        return Ok(());
    };
    let (mut previous, mut queues) = backend.node.read(read).await.map_err(to_status)?;
    if let Some(fields) = previous.as_object_mut().filter(|fields| !fields.is_empty()) {
        fields.retain(|_, value| value.to_string().len() <= MAX_VALUE_BYTES);
        record.previous = previous.to_string();
    }
    queues.sort_unstable();
    queues.dedup();
    if queues.len() <= MAX_QUEUES {
        record.queues = queues;
    }
    Ok(())
}

/// The parts of `old` for which a request specifies another value.
fn changed_fields(mut old: Value, request: &Value) -> Value {
    if let Some(fields) = old.as_object_mut() {
        fields.retain(|field, value| match &request[field] {
            new if [Value::Null, json!(""), json!([]), json!({})].contains(new)
                || *new == *value =>
            {
                false
            }
            new => {
                *value = changed_fields(value.take(), new);
                true
            }
        });
    }
    old
}

fn find_limit(view: &dyn View, name: &str) -> Option<Limit> {
    let limit = view.controls().limits().get(name).cloned();
    limit_usage::limits_response(limit.as_slice()).limits.pop()
}

fn find_schedule(view: &dyn View, name: &str) -> Result<Before, StoreError> {
    let Some(old) = schedule::find(view, name)? else {
        return Ok(Before::default());
    };
    let task = old.task.unwrap_or_default();
    let previous = json!({
        "cron": old.cron,
        "time_zone": if old.time_zone.is_empty() { "UTC" } else { &old.time_zone },
        "paused": old.is_paused,
        "queue": task.queue,
        "payload_bytes": task.payload.len(),
    });
    Ok((previous, vec![task.queue]))
}
