//! Counts the live tasks that have failed, by cause and by the operator who requeued them.
//!
//! Each node counts the rows that it applies. The counts are not part of the log, the snapshot or the state hash, so
//! the rules for extracting causes can improve without a new cluster version. After startup, a node rebuilds the counts
//! in the background, newest tasks first, and reports its progress.

mod entry;
mod metadata_counts;
mod minute_counts;
mod orphaned_tasks;
mod repeats;
mod stage_counts;
mod table;

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Mutex;
use uuid::Uuid;

use crate::background;
use crate::blocking::SerialWorker;
use crate::clock;
use crate::node::{Node, NodeError};
use crate::store::failed_tasks::{FailedTask, FailedTaskChange};
use crate::store::rows::Direction;
use crate::store::{StoreError, View};

use entry::CauseCache;
pub use entry::FailureEntry;
pub use metadata_counts::{MetadataCounts, WORKER_KEY};
use orphaned_tasks::OrphanCache;
pub use orphaned_tasks::OrphanedTask;
pub use table::{CauseGroup, FailureTable, RequeuedCounts};

/// The dedicated thread that extracts causes, which takes a few microseconds per error, and traverses the table.
static CAUSES_THREAD: SerialWorker = SerialWorker::new("causes");
/// The number of tasks scanned per acquisition of the store lock, which takes a few hundred microseconds.
const SCAN_BATCH_SIZE: usize = 256;
/// The number of batches that the background task scans per round.
const BACKGROUND_BATCHES: usize = 16;
/// The number of batches that a call scans if the scan is incomplete, so that small servers return complete counts
/// immediately.
const BATCHES_PER_READ: usize = 8;
/// More events than this are processed on the dedicated thread.
const MAX_INLINE_EVENTS: usize = 50;
/// How often the background task polls for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the background task removes expired causes.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The failure counts, and the state of the scan that maintains them.
pub struct FailureCounter {
    node: Node,
    counting: Mutex<ScanState>,
    book: Arc<Mutex<FailureTable>>,
    missed: Mutex<OrphanCache>,
}

#[derive(Default)]
struct ScanState {
    reach: ScanProgress,
    looked_at: u64,
    causes: CauseCache,
}

/// The progress of the scan, which starts at the newest task.
#[derive(Clone, Copy, Default)]
enum ScanProgress {
    #[default]
    None,
    DownTo(Uuid),
    All,
}

impl ScanProgress {
    fn covers(self, uuid: Uuid) -> bool {
        match self {
            Self::None => false,
            Self::DownTo(last) => uuid >= last,
            Self::All => true,
        }
    }
}

/// An event to apply to the counts.
enum ScanEvent {
    /// Resets the counts, because the scan starts again.
    Anew,
    Found(FailedTask),
    Changed(FailedTaskChange),
}

impl FailureCounter {
    /// Starts counting in the background, until the last reference to the counter is dropped.
    pub fn start(node: &Node) -> Arc<Self> {
        let tally = Arc::new(Self {
            node: node.clone(),
            counting: Mutex::default(),
            book: Arc::default(),
            missed: Mutex::default(),
        });
        background::spawn(run(Arc::downgrade(&tally)));
        tally
    }

    /// Looks something up in the failure table. For the tasks scanned so far, it includes every change that this node
    /// applied before the call.
    ///
    /// # Errors
    /// If the node cannot read its state.
    pub async fn read<T>(
        self: &Arc<Self>,
        look: impl FnOnce(&FailureTable) -> T,
    ) -> Result<T, NodeError> {
        let tally = self.clone();
        // Spawned, because changes taken from the store must be counted even if the call is cancelled.
        let counted = background::spawn(async move { tally.update(BATCHES_PER_READ).await });
        let counted = counted.await;
        counted.map_err(|error| NodeError::Unavailable(error.to_string()))??;
        let book = self.book.lock().await;
        Ok(look(&book))
    }

