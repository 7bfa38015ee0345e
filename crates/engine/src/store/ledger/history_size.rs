//! The size of the data that grows with finished work: the archive, idempotency responses and runs.
//!
//! These sums are not stored. Opening a checkpoint reads all rows anyway, and each change updates them. The leader uses them to decide what
//! to delete; no command depends on them.

use super::cow_map::CowMap;
use crate::store::rows::{Bucket, ExpiringKey, ExpiringKind, Footprint, Name, Record};

/// The archived tasks of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveSize {
    /// The number of tasks.
    pub tasks: u64,
    /// Their approximate size.
    pub bytes: u64,
    /// When the oldest was archived, steady time.
    pub oldest_ns: i64,
}

/// The size of the history. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistorySize {
    archive: CowMap<ArchiveSize>,
    archive_bytes: u64,
    kept_bytes: u64,
    response_bytes: u64,
    run_bytes: u64,
    records: Pool,
    logs: Pool,
}

/// Begins the namespaces of task logs. No client's namespace has a control character.
pub const LOG_NAMESPACE_MARK: char = '\u{1e}';

/// The keyed records that share a size limit. All sizes are approximate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    bytes: u64,
    namespaces: CowMap<u64>,
    entries: CowMap<u64>,
}

impl Pool {
    /// The size of all its records.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of each namespace that has records.
    pub fn namespaces(&self) -> &CowMap<u64> {
        &self.namespaces
    }

    /// The size of one namespace.
    pub fn namespace_bytes(&self, namespace: &str) -> u64 {
        self.namespaces
            .get(namespace)
            .map_or(0, |(_, bytes)| *bytes)
    }

    /// The size of the entries of one namespace's records.
    pub fn entry_bytes(&self, namespace: &str) -> u64 {
        self.entries.get(namespace).map_or(0, |(_, bytes)| *bytes)
    }
}

impl HistorySize {
    /// The queues that have archived tasks.
    pub fn archive(&self) -> &CowMap<ArchiveSize> {
        &self.archive
    }

    /// The approximate size of all archived tasks.
    pub fn archive_bytes(&self) -> u64 {
        self.archive_bytes
    }

    /// The approximate size of their kept payloads and steps.
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// The approximate size of all rows of one kind.
    pub fn bytes_of(&self, kind: ExpiringKind) -> u64 {
        match kind {
            ExpiringKind::Response => self.response_bytes,
            ExpiringKind::Run => self.run_bytes,
            ExpiringKind::Record => self.records.bytes,
        }
    }

    /// The records that clients write.
    pub fn records(&self) -> &Pool {
        &self.records
    }

    /// The records of task logs.
    pub fn logs(&self) -> &Pool {
        &self.logs
    }

    /// The pool that a namespace belongs to.
    pub fn pool_of(&self, namespace: &str) -> &Pool {
        match namespace.starts_with(LOG_NAMESPACE_MARK) {
            true => &self.logs,
            false => &self.records,
        }
    }

    /// Counts a row of a checkpoint or snapshot. A queue's buckets must come oldest first.
    pub fn add_row(&mut self, record: &Record) {
        match record {
            Record::Bucket(key, bucket) => self.add_bucket(&key.queue, bucket),
            Record::Expiring(key, row) => self.add_expiring(key, row.footprint(key)),
            _ => {}
        }
    }

    pub(super) fn add_bucket(&mut self, queue: &Name, bucket: &Bucket) {
        let size = self.archive.get_or_default(queue);
        if size.tasks == 0 {
            size.oldest_ns = bucket.archived_ns;
        }
        size.tasks += bucket.uuids.len() as u64;
        size.bytes += bucket.disk_bytes();
        self.archive_bytes += bucket.disk_bytes();
    }

    /// Subtracts a purged bucket. `oldest` is the queue's oldest remaining one.
    pub(super) fn remove_bucket(&mut self, queue: &str, bucket: &Bucket, oldest: Option<&Bucket>) {
        self.archive_bytes = self.archive_bytes.saturating_sub(bucket.disk_bytes());
        let Some(oldest) = oldest else {
            return self.archive.remove(queue);
        };
        if let Some(size) = self.archive.get_mut(queue) {
            size.tasks = size.tasks.saturating_sub(bucket.uuids.len() as u64);
            size.bytes = size.bytes.saturating_sub(bucket.disk_bytes());
            size.oldest_ns = oldest.archived_ns;
        }
    }

    pub(super) fn add_expiring(&mut self, key: &str, footprint: Footprint) {
        if let Some(bytes) = self.bytes_mut(key) {
            *bytes += footprint.disk_bytes();
        }
        self.for_each_namespace_sum(key, |sums, namespace| {
            *sums.get_or_default(&namespace.into()) += footprint.disk_bytes();
        });
    }

    pub(super) fn remove_expiring(&mut self, key: &str, footprint: Footprint) {
        if let Some(bytes) = self.bytes_mut(key) {
            *bytes = bytes.saturating_sub(footprint.disk_bytes());
        }
        self.for_each_namespace_sum(key, |sums, namespace| {
            if let Some(bytes) = sums.get_mut(namespace) {
                *bytes = bytes.saturating_sub(footprint.disk_bytes());
                if *bytes == 0 {
                    sums.remove(namespace);
                }
            }
        });
    }

    fn for_each_namespace_sum(&mut self, key: &str, change: impl Fn(&mut CowMap<u64>, &str)) {
        if let Some(ExpiringKey::Record(namespace, _, entry)) = ExpiringKey::parse(key) {
            let pool = self.pool_mut(namespace);
            change(&mut pool.namespaces, namespace);
            if !entry.is_empty() {
                change(&mut pool.entries, namespace);
            }
        }
    }

    fn pool_mut(&mut self, namespace: &str) -> &mut Pool {
        match namespace.starts_with(LOG_NAMESPACE_MARK) {
            true => &mut self.logs,
            false => &mut self.records,
        }
    }

    fn bytes_mut(&mut self, key: &str) -> Option<&mut u64> {
        if ExpiringKey::is_kept(key) {
            return Some(&mut self.kept_bytes);
        }
        Some(match ExpiringKind::of(key)? {
            ExpiringKind::Response => &mut self.response_bytes,
            ExpiringKind::Run => &mut self.run_bytes,
            ExpiringKind::Record => match ExpiringKey::parse(key)? {
                ExpiringKey::Record(namespace, ..) => &mut self.pool_mut(namespace).bytes,
                _ => return None,
            },
        })
    }
}
