//! `corndogs restore`: either the whole backup is restored, or no node starts. An interrupted restore is recognised and can be repeated.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use corndogs::proto::v1alpha1::*;
use serde_json::Value;

use crate::common::small_disk::SmallDisk;
use crate::common::{Random, Server, ServerSetup, binary};

const BATCHES: usize = 6;
const BATCH: usize = 1000;
const TASKS: usize = BATCHES * BATCH;

fn corndogs(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args).env_clear().stdin(Stdio::null());
    command
}

fn restore(backup: &Path, data_dir: &Path) -> Command {
    let (backup, data_dir) = (backup.to_str().unwrap(), data_dir.to_str().unwrap());
    corndogs(&["restore", backup, "--data-dir", data_dir])
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A backup that takes some time to restore.
async fn backup(home: &Path) -> PathBuf {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..BATCHES {
        let task = |_| SubmitTaskRequest {
            payload: vec![7; 200].into(),
            ..Default::default()
        };
        api.submit_tasks((0..BATCH).map(task).collect())
            .await
            .unwrap();
    }
    let file = home.join("backup");
    let address = server.grpc.to_string();
    let mut command = corndogs(&["backup", "--out", file.to_str().unwrap(), "-a", &address]);
    let taken = tokio::task::spawn_blocking(move || command.output().unwrap());
    let taken = taken.await.unwrap();
    assert!(taken.status.success(), "{}", stderr(&taken));
    file
}

async fn assert_serves_all(data_dir: &Path) {
    let server = ServerSetup::new(data_dir).start().await;
    let mut api = server.api().await;
    assert_eq!(api.queues().await.unwrap().1, TASKS as i64);
    api.assert_serves().await;
}

/// Checks that `run` and `verify` refuse the directory and say what to do.
fn assert_unfinished(data_dir: &Path) {
    let (code, said) = ServerSetup::new(data_dir).expect_start_failure();
    assert_eq!(code, Some(1), "{said}");
    let verified = corndogs(&["verify", "--data-dir", data_dir.to_str().unwrap()]).output();
    let verified = verified.unwrap();
    assert_eq!(verified.status.code(), Some(1), "{verified:?}");
    let found = String::from_utf8_lossy(&verified.stdout).into_owned();
    for said in [said, found] {
        assert!(said.contains("restore did not finish"), "{said}");
        assert!(said.contains("`corndogs restore` again"), "{said}");
    }
}

/// The exit code and the output of `corndogs verify FILE`.
fn verify(backup: &Path) -> (Option<i32>, Value) {
    let verified = corndogs(&["verify", backup.to_str().unwrap(), "--format", "json"]).output();
    let verified = verified.unwrap();
    let answer = serde_json::from_slice(&verified.stdout);
    let answer = answer.unwrap_or_else(|error| panic!("{error}: {}", stderr(&verified)));
    (verified.status.code(), answer)
}

#[tokio::test]
async fn a_damaged_backup_makes_no_directory() {
    let mut random = Random::seeded("damaged backups");
    let home = tempfile::tempdir().unwrap();
    let file = backup(home.path()).await;
    let good = fs::read(&file).unwrap();
    let bad = home.path().join("bad");
    let data_dir = home.path().join("data");
    for bytes in damaged(&good, &mut random) {
        fs::write(&bad, &bytes).unwrap();
        let restored = restore(&bad, &data_dir).output().unwrap();
        let said = stderr(&restored);
        assert_eq!(restored.status.code(), Some(1), "{said}");
        assert!(said.contains("corrupt"), "{said}");
        assert!(!data_dir.exists(), "{} bytes: {said}", bytes.len());
    }
}

#[tokio::test]
async fn a_backup_is_verified_by_itself() {
    let mut random = Random::seeded("damaged backups");
    let home = tempfile::tempdir().unwrap();
    let file = backup(home.path()).await;
    let (code, answer) = verify(&file);
    assert_eq!((code, &answer["ok"]), (Some(0), &Value::Bool(true)));
    let found = answer["parts"].to_string();
    assert!(found.contains(&format!("{TASKS} live tasks")), "{answer:#}");
    let good = fs::read(&file).unwrap();
    for bytes in damaged(&good, &mut random) {
        fs::write(&file, bytes).unwrap();
        let (code, answer) = verify(&file);
        assert_eq!((code, &answer["ok"]), (Some(1), &Value::Bool(false)));
        assert!(answer["parts"][0]["advice"].is_string(), "{answer:#}");
    }
    for nothing in [home.path(), &home.path().join("none")] {
        let refused = corndogs(&["verify", nothing.to_str().unwrap()]).output();
        assert_eq!(refused.unwrap().status.code(), Some(2));
    }
}

/// Damaged copies: cut short, with extra bytes, with flipped bits.
fn damaged(good: &[u8], random: &mut Random) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = [0, 10, 200, good.len() / 2, good.len() - 1]
        .map(|cut| good[..cut].to_vec())
        .into();
    // Cut between two blocks, so that all remaining blocks are intact.
    all.push(good[..last_block(good)].to_vec());
    all.push([good, &[0; 9]].concat());
    for _ in 0..10 {
        let mut flipped = good.to_vec();
        let at = random.below(good.len() as u64) as usize;
        flipped[at] ^= 1 << random.below(8);
        all.push(flipped);
    }
    all
}

