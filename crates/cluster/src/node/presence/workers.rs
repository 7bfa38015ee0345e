//! The workers that are connected to this node, or were recently.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;

use crate::proto::peer::{PresenceResponse, WorkerDescription, WorkerPresence};

const MAX_WORKERS: usize = 20_000;
/// The limit on the encoded size of all descriptions.
const MAX_BYTES: usize = 8 << 20;
/// How long a worker is remembered after it has left.
const RETENTION: Duration = Duration::from_mins(15);
/// The retention while the registry is more than half full, so that those who left don't crowd out new workers.
const SHORT_RETENTION: Duration = Duration::from_secs(30);

/// The workers of one node; clones share them.
#[derive(Clone)]
pub struct WorkerRegistry(Arc<Shared>);

struct Shared {
    workers: Mutex<Workers>,
    /// The steady time, which leases use too.
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
}

#[derive(Default)]
struct Workers {
    by_key: BTreeMap<u64, Worker>,
    bytes: usize,
    /// The number of open streams and claims that were not registered because of the limits.
    omitted: usize,
}

#[derive(Clone)]
struct Worker {
    description: Arc<WorkerDescription>,
    since: Duration,
    last_seen: Duration,
    open_calls: usize,
    is_draining: bool,
    abandoned: u32,
    abandoned_slots: u32,
}

/// Keeps a worker listed as connected until it is dropped.
pub struct WorkerRegistration {
    registry: WorkerRegistry,
    key: Option<u64>,
}

impl WorkerRegistry {
    pub(super) fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            workers: Mutex::default(),
            clock: Box::new(clock),
        }))
    }

    pub(super) fn now(&self) -> Duration {
        (self.0.clock)()
    }

    /// Registers a stream or a claim. `key` is a hash of the description, which is built only for a new worker.
    pub fn register(
        &self,
        key: u64,
        describe: impl FnOnce() -> WorkerDescription,
    ) -> WorkerRegistration {
        let workers = &mut *self.0.workers.lock();
        let is_full = workers.by_key.len() >= MAX_WORKERS || workers.bytes >= MAX_BYTES;
        let worker = match workers.by_key.entry(key) {
            Entry::Occupied(known) => Some(known.into_mut()),
            Entry::Vacant(_) if is_full => None,
            Entry::Vacant(vacant) => {
                let (description, now) = (Arc::new(describe()), self.now());
                workers.bytes += description.encoded_len();
                Some(vacant.insert(Worker {
                    description,
                    since: now,
                    last_seen: now,
                    open_calls: 0,
                    is_draining: false,
                    abandoned: 0,
                    abandoned_slots: 0,
                }))
            }
        };
        workers.omitted += usize::from(worker.is_none());
        let key = worker.map(|worker| {
            worker.open_calls += 1;
            worker.is_draining = false;
            key
        });
        WorkerRegistration {
            registry: self.clone(),
            key,
        }
    }

    /// Like [`WorkerRegistration::set_abandoned`], for a polling worker between its claims.
    pub fn set_abandoned(&self, (instance, address): (&str, &str), count: u32, slots: u32) {
        let now = self.now();
        for worker in self.0.workers.lock().by_key.values_mut() {
            let known = &worker.description;
            if known.session.is_empty() && known.instance == instance && known.address == address {
                (worker.abandoned, worker.abandoned_slots, worker.last_seen) = (count, slots, now);
            }
        }
    }

    pub(super) fn expire(&self, now: Duration) {
        let Workers { by_key, bytes, .. } = &mut *self.0.workers.lock();
        let is_crowded = by_key.len() > MAX_WORKERS / 2 || *bytes > MAX_BYTES / 2;
        let retention = if is_crowded {
            SHORT_RETENTION
        } else {
            RETENTION
        };
        by_key.retain(|_, worker| {
            let stays = worker.open_calls > 0 || now.saturating_sub(worker.last_seen) < retention;
            if !stays {
                *bytes -= worker.description.encoded_len();
            }
            stays
        });
    }

    pub(super) fn report(&self, now_ns: i64) -> PresenceResponse {
        // Every claim takes the lock, so the descriptions are copied outside of it.
        let (workers, is_truncated) = {
            let all = self.0.workers.lock();
            (
                all.by_key.values().cloned().collect::<Vec<_>>(),
                all.omitted > 0,
            )
        };
        let now = self.now();
        let wall_ns = |at| now_ns - i64::try_from(now.saturating_sub(at).as_nanos()).unwrap_or(0);
        let workers = workers.into_iter().map(|worker| WorkerPresence {
            since_ns: wall_ns(worker.since),
            last_seen_ns: wall_ns(if worker.open_calls > 0 {
                now
            } else {
                worker.last_seen
            }),
            is_open: worker.open_calls > 0,
            is_draining: worker.is_draining,
            abandoned: worker.abandoned,
            abandoned_slots: worker.abandoned_slots,
            worker: Some(Arc::unwrap_or_clone(worker.description)),
        });
        PresenceResponse {
            workers: workers.collect(),
            is_truncated,
            outages: Vec::new(),
        }
    }
}

impl WorkerRegistration {
    /// Records that the worker claims no more tasks.
    pub fn mark_draining(&self) {
        self.edit(|worker| worker.is_draining = true);
    }

    /// Records how many handlers have outlived their attempts, and how many slots those occupy.
    pub fn set_abandoned(&self, count: u32, slots: u32) {
        self.edit(|worker| (worker.abandoned, worker.abandoned_slots) = (count, slots));
    }

    fn edit(&self, change: impl FnOnce(&mut Worker)) {
        let mut workers = self.registry.0.workers.lock();
        if let Some(worker) = self.key.and_then(|key| workers.by_key.get_mut(&key)) {
            change(worker);
        }
    }
}

impl Drop for WorkerRegistration {
    fn drop(&mut self) {
        let now = self.registry.now();
        let workers = &mut *self.registry.0.workers.lock();
        match self.key.and_then(|key| workers.by_key.get_mut(&key)) {
            Some(worker) => {
                worker.open_calls -= 1;
                worker.last_seen = now;
            }
            None => workers.omitted -= 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_is_open_until_its_last_call_ends_and_then_expires() {
        let registry = WorkerRegistry::new(|| Duration::ZERO);
        let [first, second] = [1, 1].map(|key| registry.register(key, WorkerDescription::default));
        drop(first);
        registry.expire(RETENTION);
        assert!(registry.report(0).workers[0].is_open);
        drop(second);
        registry.expire(SHORT_RETENTION);
        assert!(!registry.report(0).workers[0].is_open);
        registry.expire(RETENTION);
        assert!(registry.report(0).workers.is_empty());
    }

    #[test]
    fn full_registry_reports_truncation_and_recovers() {
        for (name_bytes, capacity) in [(1, MAX_WORKERS), (1 << 20, 8)] {
            let registry = WorkerRegistry::new(|| Duration::ZERO);
            let describe = || WorkerDescription {
                name: "w".repeat(name_bytes),
                ..WorkerDescription::default()
            };
            let open: Vec<_> = (0..=capacity as u64)
                .map(|key| registry.register(key, describe))
                .collect();
            let full = registry.report(0);
            assert_eq!((full.workers.len(), full.is_truncated), (capacity, true));
            drop(open);
            registry.expire(SHORT_RETENTION);
            let _open = registry.register(0, describe);
            let later = registry.report(0);
            assert_eq!((later.workers.len(), later.is_truncated), (1, false));
        }
    }
}
