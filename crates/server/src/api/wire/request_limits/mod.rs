//! Limits on the number of entries in a request's repeated fields and maps. Entries are counted while the request is
//! read, before it is decoded, because a message of a few megabytes can contain millions of entries that take seconds
//! and gigabytes to decode.
//!
//! Each message also has a limit on its total number of fields: twice as many as its type can hold. Fields unknown to
//! this version count too.

mod json;
pub mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use super::json::DESCRIPTOR_POOL;
use super::status::{InvalidField, WHOLE_REQUEST};
use crate::api::wire::entry_counts::{
    MAX_BATCH_TASKS, MAX_COSTS, MAX_DEPENDENCIES, MAX_FURTHER_TASKS, MAX_KEYS,
    MAX_METADATA_ENTRIES, MAX_QUEUES, MAX_SEARCH_TERMS,
};
use crate::proto::SCALER_DESCRIPTORS;
use crate::store::controls::MAX_WEIGHTS;
use crate::store::keyed_limits::{MAX_OVERRIDES, MAX_TIERS};

/// After a disconnect, a worker lists all tasks that it holds, and resends all operations that got no response.
const MAX_WORKER_ENTRIES: usize = 100_000;
/// For fields whose surplus entries are dropped with a warning.
const MAX_LENIENT_ENTRIES: usize = 1000;
const MAX_FOUND_IDS: usize = 100;
const MAX_ARGUMENTS: usize = 16;
const MAX_NAMESPACES: usize = 8;
/// Far more than a KEDA trigger has.
const MAX_TRIGGER_ENTRIES: usize = 1000;

/// The maximum number of entries for each repeated field and map in a request.
const ENTRY_LIMITS: [(&str, usize); 43] = [
    ("FindTasksRequest.ids", MAX_FOUND_IDS),
    ("FinishAttemptRequest.tasks", MAX_FURTHER_TASKS),
    ("FinishAttemptRequest.records", MAX_NAMESPACES),
    ("BeginStepRequest.caught", MAX_BATCH_TASKS),
    ("ReadSignals.names", MAX_BATCH_TASKS),
    ("SuspendTaskRequest.caught", MAX_BATCH_TASKS),
    ("SuspendTaskRequest.used", MAX_COSTS),
    ("SuspendTaskRequest.waits", MAX_BATCH_TASKS),
    ("WriteRecordsRequest.writes", MAX_BATCH_TASKS),
    ("WriteTaskLogsRequest.writes", MAX_BATCH_TASKS),
    ("ReadRecordsRequest.queries", MAX_BATCH_TASKS),
    ("SubmitTasksRequest.tasks", MAX_BATCH_TASKS),
    ("SubmitEachRequest.submits", MAX_BATCH_TASKS),
    ("CompleteTasksRequest.tasks", MAX_BATCH_TASKS),
    ("CompleteTaskRequest.further_tasks", MAX_FURTHER_TASKS),
    ("SubmitTaskRequest.metadata", MAX_METADATA_ENTRIES),
    ("SubmitTaskRequest.after", MAX_DEPENDENCIES),
    ("SubmitTaskRequest.before", MAX_DEPENDENCIES),
    ("GetNextTaskRequest.queues", MAX_QUEUES),
    ("GetNextTaskRequest.queue_weights", MAX_QUEUES + 1),
    ("ListTasksRequest.arguments", MAX_ARGUMENTS),
    ("ListTasksRequest.search", MAX_SEARCH_TERMS),
    ("ListCausesRequest.arguments", MAX_ARGUMENTS),
    ("TaskFilter.metadata", MAX_METADATA_ENTRIES),
    ("TaskFilter.statuses", MAX_METADATA_ENTRIES),
    ("TaskFilter.uuids", MAX_BATCH_TASKS),
    ("SubmitTaskRequest.costs", MAX_COSTS),
    ("CompleteTaskRequest.used", MAX_COSTS),
    ("UpdateTaskRequest.used", MAX_COSTS),
    ("FailTaskRequest.used", MAX_LENIENT_ENTRIES),
    ("FailTaskRequest.pause_limits", MAX_LENIENT_ENTRIES),
    ("ReleaseTaskRequest.used", MAX_LENIENT_ENTRIES),
    ("SetQueueRequest.weights", MAX_WEIGHTS),
    ("SetQueueRequest.order_by", MAX_KEYS),
    ("Limit.queues", MAX_QUEUES),
    ("Limit.by", MAX_KEYS),
    ("Limit.amounts", MAX_OVERRIDES),
    ("Limit.tiers", MAX_TIERS),
    ("Limit.unlimited_keys", MAX_OVERRIDES),
    ("Limit.unlimited_tiers", MAX_TIERS),
    ("WorkRequest.acts", MAX_WORKER_ENTRIES),
    ("WorkHello.held", MAX_WORKER_ENTRIES),
    ("ScaledObjectRef.scalerMetadata", MAX_TRIGGER_ENTRIES),
];

