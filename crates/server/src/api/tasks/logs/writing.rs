//! `WriteTaskLogs`. Logs come second: a write is dropped whenever it could take time or space from tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::counter;
use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::WORK;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::durable::{LogPage, WriteRecords, command::Kind};
use crate::proto::v1alpha1::{TaskLogWrite, WriteTaskLogsRequest, WriteTaskLogsResponse};
use crate::queue::base::lookup;
use crate::read::task_logs;
use crate::store::{StoreError, View};

/// The maximum size of the text in one request.
const MAX_REQUEST_TEXT_BYTES: usize = 1 << 20;

/// Most logging APIs append, so a worker's author may expect that here.
const CONFLICT_WARNING: &str = "a write neither extended nor repeated its attempt's log, so it was appended, which can \
    lose or duplicate lines; send the attempt's whole log in each write";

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
    let mut writes = translate(request)?;
    let mut has_conflict = merge_plain_writes(&mut writes);
    let node = &backend.node;
    // A node that lags behind may not know the task's attempt yet.
    node.read(|_| Ok(())).await.map_err(to_status)?;
    let (mut by_namespace, mut dropped) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (index, write) in (0..).zip(writes) {
        let planned = node.read_local(|view| plan(view, &write, &caller, node.log_retention_s()));
        let Some((command, is_appended)) = planned.map_err(to_status)? else {
            continue;
        };
        has_conflict |= is_appended;
        if command.writes.is_empty() {
            continue;
        }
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
    let warnings = Vec::from_iter(has_conflict.then(|| CONFLICT_WARNING.to_owned()));
    Ok(WriteTaskLogsResponse { dropped, warnings })
}

/// Moves the text of all writes that begin one attempt's log into the last of them. Returns whether any had to be appended.
fn merge_plain_writes(writes: &mut [Write]) -> bool {
    let (mut latest, mut has_conflict) = (BTreeMap::<_, &mut String>::new(), false);
    for write in writes {
        let Some(page) = write.text.as_mut().filter(|page| is_plain(page)) else {
            continue;
        };
        let key = (write.uuid, write.attempt);
        let mut earlier = latest.remove(&key).map(std::mem::take).unwrap_or_default();
        if !task_logs::is_continuation(&earlier, &page.text) {
            task_logs::append_lines(&mut earlier, &page.text);
            has_conflict = true;
        }
        if !page.text.starts_with(&earlier) {
            page.text = earlier;
        }
        latest.insert(key, &mut page.text);
    }
    has_conflict
}

fn is_plain(page: &LogPage) -> bool {
    (page.number, page.offset) == (0, 0)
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
            ..LogPage::default()
        }),
    })
}

/// The records that a write changes, and whether its text conflicts with the stored one.
/// One task that was purged or moved must not fail the logs of the others in its request.
fn plan(
    view: &dyn View,
    write: &Write,
    caller: &Caller,
    ttl_s: u32,
) -> Result<Option<(WriteRecords, bool)>, StoreError> {
    let task = lookup::find_by_uuid(view, write.uuid)?;
    let Some(task) = task.filter(|task| {
        write.attempt <= task.attempt && caller.has_role(WORK, RoleScope::Queue(&task.queue))
    }) else {
        return Ok(None);
    };
    let first = task_logs::first_page(view, &task, write.attempt)?;
    let appended = match (&first, write.text.as_ref().filter(|page| is_plain(page))) {
        (Some(first), _) if first.is_deleted => return Ok(None),
        (Some(first), Some(page)) => {
            task_logs::append_conflicting(view, (&task, write.attempt), first, &page.text)?
        }
        _ => None,
    };
    let writes = match appended.as_ref().or(write.text.as_ref()) {
        Some(text) => task_logs::writes(view, (&task, write.attempt), text, ttl_s)?,
        None => task_logs::deletions(view, &task, write.attempt)?,
    };
    let namespace = task_logs::namespace(&task.queue);
    Ok(Some((
        WriteRecords { namespace, writes },
        appended.is_some(),
    )))
}
