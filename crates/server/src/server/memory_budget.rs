//! Limits the memory for messages in transit: incomplete requests, and responses that clients haven't read.
//!
//! Each request or connection that holds such memory has a [`Reservation`]. While the total exceeds the budget, large
//! reservations that make no progress are evicted, as are those whose client address holds most of the budget. A
//! request that arrives in one piece, or a response that is sent immediately, costs only a few additions.
//!
//! A response's bytes are released when they are dropped, that is, once they are written.
//!
//! Deliveries of tasks stay within this budget, because claims wait for a smaller one ([`DeliveryBudget`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::task::AtomicWaker;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::log_throttle::LogThrottle;
use crate::api::request::deliveries::Unread;
use crate::clock;
use crate::node::{DELIVERY_POOL_BYTES, DeliveryBudget};

/// The delay between two checks of the reservations. Evicted ones have released their memory by then.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A client counts as making progress if it has sent or read something within this time.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// The same timeout for a single reservation that holds at least one part in [`LARGE_HOLDER_DIVISOR`] of the budget.
const LARGE_HOLDER_STALL_TIMEOUT: Duration = Duration::from_millis(20);
const LARGE_HOLDER_DIVISOR: usize = 4;
/// Reservations are evicted until one part in this many of the budget is free.
const FREE_TARGET_DIVISOR: usize = 8;
const DELIVERY_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An unread delivery is stalled once its connection has made no progress for this long.
const DELIVERY_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The same timeout for a connection that makes progress, which may be that of its other calls.
const SHARED_DELIVERY_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Stalled deliveries may keep this much memory from waiting claims.
const MAX_STALLED_DELIVERY_BYTES: u64 = DELIVERY_POOL_BYTES / 3 * 2;

/// The total memory that messages in transit may use.
pub struct MemoryBudget {
    who: &'static str,
    most: usize,
    held: AtomicUsize,
    stalled_deliveries: AtomicU64,
    holders: Mutex<Reservations>,
    /// Wakes [`MemoryBudget::enforce`].
    full: Notify,
    held_back: Mutex<Vec<Waker>>,
    holds_back: AtomicBool,
    given_up: Counter,
    told: LogThrottle,
}

#[derive(Default)]
struct Reservations {
    last_id: u64,
    all: BTreeMap<u64, Arc<Reservation>>,
}

/// The bytes that the clients at one address hold together.
pub type ClientBytes = Arc<AtomicUsize>;

/// The memory held until a client has sent the rest of a request, or read its responses.
pub struct Reservation {
    memory: Arc<MemoryBudget>,
    bytes: AtomicUsize,
    share: ClientBytes,
    progress: ClientProgress,
    has_to_go: AtomicBool,
    waker: AtomicWaker,
}

/// Tracks whether a client is making progress.
#[derive(Default)]
pub struct ClientProgress {
    /// When a check first saw no progress, in milliseconds on the monotonic clock; 0 if there has been progress since
    /// the last check. This avoids reading the clock for each message.
    still_since_ms: AtomicU64,
}

/// Keeps a reservation registered, and thus evictable, until this is dropped.
pub struct ReservationGuard {
    id: u64,
    holder: Arc<Reservation>,
}

impl MemoryBudget {
    /// A budget of `most` bytes, for messages from and to `who`.
    pub fn new(who: &'static str, most: usize) -> Arc<Self> {
        let memory = Self {
            who,
            most,
            held: AtomicUsize::new(0),
            stalled_deliveries: AtomicU64::new(0),
            holders: Mutex::default(),
            full: Notify::new(),
            held_back: Mutex::default(),
            holds_back: AtomicBool::new(false),
            given_up: counter!("corndogs_messages_given_up_total", "of" => who),
            told: LogThrottle::default(),
        };
        Arc::new(memory)
    }

    /// Registers a new, empty reservation. Its memory also counts towards `share`.
    pub fn register(self: &Arc<Self>, share: &ClientBytes) -> ReservationGuard {
        let holder = Arc::new(Reservation {
            memory: self.clone(),
            bytes: AtomicUsize::new(0),
            share: share.clone(),
            progress: ClientProgress::default(),
            has_to_go: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        });
        let mut holders = self.holders.lock();
        holders.last_id += 1;
        let id = holders.last_id;
        holders.all.insert(id, holder.clone());
        ReservationGuard { id, holder }
    }

