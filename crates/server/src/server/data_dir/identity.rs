//! The identity file, which records the node that a data directory belongs to.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use uuid::Uuid;

use super::error::{DataDirError, FORMAT_VERSION};
use super::permissions;

/// The format of a new directory, which every release reads.
const FIRST_FORMAT: u32 = 1;
const MAGIC: &str = "corndogs data directory";
/// The name of the identity file.
pub const IDENTITY_FILE: &str = "identity";
/// Its temporary name while it is being written.
pub const IDENTITY_TMP_FILE: &str = "identity.tmp";
/// Its name until a restore has finished.
pub const RESTORING_FILE: &str = "restoring";
/// The directory with everything else that a restore writes.
pub const GROUP_DIR: &str = "group-0";

/// The node that a data directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that it is part of.
    pub cluster_id: Uuid,
    /// The node whose data it holds.
    pub node_id: u64,
    /// The node's incarnation, which changes each time it joins with an empty disk; 0 for a cluster's initial members.
    pub incarnation: u64,
}

/// Whether the directory already belongs to a node.
pub fn is_initialized(path: &Path) -> bool {
    path.join(IDENTITY_FILE).exists()
}

/// Whether a restore was started here and not finished.
pub fn has_unfinished_restore(path: &Path) -> bool {
    let is_ours = |text: Vec<u8>| text.starts_with(MAGIC.as_bytes());
    !path.join(IDENTITY_FILE).exists() && fs::read(path.join(RESTORING_FILE)).is_ok_and(is_ours)
}

/// The node that a stopped node's directory belongs to.
///
/// # Errors
/// If the identity file is corrupt or can't be read.
pub fn read_identity(path: &Path) -> Result<Identity, DataDirError> {
    let text = fs::read(path.join(IDENTITY_FILE)).map_err(|source| DataDirError::Io {
        path: path.to_owned(),
        action: "cannot read the identity file",
        source,
    })?;
    parse(path, &String::from_utf8_lossy(&text))
}

fn render(identity: &Identity, format: u32) -> String {
    let body = format!(
        "{MAGIC}\nformat = {format}\ncluster-id = {}\nnode-id = {}\nincarnation = {}\n",
        identity.cluster_id, identity.node_id, identity.incarnation
    );
    let checksum = crc32fast::hash(body.as_bytes());
    format!("{body}checksum = {checksum:08x}\n")
}

/// Writes the identity durably, to a file with the given name.
///
/// # Errors
/// If it can't be written.
pub fn write_identity(path: &Path, name: &str, identity: &Identity) -> io::Result<()> {
    write_file(path, name, &render(identity, FIRST_FORMAT))
}

/// Records that the directory has the newest format.
///
/// # Errors
/// If the identity can't be read or written.
pub fn raise_format(path: &Path) -> io::Result<()> {
    let raised = render(
        &read_identity(path).map_err(io::Error::other)?,
        FORMAT_VERSION,
    );
    match fs::read_to_string(path.join(IDENTITY_FILE))? == raised {
        true => Ok(()),
        false => write_file(path, IDENTITY_FILE, &raised),
    }
}

fn write_file(path: &Path, name: &str, text: &str) -> io::Result<()> {
    let tmp = path.join(IDENTITY_TMP_FILE);
    let mut file = File::create(&tmp)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    if name == IDENTITY_FILE {
        // Create the group directory before the rename, because an identity without one is rejected. A restore skips
        // this: if it were killed here, its directory would look like a new node's.
        permissions::create_private_dir(&path.join(GROUP_DIR))?;
    }
    fs::rename(&tmp, path.join(name))?;
    File::open(path)?.sync_all()
}

/// Parses the text of an identity file.
///
/// # Errors
/// If it is corrupt, or has a newer format.
pub fn parse(path: &Path, text: &str) -> Result<Identity, DataDirError> {
    let damaged = |reason| DataDirError::Damaged {
        path: path.to_owned(),
        reason,
    };
    if text.lines().next() != Some(MAGIC) {
        return Err(damaged("invalid header"));
    }
    let field = |name: &str| {
        let mut fields = text.lines().filter_map(|line| line.split_once(" = "));
        fields.find(|(key, _)| *key == name).map(|(_, value)| value)
    };
    let format: u32 = field("format")
        .and_then(|format| format.parse().ok())
        .ok_or_else(|| damaged("missing format"))?;
    if format > FORMAT_VERSION {
        return Err(DataDirError::TooNew {
            path: path.to_owned(),
            format,
        });
    }
    let cluster_id = field("cluster-id").and_then(|id| Uuid::parse_str(id).ok());
    let node_id = field("node-id").and_then(|id| id.parse().ok());
    let incarnation = field("incarnation").and_then(|number| number.parse().ok());
    let identity = Identity {
        cluster_id: cluster_id.ok_or_else(|| damaged("missing cluster id"))?,
        node_id: node_id.ok_or_else(|| damaged("missing node id"))?,
        incarnation: incarnation.ok_or_else(|| damaged("missing incarnation"))?,
    };
    if format < FIRST_FORMAT || render(&identity, format) != text {
        return Err(damaged("checksum mismatch"));
    }
    Ok(identity)
}
