//! Task logs, which are stored as keyed records. No rule of the state machine concerns them.
//!
//! Each queue has a namespace that clients cannot name. An attempt has 16 records: its first page, and a ring of the newest.

use std::collections::BTreeSet;

use prost::Message;

use crate::proto::durable::{LogPage, RecordWrite};
use crate::queue::records;
use crate::store::history_size::LOG_NAMESPACE_MARK;
use crate::store::rows::{ExpiringKey, Task};
use crate::store::{StoreError, View};

/// The maximum size of a page's text.
pub const PAGE_BYTES: usize = 4096;
/// The number of pages that are kept besides the first one.
pub const NEWEST_PAGES: usize = 15;
/// The maximum number of attempts that a response lists.
const MAX_LISTED_ATTEMPTS: usize = 100;

/// The namespace of a queue's logs.
pub fn namespace(queue: &str) -> String {
    format!("{LOG_NAMESPACE_MARK}{queue}")
}

/// A client can reuse a purged task's uuid, but not its `seq`. The newest attempt sorts first.
fn key(task: &Task, attempt: i64, slot: u64) -> String {
    format!("{:x}/{:016x}/{slot:x}", task.seq, !attempt)
}

fn slot_of(page: &LogPage) -> u64 {
    page.number
        .checked_sub(1)
        .map_or(0, |later| 1 + later % NEWEST_PAGES as u64)
}

/// The offset of the text that follows a page.
pub fn end_of(page: &LogPage) -> u64 {
    page.offset.saturating_add(page.text.len() as u64)
}

fn load(view: &dyn View, namespace: &str, key: &str) -> Result<Option<LogPage>, StoreError> {
    let record = records::get(view, &records::row_key(namespace, key))?;
    let page = record
        .map(|record| LogPage::decode(record.value))
        .transpose();
    page.map_err(|error| StoreError::corrupt("task logs", error.to_string()))
}

/// Divides a text into the pages that are kept of it.
fn split(whole: &LogPage) -> Vec<LogPage> {
    let (mut pages, mut start) = (Vec::new(), 0);
    while pages.is_empty() || start < whole.text.len() {
        let end = whole.text.floor_char_boundary(start + PAGE_BYTES);
        pages.push(LogPage {
            number: whole.number + pages.len() as u64,
            offset: whole.offset + start as u64,
            text: whole.text[start..end].to_owned(),
        });
        start = end;
    }
    let newest = whole.number + pages.len().saturating_sub(NEWEST_PAGES) as u64;
    pages.retain(|page| page.number == 0 || page.number >= newest);
    pages
}

/// The writes that store a text of any length. Pages that the log already has, or has overwritten, need none.
///
/// # Errors
/// If the view can't be read.
pub fn writes(
    view: &dyn View,
    (task, attempt): (&Task, i64),
    text: &LogPage,
    ttl_s: u32,
) -> Result<Vec<RecordWrite>, StoreError> {
    let (namespace, mut writes) = (namespace(&task.queue), Vec::new());
    let position = |page: &LogPage| (page.number, end_of(page));
    for page in split(text) {
        let key = key(task, attempt, slot_of(&page));
        if load(view, &namespace, &key)?
            .as_ref()
            .map_or((0, 0), position)
            < position(&page)
        {
            let value = page.encode_to_vec().into();
            writes.push(RecordWrite {
                key,
                value,
                ttl_s,
                ..RecordWrite::default()
            });
        }
    }
    Ok(writes)
}

/// The writes that delete an attempt's log.
///
/// # Errors
/// If the view can't be read.
pub fn deletions(
    view: &dyn View,
    task: &Task,
    attempt: i64,
) -> Result<Vec<RecordWrite>, StoreError> {
    let (namespace, mut writes) = (namespace(&task.queue), Vec::new());
    for key in (0..=NEWEST_PAGES as u64).map(|slot| key(task, attempt, slot)) {
        if load(view, &namespace, &key)?.is_some() {
            writes.push(RecordWrite {
                key,
                ..RecordWrite::default()
            });
        }
    }
    Ok(writes)
}

/// The logs of one task.
pub struct TaskLogs<'a> {
    view: &'a dyn View,
    task: &'a Task,
    namespaces: Vec<String>,
    /// The newest attempts that have a log, newest first.
    pub attempts: Vec<i64>,
}

impl<'a> TaskLogs<'a> {
    /// Finds a task's logs. Those of a moved task can be in any queue, because it records only its first one.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn find(view: &'a dyn View, task: &'a Task) -> Result<Self, StoreError> {
        let all = view.ledger().history().logs().namespaces().iter();
        let candidates = match task.extras.first_queue {
            Some(_) => all.map(|(namespace, _)| namespace.to_string()).collect(),
            None => vec![namespace(&task.queue)],
        };
        let (mut namespaces, mut attempts) = (Vec::new(), BTreeSet::new());
        for namespace in candidates {
            let found = attempts_in(view, task, &namespace)?;
            namespaces.extend((!found.is_empty()).then_some(namespace));
            attempts.extend(found);
        }
        let attempts = attempts
            .into_iter()
            .rev()
            .take(MAX_LISTED_ATTEMPTS)
            .collect();
        Ok(Self {
            view,
            task,
            namespaces,
            attempts,
        })
    }

    /// The stored pages of an attempt, in order.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn pages(&self, attempt: i64) -> Result<Vec<LogPage>, StoreError> {
        let mut pages = Vec::new();
        for namespace in &self.namespaces {
            for slot in 0..=NEWEST_PAGES as u64 {
                pages.extend(load(self.view, namespace, &key(self.task, attempt, slot))?);
            }
        }
        pages.sort_by_key(|page| page.number);
        Ok(pages)
    }
}

fn attempts_in(view: &dyn View, task: &Task, namespace: &str) -> Result<Vec<i64>, StoreError> {
    let prefix = format!("{:x}/", task.seq);
    let (mut attempts, mut after) = (Vec::new(), prefix.clone());
    while attempts.len() < MAX_LISTED_ATTEMPTS
        && let Some((name, _)) = view.next_expiring_row(&records::row_key(namespace, &after))?
        && let Some(ExpiringKey::Record(found_in, found, _)) = ExpiringKey::parse(&name)
        && let Some((inverted, _)) = found
            .strip_prefix(&prefix)
            .and_then(|rest| rest.split_once('/'))
        && let Ok(inverted) = u64::from_str_radix(inverted, 16)
        && found_in == namespace
    {
        let attempt = !inverted.cast_signed();
        attempts.push(attempt);
        after = key(task, attempt, NEWEST_PAGES as u64);
    }
    Ok(attempts)
}