    /// Evicts reservations whenever the budget is exceeded. Never returns.
    pub async fn enforce(self: Arc<Self>) {
        loop {
            self.full.notified().await;
            while self.held.load(Relaxed) > self.watch_threshold() {
                self.evict_stalled();
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            self.wake_blocked();
        }
    }

    /// The usage above which the progress of reservations is monitored.
    fn watch_threshold(&self) -> usize {
        self.most / 2
    }

    /// Checks the progress of the reservations. If the budget is exceeded, evicts those with the most bytes and the
    /// longest time without progress.
    fn evict_stalled(&self) {
        let held = self.held.load(Relaxed);
        let is_urgent = held > self.hard_limit();
        let holders = self.holders.lock();
        let mut going: Vec<(u128, &Reservation)> = holders
            .all
            .values()
            .filter_map(|holder| {
                let (bytes, still) = (holder.bytes(), holder.progress.stalled_for());
                let progress = match bytes >= self.most / LARGE_HOLDER_DIVISOR {
                    true => LARGE_HOLDER_STALL_TIMEOUT,
                    false => STALL_TIMEOUT,
                };
                // Progress doesn't protect a client that starves the others.
                let share = holder.share.load(Relaxed);
                let is_greedy = share > self.most / 2 && held > share;
                let goes = bytes > 0 && (is_urgent || is_greedy || still >= progress);
                goes.then(|| (bytes as u128 * (still.as_millis() + 1), &**holder))
            })
            .collect();
        if held <= self.most || going.is_empty() {
            return;
        }
        let mut excess = held - (self.most - self.most / FREE_TARGET_DIVISOR);
        going.sort_unstable_by_key(|(weight, _)| std::cmp::Reverse(*weight));
        for (_, holder) in going {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(holder.bytes());
            holder.evict();
        }
        if let Some(untold) = self.told.check() {
            let (who, most) = (self.who, self.most);
            tracing::warn!(
                who,
                most,
                untold,
                "message memory is exhausted by incomplete requests and unread responses; dropping the largest \
                 stalled messages"
            );
        }
    }

    /// The usage above which every response is delayed, and progress no longer protects a reservation from eviction.
    fn hard_limit(&self) -> usize {
        self.most + self.most / 2
    }

    /// Whether a call's response must be delayed, because the budget is exceeded and its connection holds some of the
    /// memory. The async task is woken when this may have changed.
    pub fn should_block_response(&self, answers: &Reservation, cx: &Context<'_>) -> bool {
        let held = || self.held.load(Relaxed);
        let takes_part = || answers.bytes() > 0 || held() > self.hard_limit();
        self.block_if(|| held() > self.most && takes_part(), cx)
    }

    /// Whether reading from a connection must pause, because the budget is exceeded and the connection has incomplete
    /// messages (`takes_part`). The async task is woken when this may have changed.
    pub fn should_block_read(&self, takes_part: bool, cx: &Context<'_>) -> bool {
        takes_part && self.block_if(|| self.held.load(Relaxed) > self.most, cx)
    }

    fn block_if(&self, must_wait: impl Fn() -> bool, cx: &Context<'_>) -> bool {
        if !must_wait() {
            return false;
        }
        self.held_back.lock().push(cx.waker().clone());
        self.holds_back.store(true, Relaxed);
        self.full.notify_one();
        // Check again: if memory was released just before the waker was registered, nothing would wake the task.
        must_wait()
    }

    /// Wakes all blocked async tasks.
    fn wake_blocked(&self) {
        self.holds_back.store(false, Relaxed);
        let held_back = std::mem::take(&mut *self.held_back.lock());
        held_back.into_iter().for_each(Waker::wake);
    }
}

impl Reservation {
    /// Reserves more memory.
    pub fn grow(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Relaxed) == 0 {
            self.progress.record();
        }
        self.share.fetch_add(bytes, Relaxed);
        let held = self.memory.held.fetch_add(bytes, Relaxed) + bytes;
        if held > self.memory.watch_threshold() {
            self.memory.full.notify_one();
        }
    }