    /// Like [`FailureCounter::read`], for work that grows with the table. It runs on a dedicated thread.
    ///
    /// # Errors
    /// If the node cannot read its state.
    pub async fn analyze<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&FailureTable) -> T + Send + 'static,
    ) -> Result<T, NodeError> {
        self.read(|_| ()).await?;
        let book = self.book.clone().lock_owned().await;
        on_thread(move || work(&book)).await
    }

    /// Applies the pending changes, and scans up to `pieces` more batches. Returns whether any tasks remain to be
    /// scanned.
    async fn update(&self, pieces: usize) -> Result<bool, NodeError> {
        let mut counting = self.counting.lock().await;
        let mut steps = Vec::new();
        for _ in 0..pieces.max(1) {
            let looked = self.scan_batch(&mut counting, &mut steps);
            looked.map_err(|error| NodeError::Unavailable(error.to_string()))?;
            if matches!(counting.reach, ScanProgress::All) {
                break;
            }
            tokio::task::yield_now().await;
        }
        let is_whole = matches!(counting.reach, ScanProgress::All);
        let live = self.node.read_local(|view| Ok(view.counts().total()))?;
        let percent = match is_whole {
            true => 100,
            false => (counting.looked_at * 100 / live.max(1)).min(99),
        };
        let is_small =
            steps.len() <= MAX_INLINE_EVENTS && !matches!(steps.first(), Some(ScanEvent::Anew));
        let now_ns = self.node.clock().now().wall_ns;
        let mut causes = std::mem::take(&mut counting.causes);
        let mut book = self.book.clone().lock_owned().await;
        let apply = move || {
            for update in to_updates(steps, &mut causes) {
                book.apply(update);
            }
            book.since_ns.get_or_insert(now_ns);
            book.percent = percent;
            causes
        };
        counting.causes = match is_small {
            true => apply(),
            false => on_thread(apply).await?,
        };
        Ok(!is_whole)
    }

    /// Takes the changes and the next batch under the same lock, so that each task is counted exactly once.
    fn scan_batch(
        &self,
        counting: &mut ScanState,
        steps: &mut Vec<ScanEvent>,
    ) -> Result<(), StoreError> {
        let mut state = self.node.store().lock();
        match state.take_failure_changes() {
            Some(changes) => {
                let is_ours = |change: &FailedTaskChange| {
                    let task = change.before.as_ref().or(change.after.as_ref());
                    task.is_some_and(|task| counting.reach.covers(task.uuid))
                };
                steps.extend(changes.into_iter().filter(is_ours).map(ScanEvent::Changed));
            }
            None => {
                (counting.reach, counting.looked_at) = (ScanProgress::None, 0);
                *steps = vec![ScanEvent::Anew];
            }
        }
        let after = match counting.reach {
            ScanProgress::None => None,
            ScanProgress::DownTo(last) => Some(last),
            ScanProgress::All => return Ok(()),
        };
        let page = state.live_after(after, Direction::Backward, SCAN_BATCH_SIZE)?;
        counting.looked_at += page.tasks.len() as u64;
        let troubled = page.tasks.iter().filter_map(|task| FailedTask::of(task));
        steps.extend(troubled.map(ScanEvent::Found));
        counting.reach = page.resume.map_or(ScanProgress::All, ScanProgress::DownTo);
        Ok(())
    }
}

/// Adds tasks that a search has found to a table of its own.
///
/// # Errors
/// If the node is stopping.
pub async fn count_into(
    mut table: FailureTable,
    tasks: Vec<FailedTask>,
) -> Result<FailureTable, NodeError> {
    on_thread(move || {
        let found = tasks.into_iter().map(ScanEvent::Found).collect();
        for update in to_updates(found, &mut CauseCache::default()) {
            table.apply(update);
        }
        table
    })
    .await
}

/// Runs work that grows with a table on the dedicated thread.
///
/// # Errors
/// If the node is stopping.
pub async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NodeError> {
    let result = CAUSES_THREAD.run(work).await;
    result.map_err(|error| NodeError::Unavailable(error.to_string()))
}

fn to_updates(steps: Vec<ScanEvent>, causes: &mut CauseCache) -> Vec<table::CountUpdate> {
    let mut entry = |task: FailedTask| FailureEntry::from_task(task, causes);
    let steps = steps.into_iter().map(|step| match step {
        ScanEvent::Anew => table::CountUpdate::Anew,
        ScanEvent::Found(task) => table::CountUpdate::Found(entry(task)),
        ScanEvent::Changed(FailedTaskChange { before, after }) => {
            table::CountUpdate::Changed(before.map(&mut entry), after.map(&mut entry))
        }
    });
    steps.collect()
}

async fn run(tally: Weak<FailureCounter>) {
    let mut forgot = clock::monotonic();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(tally) = tally.upgrade() else {
            return;
        };
        if !tally.node.health().is_ready() {
            continue;
        }
        loop {
            let began = clock::monotonic();
            // Errors are ignored here, because a node that cannot read its state reports that itself.
            if !matches!(tally.update(BACKGROUND_BATCHES).await, Ok(true)) {
                break;
            }
            // Throttle the scan, so that client calls take priority.
            tokio::time::sleep(clock::monotonic().saturating_sub(began)).await;
        }
        if clock::monotonic().saturating_sub(forgot) > EXPIRY_INTERVAL {
            forgot = clock::monotonic();
            let now_ns = tally.node.clock().now().wall_ns;
            let mut book = tally.book.clone().lock_owned().await;
            _ = on_thread(move || book.expire(now_ns)).await;
        }
    }
}
