//! Cancellation notices: a framework keeps results and workflows of its own, which must learn that a task will never run.
//!
//! A notice is an entry of a record in the namespace of the task's queue. It has the task's uuid as its name and the payload
//! as its value. The worker that has handled it deletes it.

use tonic::Status;
use uuid::Uuid;

use super::id_lookup::celery_id;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::to_status;
use crate::proto::durable::{Cancel, Effects, RecordWrite, WriteRecords, command::Kind};
use crate::store::View;
use crate::store::rows::Task;
use crate::version;

/// Only workers can write the records whose keys begin with this.
pub const KEY: &str = "corndogs.canceled";
const TTL_S: u32 = 7 * 86_400;

/// Adds the notice to a cancellation, unless the task's own worker cancels it. A lack of space drops only the notice.
pub(super) async fn attach(
    backend: &Backend,
    cancel: Cancel,
    context: &CommandContext,
) -> Result<Kind, Status> {
    let node = &backend.node;
    let uuid = cancel
        .target
        .as_ref()
        .filter(|target| target.attempt == 0 || !context.operator.is_empty())
        .and_then(|target| Uuid::from_slice(&target.uuid).ok());
    let Some(uuid) = uuid.filter(|_| node.has(version::ATTEMPT_EFFECTS)) else {
        return Ok(Kind::Cancel(cancel));
    };
    let find = |view: &dyn View| view.live(uuid);
    let task = match node.read_local(find) {
        Ok(Some(task)) if celery_id(&task).is_none() => None,
        _ => node.read(find).await.map_err(to_status)?,
    };
    if let Some(notice) = task.as_deref().and_then(notice_of)
        && node.admit_records(&notice).map_err(to_status)?
    {
        let effects = Effects {
            records: vec![notice],
            is_notice: true,
            ..Effects::default()
        };
        let command = Kind::Cancel(Cancel {
            effects: Some(Box::new(effects)),
            ..cancel.clone()
        });
        if node.has_space_for(&command) {
            return Ok(command);
        }
    }
    Ok(Kind::Cancel(cancel))
}

/// The framework already knows that a dead task has failed.
fn notice_of(task: &Task) -> Option<WriteRecords> {
    celery_id(task).filter(|_| !task.is_dead())?;
    let write = RecordWrite {
        key: KEY.to_owned(),
        entry: task.uuid.to_string(),
        value: task.payload.load_for_call().ok()?,
        ttl_s: TTL_S,
        ..RecordWrite::default()
    };
    Some(WriteRecords {
        namespace: task.queue.to_string(),
        writes: vec![write],
    })
}
