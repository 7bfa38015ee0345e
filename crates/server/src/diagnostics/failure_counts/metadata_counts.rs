//! Counts of tasks by metadata value, which show whom a failure cause affects.

use std::collections::BTreeMap;

use corndogs_engine::traces::context;

use super::entry::FailureEntry;
use crate::store::rows::Extras;

/// The maximum number of keys.
const MAX_KEYS: usize = 32;
/// The maximum number of values per key. A key with more values identifies individual tasks rather than whom they
/// affect.
const MAX_VALUES: usize = 256;
/// The key under which the tasks' workers are counted.
pub const WORKER_KEY: &str = "worker";

/// Task counts by metadata key and value. A key with too many values maps to `None`.
#[derive(Clone, Debug, Default)]
pub struct MetadataCounts(BTreeMap<String, Option<BTreeMap<String, u64>>>);

impl MetadataCounts {
    pub(super) fn add(&mut self, task: &FailureEntry) {
        for (key, value) in metadata_pairs(task) {
            if !self.0.contains_key(key) {
                if self.0.len() >= MAX_KEYS {
                    continue;
                }
                self.0.insert(key.to_owned(), Some(BTreeMap::new()));
            }
            let Some(known @ Some(_)) = self.0.get_mut(key) else {
                continue;
            };
            *known = known.take().and_then(|known| add_bounded(known, value, 1));
        }
    }

    pub(super) fn remove(&mut self, task: &FailureEntry) {
        for (key, value) in metadata_pairs(task) {
            let Some(Some(known)) = self.0.get_mut(key) else {
                continue;
            };
            if let Some(tasks) = known.get_mut(value) {
                *tasks = tasks.saturating_sub(1);
                if *tasks == 0 {
                    known.remove(value);
                }
            }
        }
    }

    /// Adds the counts of other tasks.
    pub fn merge(&mut self, more: &Self) {
        for (key, values) in &more.0 {
            let known = self
                .0
                .entry(key.clone())
                .or_insert_with(|| Some(BTreeMap::new()));
            *known = known
                .take()
                .zip(values.as_ref())
                .and_then(|(known, values)| {
                    let mut values = values.iter();
                    values.try_fold(known, |known, (value, tasks)| {
                        add_bounded(known, value, *tasks)
                    })
                });
        }
    }

    /// The values of a key, unless it has too many.
    pub fn get(&self, key: &str) -> Option<&BTreeMap<String, u64>> {
        self.0.get(key)?.as_ref()
    }

    /// Each key with its values, or with `None` if it has too many.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&BTreeMap<String, u64>>)> {
        let known = self.0.iter();
        known.map(|(key, values)| (&**key, values.as_ref()))
    }
}

/// Adds to the count of a value. Returns `None` if there are then too many values.
fn add_bounded(
    mut known: BTreeMap<String, u64>,
    value: &str,
    tasks: u64,
) -> Option<BTreeMap<String, u64>> {
    match known.get_mut(value) {
        Some(known) => *known += tasks,
        None => drop(known.insert(value.to_owned(), tasks)),
    }
    (known.len() <= MAX_VALUES).then_some(known)
}

fn metadata_pairs(task: &FailureEntry) -> impl Iterator<Item = (&str, &str)> {
    let worker = (!task.worker.is_empty()).then_some((WORKER_KEY, &*task.worker));
    labels(&task.extras).chain(worker)
}

/// The metadata that can identify whom a failure affects.
fn labels(extras: &Extras) -> impl Iterator<Item = (&str, &str)> {
    const IGNORED: [&str; 5] = [
        context::TRACEPARENT,
        context::TRACESTATE,
        WORKER_KEY,
        "corndogs.owner",
        "corndogs.tick",
    ];
    let metadata = extras
        .metadata
        .iter()
        .map(|(key, value)| (&**key, &**value));
    metadata.filter(|(key, _)| !IGNORED.contains(key))
}
