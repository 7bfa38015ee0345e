//! Keeps the memory of claimed tasks reserved until their response is written to the connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock;
use crate::node::{DeliveryBudget, DeliveryPermit};
use crate::queue::Outcome;
use crate::store::rows;

/// Smaller responses count only toward the memory for messages, like those of other calls.
const MIN_TRACKED_BYTES: u64 = 16 << 10;

/// The deliveries of one call. As an extension of its response, this passes through JSON encoding and compression.
pub struct Deliveries {
    /// The node's memory for deliveries.
    pub budget: Arc<DeliveryBudget>,
    unread: watch::Sender<Unread>,
    next_chunk: Mutex<Vec<Delivery>>,
}

/// The deliveries that a client has yet to read.
#[derive(Clone, Copy, Default)]
pub struct Unread {
    /// Their total size.
    pub bytes: u64,
    /// When that size last changed, on the monotonic clock.
    pub since: Duration,
}

/// The tasks of one claim, which count as unread until this is dropped.
pub struct Delivery {
    memory: DeliveryPermit,
    unread: watch::Sender<Unread>,
}

impl Deliveries {
    /// Starts without any delivery.
    pub fn new(budget: &Arc<DeliveryBudget>) -> Arc<Self> {
        Arc::new(Self {
            budget: budget.clone(),
            unread: watch::Sender::default(),
            next_chunk: Mutex::default(),
        })
    }

    /// Tracks the tasks of a unary claim's response, unless they are small.
    pub fn track(
        budget: &Arc<DeliveryBudget>,
        claimed: &Outcome,
        reserved: Option<DeliveryPermit>,
    ) -> Option<Arc<Self>> {
        let rows = match claimed {
            Outcome::Task(row) => row.as_slice(),
            Outcome::Tasks(rows) => rows.as_slice(),
            _ => return None,
        };
        let memory = budget.settle(reserved, rows.iter().map(|row| -> &rows::Task { row }));
        (memory.bytes() >= MIN_TRACKED_BYTES).then(|| {
            let deliveries = Self::new(budget);
            deliveries.add_to_next_chunk(vec![deliveries.begin(memory)]);
            deliveries
        })
    }

    /// Adds a delivery.
    pub fn begin(&self, memory: DeliveryPermit) -> Delivery {
        let unread = self.unread.clone();
        unread.send_modify(|unread| {
            unread.bytes += memory.bytes();
            unread.since = clock::monotonic();
        });
        Delivery { memory, unread }
    }

    /// Follows the unread deliveries. The channel closes once the call has ended and none is left.
    pub fn unread(&self) -> watch::Receiver<Unread> {
        self.unread.subscribe()
    }

    /// Declares that the next chunk of the response's body contains these deliveries.
    pub fn add_to_next_chunk(&self, deliveries: Vec<Delivery>) {
        self.next_chunk.lock().extend(deliveries);
    }

    /// Takes the deliveries of the chunk that the body has just returned.
    pub fn take_for_chunk(&self) -> Vec<Delivery> {
        std::mem::take(&mut self.next_chunk.lock())
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.unread.send_modify(|unread| {
            unread.bytes -= self.memory.bytes();
            unread.since = clock::monotonic();
        });
    }
}
