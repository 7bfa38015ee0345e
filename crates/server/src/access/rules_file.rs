//! The parser for the `--access` file:
//!
//! ```toml
//! [[caller]]
//! name = "mailer"
//! tokens = ["sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"]
//! token_files = ["mailer-token"]
//! certificates = ["mailer.example"]
//! claims = [{ iss = "https://kubernetes.default.svc", sub = "system:serviceaccount:mail:worker" }]
//! may = [
//!     { roles = ["work"], queues = ["mail", "mail-*"] },
//!     { roles = ["submit"], queues = ["bills"] },
//! ]
//! limits = { claims_per_s = 100 }
//!
//! [[issuer]]
//! name = "https://kubernetes.default.svc"
//! audience = "corndogs"
//! discover = true
//!
//! [anybody]
//! may = [{ roles = ["read"], queues = ["*"] }]
//! ```

use std::sync::Arc;

use serde::Deserialize;

use super::caller::{Caller, NAME_SEPARATOR};
use super::caller_limits::CallerLimits;
use super::error::AccessDenied;
use super::issuer_entry::{IssuerEntry, KeyLoader, required_claims};
use super::roles::{Grant, QueuePattern, Role, unsupported_pattern_reason};
use super::rules::{AccessRules, TokenFile};
use super::token;
use crate::config::toml_text;
use crate::reload::FileError;

