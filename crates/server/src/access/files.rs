//! Reads the files that an access file refers to: token files and the keys of JWT issuers.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use super::discovery::{Discovery, KeySource};
use super::issuer_entry::KeysEntry;
use super::jwt::Keys;
use super::keys::IssuerKeys;
use super::rules::{AccessRules, TokenFile};
use super::rules_file;
use super::token::{self, Digest};
use crate::reload::{FileError, NamedFile, Reloadable};
use crate::tls::check_certificate_file;

/// How a file that doesn't exist is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingFiles {
    /// It is an error.
    Reject,
    /// It causes a warning. Only for checks, because the result is incomplete.
    Allow,
    /// A file with tokens or keys grants nothing, and any other is an error. This is how a node treats them.
    GrantNothing,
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

    /// Decides whether a file with tokens or keys may grant nothing, because of this problem.
    fn tolerate(self, problem: Option<FileError>) -> Result<(), FileError> {
        let Some(error) = problem else { return Ok(()) };
        let is_withdrawn = error.is_not_found() || matches!(error, FileError::Empty { .. });
        if self == Self::Reject || (self == Self::Allow && !is_withdrawn) {
            return Err(error);
        }
        tracing::warn!("{error}; the file grants nothing");
        Ok(())
    }
}

/// Parses the text of the file `access`, and reads the files that it refers to.
///
/// # Errors
/// A description of the problem and its location.
pub fn load_rules(
    access: &NamedFile,
    text: &[u8],
    missing: MissingFiles,
) -> Result<AccessRules, String> {
    load_rules_with(access, text, missing, &Discovery::default())
}

/// Like [`load_rules`], but issuers share their discovered keys with earlier versions of the rules.
pub(super) fn load_rules_with(
    access: &NamedFile,
    text: &[u8],
    missing: MissingFiles,
    discovery: &Discovery,
) -> Result<AccessRules, String> {
    let text = std::str::from_utf8(text).map_err(|error| error.to_string())?;
    let named = |setting: &str, name: Option<&str>| {
        name.map(|name| NamedFile {
            origin: setting.to_owned(),
            path: directory_of(access).join(name),
        })
    };
    let keys = |entry: KeysEntry| match entry {
        KeysEntry::File(name) => load_issuer_keys(access, name, missing)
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
    rules_file::parse(text, &keys, &|name| load_tokens(access, name, missing))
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
    missing: MissingFiles,
) -> Result<Arc<Reloadable<IssuerKeys>>, FileError> {
    let file = NamedFile {
        origin: format!("{}: keys", access.path.display()),
        path: directory_of(access).join(name),
    };
    let [blamed, watched] = [file.clone(), file.clone()];
    let make = move |contents: &[Vec<u8>]| {
        let text = contents.first().map_or(&[][..], Vec::as_slice);
        IssuerKeys::parse(text).map_err(|reason| {
            match text.trim_ascii().is_empty() || IssuerKeys::parse_possibly_empty(text).is_some() {
                true => FileError::empty(&blamed, reason),
                false => FileError::invalid(&blamed, reason),
            }
        })
    };
    let revoke = move |error: &FileError| error.withdraws(&watched).then(IssuerKeys::default);
    let (keys, problem) =
        Reloadable::load_revocable("JWT issuer keys", vec![file], make, |_, _| Ok(()), revoke)?;
    missing.tolerate(problem)?;
    Ok(keys)
}

fn load_tokens(
    access: &NamedFile,
    name: &str,
    missing: MissingFiles,
) -> Result<TokenFile, FileError> {
    let as_written = NamedFile {
        origin: "token_files".to_owned(),
        path: name.into(),
    };
    let file = NamedFile {
        path: directory_of(access).join(name),
        ..as_written.clone()
    };
    // A token in place of a name is recognized, and hidden, only without the directory.
    let is_hidden = as_written.may_be_secret() && !file.path.exists();
    let reported_as = if is_hidden { access } else { &file }.path.clone();
    let hide = |error: FileError| match error {
        FileError::Read { source, .. } if is_hidden => {
            let file = as_written.clone();
            FileError::Read { file, source }
        }
        other => other,
    };
    let blamed = file.clone();
    let make = move |contents: &[Vec<u8>]| parse_tokens(&blamed, &contents.concat());
    let revoke = |error: &FileError| (!is_transient(error)).then(BTreeSet::new);
    let loaded = Reloadable::load_revocable("tokens", vec![file], make, |_, _| Ok(()), revoke);
    let (digests, problem) = loaded.map_err(hide)?;
    missing.tolerate(problem.map(hide))?;
    Ok(TokenFile {
        reported_as,
        digests,
    })
}

fn parse_tokens(file: &NamedFile, text: &[u8]) -> Result<BTreeSet<Digest>, FileError> {
    let digests = token::parse_file(text).map_err(|reason| FileError::invalid(file, reason))?;
    let reason = "the file contains no token; generate one with `corndogs access token FILE`";
    match digests.is_empty() {
        true => Err(FileError::empty(file, reason)),
        false => Ok(BTreeSet::from_iter(digests)),
    }
}

/// Whether the error is the machine's rather than the file's. Running out of file descriptors must not revoke tokens.
fn is_transient(error: &FileError) -> bool {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound, PermissionDenied};
    matches!(error, FileError::Read { source, .. }
        if !matches!(source.kind(), NotFound | PermissionDenied | IsADirectory | NotADirectory))
}
