//! Frees the disk space of deleted files gradually. On a file system that discards freed blocks, deleting a large file
//! stalls all syncs, and thus all calls, in proportion to its size.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::simulation;

const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// Unless the disk has this many times their size free, calls may be waiting for the files' space.
const MIN_FREE_FACTOR: u64 = 16;

/// Closes files that have been durably deleted, and that nothing else reads. Each must be open for writing.
pub fn close_deleted(files: Vec<File>) {
    if !simulation::is_enabled() && is_worthwhile(&files).unwrap_or(false) {
        // After any error, closing a file frees the rest of it.
        let shrink_all = move || files.into_iter().for_each(|file| drop(shrink(&file)));
        drop(
            thread::Builder::new()
                .name("reclaim".to_owned())
                .spawn(shrink_all),
        );
    }
}

/// Renames a file durably with `publish`, and frees the space of the one that it replaces.
///
/// # Errors
/// Those of `publish`.
pub fn replace<E>(
    from: &Path,
    to: &Path,
    publish: impl Fn(&Path, &Path) -> Result<(), E>,
) -> Result<(), E> {
    let Ok(replaced) = File::options().write(true).open(to) else {
        return publish(from, to);
    };
    match publish(from, to) {
        // An SMB share cannot replace a file that is open.
        Err(_) if from.exists() => {
            drop(replaced);
            publish(from, to)
        }
        result => result.map(|()| close_deleted(vec![replaced])),
    }
}

fn is_worthwhile(files: &[File]) -> io::Result<bool> {
    let Some(first) = files.first() else {
        return Ok(false);
    };
    let sizes = files.iter().map(|file| Ok(file.metadata()?.len()));
    let bytes = sizes.sum::<io::Result<u64>>()?;
    let disk = rustix::fs::fstatvfs(first)?;
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    Ok(bytes > STEP_BYTES && bytes <= free_bytes / MIN_FREE_FACTOR)
}

fn shrink(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    // An operator may have copied the data directory with hard links.
    if metadata.nlink() > 0 {
        return Ok(());
    }
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
        file.set_len(step * STEP_BYTES)?;
        thread::sleep(STEP_PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn file_is_replaced_where_an_open_one_cannot_be() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| {
            fs::write(dir.path().join(name), name).unwrap();
            dir.path().join(name).canonicalize().unwrap()
        });
        let rename_unless_open = |from: &Path, to: &Path| {
            let mut open = fs::read_dir("/proc/self/fd")?.flatten();
            match open.any(|fd| fs::read_link(fd.path()).is_ok_and(|path| path == to)) {
                true => Err(io::Error::from(io::ErrorKind::PermissionDenied)),
                false => fs::rename(from, to),
            }
        };
        replace(&from, &to, rename_unless_open).unwrap();
        assert_eq!(fs::read_to_string(to).unwrap(), "from");
    }

    #[test]
    fn file_shrinks_only_once_its_last_name_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        let (file, bytes) = (File::create(&path).unwrap(), 2 * STEP_BYTES + 1);
        file.set_len(bytes).unwrap();
        fs::hard_link(&path, &link).unwrap();
        for (name, expected) in [(path, bytes), (link, 0)] {
            fs::remove_file(name).unwrap();
            shrink(&file).unwrap();
            assert_eq!(file.metadata().unwrap().len(), expected);
        }
    }
}
