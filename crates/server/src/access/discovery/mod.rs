//! Key discovery: each node downloads the signing keys of OpenID issuers, and follows their rotations.
//!
//! A task for each issuer downloads from its [`source`] when the [`state`] says so. Calls only read that state, request
//! a download, and wait briefly for it, so no URL ever comes from a token and a provider that is down stops no node.

#[cfg(test)]
mod fuzz;
mod source;
mod state;
mod stored;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::keys::IssuerKeys;
use crate::{background, blocking, clock};
pub use source::KeySource;
use state::{KeySet, KeyState};

/// The longest time that a call waits for a download.
const MAX_DOWNLOAD_WAIT: Duration = Duration::from_secs(3);
/// These calls are not authenticated, and each holds its request. Further ones get an error that clients retry.
const MAX_WAITING_CALLS: usize = 256;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The keys of one issuer.
pub struct DiscoveredKeys {
    source: KeySource,
    state: Mutex<KeyState>,
    is_started: AtomicBool,
    is_stopped: AtomicBool,
    waiting_calls: Semaphore,
    requested: Notify,
    downloaded: Notify,
}

impl DiscoveredKeys {
    /// Reads the keys that are stored in the directory, and begins the downloads. Later calls do nothing.
    pub async fn start(self: &Arc<Self>, directory: &Path) {
        if self.is_started.swap(true, Ordering::Relaxed) {
            return;
        }
        let file = stored::path(directory, &self.source);
        let (path, source) = (file.clone(), self.source.clone());
        if let Ok(Some(set)) =
            blocking::run(move || stored::decode(&std::fs::read(path).ok()?, &source)).await
        {
            self.state.lock().restore(set);
        }
        background::spawn(keep_current(Arc::downgrade(self), file));
    }

    /// Ends the downloads. Dropping the rules would not suffice, because idle connections still refer to them.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// The keys, unless none have been downloaded recently enough.
    pub fn current(&self) -> Option<Arc<IssuerKeys>> {
        self.state.lock().keys(clock::wall_ns())
    }

    /// Requests a download for a JWT that no key verifies. Returns whether its key may be newer than the last download.
    pub fn request(&self, issued_by_ns: Option<i64>) -> bool {
        let now_ns = clock::wall_ns();
        let mut state = self.state.lock();
        let is_outdated = state.request(issued_by_ns, now_ns);
        if state.expects_download(now_ns) {
            self.requested.notify_one();
        }
        is_outdated
    }

    /// Waits briefly for a download that is running or about to begin, unless the last one has failed.
    pub async fn wait_for_download(&self) {
        let downloaded = self.downloaded.notified();
        let is_expected = {
            let state = self.state.lock();
            state.expects_download(clock::wall_ns()) && !state.is_failing()
        };
        if is_expected && let Ok(_permit) = self.waiting_calls.try_acquire() {
            _ = timeout(MAX_DOWNLOAD_WAIT, downloaded).await;
        }
    }

    /// Describes failing downloads, once an operator should know of them.
    pub fn problem(&self) -> Option<String> {
        let problem = self.state.lock().problem(clock::wall_ns())?;
        let issuer = &self.source.issuer;
        Some(format!(
            "the signing keys of {issuer} cannot be downloaded, and {problem}"
        ))
    }

    async fn download_if_due(&self, file: &Path) {
        let started_ns = clock::wall_ns();
        if !self.state.lock().begin_download(started_ns) {
            return;
        }
        let text = self.source.download().await;
        let set = text.and_then(|text| KeySet::parse(text, started_ns));
        self.finish_download(set.clone());
        self.downloaded.notify_waiters();
        if let Ok(set) = set
            && !self.is_stopped()
        {
            let (file, source) = (file.to_owned(), self.source.clone());
            let written = blocking::run(move || stored::write(&file, &source, &set)).await;
            if let Err(error) = written.flatten() {
                let issuer = &self.source.issuer;
                tracing::warn!(issuer, %error, "cannot store the signing keys; after a restart, they must be downloaded again");
            }
        }
    }

    fn finish_download(&self, result: Result<KeySet, String>) {
        let (issuer, now_ns) = (&self.source.issuer, clock::wall_ns());
        let mut state = self.state.lock();
        let (earlier, was_failing) = (state.keys(now_ns), state.is_failing());
        let failure = state.finish_download(result, now_ns);
        let outcome = if failure.is_some() { "failed" } else { "ok" };
        metrics::counter!("corndogs_issuer_downloads_total", "issuer" => issuer.clone(), "outcome" => outcome).increment(1);
        if let Some(error) = failure {
            tracing::warn!(
                issuer,
                error,
                "cannot download the signing keys of a JWT issuer"
            );
        } else if let Some(keys) = state.keys(now_ns)
            && (was_failing || earlier.is_none_or(|earlier| !Arc::ptr_eq(&earlier, &keys)))
        {
            tracing::info!(
                issuer,
                keys = keys.count(),
                "downloaded the signing keys of a JWT issuer"
            );
        }
    }
}

async fn keep_current(keys: Weak<DiscoveredKeys>, file: PathBuf) {
    while let Some(keys) = keys.upgrade().filter(|keys| !keys.is_stopped()) {
        keys.download_if_due(&file).await;
        _ = timeout(POLL_INTERVAL, keys.requested.notified()).await;
    }
}

/// The issuers whose keys a node discovers. An issuer with unchanged settings keeps its state when the access file is
/// reloaded.
#[derive(Default)]
pub struct Discovery(Mutex<Vec<Weak<DiscoveredKeys>>>);

impl Discovery {
    /// The keys from a source. Nothing is downloaded before [`DiscoveredKeys::start`], so a check of the access file, or
    /// a file that turns out to be invalid, contacts no provider.
    pub fn keys_of(&self, source: KeySource) -> Arc<DiscoveredKeys> {
        let mut all = self.0.lock();
        all.retain(|keys| keys.strong_count() > 0);
        let known = all
            .iter()
            .filter_map(Weak::upgrade)
            .find(|keys| keys.source == source && !keys.is_stopped());
        known.unwrap_or_else(|| {
            let keys = Arc::new(DiscoveredKeys {
                source,
                state: Mutex::default(),
                is_started: AtomicBool::new(false),
                is_stopped: AtomicBool::new(false),
                waiting_calls: Semaphore::new(MAX_WAITING_CALLS),
                requested: Notify::new(),
                downloaded: Notify::new(),
            });
            all.push(Arc::downgrade(&keys));
            keys
        })
    }
}
