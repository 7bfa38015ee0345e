//! Recognizes applications that are locked out: named callers that used to submit or claim tasks, and keep being denied.
//! Nothing here grants access.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::client_info::Fingerprint;
use crate::{background, blocking};

const MINUTE_NS: i64 = 60_000_000_000;
/// A lockout consists of at least this many denials, over at least a minute.
const MIN_DENIALS: u64 = 3;
/// Denials that are further apart are unrelated if their credential was accepted in between.
const MAX_GAP_NS: i64 = 3 * MINUTE_NS;
/// An unknown credential can replace a caller's within this time after its last call from the same address.
const REPLACEMENT_NS: i64 = 10 * MINUTE_NS;
const MAX_CALLERS: usize = 10_000;
/// For each caller. The newest are kept.
const MAX_CREDENTIALS: usize = 32;
const MAX_SOURCES: usize = 32;
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// A submit or claim with a credential.
#[derive(Clone, Copy)]
pub struct TaskCall {
    /// The credential's fingerprint.
    pub credential: Fingerprint,
    /// The client's address.
    pub from: Option<IpAddr>,
    /// Whether the call is a submit, and not a claim.
    pub is_submit: bool,
    /// The cluster's steady time.
    pub at_ns: i64,
}

/// The callers whose submits or claims this node has accepted.
#[derive(Default)]
pub struct Lockouts {
    callers: BTreeMap<String, History>,
    has_changed: bool,
}

#[derive(Default)]
struct History {
    credentials: VecDeque<(u64, Denials)>,
    sources: VecDeque<Source>,
}

/// An address from which a caller submits, or from which it claims.
struct Source {
    last_accepted: TaskCall,
    /// An unknown credential that the address has presented for the same kind of call since then.
    replacement: Option<(u64, Denials)>,
}

#[derive(Default)]
struct Denials {
    count: u64,
    first_ns: i64,
    last_ns: i64,
    was_accepted_since: bool,
}

impl Denials {
    /// Counts a denial, and returns whether the denials have lasted.
    fn add(&mut self, at_ns: i64) -> bool {
        if self.count == 0 || self.was_accepted_since && at_ns - self.last_ns > MAX_GAP_NS {
            (self.count, self.first_ns) = (0, at_ns);
        }
        (self.count, self.last_ns, self.was_accepted_since) = (self.count + 1, at_ns, false);
        self.count >= MIN_DENIALS && at_ns - self.first_ns >= MINUTE_NS
    }
}

impl History {
    fn denials_of(&mut self, credential: u64) -> Option<&mut Denials> {
        let known = self.credentials.iter_mut().find(|it| it.0 == credential);
        known.map(|(_, denials)| denials)
    }

    fn add(&mut self, credential: u64) {
        self.credentials
            .push_front((credential, Denials::default()));
        self.credentials.truncate(MAX_CREDENTIALS);
    }

    fn source_of(&mut self, call: TaskCall) -> Option<&mut Source> {
        let key = |call: TaskCall| (call.from, call.is_submit, call.credential.identity);
        self.sources
            .iter_mut()
            .find(|source| key(source.last_accepted) == key(call))
    }

    fn accept_source(&mut self, call: TaskCall) {
        let source = Source {
            last_accepted: call,
            replacement: None,
        };
        if let Some(known) = self.source_of(call) {
            *known = source;
        } else if call.from.is_some() {
            self.sources.push_front(source);
            self.sources.truncate(MAX_SOURCES);
        }
    }

    /// A JWT names its subject, so all its renewals count as one replacement.
    fn replacement_denials(&mut self, call: TaskCall) -> Option<&mut Denials> {
        let source = self.source_of(call)?;
        let Fingerprint { exact, identity } = call.credential;
        let credential = identity.unwrap_or(exact);
        if source
            .replacement
            .as_ref()
            .is_none_or(|it| it.0 != credential)
        {
            if call.at_ns - source.last_accepted.at_ns > REPLACEMENT_NS {
                return None;
            }
            source.replacement = Some((credential, Denials::default()));
        }
        source.replacement.as_mut().map(|(_, denials)| denials)
    }
}

