//! The state's lock. It measures its use, and publishes the few values that every write reads, so that they need no lock.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::clock;
use crate::store::memtable::state::StoreState;
use crate::store::view::View;

/// The recent longest hold covers the current period of this length and the previous one.
const PERIOD_S: u64 = 10;

/// The use of the state's lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockStats {
    /// How often the lock was acquired.
    pub acquisitions: u64,
    /// The longest time for which it was held. This is elapsed time, so it includes the holder's waits for a core.
    pub longest_hold: Duration,
}

#[derive(Debug, Default)]
struct Meter {
    since_taken: LockStats,
    acquisitions: u64,
    /// The number of the period in which the last hold ended.
    period: u64,
    longest_in_period: Duration,
    longest_in_previous_period: Duration,
}

impl Meter {
    fn record(&mut self, acquired: Duration, released: Duration) {
        let hold = released.saturating_sub(acquired);
        self.advance(released);
        self.acquisitions += 1;
        self.longest_in_period = self.longest_in_period.max(hold);
        self.since_taken.acquisitions += 1;
        self.since_taken.longest_hold = self.since_taken.longest_hold.max(hold);
    }

    fn advance(&mut self, now: Duration) {
        let period = now.as_secs() / PERIOD_S;
        if period > self.period {
            let ended = std::mem::take(&mut self.longest_in_period);
            self.longest_in_previous_period = match period - self.period {
                1 => ended,
                _ => Duration::ZERO,
            };
            self.period = period;
        }
    }

    fn metrics(&mut self, now: Duration) -> LockStats {
        self.advance(now);
        LockStats {
            acquisitions: self.acquisitions,
            longest_hold: self.longest_in_period.max(self.longest_in_previous_period),
        }
    }
}

/// Values of the state as of the last release of its lock. A thread that has seen a state, or the outcome of one of its
/// entries, also sees that state's values or later ones, whether an entry or a snapshot set them.
#[derive(Debug, Default)]
pub struct Published {
    version: AtomicU32,
    applied_index: AtomicU64,
    has_ordered_queues: AtomicBool,
    active_bytes: AtomicUsize,
    is_frozen: AtomicBool,
}

impl Published {
    fn update(&self, state: &StoreState) {
        let (header, order) = (state.header(), Ordering::Release);
        self.version.store(header.version, order);
        self.applied_index.store(header.position.index, order);
        let has_ordered_queues = state.controls().has_ordered_queues();
        self.has_ordered_queues.store(has_ordered_queues, order);
        self.active_bytes.store(state.active_bytes(), order);
        self.is_frozen.store(state.is_frozen(), order);
    }

    pub fn version(&self) -> u32 {
        self.version.load(Ordering::Acquire)
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    pub fn has_ordered_queues(&self) -> bool {
        self.has_ordered_queues.load(Ordering::Acquire)
    }

    /// Read this after [`Self::is_frozen`], or it may be the size of the changes that were just frozen.
    pub fn active_bytes(&self) -> usize {
        self.active_bytes.load(Ordering::Acquire)
    }

    pub fn is_frozen(&self) -> bool {
        self.is_frozen.load(Ordering::Acquire)
    }
}

#[derive(Debug)]
struct Locked {
    state: StoreState,
    meter: Meter,
}

/// The only way to the state, so that every hold is measured.
#[derive(Debug)]
pub struct StateLock {
    locked: Mutex<Locked>,
    pub published: Published,
}

impl StateLock {
    pub fn new(state: StoreState) -> Self {
        let (meter, published) = (Meter::default(), Published::default());
        published.update(&state);
        Self {
            published,
            locked: Mutex::new(Locked { state, meter }),
        }
    }

    pub fn lock(&self) -> StoreGuard<'_> {
        self.guard(self.locked.lock())
    }

    pub fn try_lock(&self) -> Option<StoreGuard<'_>> {
        self.locked.try_lock().map(|locked| self.guard(locked))
    }

    fn guard<'a>(&'a self, locked: MutexGuard<'a, Locked>) -> StoreGuard<'a> {
        StoreGuard {
            locked,
            published: &self.published,
            may_have_changed: false,
            acquired: clock::monotonic(),
        }
    }

    /// The use since the previous call.
    pub fn take_stats(&self) -> LockStats {
        std::mem::take(&mut self.locked.lock().meter.since_taken)
    }

    /// All acquisitions, and the longest recent hold.
    pub fn metrics(&self) -> LockStats {
        self.locked.lock().meter.metrics(clock::monotonic())
    }
}

/// The locked state, which implements [`View`] and [`crate::store::ViewMut`].
#[derive(Debug)]
#[must_use = "the lock is released when the guard is dropped"]
pub struct StoreGuard<'a> {
    locked: MutexGuard<'a, Locked>,
    published: &'a Published,
    may_have_changed: bool,
    acquired: Duration,
}

impl Deref for StoreGuard<'_> {
    type Target = StoreState;

    fn deref(&self) -> &StoreState {
        &self.locked.state
    }
}

impl DerefMut for StoreGuard<'_> {
    fn deref_mut(&mut self) -> &mut StoreState {
        self.may_have_changed = true;
        &mut self.locked.state
    }
}

impl Drop for StoreGuard<'_> {
    /// Runs before the lock is released.
    fn drop(&mut self) {
        if self.may_have_changed {
            self.published.update(&self.locked.state);
        }
        self.locked.meter.record(self.acquired, clock::monotonic());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn long_hold_is_reported_to_every_scrape_for_ten_to_twenty_seconds() {
        for released in [100, 109] {
            let mut meter = Meter::default();
            meter.record(seconds(released - 3), seconds(released));
            meter.record(seconds(released), seconds(released));
            for later in [0, 0, 5, 10] {
                let metrics = meter.metrics(seconds(released + later));
                assert_eq!(metrics.longest_hold, seconds(3));
            }
            let metrics = meter.metrics(seconds(released + 20));
            assert_eq!(metrics.longest_hold, Duration::ZERO);
            assert_eq!(metrics.acquisitions, 2);
        }
    }

    #[test]
    fn hold_is_forgotten_after_an_idle_time_without_scrapes() {
        let mut meter = Meter::default();
        meter.record(seconds(100), seconds(103));
        assert_eq!(meter.metrics(seconds(125)).longest_hold, Duration::ZERO);
    }
}
