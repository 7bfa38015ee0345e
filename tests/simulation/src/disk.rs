//! Which parts of a node's files are durable, and what a crash leaves of them.
//!
//! A file is durable as it was at its last sync. The seed decides what a power cut keeps of later writes: of a file that is
//! only appended to, any prefix; of other files, any of the changed blocks. Of the names that changed in a directory since its
//! last sync, the first few changes are kept, as with a journal. A killed process loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::threads;

/// What a disk writes as a whole.
const BLOCK_BYTES: usize = 512;

/// The disks of all nodes.
#[derive(Default)]
struct Disks {
    root: PathBuf,
    nodes: BTreeMap<PathBuf, Disk>,
    /// Power cuts during an operation, and what they took.
    cuts: BTreeMap<PathBuf, Result<DataLoss, String>>,
}

/// A node's disk, by its directory.
#[derive(Default)]
struct Disk {
    /// Files as they were at their last sync.
    durable: BTreeMap<PathBuf, Vec<u8>>,
    /// Names that changed since their directory was synced, in order.
    changes: Vec<DirChange>,
    /// Log files that a killed process had written to, and that were not synced since.
    left_unsynced: BTreeSet<PathBuf>,
    /// How many more syncs succeed; after them, all fail.
    syncs_left: Option<u64>,
    /// How the node goes down when the disk fails.
    cut: Option<CrashPlan>,
    /// How many syncs after the start of a snapshot install the node goes down.
    cut_at_install: Option<(u64, CrashPlan)>,
    /// The node is being taken down: nothing that it does counts any more.
    is_over: bool,
}

/// How a node goes down during an operation.
pub struct CrashPlan {
    /// Where to put the rest of its files.
    pub next: PathBuf,
    pub seed: u64,
    /// The power fails, not only the process.
    pub power: bool,
}

/// Snapshots from peers whose install has begun.
static INSTALLS: AtomicU64 = AtomicU64::new(0);

/// How many there were.
pub fn install_count() -> u64 {
    INSTALLS.load(Ordering::Relaxed)
}

enum DirChange {
    /// A rename: old path, new path, and the replaced file.
    Rename(PathBuf, PathBuf, Option<Vec<u8>>),
    Unlink(PathBuf, Vec<u8>),
}

impl Disk {
    /// Moves what is known about a file, or about the contents of a directory.
    fn move_tree(&mut self, old: &Path, new: &Path) {
        let moved = self.durable.extract_if(.., |path, _| path.starts_with(old));
        for (mut path, bytes) in moved.collect::<Vec<_>>() {
            match path == old {
                true => path = new.to_owned(),
                false => move_inner_path(&mut path, old, new),
            }
            self.durable.insert(path, bytes);
        }
        for change in &mut self.changes {
            if let DirChange::Rename(from, ..) = change {
                move_inner_path(from, old, new);
            }
            let (DirChange::Rename(_, path, _) | DirChange::Unlink(path, _)) = change;
            move_inner_path(path, old, new);
        }
    }
}

fn move_inner_path(path: &mut PathBuf, old: &Path, new: &Path) {
    if path != old
        && let Ok(rest) = path.strip_prefix(old)
    {
        *path = new.join(rest);
    }
}

impl DirChange {
    fn directory(&self) -> Option<&Path> {
        match self {
            Self::Rename(_, to, _) | Self::Unlink(to, _) => to.parent(),
        }
    }
}

static DISKS: LazyLock<Mutex<Disks>> = LazyLock::new(Mutex::default);

fn disks() -> MutexGuard<'static, Disks> {
    DISKS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Puts everything below this directory on simulated disks; each directory in it belongs to one node.
pub fn init(root: &Path) {
    disks().root = root.to_owned();
}

/// The effect of a crash.
#[derive(Default, Debug, Clone, Copy)]
pub struct DataLoss {
    /// Bytes that were written but not synced, and are lost.
    pub bytes: u64,
    /// Names that are as they were before their last change.
    pub names: u64,
}

