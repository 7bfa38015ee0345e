//! The current access rules, and the resource usage of the callers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::caller_limits::{UsageKey, UsageRegistry};
use super::client_info::{ClientInfo, ResolvedCaller};
use super::discovery::Discovery;
use super::error::AccessDenied;
use super::files::{MissingFiles, load_rules_with};
use super::jwt::{self, Issuer};
use super::keys::IssuerKeys;
use super::rules::AccessRules;
use super::rules_file::NO_CREDENTIALS;
use super::token::Digest;
use crate::background;
use crate::clock;
use crate::reload::{FileError, NamedFile, Reloadable};

/// How often the files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Authenticates callers against the latest rules. Clones watch the same file.
#[derive(Clone)]
pub struct AccessGuard {
    rules: watch::Receiver<Arc<AccessRules>>,
    accounts: Arc<UsageRegistry>,
    /// Each file, and whether its last reload failed.
    failures: Arc<Mutex<BTreeMap<PathBuf, bool>>>,
    /// Where discovered keys are stored, once discovery has started.
    state_dir: Arc<OnceLock<PathBuf>>,
}

impl AccessGuard {
    /// A guard for a server without an access file.
    pub fn without_file() -> Self {
        let (_, rules) = watch::channel(Arc::new(AccessRules::without_file()));
        Self::from_receiver(rules)
    }

    /// Loads an access file and reloads it when it changes. If it becomes invalid, the previous rules stay in effect;
    /// if it is deleted or loses its last credential, nothing is granted.
    ///
    /// A new node rejects queue names that look like unsupported patterns. An existing node warns about those that are
    /// in its file at startup, and rejects any that are added later.
    ///
    /// # Errors
    /// If the file is unreadable or invalid.
    pub fn load(named: NamedFile, is_new: bool) -> Result<Self, FileError> {
        let discovery = Discovery::default();
        let [blamed, watched] = [named.clone(), named.clone()];
        let known_doubts = OnceLock::new();
        if is_new {
            // This cannot fail, because the cell is still empty.
            let _ = known_doubts.set(Vec::new());
        }
        let make = move |contents: &[Vec<u8>]| {
            let text = contents.first().map_or(&[][..], Vec::as_slice);
            let read = load_rules_with(&blamed, text, MissingFiles::GrantNothing, &discovery);
            let read = read.map_err(|reason| match reason == NO_CREDENTIALS {
                true => FileError::empty(&blamed, reason),
                false => FileError::invalid(&blamed, reason),
            })?;
            let known = known_doubts.get_or_init(|| read.doubts.clone());
            for doubt in &read.doubts {
                if !known.contains(doubt) {
                    return Err(FileError::invalid(&blamed, doubt));
                }
                tracing::warn!(
                    "{}: {doubt}; a new node would reject this file",
                    blamed.path.display()
                );
            }
            for entry in &read.ignored {
                tracing::warn!("{}: {entry}", blamed.path.display());
            }
            Ok(read)
        };
        let revoke =
            move |error: &FileError| error.withdraws(&watched).then(AccessRules::without_grants);
        let (file, problem) =
            Reloadable::load_revocable("access rules", vec![named], make, |_, _| Ok(()), revoke)?;
        problem.map_or(Ok(()), Err)?;
        record_reload_failures(&file, &mut BTreeMap::new());
        let (tell, rules) = watch::channel(file.cached());
        let guard = Self::from_receiver(rules);
        background::spawn(watch_rules(
            file,
            tell,
            guard.failures.clone(),
            guard.state_dir.clone(),
        ));
        Ok(guard)
    }

    /// Starts to download the keys of issuers with `discover`. The directory must already belong to the node, because
    /// a restore takes any file in it for existing data.
    pub async fn start_discovery(&self, state_dir: &Path) {
        // The alert's series also exists without an access file.
        ::metrics::gauge!("corndogs_issuer_keys_stale").increment(0);
        let rules = self.rules.borrow().clone();
        start_discovery(&rules, self.state_dir.get_or_init(|| state_dir.to_owned())).await;
    }

