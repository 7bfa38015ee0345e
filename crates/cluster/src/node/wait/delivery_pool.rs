//! A pool of memory for deliveries, which claims reserve in arrival order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::{Mutex, Notify};

/// The size of each pool of memory for deliveries.
pub const DELIVERY_POOL_BYTES: u64 = 48 << 20;

/// Unlike a semaphore, a pool can be overdrawn, because a claim's size is known only once its tasks are leased.
#[derive(Default)]
pub struct DeliveryPool {
    used: AtomicU64,
    /// Each waiting claim holds a clone, and the first one holds the lock.
    line: Arc<Mutex<()>>,
    released: Notify,
}

impl DeliveryPool {
    pub fn used(&self) -> u64 {
        self.used.load(SeqCst)
    }

    pub fn waiting(&self) -> usize {
        Arc::strong_count(&self.line) - 1
    }

    /// Reserves memory, unless that would take waiting.
    pub fn try_reserve(self: &Arc<Self>, bytes: u64) -> Option<DeliveryPermit> {
        (self.waiting() == 0).then(|| self.take(bytes))?
    }

    pub async fn reserve(self: &Arc<Self>, bytes: u64) -> DeliveryPermit {
        let _first = self.line.clone().lock_owned().await;
        loop {
            if let Some(permit) = self.take(bytes) {
                return permit;
            }
            self.released.notified().await;
        }
    }

    /// Any free memory admits a claim, so that a task of any size is delivered.
    fn take(self: &Arc<Self>, bytes: u64) -> Option<DeliveryPermit> {
        (self.used() < DELIVERY_POOL_BYTES).then(|| self.charge(bytes))
    }

    /// Accounts for memory that is in use already.
    pub fn charge(self: &Arc<Self>, bytes: u64) -> DeliveryPermit {
        self.used.fetch_add(bytes, SeqCst);
        DeliveryPermit {
            pool: self.clone(),
            bytes,
        }
    }
}

/// Memory for a delivery, which is released when this is dropped.
pub struct DeliveryPermit {
    pub(super) pool: Arc<DeliveryPool>,
    bytes: u64,
}

impl DeliveryPermit {
    /// The size of the delivery.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for DeliveryPermit {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, SeqCst);
        self.pool.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn claims_of_any_size_wait_in_order_until_an_overdraft_is_released() {
        let pool = Arc::new(DeliveryPool::default());
        let full = pool.try_reserve(DELIVERY_POOL_BYTES).unwrap();
        let overdraft = pool.charge(DELIVERY_POOL_BYTES);
        let mut claims = [1, 2 * DELIVERY_POOL_BYTES, 1].map(|bytes| Box::pin(pool.reserve(bytes)));
        drop(full);
        assert!(
            claims
                .iter_mut()
                .all(|claim| claim.now_or_never().is_none())
        );
        let [canceled, huge, mut last] = claims;
        drop((overdraft, canceled));
        assert!(pool.try_reserve(1).is_none());
        let huge = huge.now_or_never().unwrap();
        assert!(last.as_mut().now_or_never().is_none());
        drop(huge);
        assert!(last.now_or_never().is_some());
        assert_eq!((pool.used(), pool.waiting()), (0, 0));
    }
}