impl Disks {
    /// The node's disk, and the path on it.
    fn locate(&mut self, path: &Path) -> Option<(&mut Disk, PathBuf)> {
        if self.root.as_os_str().is_empty() {
            return None;
        }
        let inside = path.strip_prefix(&self.root).ok()?;
        let mut parts = inside.components();
        let node = self.root.join(parts.next()?);
        let disk = self.nodes.entry(node).or_default();
        Some((disk, parts.as_path().to_owned()))
    }
}

/// Syncs a file or directory; none if it is not on a simulated disk.
pub fn on_sync(path: &Path) -> Option<Result<(), c_int>> {
    let mut disks = disks();
    let (disk, inside) = disks.locate(path)?;
    if disk.is_over {
        return Some(disk.syncs_left.map_or(Ok(()), |_| Err(libc::EIO)));
    }
    if let Some(left) = &mut disk.syncs_left
        && !is_sled_internal(&inside)
    {
        if *left == 0 {
            if let Some(cut) = disk.cut.take() {
                let node = node_of(&disks.root, path)?;
                drop(disks);
                crash_now(&node, &cut);
            }
            return Some(Err(libc::EIO));
        }
        *left -= 1;
    }
    if inside
        .file_name()
        .is_some_and(|name| name == "snapshot-installed")
    {
        INSTALLS.fetch_add(1, Ordering::Relaxed);
        if let Some((syncs, cut)) = disk.cut_at_install.take() {
            disk.syncs_left = Some(syncs);
            disk.cut = Some(cut);
        }
    }
    if path.is_dir() {
        disk.changes
            .retain(|change| change.directory() != Some(&inside));
    } else if let Ok(bytes) = fs::read(path) {
        disk.left_unsynced.remove(&inside);
        disk.durable.insert(inside, bytes);
    }
    Some(Ok(()))
}

/// Renames a file.
pub fn on_rename(from: &Path, to: &Path) {
    let before = fs::read(to).ok();
    let mut disks = disks();
    let root = disks.root.clone();
    let Some((disk, new)) = disks.locate(to) else {
        return;
    };
    let old = from.strip_prefix(&root).ok().map(|path| {
        let mut parts = path.components();
        parts.next();
        parts.as_path().to_owned()
    });
    let Some(old) = old.filter(|_| !disk.is_over && !is_sled_internal(&new)) else {
        return;
    };
    disk.move_tree(&old, &new);
    disk.changes.push(DirChange::Rename(old, new, before));
}

/// Removes a file.
pub fn on_unlink(path: &Path) {
    let bytes = fs::read(path).ok();
    let mut disks = disks();
    let Some((disk, inside)) = disks.locate(path) else {
        return;
    };
    if let (false, false, Some(bytes)) = (disk.is_over, is_sled_internal(&inside), bytes) {
        disk.durable.remove(&inside);
        disk.left_unsynced.remove(&inside);
        disk.changes.push(DirChange::Unlink(inside, bytes));
    }
}

/// Files that sled's own threads sync and rename at their own pace: nothing else may depend on when they do it.
fn is_sled_internal(path: &Path) -> bool {
    let is_checkpoint = |path: &&Path| {
        let name = path.file_name();
        name.is_some_and(|name| name == "checkpoint" || name == "checkpoint.new")
    };
    path.ancestors().skip(1).any(|path| is_checkpoint(&path))
}

/// Log files that are still as a killed process left them: written, but not synced.
pub fn unsynced_log_files(node: &Path) -> Vec<PathBuf> {
    let disks = disks();
    let left = disks.nodes.get(node).map(|disk| &disk.left_unsynced);
    left.into_iter().flatten().cloned().collect()
}

/// The node's disk works again.
pub fn repair(node: &Path) {
    if let Some(disk) = disks().nodes.get_mut(node) {
        disk.syncs_left = None;
        disk.cut = None;
        disk.cut_at_install = None;
    }
}

fn node_of(root: &Path, path: &Path) -> Option<PathBuf> {
    let inside = path.strip_prefix(root).ok()?;
    Some(root.join(inside.components().next()?))
}