    /// The files that are missing or invalid.
    pub fn invalid_files(&self) -> Vec<PathBuf> {
        let failures = self.failures.lock();
        let invalid = failures.iter().filter(|(_, has_failed)| **has_failed);
        invalid.map(|(path, _)| path.clone()).collect()
    }

    /// Describes the issuers whose keys have failed to download for too long.
    pub fn issuer_problem(&self) -> Option<String> {
        issuer_problems(&self.rules.borrow()).reduce(|all, next| format!("{all}; {next}"))
    }

    fn from_receiver(rules: watch::Receiver<Arc<AccessRules>>) -> Self {
        Self {
            rules,
            accounts: Arc::default(),
            failures: Arc::default(),
            state_dir: Arc::default(),
        }
    }

    /// Identifies the caller from the connection and the `authorization` metadata.
    ///
    /// # Errors
    /// If the credential is invalid, or a required one is missing.
    pub fn authenticate(
        &self,
        visitor: &ClientInfo,
        authorization: Option<&[u8]>,
    ) -> Result<ResolvedCaller, AccessDenied> {
        let rules = self.rules.borrow();
        let mut known = visitor.known.lock();
        if let Some(known) = &*known {
            let (shown, compared_with) = &*known.proof;
            let is_same = shown.as_deref() == authorization && Arc::ptr_eq(compared_with, &rules);
            let expires_at = known.caller.expires_at;
            if is_same && expires_at.is_none_or(|end| end > clock::monotonic()) {
                return Ok(known.clone());
            }
        }
        let caller = rules.authenticate(visitor, authorization)?;
        let owner = match caller.name() {
            Some(name) => UsageKey::Caller(name.to_owned()),
            None => UsageKey::Address(visitor.network()),
        };
        let found = ResolvedCaller {
            caller,
            account: self.accounts.get_or_create(owner),
            fingerprint: visitor.fingerprint(authorization),
            proof: Arc::new((authorization.map(<[u8]>::to_vec), rules.clone())),
        };
        *known = Some(found.clone());
        Ok(found)
    }

    /// Like [`Self::authenticate`], but waits briefly if the key of a JWT may be about to arrive.
    ///
    /// # Errors
    /// As [`Self::authenticate`].
    pub async fn authenticate_new_call(
        &self,
        visitor: &ClientInfo,
        authorization: Option<&[u8]>,
    ) -> Result<ResolvedCaller, AccessDenied> {
        match self.authenticate(visitor, authorization) {
            Err(denied) if jwt::is_missing_key(&denied) => {
                // Boxed, because its timer would enlarge the future of every call.
                match Box::pin(self.wait_for_keys(authorization)).await {
                    true => self.authenticate(visitor, authorization),
                    false => Err(denied),
                }
            }
            result => result,
        }
    }

    /// Returns whether the issuer's keys are discovered, and so may have changed since the JWT was checked.
    async fn wait_for_keys(&self, authorization: Option<&[u8]>) -> bool {
        let rules = self.rules.borrow().clone();
        let token = authorization.and_then(jwt::from_header);
        let issuer = token.and_then(|token| jwt::claimed_issuer(token, &rules.issuers));
        let Some(keys) = issuer.and_then(Issuer::discovered) else {
            return false;
        };
        keys.wait_for_download().await;
        true
    }

    /// Whether the named caller is still allowed to submit tasks to a queue.
    pub fn may_submit(&self, name: &str, queue: &str) -> bool {
        self.rules.borrow().may_submit(name, queue)
    }

    /// Returns when the rules have changed.
    pub async fn changed(&mut self) {
        if self.rules.changed().await.is_err() {
            // Rules without a file never change.
            std::future::pending().await
        }
    }
}

