//! Bounds the memory of a node's deliveries, from their claims until their responses are written.
//!
//! A claim reserves memory just before it is proposed, so tasks stay queued while memory is short, and a claim that waits
//! for a task holds none. The first task of its queues predicts its size. Small tasks have their own pool, so that they
//! don't wait behind large ones.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::delivery_pool::{DELIVERY_POOL_BYTES, DeliveryPermit, DeliveryPool};
use crate::proto::durable::{Claim, ClaimTasks};
use crate::queue::base::response_size::response_bytes;
use crate::queue::rules::prefetch;
use crate::read::claims;
use crate::store::Store;
use crate::store::rows::Task;

const MAX_SMALL_TASK_BYTES: u64 = 8 << 10;
/// The size of a stream's claims, unless its tasks are large and memory is ample.
pub const STREAM_CLAIM_BYTES: u64 = 1 << 20;
/// A prediction can be too low, so a claim reserves at least its largest possible size divided by this. Reserving all of
/// it would allow too few concurrent claims of small tasks.
const OVERBOOKING: u64 = 4;
/// Keeps claims concurrent even if `--max-payload` is huge.
const MAX_PRECAUTION_BYTES: u64 = 4 << 20;

/// The memory for the deliveries of a node.
pub struct DeliveryBudget {
    store: Store,
    max_payload: u64,
    small: Arc<DeliveryPool>,
    large: Arc<DeliveryPool>,
    overdrawn: Notify,
}

/// The memory that a claim is expected to need.
pub struct Demand<'a> {
    pub pool: &'a Arc<DeliveryPool>,
    pub bytes: u64,
    task_bytes: u64,
    /// Whether its tasks are large, and other deliveries compete for their memory.
    pub is_contended: bool,
}

impl DeliveryBudget {
    pub(in crate::node) fn new(store: Store, max_payload: u64) -> Arc<Self> {
        Arc::new(Self {
            store,
            max_payload,
            small: Arc::default(),
            large: Arc::default(),
            overdrawn: Notify::new(),
        })
    }

    /// The bytes that claims have reserved, or that workers have yet to read.
    pub fn used_bytes(&self) -> u64 {
        self.small.used() + self.large.used()
    }

    /// How many claims are waiting for memory.
    pub fn waiting_claims(&self) -> usize {
        self.small.waiting() + self.large.waiting()
    }

    /// The demand of a claim whose next task has `task_bytes`.
    pub(in crate::node) fn demand(
        &self,
        task_bytes: u64,
        max_tasks: u32,
        max_bytes: u64,
    ) -> Demand<'_> {
        self.predict(task_bytes, self.max_payload, max_tasks, max_bytes)
    }

    /// Also reduces the claim, since a stream can get its remaining tasks with the next one.
    pub(in crate::node) fn stream_demand(&self, batch: &mut ClaimTasks) -> Demand<'_> {
        let task_bytes = self.next_task_bytes(batch.next.as_ref());
        if task_bytes <= MAX_SMALL_TASK_BYTES || self.is_contended(task_bytes) {
            batch.max_bytes = batch.max_bytes.min(STREAM_CLAIM_BYTES);
        }
        let max_payload = match batch.prefetch < batch.max_tasks {
            true => self.max_payload,
            false => prefetch::MAX_PAYLOAD_BYTES as u64,
        };
        self.predict(task_bytes, max_payload, batch.max_tasks, batch.max_bytes)
    }

    /// Reserves memory for a stream's claim, unless it must wait for memory, or for the stream's earlier claims of
    /// `pending` tasks.
    pub fn reserve_pipelined(
        &self,
        batch: &mut ClaimTasks,
        pending: u64,
    ) -> Option<DeliveryPermit> {
        let demand = self.stream_demand(batch);
        let is_ample = demand.task_bytes * pending < STREAM_CLAIM_BYTES
            && demand.pool.used() < DELIVERY_POOL_BYTES / 2;
        is_ample.then(|| demand.pool.try_reserve(demand.bytes))?
    }

    /// The claim encounters a store error itself.
    pub(in crate::node) fn next_task_bytes(&self, claim: Option<&Claim>) -> u64 {
        let read = |claim| claims::next_task_bytes(&*self.store.lock(), claim).ok();
        claim.and_then(read).unwrap_or(0)
    }

    fn predict(
        &self,
        task_bytes: u64,
        max_payload: u64,
        max_tasks: u32,
        max_bytes: u64,
    ) -> Demand<'_> {
        let total = |each: u64| (each * u64::from(max_tasks)).min(max_bytes).max(each);
        // No prediction can miss more payloads than there are on disk.
        let precaution = match self.store.segment_bytes() > DELIVERY_POOL_BYTES {
            true => (total(max_payload) / OVERBOOKING).min(MAX_PRECAUTION_BYTES),
            false => 0,
        };
        Demand {
            pool: self.pool_for(task_bytes),
            bytes: total(task_bytes).max(precaution),
            task_bytes,
            is_contended: self.is_contended(task_bytes),
        }
    }

    fn is_contended(&self, task_bytes: u64) -> bool {
        task_bytes > MAX_SMALL_TASK_BYTES && self.large.used() > DELIVERY_POOL_BYTES / 4
    }

    fn pool_for(&self, task_bytes: u64) -> &Arc<DeliveryPool> {
        match task_bytes > MAX_SMALL_TASK_BYTES {
            true => &self.large,
            false => &self.small,
        }
    }

    /// Waits for the memory to load [`STREAM_CLAIM_BYTES`] of tasks that are leased already.
    pub async fn reserve_redelivery(&self) -> DeliveryPermit {
        self.large
            .reserve(STREAM_CLAIM_BYTES + self.max_payload)
            .await
    }

    /// Replaces a claim's reservation by the actual size of its tasks. A delegated claim has no reservation on this node.
    pub fn settle<'a>(
        &self,
        reserved: Option<DeliveryPermit>,
        tasks: impl Iterator<Item = &'a Task>,
    ) -> DeliveryPermit {
        let sizes = tasks.map(response_bytes);
        let (total, largest) = sizes.fold((0, 0), |(total, largest), bytes| {
            (total + bytes, bytes.max(largest))
        });
        let pool = reserved.as_ref().map(|permit| &permit.pool);
        let settled = pool.unwrap_or(self.pool_for(largest)).charge(total);
        drop(reserved);
        if self.is_overdrawn() {
            self.overdrawn.notify_waiters();
        }
        settled
    }

    /// Whether more memory is in use than reservations normally admit.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.small.used().max(self.large.used()) > DELIVERY_POOL_BYTES + DELIVERY_POOL_BYTES / 4
    }

    pub(super) fn next_overdraft(&self) -> Notified<'_> {
        self.overdrawn.notified()
    }
}
