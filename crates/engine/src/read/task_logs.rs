//! Task logs, which are stored as keyed records. No rule of the state machine concerns them.
//!
//! Each queue has a namespace that clients cannot name. An attempt has 16 records: its first page, and a ring of the newest.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::{LogPage, RecordWrite};
use crate::queue::base::lookup;
use crate::queue::records;
use crate::store::history_size::LOG_NAMESPACE_MARK;
use crate::store::keyed_limits::NS_PER_S;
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
    format!("{}{:016x}/{slot:x}", key_prefix(task), !attempt)
}

/// The start of the keys of a task's pages.
pub fn key_prefix(task: &Task) -> String {
    format!("{:x}/", task.seq)
}

/// The namespaces that can have a task's logs. Those of a moved task can be in any, because it records only its first queue.
pub fn namespaces_of(view: &dyn View, task: &Task) -> Vec<String> {
    match task.extras.first_queue {
        Some(_) => all_namespaces(view),
        None => vec![namespace(&task.queue)],
    }
}

/// The namespaces that have logs.
pub fn all_namespaces(view: &dyn View) -> Vec<String> {
    let all = view.ledger().history().logs().namespaces().iter();
    all.map(|(namespace, _)| namespace.to_string()).collect()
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
    record.map(|record| decode(record.value)).transpose()
}

fn decode(value: Bytes) -> Result<LogPage, StoreError> {
    LogPage::decode(value).map_err(|error| StoreError::corrupt("task logs", error.to_string()))
}