/// Takes the node down during an operation. The process runs on until the next step of the simulation, but nothing that
/// it does counts, and its syncs fail, so it can acknowledge nothing more.
fn crash_now(node: &Path, cut: &CrashPlan) {
    let lost = crash(node, &cut.next, cut.power, cut.seed).map_err(|error| error.to_string());
    let mut disks = disks();
    if let Some(disk) = disks.nodes.get_mut(node) {
        disk.syncs_left = Some(0);
    }
    disks.cuts.insert(node.to_owned(), lost);
}

/// Lets the node go down after this many more syncs.
pub fn crash_after(node: &Path, syncs: u64, cut: CrashPlan) {
    let mut disks = disks();
    let disk = disks.nodes.entry(node.to_owned()).or_default();
    disk.syncs_left = Some(syncs);
    disk.cut = Some(cut);
}

/// The same, counted from the start of its next snapshot install.
pub fn crash_at_install(node: &Path, syncs: u64, cut: CrashPlan) {
    let mut disks = disks();
    let disk = disks.nodes.entry(node.to_owned()).or_default();
    disk.cut_at_install = Some((syncs, cut));
}

/// Replaces the volume of a stopped node by a copy of an earlier one, or by an empty one.
pub fn restore_image(node: &Path, image: Option<&Path>) -> std::io::Result<()> {
    fs::remove_dir_all(node)?;
    fs::create_dir_all(node)?;
    if let Some(image) = image {
        copy_dir(image, node)?;
    }
    make_durable(node)
}

/// Treats the current files of a stopped node as synced.
pub fn make_durable(node: &Path) -> std::io::Result<()> {
    let mut disk = Disk::default();
    let mut files = Vec::new();
    list_files(node, node, &mut files)?;
    for file in files {
        let bytes = fs::read(node.join(&file))?;
        disk.durable.insert(file, bytes);
    }
    disks().nodes.insert(node.to_owned(), disk);
    Ok(())
}

/// Stores a copy of a node's volume.
pub fn save_image(node: &Path, image: &Path) -> std::io::Result<()> {
    if image.exists() {
        fs::remove_dir_all(image)?;
    }
    copy_dir(node, image)
}

/// What the last power cut during an operation took, if there was one.
pub fn take_crash(node: &Path) -> Option<Result<DataLoss, String>> {
    disks().cuts.remove(node)
}

/// Whether there was such a power cut.
pub fn has_crashed(node: &Path) -> bool {
    disks().cuts.contains_key(node)
}

/// Lets the node's disk fail after this many more syncs.
pub fn fail_after(node: &Path, syncs: u64) {
    let mut disks = disks();
    disks.nodes.entry(node.to_owned()).or_default().syncs_left = Some(syncs);
}

/// Copies a node's directory as its next process finds it. The old process can't change that copy.
///
/// With `power`, the power fails: `seed` decides what is left of unsynced data.
pub fn crash(node: &Path, next: &Path, power: bool, seed: u64) -> std::io::Result<DataLoss> {
    threads::wait_until_idle();
    let over = Disk {
        is_over: true,
        ..Disk::default()
    };
    let disk = disks().nodes.insert(node.to_owned(), over);
    let mut disk = disk.unwrap_or_default();
    copy_dir(node, next)?;
    let mut lost = DataLoss::default();
    disk.left_unsynced = match power {
        true => BTreeSet::new(),
        false => find_unsynced_log(&disk, next)?,
    };
    if power {
        let mut chance = StdRng::seed_from_u64(seed);
        lost.names = revert_dir_changes(&mut disk, next, &mut chance)?;
        let mut files = Vec::new();
        list_files(next, next, &mut files)?;
        files.sort();
        for file in files {
            let mut hasher = DefaultHasher::new();
            (seed, &file).hash(&mut hasher);
            let mut chance = StdRng::seed_from_u64(hasher.finish());
            let cut = drop_unsynced_data(&disk, next, &file, &mut chance)?;
            lost.bytes += if is_sled_internal(&file) { 0 } else { cut };
        }
        // The remaining files are durable.
        disk.durable.clear();
        disk.changes.clear();
        let mut files = Vec::new();
        list_files(next, next, &mut files)?;
        for file in files {
            let bytes = fs::read(next.join(&file))?;
            disk.durable.insert(file, bytes);
        }
    }
    disk.syncs_left = None;
    disk.cut = None;
    disk.cut_at_install = None;
    disks().nodes.insert(next.to_owned(), disk);
    Ok(lost)
}

