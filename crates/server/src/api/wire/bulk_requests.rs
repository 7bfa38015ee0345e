//! The checks that keep a bulk operation from selecting more tasks than its caller meant.

use prost_reflect::{DynamicMessage, ReflectMessage};
use serde_json::Value;
use tonic::Status;

use super::json::DESCRIPTOR_POOL;
use super::reason::Reason;
use crate::proto::v1alpha1::TaskFilter;
use crate::store::rows::Statuses;

/// The conditions that mean nothing if they are empty, in both of their JSON spellings.
const EMPTY_MEANS_ANY: [&str; 11] = [
    "uuids",
    "statuses",
    "queue",
    "currentState",
    "current_state",
    "stage",
    "worker",
    "run",
    "uniqueKey",
    "unique_key",
    "metadata",
];
/// The conditions that a value of 0 removes.
const ZERO_MEANS_ANY: [&str; 5] = [
    "attempt",
    "submittedBefore",
    "submitted_before",
    "updatedBefore",
    "updated_before",
];

fn is_bulk(method: &str) -> bool {
    matches!(method, "CancelTasks" | "RequeueTasks" | "UpdateTasks")
}

/// Whether a filter narrows the live tasks by more than their queue. A condition that ordinary waiting tasks all meet, such
/// as a false flag, doesn't count: programs set those regardless of their selection.
pub fn has_condition(filter: &TaskFilter) -> bool {
    let statuses = filter.statuses.iter();
    let statuses = statuses.fold(0, |all, name| {
        all | Statuses::parse(name).map_or(0, |it| it.0)
    });
    let has_all_statuses = statuses & Statuses::LIVE.0 == Statuses::LIVE.0;
    let conditions = TaskFilter {
        queue: String::new(),
        is_archived: None,
        or_archived: false,
        is_in_flight: filter.is_in_flight.filter(|is_set| *is_set),
        is_delayed: filter.is_delayed.filter(|is_set| *is_set),
        last_error: filter.last_error.clone().filter(|it| !it.is_empty()),
        statuses: Vec::new(),
        ..filter.clone()
    };
    conditions != TaskFilter::default() || !(filter.statuses.is_empty() || has_all_statuses)
}

/// Rejects a bulk request with an unknown field, which may be a newer client's condition.
pub(crate) fn check_protobuf(method: &str, request: &[u8]) -> Result<(), Status> {
    if !is_bulk(method) {
        return Ok(());
    }
    let kind = DESCRIPTOR_POOL.get_message_by_name(&format!("corndogs.v1alpha1.{method}Request"));
    // The call's own decoder reports a malformed request.
    let request = kind.and_then(|kind| DynamicMessage::decode(kind, request).ok());
    match request.as_ref().and_then(find_unknown_field) {
        None => Ok(()),
        Some(field) => Err(
            Reason::UnknownField.attach(Status::invalid_argument(format!(
                "{field} is unknown to this server; upgrade the server, or omit the field"
            ))),
        ),
    }
}

fn find_unknown_field(message: &DynamicMessage) -> Option<String> {
    if let Some(field) = message.unknown_fields().next() {
        let kind = message.descriptor();
        return Some(format!("field {} of {}", field.number(), kind.name()));
    }
    let mut values = message.fields();
    values.find_map(|(_, value)| find_unknown_field(value.as_message()?))
}

/// Rejects a bulk request with an empty condition. Only JSON distinguishes that from an omitted one.
pub(crate) fn check_json(method: &str, request: &[u8]) -> Result<(), Status> {
    if !is_bulk(method) {
        return Ok(());
    }
    let request: Value = serde_json::from_slice(request).unwrap_or_default();
    let is_empty = |name: &&str| match request.pointer(&format!("/target/filter/{name}")) {
        Some(Value::Array(list)) => list.is_empty(),
        Some(Value::Object(entries)) => entries.is_empty(),
        Some(Value::String(text)) => {
            text.is_empty() || text == "0" && ZERO_MEANS_ANY.contains(name)
        }
        Some(Value::Number(number)) => number.as_i64() == Some(0),
        value => value.is_some_and(Value::is_null),
    };
    let mut names = EMPTY_MEANS_ANY.into_iter().chain(ZERO_MEANS_ANY);
    match names.find(is_empty) {
        None => Ok(()),
        Some(name) => Err(Status::invalid_argument(format!(
            "target.filter.{name}: is empty, which would select more tasks; skip the call, or omit the field and set target.everything if no other condition is left"
        ))),
    }
}