/// The offset of the last block. A file has a magic number and a version, then blocks: length, checksum, kind, content.
fn last_block(file: &[u8]) -> usize {
    let (mut at, mut last) = (12, 12);
    while at < file.len() {
        last = at;
        let length = u32::from_le_bytes(file[at..at + 4].try_into().unwrap());
        at += 9 + length as usize;
    }
    last
}

/// Starts a restore, and kills it as soon as a file exists.
fn kill_at(backup: &Path, data_dir: &Path, file: &str) {
    let mut restoring = restore(backup, data_dir).spawn().unwrap();
    let file = data_dir.join(file);
    while !file.exists() && restoring.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    restoring.kill().unwrap();
    restoring.wait().unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn what_was_killed_is_no_node_and_can_be_repeated() {
    let home = tempfile::tempdir().unwrap();
    let file = backup(home.path()).await;
    let data_dir = home.path().join("data");
    let mut unfinished = 0;
    for moment in [
        "LOCK",
        "group-0",
        "group-0/restore.tmp",
        "group-0/checkpoint.new",
        "group-0/checkpoint",
        "group-0/log",
        "identity",
    ] {
        // Each restore begins with the leftovers of the one before.
        kill_at(&file, &data_dir, moment);
        if data_dir.join("identity").exists() {
            assert_serves_all(&data_dir).await;
            fs::remove_dir_all(&data_dir).unwrap();
        } else if data_dir.join("group-0").exists() {
            unfinished += 1;
            assert_unfinished(&data_dir);
        }
    }
    assert!(unfinished >= 3, "killed too late: {unfinished}");
    kill_at(&file, &data_dir, "group-0/checkpoint.new");
    let restored = restore(&file, &data_dir).output().unwrap();
    assert!(restored.status.success(), "{}", stderr(&restored));
    assert_serves_all(&data_dir).await;
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn a_full_disk_can_be_cleared_and_the_restore_repeated() {
    let home = tempfile::tempdir().unwrap();
    let file = backup(home.path()).await;
    let disk = SmallDisk::mount_sized(6 << 10);
    let data_dir = disk.data_dir();
    let full = restore(&file, &data_dir).output().unwrap();
    assert_eq!(full.status.code(), Some(1));
    let error = stderr(&full);
    assert!(
        error.contains("the disk is full") || error.contains("No space left"),
        "{error}"
    );
    assert_unfinished(&data_dir);
    disk.grow();
    let restored = restore(&file, &data_dir).output().unwrap();
    assert!(restored.status.success(), "{}", stderr(&restored));
    assert_serves_all(&data_dir).await;
}

#[tokio::test]
async fn what_holds_anything_else_is_left_alone() {
    let home = tempfile::tempdir().unwrap();
    let mut server = Server::start().await;
    let mut api = server.api().await;
    api.submit(SubmitTaskRequest::default()).await.unwrap();
    let file = home.path().join("backup");
    let address = server.grpc.to_string();
    let args = ["backup", "--out", file.to_str().unwrap(), "-a", &address];
    let mut command = corndogs(&args);
    let taken = tokio::task::spawn_blocking(move || command.status().unwrap());
    assert!(taken.await.unwrap().success());
    server.kill();
    let refused = |data_dir: &Path| {
        let refused = restore(&file, data_dir).output().unwrap();
        assert_eq!(refused.status.code(), Some(1));
        stderr(&refused)
    };
    let said = refused(server.data_dir());
    assert!(said.contains("already contains a node's data"), "{said}");
    let server = server.restart().await;
    assert_eq!(server.api().await.queues().await.unwrap().1, 1);

    // A directory isn't taken for a node's because of one file name.
    for name in ["photo.jpg", "restoring", "group-0"] {
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join(name), "x").unwrap();
        let said = refused(other.path());
        assert!(said.contains("not a corndogs data directory"), "{said}");
        assert_eq!(fs::read_dir(other.path()).unwrap().count(), 1);
    }
}

/// A directory that has lost its identity file may have lost more, so it isn't treated as an empty node.
#[test]
fn a_group_without_an_identity_is_no_empty_node() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("group-0")).unwrap();
    let (code, said) = ServerSetup::new(home.path()).expect_start_failure();
    assert_eq!(code, Some(1));
    assert!(said.contains("no identity"), "{said}");
}