/// The log files that have changed since their last sync.
fn find_unsynced_log(disk: &Disk, next: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut files = Vec::new();
    list_files(next, next, &mut files)?;
    let mut unsynced = BTreeSet::new();
    for file in files {
        let is_of_the_log = file.extension().is_some_and(|extension| extension == "wal");
        if is_of_the_log && disk.durable.get(&file) != Some(&fs::read(next.join(&file))?) {
            unsynced.insert(file);
        }
    }
    Ok(unsynced)
}

fn revert_dir_changes(disk: &mut Disk, next: &Path, chance: &mut StdRng) -> std::io::Result<u64> {
    let kept = chance.random_range(0..=disk.changes.len());
    let mut undone = 0;
    while disk.changes.len() > kept
        && let Some(change) = disk.changes.pop()
    {
        undone += 1;
        // The whole directory was deleted later.
        if change
            .directory()
            .is_some_and(|parent| !next.join(parent).is_dir())
        {
            continue;
        }
        match change {
            DirChange::Rename(from, to, before) => {
                // The file was renamed again or removed since; then that change was undone before.
                let _ = fs::rename(next.join(&to), next.join(&from));
                disk.move_tree(&to, &from);
                if let Some(before) = before {
                    fs::write(next.join(&to), &before)?;
                    disk.durable.insert(to, before);
                }
            }
            DirChange::Unlink(path, bytes) => {
                fs::write(next.join(&path), &bytes)?;
                disk.durable.insert(path, bytes);
            }
        }
    }
    Ok(undone)
}

/// Removes from a file what the power cut takes; returns how many bytes differ afterwards.
fn drop_unsynced_data(
    disk: &Disk,
    next: &Path,
    file: &Path,
    chance: &mut StdRng,
) -> std::io::Result<u64> {
    let path = next.join(file);
    let now = fs::read(&path)?;
    let empty = Vec::new();
    let durable = disk.durable.get(file).unwrap_or(&empty);
    if *durable == now {
        return Ok(0);
    }
    let is_appended = now.starts_with(durable);
    let left = if is_appended {
        let length = chance.random_range(durable.len()..=now.len());
        now[..length].to_vec()
    } else {
        mix_blocks(durable, &now, chance)
    };
    let lost = now.len().saturating_sub(left.len()) as u64;
    fs::write(&path, left)?;
    Ok(lost)
}

/// Keeps or reverts each changed block; the last one may be torn.
fn mix_blocks(durable: &[u8], now: &[u8], chance: &mut StdRng) -> Vec<u8> {
    let length = durable.len().max(now.len());
    let mut left = Vec::with_capacity(length);
    for at in (0..length).step_by(BLOCK_BYTES) {
        let side = if chance.random_bool(0.5) {
            durable
        } else {
            now
        };
        let end = (at + BLOCK_BYTES).min(side.len());
        left.resize(at.min(length), 0);
        left.extend_from_slice(side.get(at..end).unwrap_or_default());
    }
    left
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_dir(&entry.path(), &target)?,
            // sled's threads may remove a file meanwhile.
            false => drop(fs::copy(entry.path(), target)),
        }
    }
    Ok(())
}

fn list_files(root: &Path, dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            list_files(root, &path, files)?;
        } else if let Ok(inside) = path.strip_prefix(root) {
            files.push(inside.to_owned());
        }
    }
    Ok(())
}

/// Ends the simulation of disks.
pub fn shut_down() {
    let mut disks = disks();
    for disk in disks.nodes.values_mut() {
        disk.is_over = true;
    }
}
