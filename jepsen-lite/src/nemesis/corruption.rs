//! Corrupts the files of a stopped node. The node may fail to start and report why, or repair itself. If it starts, it must have
//! all its rows and agree with the others. Apart from payload segments, only one node is corrupted at a time, because no replication survives a majority that
//! loses acknowledged state.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use super::completeness::{self, VerifyOutcome};
use super::context::FaultContext;
use crate::RunError;
use crate::cluster::{Node, files};
use crate::format::format_count;
use crate::online_checks::OnlineCheck;
use crate::random::Random;

/// The kinds of damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CorruptionKind {
    /// Some bits are flipped.
    Flip,
    /// The end is cut off.
    Cut,
    /// One sector is zeroed.
    Zero,
}

const SECTOR_BYTES: usize = 512;

/// The kinds of files, by the beginning of their path within the data directory.
const FILE_KINDS: [&str; 6] = [
    "identity",
    "group-0/log/",
    "group-0/checkpoint/",
    "group-0/payloads/",
    "group-0/redo",
    "group-0/snapshot/",
];

/// Damages a file of a killed node, starts the node, and replaces it if it refuses to start.
pub async fn inject(scene: &mut FaultContext<'_>, harm: CorruptionKind) -> Result<(), RunError> {
    let id = scene.victim()?;
    scene.begin(&[id]);
    let node = scene.cluster.node(id)?;
    node.kill().await?;
    let data = node.data_dir().to_owned();
    let Some(file) = choose_file(&data, harm, &mut scene.random)? else {
        return Err(format!("there is no file to corrupt in {}", data.display()).into());
    };
    let did = match harm {
        CorruptionKind::Flip => flip_bits(&file, &mut scene.random)?,
        CorruptionKind::Cut => truncate(&file, &mut scene.random)?,
        CorruptionKind::Zero => zero_sector(&file, &mut scene.random)?,
    };
    let name = file.strip_prefix(&data).unwrap_or(&file).display();
    scene.record_detail(format!("{name}: {did}"));
    scene.wait_for_duration().await;
    let node = scene.cluster.node(id)?;
    node.start()?;
    let exit = match node.wait_ready_or_exit().await? {
        None => verify(scene, id).await?,
        exit => exit,
    };
    if let Some(status) = exit {
        let why = exit_message(scene.cluster.node(id)?, &data, status)?;
        scene.record_detail(format!("it exited with an error: {why}"));
        scene.cluster.replace_node(id).await?;
        scene.record_detail("replaced");
    }
    Ok(())
}

/// Damages the payload segments of two running nodes. Both must repair them from the others, and keep running.
pub async fn damage_segments(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let ids = scene.victims(2)?;
    scene.begin(&ids);
    // A backup moves a node's values to segments, and makes it repair any earlier damage.
    for id in scene.cluster.ids() {
        if !matches!(
            completeness::verify(scene.cluster.node(id)?).await?,
            VerifyOutcome::Complete
        ) {
            scene.record_detail(format!("skipped, because node {id} wrote no backup"));
            return Ok(());
        }
    }
    for &id in &ids {
        let mut segments =
            files::list(&scene.cluster.node(id)?.data_dir().join("group-0/payloads"))?;
        segments.sort();
        for file in segments.iter().rev().take(4) {
            let damage = match scene.random.below(3) {
                0 => flip_bits,
                1 => truncate,
                _ => zero_sector,
            };
            // The node may have deleted the file meanwhile.
            if let Ok(done) = damage(file, &mut scene.random) {
                scene.record_detail(format!("node {id}: {done}"));
            }
        }
    }
    scene.wait_for_duration().await;
    for id in ids {
        let node = scene.cluster.node(id)?;
        let has_ended = matches!(completeness::verify(node).await?, VerifyOutcome::Ended(_));
        if has_ended || node.metric("corndogs_lost_values_total").await > Some(0.0) {
            let message =
                format!("node {id} stopped or lost a value, although another node had a copy");
            return Err(OnlineCheck::CompleteState.violation(message));
        }
    }
    Ok(())
}

/// Verifies that a node which became ready has all its rows. Returns the status if it exits instead.
async fn verify(scene: &mut FaultContext<'_>, id: u64) -> Result<Option<ExitStatus>, RunError> {
    scene.record_detail("it started");
    let verified = completeness::verify(scene.cluster.node(id)?).await?;
    let counters = OnlineCheck::CompleteState.counters(&mut scene.cluster.verdict);
    match verified {
        VerifyOutcome::Complete => {
            counters.looked_at += 1;
            scene.record_detail("its state is complete");
        }
        VerifyOutcome::Undecided(why) => {
            counters.undecided += 1;
            scene.record_detail(format!("its state could not be verified: {why}"));
        }
        VerifyOutcome::Ended(status) => return Ok(Some(status)),
    }
    Ok(None)
}

/// The message of a node that refuses to start, if it helps an operator.
fn exit_message(node: &Node, data: &Path, status: ExitStatus) -> Result<String, RunError> {
    let why = node.last_log_line();
    let is_clear = status.code() == Some(1)
        && why.contains(&*data.to_string_lossy())
        && !node.log_since_start().contains("panicked");
    match is_clear {
        true => Ok(why.replace(&*data.to_string_lossy(), "…")),
        false => Err(node.error(&format!(
            "rejected a corrupt file without a clear error message ({status})"
        ))),
    }
}

