//! Encodes a task in a stored idempotency response. The history is omitted, since responses never include it.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::{HashedBytes, Task};

/// Writes the task.
///
/// # Errors
/// Those of the serializer.
pub fn serialize<S: Serializer>(task: &Arc<Task>, serializer: S) -> Result<S::Ok, S::Error> {
    (task.uuid, &**task, &task.payload).serialize(serializer)
}

/// Reads the task.
///
/// # Errors
/// Those of the deserializer.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<Task>, D::Error> {
    let (uuid, fields, payload) = <(Uuid, Task, HashedBytes)>::deserialize(deserializer)?;
    Ok(Arc::new(Task {
        uuid,
        payload,
        ..fields
    }))
}
