//! `ReadTaskLogs`.

use std::sync::Arc;

use corndogs_clock::durations;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate;
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::proto::durable::LogPage;
use crate::proto::v1alpha1::{ReadTaskLogsRequest, ReadTaskLogsResponse, TaskLogSegment};
use crate::queue::base::lookup;
use crate::read::task_logs::{self, TaskLogs};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{Task, TransitionKind};
use crate::store::{StoreError, View};

pub async fn read(
    backend: &Backend,
    request: ReadTaskLogsRequest,
    caller: Arc<Caller>,
) -> Result<ReadTaskLogsResponse, Status> {
    let uuid = validate::uuid("uuid", &request.uuid)?;
    validate::range("attempt", 0..=i64::MAX, request.attempt)?;
    validate::range("from_offset", 0..=i64::MAX, request.from_offset)?;
    let read = |view: &dyn View| {
        let task = lookup::find_by_uuid(view, uuid)?;
        let Some(task) = task.filter(|task| caller.has_role(READ, RoleScope::Queue(&task.queue)))
        else {
            return Ok(ReadTaskLogsResponse::default());
        };
        let logs = TaskLogs::find(view, &task)?;
        let attempt = match request.attempt {
            0 => logs.attempts.first().copied().unwrap_or(0),
            attempt => attempt,
        };
        let mut pages = logs.pages(attempt)?;
        pages.retain(|page| !page.is_deleted);
        let (segments, end) = to_segments(&pages, request.from_offset.unsigned_abs());
        let absence = match pages.is_empty() {
            true => explain_absence(&backend.node, view, &task, request.attempt)?,
            false => String::new(),
        };
        Ok(ReadTaskLogsResponse {
            attempt,
            absence,
            segments,
            end_offset: saturating_i64(end),
            attempts: logs.attempts,
        })
    };
    backend.node.read(read).await.map_err(to_status)
}

/// Why an attempt has no log; 0 means any attempt. The server doesn't know the workers' settings, so some reasons are lists.
fn explain_absence(
    node: &Node,
    view: &dyn View,
    task: &Task,
    attempt: i64,
) -> Result<String, StoreError> {
    let retention_s = i64::from(node.log_retention_s());
    let oldest_ns = node.clock().now().wall_ns - retention_s * NS_PER_S;
    let attempt = if attempt == 0 { task.attempt } else { attempt };
    let is_deleted =
        task_logs::first_page(view, task, attempt)?.is_some_and(|page| page.is_deleted);
    let ends = task.history.newest_first().filter(|one| {
        one.attempt == attempt
            && !matches!(one.kind, TransitionKind::Claimed | TransitionKind::Updated)
    });
    let reason = match ends.last() {
        _ if attempt == 0 => return Ok("no worker has claimed the task".to_owned()),
        _ if attempt > task.attempt => return Ok("the attempt has not started".to_owned()),
        _ if is_deleted => return Ok("an operator has deleted it".to_owned()),
        _ if attempt == task.attempt && task.is_in_flight() => "has logged nothing yet",
        Some(end) if end.at_ns < oldest_ns => {
            let retention = durations::compact(retention_s);
            return Ok(format!(
                "logs are deleted after {retention} (--task-log-retention)"
            ));
        }
        Some(end) if matches!(end.kind, TransitionKind::Failed | TransitionKind::TimedOut) => {
            "logged nothing that its worker captures, or lost its log to a crash or to --max-logs"
        }
        _ => "succeeded with --logs failed, logged nothing, or lost its log to --max-logs",
    };
    let sizes = view.ledger().history().logs();
    Ok(
        match sizes.namespace_bytes(&task_logs::namespace(&task.queue)) {
            0 => format!(
                "no task of this queue has a log. Workers store logs only with --logs failed or CORNDOGS_TASK_LOGS=failed (or all), \
             or if they call WriteTaskLogs. If yours do, the attempt ran in a batch, or {reason}"
            ),
            _ => format!(
                "the attempt {reason}. Otherwise, it ran in a batch, or in a worker that stores no logs"
            ),
        },
    )
}

/// Joins the text of adjacent pages from an offset on, and returns the offset of its end.
fn to_segments(pages: &[LogPage], mut offset: u64) -> (Vec<TaskLogSegment>, u64) {
    let mut segments: Vec<TaskLogSegment> = Vec::new();
    for page in pages {
        if task_logs::end_of(page) <= offset {
            continue;
        }
        let omitted_bytes = saturating_i64(page.offset.saturating_sub(offset));
        let known = usize::try_from(offset.saturating_sub(page.offset)).unwrap_or(usize::MAX);
        let text = &page.text[page.text.ceil_char_boundary(known)..];
        match segments.last_mut() {
            Some(last) if omitted_bytes == 0 => last.text.push_str(text),
            _ => segments.push(TaskLogSegment {
                omitted_bytes,
                text: text.to_owned(),
            }),
        }
        offset = task_logs::end_of(page);
    }
    (segments, offset)
}
