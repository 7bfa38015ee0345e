//! Per-caller resource limits, which keep one caller from starving the others on a node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use serde::Deserialize;

use super::error::AccessDenied;
use crate::clock;

/// The limits of one caller. Many workers may share a token or an address, so the defaults are far above what a fleet
/// needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CallerLimits {
    /// Calls in flight.
    pub calls: usize,
    /// Open worker streams.
    pub streams: usize,
    /// Claims that wait for a task.
    pub waiting_claims: usize,
    /// Claims per second, including those that found no task.
    pub claims_per_s: u32,
}

impl Default for CallerLimits {
    fn default() -> Self {
        Self {
            calls: 20_000,
            streams: 20_000,
            waiting_claims: 20_000,
            claims_per_s: 100_000,
        }
    }
}

/// A resource that a caller holds temporarily.
#[derive(Clone, Copy, Debug)]
pub enum CallerResource {
    /// A call.
    Call,
    /// A worker stream.
    Stream,
    /// A claim that waits for a task.
    WaitingClaim,
}

impl CallerResource {
    fn limit(self, limits: &CallerLimits) -> usize {
        match self {
            Self::Call => limits.calls,
            Self::Stream => limits.streams,
            Self::WaitingClaim => limits.waiting_claims,
        }
    }

    /// The name of its limit in the access file.
    fn name(self) -> &'static str {
        match self {
            Self::Call => "calls",
            Self::Stream => "streams",
            Self::WaitingClaim => "waiting_claims",
        }
    }
}

/// The current resource usage of a caller, across all its connections and credentials.
#[derive(Default)]
pub struct CallerUsage {
    used: [AtomicUsize; 3],
    /// The most recent second with a claim, and the number of claims in that second.
    claims: AtomicU64,
    /// The bytes of its partially received requests.
    pub bytes: Arc<AtomicUsize>,
}

/// One unit of a resource, which is released when the permit is dropped.
pub struct UsagePermit {
    account: Arc<CallerUsage>,
    what: CallerResource,
}

impl CallerUsage {
    /// Acquires one unit of a resource.
    ///
    /// # Errors
    /// If the caller has reached its limit for that resource.
    pub fn try_acquire(
        self: &Arc<Self>,
        what: CallerResource,
        limits: &CallerLimits,
    ) -> Result<UsagePermit, AccessDenied> {
        let turn = UsagePermit {
            account: self.clone(),
            what,
        };
        let limit = what.limit(limits);
        // Dropping the permit undoes this increment, even if the limit is exceeded.
        match self.used[what as usize].fetch_add(1, Relaxed) < limit {
            true => Ok(turn),
            false => Err(AccessDenied::TooMuch {
                what: what.name(),
                limit,
            }),
        }
    }

    /// Counts a claim.
    ///
    /// # Errors
    /// If the caller has reached its limit of claims for the current second.
    pub fn count_claim(&self, limits: &CallerLimits) -> Result<(), AccessDenied> {
        let second = clock::monotonic().as_secs() << 32;
        let counted = |last: u64| match last & !u64::from(u32::MAX) == second {
            true => last + 1,
            false => second + 1,
        };
        let last = self
            .claims
            .try_update(Relaxed, Relaxed, |last| Some(counted(last)));
        let count = counted(last.unwrap_or_default()) as u32;
        match count <= limits.claims_per_s {
            true => Ok(()),
            false => Err(AccessDenied::TooMuch {
                what: "claims_per_s",
                limit: limits.claims_per_s as usize,
            }),
        }
    }

    /// Whether the caller is so far from that limit that optional claims do no harm.
    pub fn has_spare_claims(&self, limits: &CallerLimits) -> bool {
        let last = self.claims.load(Relaxed);
        last >> 32 != clock::monotonic().as_secs() || (last as u32) < limits.claims_per_s / 4
    }

    /// Whether the entry must be kept: it is still referenced, or its claims still count towards the rate limit.
    fn is_active(self: &Arc<Self>) -> bool {
        let claimed_s = self.claims.load(Relaxed) >> 32;
        Arc::strong_count(self) > 1 || claimed_s + 1 >= clock::monotonic().as_secs()
    }
}

impl Drop for UsagePermit {
    fn drop(&mut self) {
        self.account.used[self.what as usize].fetch_sub(1, Relaxed);
    }
}

/// The key under which usage is tracked: the caller's name, or the address of an anonymous caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum UsageKey {
    Caller(String),
    Address(Option<IpAddr>),
}

/// The resource usage of all callers.
#[derive(Default)]
pub(super) struct UsageRegistry(Mutex<UsageEntries>);

#[derive(Default)]
struct UsageEntries {
    all: BTreeMap<UsageKey, Arc<CallerUsage>>,
    /// Inactive entries are removed when the map reaches this size.
    tidy_at: usize,
}

impl UsageRegistry {
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.lock().all.len()
    }

    pub fn get_or_create(&self, owner: UsageKey) -> Arc<CallerUsage> {
        let mut open = self.0.lock();
        if let Some(account) = open.all.get(&owner) {
            return account.clone();
        }
        if open.all.len() >= open.tidy_at {
            open.all.retain(|_, account| account.is_active());
            open.tidy_at = 100 + 2 * open.all.len();
        }
        let account = Arc::new(CallerUsage::default());
        open.all.insert(owner, account.clone());
        account
    }
}