impl Lockouts {
    /// Keeps the fingerprints in a file, because a rotation may come with a restart.
    pub fn open(path: PathBuf) -> Arc<Mutex<Self>> {
        metrics::counter!("corndogs_lockout_denials_total").increment(0);
        let lockouts = Arc::default();
        background::spawn(keep_file(Arc::downgrade(&lockouts), path));
        lockouts
    }

    fn history(&mut self, caller: &str) -> Option<&mut History> {
        if !self.callers.contains_key(caller) && self.callers.len() < MAX_CALLERS {
            self.callers.insert(caller.to_owned(), History::default());
        }
        self.callers.get_mut(caller)
    }

    /// Records an authorized call.
    pub fn accept(&mut self, caller: &str, call: TaskCall) {
        let Some(history) = self.history(caller) else {
            return;
        };
        history.accept_source(call);
        if let Some(denials) = history.denials_of(call.credential.exact) {
            denials.was_accepted_since = true;
        } else {
            history.add(call.credential.exact);
            self.has_changed = true;
        }
    }

    /// Records a denied call, and returns the caller that it shows to be locked out. `caller` has the credential now.
    pub fn deny(&mut self, caller: Option<&str>, call: TaskCall) -> Option<String> {
        if let Some(history) = caller.and_then(|name| self.callers.get_mut(name))
            && history.denials_of(call.credential.exact).is_none()
        {
            history.add(call.credential.exact);
        }
        let known = self.callers.iter_mut().find_map(|(name, history)| {
            let has_lasted = history.denials_of(call.credential.exact)?.add(call.at_ns);
            if call.credential.identity.is_some() {
                // Start tracking its subject now, because the renewed JWT may arrive after `REPLACEMENT_NS`.
                history.replacement_denials(call);
            }
            Some(has_lasted.then(|| name.clone()))
        });
        let locked_out = match (known, caller) {
            (Some(name), _) => name,
            // A renewed JWT may have become another caller, for example by losing a group.
            (None, Some(_)) if call.credential.identity.is_none() => None,
            (None, _) => self.callers.iter_mut().find_map(|(name, history)| {
                history
                    .replacement_denials(call)?
                    .add(call.at_ns)
                    .then(|| name.clone())
            }),
        };
        locked_out.inspect(|_| metrics::counter!("corndogs_lockout_denials_total").increment(1))
    }

    /// The file's contents, if they have changed: each caller's fingerprints, oldest first.
    fn take_changes(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.has_changed).then_some(())?;
        let callers = self.callers.iter().map(|(name, history)| {
            (
                name,
                history.credentials.iter().rev().map(|it| it.0).collect(),
            )
        });
        serde_json::to_vec(&callers.collect::<BTreeMap<_, Vec<_>>>()).ok()
    }

    fn load(&mut self, contents: &[u8]) {
        let callers: BTreeMap<String, Vec<u64>> =
            serde_json::from_slice(contents).unwrap_or_default();
        for (name, credentials) in callers {
            if let Some(history) = self.history(&name) {
                credentials.into_iter().for_each(|one| history.add(one));
            }
        }
    }
}

/// Errors are ignored: without the file, a node recognizes a caller from its next authorized call.
async fn keep_file(lockouts: Weak<Mutex<Lockouts>>, path: PathBuf) {
    let source = path.clone();
    if let (Ok(Ok(contents)), Some(lockouts)) = (
        blocking::run(move || fs::read(source)).await,
        lockouts.upgrade(),
    ) {
        lockouts.lock().load(&contents);
    }
    while let Some(changes) = lockouts.upgrade().map(|it| it.lock().take_changes()) {
        if let Some(contents) = changes {
            let (partial, path) = (path.with_extension("partial"), path.clone());
            _ = blocking::run(move || {
                fs::write(&partial, contents).and_then(|()| fs::rename(partial, path))
            })
            .await;
        }
        tokio::time::sleep(SAVE_INTERVAL).await;
    }
}
