//! The operator's view of a Celery task: the arguments in its message, and the result in its backend.

pub mod control;
#[cfg(test)]
mod fuzz;
pub(super) mod message;

use bytes::Bytes;
use tonic::Status;
use uuid::Uuid;

use self::message::{Message, Object, field};
use super::json_text::unescape;
use crate::api::convert::{responses, validate};
use crate::api::request::authorization::WaitingCaller;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::FrameworkDetails;
use crate::queue::{TaskRow, records};
use crate::store::{StoreError, View};

/// The first `max_bytes` of the arguments, if the payload is a Celery message.
pub fn describe_arguments(payload: &[u8], max_bytes: usize) -> Option<FrameworkDetails> {
    let mut details = FrameworkDetails::default();
    match Message::parse(payload)?.arguments() {
        Ok([args, kwargs]) => {
            let json = unescape(&format!(r#"{{"args": {args}, "kwargs": {kwargs}}}"#));
            json[..json.floor_char_boundary(max_bytes)].clone_into(&mut details.arguments);
        }
        Err(why) => why.clone_into(&mut details.arguments_missing),
    }
    Some(details)
}

/// Adds a task's result to its arguments. A task with a plain payload and no id is recognized only by that result.
pub fn add_result(
    view: &dyn View,
    row: &TaskRow,
    caller: &WaitingCaller,
    arguments: Option<FrameworkDetails>,
) -> Result<Option<FrameworkDetails>, StoreError> {
    let record = find_result(view, row, caller)?;
    if arguments.is_none() && record.is_none() && row.extras.celery_id().is_none() {
        return Ok(None);
    }
    let mut details = arguments.unwrap_or_default();
    let decode = |record: Bytes| {
        let meta: Object = serde_json::from_slice(&record).ok()?;
        Some((field(&meta, "status")?, unescape(meta.get("result")?.get())))
    };
    match record.map(decode) {
        Some(Some(found)) => (details.result_status, details.result) = found,
        _ if &*row.current_state != "completed" => {}
        Some(None) => {
            details.result_missing +=
                "the stored result is not plain JSON; read it with Celery's AsyncResult"
        }
        None if namespaces(&row.queue).all(|name| caller.can_see(&name)) => {
            details.result_missing +=
                "Celery uses another result backend, or the result was ignored or has expired";
        }
        None => {
            details.result_missing +=
                "no result is in a celery.results namespace that the caller is authorized to read"
        }
    }
    Ok(Some(details))
}

/// Any dot in a queue's name may end the application's prefix.
fn namespaces(queue: &str) -> impl Iterator<Item = String> {
    let ends = queue.rmatch_indices('.').map(|(at, _)| at + 1).chain([0]);
    ends.map(|end| format!("{}celery.results", &queue[..end]))
}

fn find_result(
    view: &dyn View,
    row: &TaskRow,
    caller: &WaitingCaller,
) -> Result<Option<Bytes>, StoreError> {
    let key = match (row.extras.celery_id(), row.extras.function()) {
        (Some(id), _) => format!("celery-task-meta-{id}"),
        (None, Some(_)) => format!("celery-task-meta-{}", row.uuid),
        (None, None) => return Ok(None),
    };
    for namespace in namespaces(&row.queue).filter(|name| caller.can_see(name)) {
        if let Some(record) = records::get(view, &records::row_key(&namespace, &key))? {
            return Ok(Some(record.value));
        }
    }
    Ok(None)
}

/// The payload that an update stores. New arguments go inside a task's message, so that its chain and chord survive.
pub async fn updated_payload(backend: &Backend, uuid: Uuid, given: Bytes) -> Result<Bytes, Status> {
    let task = backend
        .node
        .read(|view| view.live(uuid))
        .await
        .map_err(to_status)?;
    let is_held = task.as_ref().is_some_and(|task| task.is_in_flight());
    // A damaged payload must remain replaceable.
    let stored = task.and_then(|task| responses::payload_of(&task).ok());
    let message = stored.and_then(|stored| Message::parse(&stored));
    let Some(message) = message.filter(|_| Message::parse(&given).is_none()) else {
        return Ok(given);
    };
    if is_held {
        return Err(Status::failed_precondition(
            "a Celery worker holds this task, and would keep its old arguments even for a retry; pause the queue, and edit the task once it waits",
        ));
    }
    let reject = |why| {
        validate::invalid(
            "payload",
            format!("{why}; a complete Celery message can replace this one"),
        )
    };
    let payload = Bytes::from(message.with_arguments(&given).or_else(reject)?);
    validate::payload("payload", &payload, backend.translator.max_payload_bytes)?;
    Ok(payload)
}
