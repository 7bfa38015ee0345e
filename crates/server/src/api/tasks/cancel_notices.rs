//! Adds a [notice](notices) to the cancellation of a single task.

use tonic::Status;
use uuid::Uuid;

use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::to_status;
use crate::proto::durable::{Cancel, Effects, WriteRecords, command::Kind};
use crate::queue::rules::notices;
use crate::store::View;
use crate::store::rows::Task;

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
    let Some(uuid) = uuid else {
        return Ok(Kind::Cancel(cancel));
    };
    let find = |view: &dyn View| view.live(uuid);
    let task = match node.read_local(find) {
        Ok(Some(task)) if task.extras.celery_id().is_none() => None,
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

fn notice_of(task: &Task) -> Option<WriteRecords> {
    let payload = notices::is_needed(task).then(|| task.payload.load_for_call().ok())??;
    Some(notices::of(task, payload))
}
