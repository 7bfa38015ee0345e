//! Protects the data directory from other users of the machine, because its files contain payloads.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

/// The permission bits for other users in a file's mode.
const OTHERS_MODE_MASK: u32 = 0o007;

/// Creates a directory that only its owner can access, unless it already exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(outer) = path.parent() {
        fs::create_dir_all(outer)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        // Another process created it first.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        created => created,
    }
}

/// Whether all users can access the data inside a data directory.
pub fn is_world_accessible(path: &Path, data: &Path) -> bool {
    let is_open =
        |path: &Path| fs::metadata(path).is_ok_and(|found| found.mode() & OTHERS_MODE_MASK != 0);
    is_open(path) && is_open(data)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_the_owner_can_look_into_a_new_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("outer/new");
        create_private_dir(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o700);
        assert!(!is_world_accessible(&path, &path.join("group-0")));
        // An existing directory keeps its permissions.
        fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        create_private_dir(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o755);
        let data = path.join("group-0");
        assert!(!is_world_accessible(&path, &data));
        create_private_dir(&data).unwrap();
        assert!(!is_world_accessible(&path, &data));
        fs::set_permissions(&data, PermissionsExt::from_mode(0o755)).unwrap();
        assert!(is_world_accessible(&path, &data));
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(create_private_dir(&file).is_err());
    }
}