/// Picks a file that isn't empty; each kind has the same chance. Within a kind, a bad sector hits a file in proportion to its size.
fn choose_file(
    data: &Path,
    harm: CorruptionKind,
    random: &mut Random,
) -> Result<Option<PathBuf>, RunError> {
    let mut kinds: Vec<Vec<PathBuf>> = vec![Vec::new(); FILE_KINDS.len()];
    for file in files::list(data)? {
        let name = file.strip_prefix(data)?.to_string_lossy().into_owned();
        let kind = FILE_KINDS.iter().position(|kind| name.starts_with(kind));
        let kind = kind.and_then(|kind| kinds.get_mut(kind));
        if let Some(kind) = kind.filter(|_| fs::metadata(&file).is_ok_and(|file| file.len() > 0)) {
            kind.push(file);
        }
    }
    kinds.retain(|kind| !kind.is_empty());
    let kind = random.choose(&kinds).cloned().unwrap_or_default();
    match harm {
        CorruptionKind::Flip | CorruptionKind::Cut => Ok(random.choose(&kind).cloned()),
        CorruptionKind::Zero => choose_by_size(kind, random),
    }
}

fn choose_by_size(files: Vec<PathBuf>, random: &mut Random) -> Result<Option<PathBuf>, RunError> {
    let (mut chosen, mut total) = (None, 0);
    for file in files {
        let bytes = fs::metadata(&file)?.len();
        total += bytes;
        if random.below(total) < bytes {
            chosen = Some(file);
        }
    }
    Ok(chosen)
}

/// A file's length without the zeros at its end, which nobody would miss: the log has some ahead of what is written next.
fn written_len(path: &Path) -> Result<u64, RunError> {
    let last = fs::read(path)?.iter().rposition(|byte| *byte != 0);
    Ok(last.map_or(1, |last| last as u64 + 1))
}

/// Flips one to eight bits anywhere.
fn flip_bits(path: &Path, random: &mut Random) -> Result<String, RunError> {
    let length = written_len(path)?;
    let mut file = File::options().read(true).write(true).open(path)?;
    let bits = 1 + random.below(8);
    let mut places = Vec::new();
    for _ in 0..bits {
        let at = random.below(length);
        let mut byte = [0];
        file.seek(SeekFrom::Start(at))?;
        file.read_exact(&mut byte)?;
        file.seek(SeekFrom::Start(at))?;
        let [byte] = byte;
        file.write_all(&[byte ^ (1 << random.below(8))])?;
        places.push(at.to_string());
    }
    Ok(format!(
        "{bits} bits flipped, at {} of {length}",
        places.join(", ")
    ))
}

/// Cuts off a few bytes, or any part of the file.
fn truncate(path: &Path, random: &mut Random) -> Result<String, RunError> {
    const FEW_BYTES: u64 = 64;
    let length = written_len(path)?;
    let file = File::options().write(true).open(path)?;
    let most = if random.below(2) == 0 {
        FEW_BYTES.min(length)
    } else {
        length
    };
    let gone = 1 + random.below(most);
    file.set_len(length - gone)?;
    Ok(format!(
        "the last {} of {length} bytes truncated",
        format_count(gone)
    ))
}

/// Zeroes one aligned sector that holds data. The file keeps its length.
fn zero_sector(path: &Path, random: &mut Random) -> Result<String, RunError> {
    let bytes = fs::read(path)?;
    let sectors = (0..).step_by(SECTOR_BYTES).zip(bytes.chunks(SECTOR_BYTES));
    let used = sectors.filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
    let used: Vec<(u64, &[u8])> = used.collect();
    let Some((offset, sector)) = random.choose(&used) else {
        return Ok("it contains only zeros".to_owned());
    };
    let mut file = File::options().write(true).open(path)?;
    file.seek(SeekFrom::Start(*offset))?;
    file.write_all(&vec![0; sector.len()])?;
    let (zeroed, length) = (sector.len(), bytes.len());
    Ok(format!("{zeroed} bytes zeroed at {offset} of {length}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn harm_is_done() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        for seed in 0..50 {
            let mut random = Random::new(seed, 0);
            fs::write(&path, [7; 1000]).unwrap();
            flip_bits(&path, &mut random).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().len(), 1000);
            truncate(&path, &mut random).unwrap();
            assert!(fs::metadata(&path).unwrap().len() < 1000);
        }
    }

    #[test]
    fn zeroing_clears_one_aligned_sector_that_holds_data() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        let before = [&[7; 512][..], &[0; 512], &[7; 600]].concat();
        for seed in 0..50 {
            fs::write(&path, &before).unwrap();
            zero_sector(&path, &mut Random::new(seed, 0)).unwrap();
            let after = fs::read(&path).unwrap();
            assert_eq!(after.len(), before.len());
            let sectors = before.chunks(512).zip(after.chunks(512));
            let changed: Vec<_> = sectors.filter(|(before, after)| before != after).collect();
            assert_eq!(changed.len(), 1);
            assert!(changed[0].1.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn all_kinds_of_files_are_damaged() {
        let home = tempfile::tempdir().unwrap();
        let mut random = Random::new(1, 0);
        assert_eq!(
            choose_file(home.path(), CorruptionKind::Flip, &mut random).unwrap(),
            None
        );
        for name in ["log", "checkpoint", "payloads", "snapshot"] {
            let directory = home.path().join("group-0").join(name);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("empty"), "").unwrap();
            fs::write(directory.join("file"), "x").unwrap();
        }
        fs::write(home.path().join("group-0/redo"), "x").unwrap();
        fs::write(home.path().join("identity"), "x").unwrap();
        fs::write(home.path().join("LOCK"), "x").unwrap();
        for harm in [CorruptionKind::Flip, CorruptionKind::Zero] {
            let chosen = (0..200).map(|_| {
                choose_file(home.path(), harm, &mut random)
                    .unwrap()
                    .unwrap()
            });
            let chosen: std::collections::BTreeSet<PathBuf> = chosen.collect();
            assert_eq!(chosen.len(), FILE_KINDS.len(), "{chosen:?}");
        }
    }
}
