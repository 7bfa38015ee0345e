//! The copy of an issuer's keys in the data directory, with which a node restarts while the provider is down.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::source::KeySource;
use super::state::KeySet;
use crate::access::token;

#[derive(Serialize, Deserialize)]
struct StoredKeys {
    issuer: String,
    keys_url: Option<String>,
    downloaded_ns: i64,
    set: String,
}

/// The file's name is a hash, because an issuer's name is a URL.
pub fn path(directory: &Path, source: &KeySource) -> PathBuf {
    let digest = token::digest(source.issuer.as_bytes());
    let name: String = digest
        .iter()
        .take(8)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    directory.join(format!("issuer-keys-{name}"))
}

/// Ignores a file that is malformed, or whose keys came from elsewhere.
pub fn decode(text: &[u8], source: &KeySource) -> Option<KeySet> {
    let stored: StoredKeys = serde_json::from_slice(text).ok()?;
    let is_own = stored.issuer == source.issuer && stored.keys_url == source.keys_url;
    KeySet::parse(is_own.then_some(stored.set)?.into(), stored.downloaded_ns).ok()
}

/// Blocks. If the new set cannot be written, the old one is removed, because it may contain a withdrawn key.
pub fn write(path: &Path, source: &KeySource, set: &KeySet) -> io::Result<()> {
    let stored = StoredKeys {
        issuer: source.issuer.clone(),
        keys_url: source.keys_url.clone(),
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