/// Divides a text into the pages that are kept of it.
fn split(whole: &LogPage, stamp: &LogPage) -> Vec<LogPage> {
    let (mut pages, mut start) = (Vec::new(), 0);
    while pages.is_empty() || start < whole.text.len() {
        let end = whole.text.floor_char_boundary(start + PAGE_BYTES);
        pages.push(LogPage {
            number: whole.number + pages.len() as u64,
            offset: whole.offset + start as u64,
            text: whole.text[start..end].to_owned(),
            ..stamp.clone()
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
    let stamp = LogPage {
        uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
        ttl_s,
        ..LogPage::default()
    };
    for page in split(text, &stamp) {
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

/// Whether one of two texts begins with the other, as successive versions of a log do.
pub fn is_continuation(one: &str, other: &str) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Appends lines to a text, unless it already ends with them, as it does after a retry.
pub fn append_lines(text: &mut String, lines: &str) {
    if !text.ends_with(lines) {
        text.extend((!text.is_empty() && !text.ends_with('\n')).then_some('\n'));
        text.push_str(lines);
    }
}

/// The first page of an attempt's log, which may only mark its deletion.
///
/// # Errors
/// If the view can't be read.
pub fn first_page(
    view: &dyn View,
    task: &Task,
    attempt: i64,
) -> Result<Option<LogPage>, StoreError> {
    load(view, &namespace(&task.queue), &key(task, attempt, 0))
}

/// If `text` claims to be a whole log, but the stored one differs from it, returns the last page with that text appended.
///
/// # Errors
/// If the view can't be read.
pub fn append_conflicting(
    view: &dyn View,
    (task, attempt): (&Task, i64),
    first: &LogPage,
    text: &str,
) -> Result<Option<LogPage>, StoreError> {
    if text.len() <= PAGE_BYTES && is_continuation(&first.text, text) {
        return Ok(None);
    }
    let mut pages = TaskLogs::find(view, task)?.pages(attempt)?;
    let is_in_text = |page: &LogPage| {
        let start = usize::try_from(page.offset).unwrap_or(usize::MAX);
        let rest = text.as_bytes().get(start..).unwrap_or_default();
        rest.iter()
            .zip(page.text.bytes())
            .all(|(one, other)| *one == other)
    };
    if pages.iter().all(is_in_text) {
        return Ok(None);
    }
    // The text of a retried write may span several pages.
    let stored: String = pages.iter().map(|page| &*page.text).collect();
    let mut last = pages.pop().unwrap_or_default();
    if !stored.ends_with(text) {
        append_lines(&mut last.text, text);
    }
    Ok(Some(last))
}

/// A page as a scan finds it.
pub struct StoredPage {
    /// Its key in the namespace.
    pub key: String,
    /// When it was last written, nanoseconds since 1970.
    written_ns: i64,
    /// When it expires, steady time.
    expires_ns: i64,
    value: Bytes,
}

impl StoredPage {
    /// The part of its key that the pages of its attempt share.
    pub fn attempt_key(&self) -> &str {
        self.key.rsplit_once('/').map_or("", |(attempt, _)| attempt)
    }

    /// The write that deletes it for an operator; `None` if it only marks a deletion. The first page becomes that mark.
    ///
    /// # Errors
    /// If the page is corrupt.
    pub fn to_deletion(&self, ttl_s: u32) -> Result<Option<RecordWrite>, StoreError> {
        let page = decode(self.value.clone())?;
        let mut write = RecordWrite {
            key: self.key.clone(),
            ..RecordWrite::default()
        };
        if page.number == 0 {
            let mark = LogPage {
                uuid: page.uuid,
                is_deleted: true,
                ttl_s,
                ..LogPage::default()
            };
            (write.value, write.ttl_s) = (mark.encode_to_vec().into(), ttl_s);
        }
        Ok((!page.is_deleted).then_some(write))
    }

    /// Whether it is older than the retention, or its task is known to have been purged.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn is_obsolete(
        &self,
        view: &dyn View,
        now: Now,
        retention_s: u32,
    ) -> Result<bool, StoreError> {
        let page = decode(self.value.clone())?;
        let [retention_ns, ttl_ns] = [retention_s, page.ttl_s].map(|s| i64::from(s) * NS_PER_S);
        let left_ns = self.expires_ns.saturating_sub(now.steady_ns);
        let Ok(uuid) = Uuid::from_slice(&page.uuid) else {
            // An earlier page has only a timestamp, which a jump of the clock must not turn into a deletion.
            return Ok(left_ns > retention_ns
                && now.wall_ns.saturating_sub(self.written_ns) > retention_ns);
        };
        if ttl_ns.saturating_sub(left_ns) > retention_ns {
            return Ok(true);
        }
        let task = lookup::find_by_uuid(view, uuid)?;
        Ok(task.is_none_or(|task| !self.key.starts_with(&key_prefix(&task))))
    }
}

/// Up to `limit` pages of a namespace whose keys begin with `prefix` and sort after `after`, in order.
///
/// # Errors
/// If the view can't be read.
pub fn scan(
    view: &dyn View,
    (namespace, prefix): (&str, &str),
    after: &str,
    limit: usize,
) -> Result<Vec<StoredPage>, StoreError> {
    let (mut pages, mut after) = (Vec::new(), records::row_key(namespace, after.max(prefix)));
    while pages.len() < limit
        && let Some((name, row)) = view.next_expiring_row(&after)?
        && let Some(ExpiringKey::Record(found_in, key, _)) = ExpiringKey::parse(&name)
        && found_in == namespace
        && key.starts_with(prefix)
    {
        let record = records::decode(&row)?;
        pages.push(StoredPage {
            key: key.to_owned(),
            written_ns: record.revision,
            expires_ns: records::expires_ns(&row),
            value: record.value,
        });
        after = name;
    }
    Ok(pages)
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
    /// Finds a task's logs.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn find(view: &'a dyn View, task: &'a Task) -> Result<Self, StoreError> {
        let (mut namespaces, mut attempts) = (Vec::new(), BTreeSet::new());
        for namespace in namespaces_of(view, task) {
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
    let prefix = key_prefix(task);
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
        let first = load(view, namespace, &key(task, attempt, 0))?;
        attempts.extend(
            first
                .is_none_or(|first| !first.is_deleted)
                .then_some(attempt),
        );
        after = key(task, attempt, NEWEST_PAGES as u64);
    }
    Ok(attempts)
}
