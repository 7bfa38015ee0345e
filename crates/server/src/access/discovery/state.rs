//! An issuer's downloaded keys, and the rules for downloading and using them. Times are wall times, because the keys
//! outlast a restart. They are compared by distance, so that a clock that jumps back extends nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::access::keys::IssuerKeys;

/// How often the keys are downloaded without another reason.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The least time between the downloads that JWTs cause, and the longest delay after a failed download.
const REQUEST_INTERVAL: Duration = Duration::from_secs(60);
/// How long keys are used after their download.
const MAX_KEY_AGE: Duration = Duration::from_secs(24 * 3600);
/// How long downloads fail before an incident opens, unless JWTs are already being rejected.
const TOLERATED_FAILURE: Duration = Duration::from_secs(15 * 60);
/// A JWT without a key id is checked against every key.
const MAX_KEYS: usize = 200;

/// A key set as the issuer published it.
#[derive(Clone)]
pub struct KeySet {
    pub text: Bytes,
    /// When its download began.
    pub downloaded_ns: i64,
    keys: Arc<IssuerKeys>,
}

impl KeySet {
    /// A set without usable keys is valid: the issuer has withdrawn the earlier ones.
    pub fn parse(text: Bytes, downloaded_ns: i64) -> Result<Self, String> {
        let keys = IssuerKeys::parse_possibly_empty(&text);
        let keys = keys.ok_or("the key set is not a JSON object with a list of keys")?;
        if keys.count() > MAX_KEYS {
            return Err(format!("the key set has more than {MAX_KEYS} keys"));
        }
        Ok(Self {
            text,
            downloaded_ns,
            keys: Arc::new(keys),
        })
    }
}

struct Failure {
    since_ns: i64,
    last_ns: i64,
    count: u32,
    cause: String,
    has_rejected_calls: bool,
}

#[derive(Default)]
pub struct KeyState {
    set: Option<KeySet>,
    /// When the last download of this process began.
    attempted_ns: Option<i64>,
    is_downloading: bool,
    /// Whether a JWT that no key verifies has arrived since then.
    is_requested: bool,
    /// When the last download for such a JWT began.
    requested_ns: Option<i64>,
    failure: Option<Failure>,
}

fn distance(one_ns: i64, other_ns: i64) -> Duration {
    Duration::from_nanos(one_ns.abs_diff(other_ns))
}

fn has_passed(interval: Duration, since_ns: Option<i64>, now_ns: i64) -> bool {
    since_ns.is_none_or(|since_ns| distance(since_ns, now_ns) >= interval)
}

impl KeyState {
    /// The keys, unless there are none or they are too old.
    pub fn keys(&self, now_ns: i64) -> Option<Arc<IssuerKeys>> {
        let set = self.set.as_ref()?;
        let is_usable = set.keys.count() > 0 && distance(set.downloaded_ns, now_ns) < MAX_KEY_AGE;
        is_usable.then(|| set.keys.clone())
    }

    /// Uses a set from before a restart or a change of the settings.
    pub fn restore(&mut self, set: KeySet) {
        self.set = Some(set);
    }

    /// Notes a JWT that no key verifies. Returns whether its key may be missing only because the set is outdated, so
    /// that the caller should try again. `issued_by_ns` is the latest time at which the JWT may have been issued.
    pub fn request(&mut self, issued_by_ns: Option<i64>, now_ns: i64) -> bool {
        self.is_requested = true;
        let set = self.set.as_ref().filter(|_| self.keys(now_ns).is_some());
        let is_outdated = match (set, issued_by_ns) {
            (None, _) => true,
            (Some(set), Some(issued_by_ns)) => issued_by_ns >= set.downloaded_ns,
            (Some(_), None) => self.failure.is_some(),
        };
        if let Some(failure) = &mut self.failure {
            failure.has_rejected_calls |= is_outdated;
        }
        is_outdated
    }

    fn is_request_due(&self, now_ns: i64) -> bool {
        self.is_requested && has_passed(REQUEST_INTERVAL, self.requested_ns, now_ns)
    }

    fn is_due(&self, now_ns: i64) -> bool {
        match &self.failure {
            Some(failure) => {
                let delay = Duration::from_secs(1 << failure.count.min(10)).min(REQUEST_INTERVAL);
                has_passed(delay, Some(failure.last_ns), now_ns)
            }
            None => has_passed(REFRESH_INTERVAL, self.attempted_ns, now_ns),
        }
    }

    /// Whether a download is running or about to begin.
    pub fn expects_download(&self, now_ns: i64) -> bool {
        self.is_downloading || self.is_due(now_ns) || self.is_request_due(now_ns)
    }

    /// Begins a download if one is due.
    pub fn begin_download(&mut self, now_ns: i64) -> bool {
        if !self.is_due(now_ns) {
            if !self.is_request_due(now_ns) {
                return false;
            }
            self.requested_ns = Some(now_ns);
        }
        (self.attempted_ns, self.is_downloading, self.is_requested) = (Some(now_ns), true, false);
        true
    }

    /// Records the result of a download, and returns the cause if it counts as a failure.
    pub fn finish_download(
        &mut self,
        result: Result<KeySet, String>,
        now_ns: i64,
    ) -> Option<String> {
        self.is_downloading = false;
        let cause = match result {
            Ok(mut set) => {
                // Calls that this set doesn't satisfy request another download.
                self.is_requested = false;
                // Callers are authenticated again whenever this pointer changes.
                if let Some(same) = self.set.as_ref().filter(|old| old.text == set.text) {
                    set.keys = same.keys.clone();
                }
                let is_empty = self.set.insert(set).keys.count() == 0;
                is_empty.then(|| {
                    "the key set has no RSA, P-256, P-384 or Ed25519 signing key".to_owned()
                })
            }
            Err(cause) => Some(cause),
        };
        let earlier = self.failure.take();
        self.failure = cause.clone().map(|cause| Failure {
            since_ns: earlier.as_ref().map_or(now_ns, |it| it.since_ns),
            last_ns: now_ns,
            count: earlier.as_ref().map_or(0, |it| it.count.saturating_add(1)),
            has_rejected_calls: earlier.is_some_and(|it| it.has_rejected_calls),
            cause,
        });
        cause
    }

    /// Whether the last download failed.
    pub fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// The cause and consequence of failing downloads, once an operator should know of them.
    pub fn problem(&self, now_ns: i64) -> Option<String> {
        let failure = self.failure.as_ref()?;
        let has_keys = self.keys(now_ns).is_some();
        let (delay, effect) = match (has_keys, failure.has_rejected_calls) {
            (false, _) => (REQUEST_INTERVAL, "all its JWTs are rejected"),
            (true, true) => (
                REQUEST_INTERVAL,
                "JWTs with an unknown key cannot be checked",
            ),
            (true, false) => (
                TOLERATED_FAILURE,
                "the stored keys expire 24 hours after their download",
            ),
        };
        has_passed(delay, Some(failure.since_ns), now_ns)
            .then(|| format!("{effect}: {}", failure.cause))
    }
}
