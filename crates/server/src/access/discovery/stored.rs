//! The copy of an issuer's keys in the data directory, with which a node restarts while the provider is down.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::source::KeySource;
use super::state::KeySet;
use crate::access::token;

#[derive(Serialize, Deserialize)]
struct StoredKeys {
    /// The [`source_hash`] at the time of the download.
    source: String,
    downloaded_ns: i64,
    set: String,
}

/// The file's name is a hash, because an issuer's name is a URL.
pub fn path(directory: &Path, source: &KeySource) -> PathBuf {
    let digest = token::digest(source.issuer.as_bytes());
    let name = Bytes::copy_from_slice(&digest[..8]);
    directory.join(format!("issuer-keys-{name:x}"))
}

/// Covers the CA's certificates, so that keys are not trusted after the CA that vouched for them. Blocks.
pub fn source_hash(source: &KeySource) -> String {
    let ca = source.ca.as_ref().map(|ca| ca.read().unwrap_or_default());
    token::hash(&serde_json::json!([source.issuer, source.keys_url, ca]).to_string())
}

/// Ignores a file that is malformed, or whose keys came from elsewhere. Blocks.
pub fn decode(text: &[u8], source: &KeySource) -> Option<KeySet> {
    let stored: StoredKeys = serde_json::from_slice(text).ok()?;
    let is_own = stored.source == source_hash(source);
    KeySet::parse(is_own.then_some(stored.set)?.into(), stored.downloaded_ns).ok()
}

/// Blocks. If the new set cannot be written, the old one is removed, because it may contain a withdrawn key.
pub fn write(path: &Path, source: &KeySource, set: &KeySet) -> io::Result<()> {
    let stored = StoredKeys {
        source: source_hash(source),
        downloaded_ns: set.downloaded_ns,
        set: String::from_utf8_lossy(&set.text).into_owned(),
    };
    let partial = path.with_extension("partial");
    let replace = || {
        let mut file = File::create(&partial)?;
        file.write_all(&serde_json::to_vec(&stored)?)?;
        file.sync_all()?;
        fs::rename(&partial, path)
    };
    replace().inspect_err(|_| _ = fs::remove_file(path))
}
