//! The calls of task logs. Logs come second: a write is dropped whenever it could take time or space from tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::counter;
use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::{READ, WORK};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::node::NodeError;
use crate::proto::durable::{LogPage, WriteRecords, command::Kind};
use crate::proto::v1alpha1::{
    ReadTaskLogsRequest, ReadTaskLogsResponse, TaskLogSegment, TaskLogWrite, WriteTaskLogsRequest,
    WriteTaskLogsResponse,
};
use crate::queue::base::lookup;
use crate::read::task_logs::{self, TaskLogs};
use crate::store::{StoreError, View};
use crate::version;

/// The maximum size of the text in one request.
const MAX_REQUEST_TEXT_BYTES: usize = 1 << 20;

/// A validated write. Without a text, it deletes the log.
struct Write {
    uuid: Uuid,
    attempt: i64,
    text: Option<LogPage>,
}

pub async fn write(
    backend: &Backend,
    request: WriteTaskLogsRequest,
    caller: Arc<Caller>,
) -> Result<WriteTaskLogsResponse, Status> {
    let writes = translate(request)?;
    let node = &backend.node;
    // A node that lags behind may not know the task's attempt yet.
    let is_supported = node.read(|view| Ok(view.has(version::TASK_LOGS))).await;
    if !is_supported.map_err(to_status)? {
        let why = "task logs require cluster version 9; finish the upgrade of all nodes and retry";
        return Err(to_status(NodeError::TooEarly(why.into())));
    }
    let (mut by_namespace, mut dropped) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (index, write) in (0..).zip(writes) {
        let planned = node.read_local(|view| plan(view, &write, &caller, node.log_retention_s()));
        let Some(command) = planned.map_err(to_status)? else {
            continue;
        };
        match node.admit_logs(&command).map_err(to_status)? {
            Ok(()) => by_namespace
                .entry(command.namespace)
                .or_default()
                .extend(command.writes),
            Err(reason) => {
                let bytes = write.text.map_or(0, |page| page.text.len() as u64);
                counter!("corndogs_task_log_dropped_bytes_total", "reason" => reason)
                    .increment(bytes);
                dropped.push(index);
            }
        }
        tokio::task::coop::consume_budget().await;
    }
    let commands = by_namespace
        .into_iter()
        .map(|(namespace, writes)| WriteRecords { namespace, writes });
    let outcomes = commands.map(|command| node.execute(Kind::WriteRecords(command), None));
    futures::future::try_join_all(outcomes)
        .await
        .map_err(to_status)?;
    Ok(WriteTaskLogsResponse { dropped })
}

fn translate(request: WriteTaskLogsRequest) -> CheckResult<Vec<Write>> {
    let bytes: usize = request.writes.iter().map(|write| write.text.len()).sum();
    if bytes > MAX_REQUEST_TEXT_BYTES {
        return validate::invalid(
            "writes",
            format!("at most {MAX_REQUEST_TEXT_BYTES} bytes of text, got {bytes}"),
        );
    }
    let writes = request.writes.into_iter().enumerate();
    writes
        .map(|(index, write)| {
            translate_write(write).map_err(|invalid| invalid.nested_in(&format!("writes[{index}]")))
        })
        .collect()
}

fn translate_write(write: TaskLogWrite) -> CheckResult<Write> {
    validate::range("attempt", 1..=i64::MAX, write.attempt)?;
    validate::range("page", 0..=i64::MAX, write.page)?;
    // Pages without offsets would overlap.
    validate::range("offset", write.page..=i64::MAX, write.offset)?;
    Ok(Write {
        uuid: validate::uuid("uuid", &write.uuid)?,
        attempt: write.attempt,
        text: (!write.discard).then_some(LogPage {
            number: write.page.unsigned_abs(),
            offset: write.offset.unsigned_abs(),
            text: write.text,
        }),
    })
}

/// The records that a write changes. One task that was purged or moved must not fail the logs of the others in its request.
fn plan(
    view: &dyn View,
    write: &Write,
    caller: &Caller,
    ttl_s: u32,
) -> Result<Option<WriteRecords>, StoreError> {
    let task = lookup::find_by_uuid(view, write.uuid)?;
    let Some(task) = task.filter(|task| {
        write.attempt <= task.attempt && caller.has_role(WORK, RoleScope::Queue(&task.queue))
    }) else {
        return Ok(None);
    };
    let writes = match &write.text {
        Some(text) => task_logs::writes(view, (&task, write.attempt), text, ttl_s)?,
        None => task_logs::deletions(view, &task, write.attempt)?,
    };
    let namespace = task_logs::namespace(&task.queue);
    Ok((!writes.is_empty()).then_some(WriteRecords { namespace, writes }))
}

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
        let (segments, end) =
            to_segments(&logs.pages(attempt)?, request.from_offset.unsigned_abs());
        Ok(ReadTaskLogsResponse {
            attempt,
            segments,
            end_offset: saturating_i64(end),
            attempts: logs.attempts,
        })
    };
    backend.node.read(read).await.map_err(to_status)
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
