//! Cancellation notices: Celery keeps results and workflows of its own, which must learn that a task will never run.
//!
//! A notice is an entry of a record in the namespace of the task's queue. It has the task's uuid as its name and the payload
//! as its value. The worker that has handled it deletes it.

use bytes::Bytes;

use crate::proto::durable::{RecordWrite, WriteRecords};
use crate::store::rows::Task;

/// Only workers can write the records whose keys begin with this.
pub const KEY: &str = "corndogs.canceled";
const TTL_S: u32 = 7 * 86_400;

/// Whether canceling a task needs a notice. Celery already knows that a dead task has failed.
pub fn is_needed(task: &Task) -> bool {
    task.extras.celery_id().is_some() && !task.is_dead()
}

/// The notice of a task with this payload.
pub fn of(task: &Task, payload: Bytes) -> WriteRecords {
    let write = RecordWrite {
        key: KEY.to_owned(),
        entry: task.uuid.to_string(),
        value: payload,
        ttl_s: TTL_S,
        ..RecordWrite::default()
    };
    WriteRecords {
        namespace: task.queue.to_string(),
        writes: vec![write],
    }
}