/// Publishes changed rules until all receivers are dropped. A change of a token file or of an issuer's keys counts
/// as a change of the rules.
async fn watch_rules(
    file: Arc<Reloadable<AccessRules>>,
    tell: watch::Sender<Arc<AccessRules>>,
    failures: Arc<Mutex<BTreeMap<PathBuf, bool>>>,
    state_dir: Arc<OnceLock<PathBuf>>,
) {
    let mut read = file.cached();
    let mut published = Credentials::cached(&read);
    while !tell.is_closed() {
        record_reload_failures(&file, &mut failures.lock());
        ::metrics::gauge!("corndogs_issuer_keys_stale").set(issuer_problems(&read).count() as f64);
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let newest = file.current().await;
        stop_removed_issuers(&read, &newest);
        if let Some(state_dir) = state_dir.get() {
            start_discovery(&newest, state_dir).await;
        }
        let credentials = Credentials::reload(&newest).await;
        if !Arc::ptr_eq(&read, &newest) || !credentials.are_same(&published) {
            // Publish a copy, because versions of the rules are compared by pointer.
            tell.send_replace(Arc::new(AccessRules::clone(&newest)));
            (read, published) = (newest, credentials);
        }
    }
}

async fn start_discovery(rules: &AccessRules, state_dir: &Path) {
    for keys in rules.issuers.iter().filter_map(Issuer::discovered) {
        keys.start(state_dir).await;
    }
}

fn stop_removed_issuers(earlier: &AccessRules, newest: &AccessRules) {
    for keys in earlier.issuers.iter().filter_map(Issuer::discovered) {
        let mut current = newest.issuers.iter().filter_map(Issuer::discovered);
        if !current.any(|current| Arc::ptr_eq(current, keys)) {
            keys.stop();
        }
    }
}

fn issuer_problems(rules: &AccessRules) -> impl Iterator<Item = String> {
    let discovered = rules.issuers.iter().filter_map(Issuer::discovered);
    discovered.filter_map(|keys| keys.problem())
}

/// Updates the metric for the access file and the files that it refers to. `failures` is the result of the previous call:
/// a series can't be deleted, so a file that is no longer used is reset to 0.
fn record_reload_failures(file: &Reloadable<AccessRules>, failures: &mut BTreeMap<PathBuf, bool>) {
    failures.values_mut().for_each(|failed| *failed = false);
    let rules = file.cached();
    let keys = rules
        .issuers
        .iter()
        .filter_map(Issuer::key_file)
        .flat_map(|file| file.reload_failures());
    let tokens = rules.by_token_file.iter().flat_map(|(file, _)| {
        let failures = file.digests.reload_failures().into_iter();
        failures.map(|(_, failed)| (file.reported_as.clone(), failed))
    });
    for (path, failed) in keys.chain(tokens).chain(file.reload_failures()) {
        *failures.entry(path).or_default() |= failed;
    }
    for (path, failed) in &*failures {
        let path = path.display().to_string();
        ::metrics::gauge!("corndogs_config_reload_failed", "file" => path)
            .set(f64::from(u8::from(*failed)));
    }
}

/// The parts of the rules that change independently of the access file.
struct Credentials {
    tokens: Vec<Arc<BTreeSet<Digest>>>,
    keys: Vec<Option<Arc<IssuerKeys>>>,
}

impl Credentials {
    fn cached(rules: &AccessRules) -> Self {
        let files = rules.by_token_file.iter();
        Self {
            tokens: files.map(|(file, _)| file.digests.cached()).collect(),
            keys: rules.issuers.iter().map(Issuer::current_keys).collect(),
        }
    }

    async fn reload(rules: &AccessRules) -> Self {
        for (file, _) in &rules.by_token_file {
            file.digests.current().await;
        }
        for issuer in &rules.issuers {
            if let Some(file) = issuer.key_file() {
                file.current().await;
            }
        }
        Self::cached(rules)
    }

    fn are_same(&self, other: &Self) -> bool {
        let address = |keys: &Option<Arc<IssuerKeys>>| keys.as_ref().map(Arc::as_ptr);
        let keys = self.keys.iter().map(address);
        self.tokens == other.tokens && keys.eq(other.keys.iter().map(address))
    }
}
