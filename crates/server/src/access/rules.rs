//! The access rules: the callers in the access file, indexed by their credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::caller::Caller;
use super::caller_limits::CallerLimits;
use super::error::AccessDenied;
use super::issuer_entry::RequiredClaims;
use super::jwt::{self, Issuer};
use super::roles::{Role, RoleScope};
use super::token::{self, Digest};
use crate::reload::Reloadable;

/// A file with tokens. It is reloaded independently, so that no mistake in another file delays a revocation.
#[derive(Clone)]
pub struct TokenFile {
    /// The path in reports: its own, or the access file's if its name may be a secret.
    pub(super) reported_as: PathBuf,
    pub(super) digests: Arc<Reloadable<BTreeSet<Digest>>>,
}

/// The complete set of access rules.
#[derive(Clone)]
pub struct AccessRules {
    pub(super) by_name: BTreeMap<String, Arc<Caller>>,
    pub(super) by_token: BTreeMap<Digest, Arc<Caller>>,
    pub(super) by_token_file: Vec<(TokenFile, Arc<Caller>)>,
    /// Callers by a name in their certificate.
    pub(super) by_certificate: BTreeMap<String, Arc<Caller>>,
    /// Callers by the claims that their JWT must have, in the order of the file.
    pub(super) by_claims: Vec<(RequiredClaims, Arc<Caller>)>,
    pub(super) issuers: Vec<Issuer>,
    /// The caller for clients that present no credential.
    pub(super) anybody: Arc<Caller>,
    /// Warnings about queue names that look like unsupported patterns. They are tolerated only in files that a server
    /// already uses.
    pub doubts: Vec<String>,
    /// Warnings about entries without effect. `access check` rejects them, but a node accepts them for compatibility.
    pub ignored: Vec<String>,
}

impl AccessRules {
    /// The rules for a server without an access file.
    pub fn without_file() -> Self {
        Self {
            anybody: Arc::new(Caller::unrestricted()),
            ..Self::without_grants()
        }
    }

    /// The rules that deny every call.
    pub(super) fn without_grants() -> Self {
        let nobody = Caller::new(
            Err(AccessDenied::NoRules),
            Vec::new(),
            CallerLimits::default(),
        );
        Self {
            by_name: BTreeMap::new(),
            by_token: BTreeMap::new(),
            by_token_file: Vec::new(),
            by_certificate: BTreeMap::new(),
            by_claims: Vec::new(),
            issuers: Vec::new(),
            anybody: Arc::new(nobody),
            doubts: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// Whether the named caller is still allowed to submit tasks to a queue. Without an access file, every caller is.
    pub(super) fn may_submit(&self, name: &str, queue: &str) -> bool {
        let may = |caller: &Arc<Caller>| caller.has_role(&[Role::Submit], RoleScope::Queue(queue));
        self.by_name.is_empty() || self.by_name.get(name).is_some_and(may)
    }

    /// Whether tokens are checked. If not, they are ignored, because a client may hold one for another server.
    pub(super) fn accepts_tokens(&self) -> bool {
        !self.by_token.is_empty() || !self.by_token_file.is_empty() || !self.issuers.is_empty()
    }

    /// The caller that currently has a token. Reloaded files can give it to several callers; it then belongs to none.
    pub(super) fn owner_of(&self, digest: &Digest) -> Option<&Arc<Caller>> {
        let files = self.by_token_file.iter();
        let files = files.filter(|(file, _)| file.digests.cached().contains(digest));
        let mut owners = files
            .map(|(_, caller)| caller)
            .chain(self.by_token.get(digest));
        let first = owners.next()?;
        owners.all(|it| Arc::ptr_eq(it, first)).then_some(first)
    }

    pub(super) fn authenticate_token(&self, shown: &[u8]) -> Result<Arc<Caller>, AccessDenied> {
        let token = token::parse_bearer(shown).ok_or(AccessDenied::UnknownToken)?;
        if let Some(caller) = self.owner_of(&token::digest(token)) {
            return Ok(caller.clone());
        }
        let jwt = jwt::from_header(shown).filter(|_| !self.issuers.is_empty());
        let (claims, issuer) = jwt::verify(jwt.ok_or(AccessDenied::UnknownToken)?, &self.issuers)?;
        let fits =
            |wanted: &RequiredClaims| wanted.iter().all(|(claim, value)| claims.has(claim, value));
        let matching = self.by_claims.iter().filter(|(wanted, _)| fits(wanted));
        let limit = if issuer.combines_roles { usize::MAX } else { 1 };
        let mut callers: Vec<_> = matching
            .take(limit)
            .map(|(_, caller)| caller.clone())
            .collect();
        callers.dedup_by(|one, other| Arc::ptr_eq(one, other));
        let caller =
            Caller::for_jwt(callers, &claims).ok_or_else(|| AccessDenied::UnknownSubject {
                subject: claims.subject().to_owned(),
            });
        caller.map(Arc::new)
    }
}
