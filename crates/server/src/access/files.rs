//! Reads the files that an access file refers to: token files and the keys of JWT issuers.

use std::path::Path;
use std::sync::Arc;

use super::discovery::{Discovery, KeySource};
use super::issuer_entry::KeysEntry;
use super::jwt::Keys;
use super::keys::IssuerKeys;
use super::rules::AccessRules;
use super::rules_file;
use super::token::{self, Digest};
use crate::reload::{FileError, IncludedFiles, NamedFile, Reloadable};
use crate::tls::check_certificate_file;

const ISSUER_KEYS: &str = "JWT issuer keys";

/// How a file that doesn't exist is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingFiles {
    /// It is an error.
    Reject,
    /// It causes a warning. Only for checks, because the result is incomplete.
    Allow,
}

impl MissingFiles {
    /// Turns the error for a missing file into a warning and `None`, if missing files are allowed.
    ///
    /// # Errors
    /// Any other error in `result`.
    pub fn apply<T>(self, result: Result<T, FileError>) -> Result<Option<T>, FileError> {
        match result {
            Err(error) if self == Self::Allow && error.is_not_found() => {
                tracing::warn!(
                    "{error}; the file is not checked, and must exist when the node starts"
                );
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

/// Parses the text of the file `access`, and reads the files that it refers to. Token files are recorded in `included`.
///
/// # Errors
/// A description of the problem and its location.
pub fn load_rules(
    access: &NamedFile,
    text: &[u8],
    included: &IncludedFiles,
    missing: MissingFiles,
) -> Result<AccessRules, String> {
    load_rules_with(access, text, included, missing, &Discovery::default())
}

/// Like [`load_rules`], but issuers share their discovered keys with earlier versions of the rules.
pub(super) fn load_rules_with(
    access: &NamedFile,
    text: &[u8],
    included: &IncludedFiles,
    missing: MissingFiles,
    discovery: &Discovery,
) -> Result<AccessRules, String> {
    let text = std::str::from_utf8(text).map_err(|error| error.to_string())?;
    let key_file = |name: &str| match missing.apply(load_issuer_keys(access, name))? {
        Some(keys) => Ok(keys),
        None => Reloadable::load(ISSUER_KEYS, Vec::new(), |_| Ok(IssuerKeys::default())),
    };
    let named = |setting: &str, name: Option<&str>| {
        name.map(|name| NamedFile {
            origin: setting.to_owned(),
            path: directory_of(access).join(name),
        })
    };
    let keys = |entry: KeysEntry| match entry {
        KeysEntry::File(name) => key_file(name)
            .map(Keys::File)
            .map_err(|error| error.to_string()),
        KeysEntry::Discovered {
            issuer,
            keys_url,
            ca,
            token_file,
        } => {
            let source = KeySource {
                issuer: issuer.to_owned(),
                keys_url: keys_url.map(str::to_owned),
                ca: named("ca", ca),
                token_file: named("token_file", token_file),
            };
            check_source(&source, missing).map_err(|why| format!("issuer {issuer:?}: {why}"))?;
            Ok(Keys::Discovered(discovery.keys_of(source)))
        }
    };
    let tokens = |name: &str| {
        let loaded = missing.apply(load_tokens(access, name, included));
        loaded.map(Option::unwrap_or_default)
    };
    rules_file::parse(text, &keys, &tokens)
}

fn check_source(source: &KeySource, missing: MissingFiles) -> Result<(), String> {
    source.first_url()?;
    let ca = source.ca.iter().map(check_certificate_file);
    let token = source.token_file.iter().map(|file| file.read().map(drop));
    let mut checks = ca
        .chain(token)
        .map(|checked| missing.apply(checked).map(drop));
    checks.try_for_each(|checked| checked.map_err(|error| error.to_string()))
}

fn directory_of(access: &NamedFile) -> &Path {
    access.path.parent().unwrap_or(Path::new(""))
}

fn load_issuer_keys(
    access: &NamedFile,
    name: &str,
) -> Result<Arc<Reloadable<IssuerKeys>>, FileError> {
    let file = NamedFile {
        origin: format!("{}: keys", access.path.display()),
        path: directory_of(access).join(name),
    };
    let blamed = file.clone();
    Reloadable::load(ISSUER_KEYS, vec![file], move |contents| {
        let text = contents.first().map_or(&[][..], Vec::as_slice);
        IssuerKeys::parse(text).map_err(|reason| FileError::invalid(&blamed, reason))
    })
}

fn load_tokens(
    access: &NamedFile,
    name: &str,
    included: &IncludedFiles,
) -> Result<Vec<Digest>, FileError> {
    let as_written = NamedFile {
        origin: "token_files".to_owned(),
        path: name.into(),
    };
    let file = NamedFile {
        path: directory_of(access).join(name),
        ..as_written.clone()
    };
    let text = included.read(&file).map_err(|error| match error {
        // A token in place of a name is recognized, and hidden, only without the directory.
        FileError::Read { source, .. } if as_written.may_be_secret() && !file.path.exists() => {
            FileError::Read {
                file: as_written,
                source,
            }
        }
        other => other,
    })?;
    token::parse_file(&text).map_err(|reason| FileError::invalid(&file, reason))
}