/// The number of fields that each entry of this field counts as. Each entry takes hundreds of bytes once decoded, and
/// every completion in a request can have many.
const WEIGHTED_FIELD: (&str, usize) = ("CompleteTaskRequest.further_tasks", 10);
/// The number of fields that a message may have beyond those of its type.
const SPARE_FIELDS: usize = 1000;
/// The maximum number of fields in any message.
const MAX_FIELDS: usize = 1 << 20;
/// The maximum number of repeated fields and maps in a message type.
const MAX_REPEATED_FIELDS: usize = 6;

/// A field of a message type.
struct MessageField {
    number: u64,
    name: String,
    json_name: String,
    /// The index of the field's counter, and its maximum number of entries; `None` for a singular field.
    limit: Option<(usize, usize)>,
    /// The number of fields that each entry counts as.
    weight: usize,
    is_map: bool,
    /// The index of the field's message type.
    inner: Option<usize>,
}

/// The type and field limit of a call's request.
#[derive(Clone, Copy)]
struct RequestSchema {
    /// `None` for an unknown call, in which case only the fields are counted.
    message: Option<usize>,
    most_fields: usize,
}

/// The request limits of all calls.
#[derive(Default)]
pub struct RequestLimits {
    messages: Vec<Vec<MessageField>>,
    by_name: BTreeMap<String, usize>,
    by_path: BTreeMap<String, RequestSchema>,
}

impl RequestLimits {
    /// Builds the limits from the request types of all public services.
    pub fn new() -> Arc<Self> {
        let mut limits = Self::default();
        // The descriptors are generated by the build, so they are valid.
        let scaler = DescriptorPool::decode(SCALER_DESCRIPTORS).unwrap_or_default();
        for pool in [&*DESCRIPTOR_POOL, &scaler] {
            for service in pool.services() {
                for method in service.methods() {
                    let message = limits.add_message_type(&method.input());
                    let fields = limits.field_capacity(message).saturating_mul(2);
                    let request = RequestSchema {
                        message: Some(message),
                        most_fields: fields.saturating_add(SPARE_FIELDS).min(MAX_FIELDS),
                    };
                    let path = format!("/{}/{}", service.full_name(), method.name());
                    limits.by_path.insert(path, request);
                }
            }
        }
        Arc::new(limits)
    }

    /// Adds a message type and all types nested in it. No type is recursive.
    fn add_message_type(&mut self, message: &MessageDescriptor) -> usize {
        if let Some(known) = self.by_name.get(message.full_name()) {
            return *known;
        }
        let mut places = 0..;
        let fields: Vec<MessageField> = message
            .fields()
            .map(|field| MessageField {
                number: field.number().into(),
                name: field.name().to_owned(),
                json_name: field.json_name().to_owned(),
                limit: entry_limit(&field).and_then(|most| Some((places.next()?, most))),
                weight: match qualified_name(&field) == WEIGHTED_FIELD.0 {
                    true => WEIGHTED_FIELD.1,
                    false => 1,
                },
                is_map: field.is_map(),
                inner: match field.kind() {
                    Kind::Message(inner) => Some(self.add_message_type(&inner)),
                    _ => None,
                },
            })
            .collect();
        self.messages.push(fields);
        let at = self.messages.len() - 1;
        self.by_name.insert(message.full_name().to_owned(), at);
        at
    }

    /// The maximum number of fields in a message of this type, including nested messages.
    fn field_capacity(&self, message: usize) -> usize {
        let fields = self.messages.get(message).into_iter().flatten();
        let rooms = fields.map(|field| {
            let inner = field.inner.map_or(0, |inner| self.field_capacity(inner));
            let entries = field.limit.map_or(1, |(_, most)| most);
            entries.saturating_mul(inner.saturating_add(1))
        });
        rooms.fold(0, usize::saturating_add)
    }

    fn schema_for(&self, path: &str) -> RequestSchema {
        self.by_path.get(path).copied().unwrap_or(RequestSchema {
            message: None,
            most_fields: SPARE_FIELDS,
        })
    }
}

/// The maximum number of entries of a repeated field or map; `None` for other fields.
fn entry_limit(field: &FieldDescriptor) -> Option<usize> {
    if !field.is_list() && !field.is_map() {
        return None;
    }
    let name = qualified_name(field);
    let known = ENTRY_LIMITS.iter().find(|(limited, _)| *limited == name);
    // A test ensures that every such field has an explicit limit.
    Some(known.map_or(MAX_BATCH_TASKS, |(_, most)| *most))
}

/// A field's name, as in [`ENTRY_LIMITS`].
fn qualified_name(field: &FieldDescriptor) -> String {
    format!("{}.{}", field.parent_message().name(), field.name())
}

fn too_many_entries(field: String, most: usize) -> InvalidField {
    InvalidField {
        field,
        limit: format!("at most {most} entries, got more"),
    }
}

fn too_many_fields(most: usize) -> InvalidField {
    InvalidField {
        field: WHOLE_REQUEST.to_owned(),
        limit: format!("at most {most} fields in total, got more"),
    }
}