    /// Releases memory.
    pub fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Relaxed);
        self.share.fetch_sub(bytes, Relaxed);
        let held = self.memory.held.fetch_sub(bytes, Relaxed) - bytes;
        if held <= self.memory.most && self.memory.holds_back.load(Relaxed) {
            self.memory.wake_blocked();
        }
    }

    /// The bytes that it holds now.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Its client's progress.
    pub fn progress(&self) -> &ClientProgress {
        &self.progress
    }

    fn evict(&self) {
        self.has_to_go.store(true, Relaxed);
        self.waker.wake();
        self.memory.given_up.increment(1);
    }

    /// Evicts this connection if one of its calls stops reading tasks, and such calls together starve the other claims.
    pub async fn watch_deliveries(
        self: Arc<Self>,
        unread: watch::Receiver<Unread>,
        budget: Arc<DeliveryBudget>,
    ) {
        let total = &self.memory.stalled_deliveries;
        let mut stalled = 0;
        while unread.has_changed().is_ok() {
            tokio::time::sleep(DELIVERY_CHECK_INTERVAL).await;
            total.fetch_sub(stalled, Relaxed);
            stalled = self.stalled_bytes(*unread.borrow());
            let all = total.fetch_add(stalled, Relaxed) + stalled;
            if stalled > 0 && all > MAX_STALLED_DELIVERY_BYTES && budget.waiting_claims() > 0 {
                if let Some(untold) = self.memory.told.check() {
                    tracing::warn!(
                        untold,
                        "workers that do not read their tasks hold most of the memory for deliveries; closing their connections"
                    );
                }
                self.evict();
                break;
            }
        }
        total.fetch_sub(stalled, Relaxed);
    }

    fn stalled_bytes(&self, unread: Unread) -> u64 {
        let waited = clock::monotonic().saturating_sub(unread.since);
        let is_stalled = waited.min(self.progress.stalled_for()) >= DELIVERY_STALL_TIMEOUT
            || waited >= SHARED_DELIVERY_STALL_TIMEOUT;
        if is_stalled { unread.bytes } else { 0 }
    }

    /// Ready once the reservation has been evicted.
    pub fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        self.waker.register(cx.waker());
        match self.has_to_go.load(Relaxed) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }
}

impl ClientProgress {
    /// Records that the client has made progress.
    pub fn record(&self) {
        self.still_since_ms.store(0, Relaxed);
    }

    /// How long the client has made no progress, according to the checks so far. This call counts as a check.
    pub fn stalled_for(&self) -> Duration {
        let now_ms = u64::try_from(clock::monotonic().as_millis()).unwrap_or(u64::MAX);
        let since_ms = match self.still_since_ms.load(Relaxed) {
            0 => {
                self.still_since_ms.store(now_ms, Relaxed);
                now_ms
            }
            since_ms => since_ms,
        };
        Duration::from_millis(now_ms.saturating_sub(since_ms))
    }
}

impl std::ops::Deref for ReservationGuard {
    type Target = Arc<Reservation>;

    fn deref(&self) -> &Arc<Reservation> {
        &self.holder
    }
}

impl Drop for ReservationGuard {
    fn drop(&mut self) {
        self.holder.memory.holders.lock().all.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_evicted(holder: &Reservation) -> bool {
        holder.has_to_go.load(Relaxed)
    }

    #[test]
    fn who_makes_no_progress_lets_go_first() {
        let memory = MemoryBudget::new("clients", 1000);
        let [still, slow, small] = [(); 3].map(|()| memory.register(&ClientBytes::default()));
        still.grow(500);
        slow.grow(490);
        small.grow(30);
        while !is_evicted(&still) {
            slow.progress.record();
            memory.evict_stalled();
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(!is_evicted(&slow) && !is_evicted(&small));
        still.release(500);
        memory.evict_stalled();
        assert!(!is_evicted(&slow) && !is_evicted(&small));
    }

    #[test]
    fn who_keeps_others_out_lets_go_in_spite_of_its_progress() {
        let memory = MemoryBudget::new("clients", 1000);
        let (greedy, other) = (ClientBytes::default(), ClientBytes::default());
        let [large, small] = [&greedy, &other].map(|share| memory.register(share));
        large.grow(1100);
        memory.evict_stalled();
        assert!(!is_evicted(&large), "there is no other client");
        small.grow(10);
        memory.evict_stalled();
        assert!(is_evicted(&large) && !is_evicted(&small));
    }

    #[test]
    fn a_call_waits_if_its_connection_takes_part() {
        let memory = MemoryBudget::new("clients", 1000);
        let [full, empty] = [(); 2].map(|()| memory.register(&ClientBytes::default()));
        let cx = Context::from_waker(Waker::noop());
        full.grow(1001);
        assert!(
            memory.should_block_response(&full, &cx) && !memory.should_block_response(&empty, &cx)
        );
        assert!(memory.should_block_read(true, &cx) && !memory.should_block_read(false, &cx));
        full.grow(500);
        assert!(memory.should_block_response(&empty, &cx));
        full.release(1501);
        assert!(!memory.should_block_response(&full, &cx));
        assert!(memory.held_back.lock().is_empty(), "they were not woken");
    }
}