/// The error for a file that lists no credential.
pub(super) const NO_CREDENTIALS: &str = "no caller has a token, a certificate or claims, so no client could make changes; add credentials to a caller";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccessFile {
    #[serde(default)]
    caller: Vec<CallerEntry>,
    #[serde(default)]
    issuer: Vec<IssuerEntry>,
    anybody: Option<AnonymousEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallerEntry {
    name: String,
    /// A list, so that a token can be rotated: the new one is added before the old one is removed.
    #[serde(default)]
    tokens: Vec<String>,
    /// Files with one token per line, relative to the access file unless they are absolute.
    #[serde(default)]
    token_files: Vec<String>,
    /// Names in its certificates.
    #[serde(default)]
    certificates: Vec<String>,
    /// Alternative sets of claims. A JWT must have all claims of one set.
    #[serde(default)]
    claims: Vec<toml::Table>,
    may: Vec<GrantEntry>,
    #[serde(default)]
    limits: CallerLimits,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AnonymousEntry {
    may: Vec<GrantEntry>,
    #[serde(default)]
    limits: CallerLimits,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantEntry {
    roles: Vec<Role>,
    queues: Vec<String>,
}

impl GrantEntry {
    fn into_grant(self) -> Grant {
        Grant {
            queues: self
                .queues
                .iter()
                .map(|text| QueuePattern::parse(text))
                .collect(),
            except: self
                .queues
                .iter()
                .filter_map(|text| text.strip_prefix('!').map(QueuePattern::parse))
                .collect(),
            roles: self.roles,
        }
    }
}

/// Loads a token file, given its path in the access file.
pub type TokenLoader<'a> = &'a dyn Fn(&str) -> Result<TokenFile, FileError>;

/// Warnings about a caller's queue patterns. `who` identifies the caller in the file.
fn pattern_warnings(who: &str, may: &[GrantEntry]) -> Vec<String> {
    let queues = may.iter().flat_map(|allowed| &allowed.queues);
    let doubts = queues.filter_map(|text| {
        let why = unsupported_pattern_reason(text)?;
        Some(format!("{who}: queue {text:?}: {why}"))
    });
    doubts.collect()
}

/// Parses the text of an access file.
///
/// # Errors
/// A description of the problem and its location.
pub fn parse(
    text: &str,
    find_keys: KeyLoader,
    find_tokens: TokenLoader,
) -> Result<AccessRules, String> {
    let file: AccessFile = toml_text::parse(text)?;
    let mut rules = AccessRules::without_grants();
    for entry in file.issuer {
        if rules.issuers.iter().any(|known| known.name == entry.name) {
            rules.ignored.push(format!(
                "issuer {:?} is defined more than once, and only the first definition applies; for several audiences, give audience a list",
                entry.name
            ));
        } else {
            rules.issuers.push(entry.load(find_keys)?);
        }
    }
    for named in file.caller {
        let who = format!("caller {:?}", named.name);
        rules.doubts.extend(pattern_warnings(&who, &named.may));
        add_caller(&mut rules, named, find_tokens)?;
    }
    let anybody_changes = file.anybody.iter().flat_map(|anybody| &anybody.may);
    let anybody_changes = anybody_changes
        .filter(|allowed| !allowed.queues.is_empty())
        .any(|allowed| {
            allowed
                .roles
                .iter()
                .any(|role| !matches!(role, Role::Read | Role::Monitor))
        });
    if !rules.accepts_tokens() && rules.by_certificate.is_empty() && !anybody_changes {
        return Err(NO_CREDENTIALS.to_owned());
    }
    let (may, limits) = file
        .anybody
        .map_or_else(Default::default, |anybody| (anybody.may, anybody.limits));
    rules.doubts.extend(pattern_warnings("[anybody]", &may));
    let grants = may.into_iter().map(GrantEntry::into_grant).collect();
    rules.anybody = Arc::new(Caller::new(Err(AccessDenied::NoToken), grants, limits));
    Ok(rules)
}

fn add_caller(
    rules: &mut AccessRules,
    named: CallerEntry,
    find_tokens: TokenLoader,
) -> Result<(), String> {
    let name = named.name;
    if name.is_empty() || name.chars().any(char::is_control) {
        return Err(format!(
            "caller {name:?}: the name must be printable and not empty"
        ));
    }
    let at = |reason: &str| format!("caller {name:?}: {reason}");
    if name.contains(NAME_SEPARATOR) && rules.issuers.iter().any(|issuer| issuer.combines_roles) {
        return Err(at("with combine_roles, a name must not contain \" + \""));
    }
    let grants = named.may.into_iter().map(GrantEntry::into_grant).collect();
    let caller = Arc::new(Caller::new(Ok(name.clone()), grants, named.limits));
    if rules.by_name.insert(name.clone(), caller.clone()).is_some() {
        return Err(at("is defined more than once"));
    }
    let taken = |what: &str, other: &Caller| {
        at(&format!(
            "{what} is already assigned to {:?}",
            other.name().unwrap_or_default()
        ))
    };
    for text in &named.tokens {
        let digest = token::parse_hash(text).map_err(|reason| at(&format!("a token {reason}")))?;
        if let Some(other) = rules.owner_of(&digest) {
            return Err(taken("a token", other));
        }
        rules.by_token.insert(digest, caller.clone());
    }
    for path in &named.token_files {
        if token::is_token_or_hash(path) {
            return Err(at(
                "token_files contains a token or a hash; list file names there, and hashes in `tokens`",
            ));
        }
        let file = find_tokens(path).map_err(|error| at(&error.to_string()))?;
        let digests = file.digests.cached();
        let mut owners = digests.iter().filter_map(|digest| rules.owner_of(digest));
        // A caller may have the same token twice, for example while it moves from `tokens` to a file.
        if let Some(other) = owners.find(|other| !Arc::ptr_eq(other, &caller)) {
            return Err(taken(&format!("a token in {path:?}"), other));
        }
        rules.by_token_file.push((file, caller.clone()));
    }
    for certificate in named.certificates {
        if let Some(other) = rules.by_certificate.insert(certificate, caller.clone()) {
            return Err(taken("a certificate", &other));
        }
    }
    for claims in named.claims {
        let claims = required_claims(claims).map_err(|reason| at(&reason))?;
        let issuer = claims
            .iter()
            .find(|(claim, _)| claim == "iss")
            .map(|(_, issuer)| issuer);
        if !rules
            .issuers
            .iter()
            .any(|known| Some(&known.name) == issuer)
        {
            return Err(at(
                "claims must include an iss that matches the name of an [[issuer]]",
            ));
        }
        rules.by_claims.push((claims, caller.clone()));
    }
    Ok(())
}
