//! The data directory: one process uses it at a time, and a foreign or incomplete one is rejected.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corndogs::proto::v1alpha1::*;

use crate::common::{Server, ServerSetup, corruption};

fn assert_refused(setup: &ServerSetup, words: &[&str]) {
    let (code, stderr) = setup.expect_start_failure();
    assert_eq!(code, Some(1), "{stderr}");
    let directory = setup.data_dir.display().to_string();
    for word in words.iter().chain([&directory.as_str()]) {
        assert!(stderr.contains(word), "no {word:?} in:\n{stderr}");
    }
}

/// A directory with some tasks, whose server has been killed.
async fn used() -> Server {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    for number in 0..50 {
        let request = SubmitTaskRequest {
            payload: format!("task {number}").into(),
            ..Default::default()
        };
        api.submit(request).await.unwrap();
    }
    server.kill();
    corruption::trim_log(server.data_dir());
    server
}

async fn assert_serves_all(server: Server) {
    let server = server.restart().await;
    assert_eq!(server.api().await.queues().await.unwrap().1, 50);
}

#[tokio::test]
async fn a_second_process_is_refused() {
    let mut server = Server::start().await;
    assert_refused(
        &ServerSetup::new(server.data_dir()),
        &["in use", "--data-dir"],
    );
    assert!(server.is_running());
    server.api().await.assert_serves().await;
    // The lock is released when its process ends, however that happens.
    server.kill();
    server.restart().await.api().await.assert_serves().await;
}

#[test]
fn what_is_not_ours_is_left_alone() {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("photo.jpg"), "x").unwrap();
    assert_refused(
        &ServerSetup::new(home.path()),
        &["not a corndogs data directory", "photo.jpg", "--data-dir"],
    );
    let names: Vec<_> = fs::read_dir(home.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names, ["photo.jpg"]);
}

/// The error is also logged as JSON, for programs that read the log.
#[test]
fn a_refusal_is_in_the_logs_own_format() {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("photo.jpg"), "x").unwrap();
    let (_, stderr) = ServerSetup::new(home.path())
        .arg("--log-format", "json")
        .expect_start_failure();
    let last = stderr.lines().last().unwrap();
    let last: serde_json::Value = serde_json::from_str(last).unwrap();
    assert_eq!(last["level"], "ERROR");
    let why = last["fields"]["message"].as_str().unwrap();
    assert!(why.contains("photo.jpg"), "{why}");
    // The error is printed even if logging is off.
    let (_, stderr) = ServerSetup::new(home.path())
        .arg("--log-level", "off")
        .expect_start_failure();
    assert!(stderr.starts_with("corndogs: "), "{stderr}");
}

#[test]
fn a_file_is_no_directory() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    fs::write(&file, "x").unwrap();
    assert_refused(&ServerSetup::new(&file), &[]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "x");
}

#[tokio::test]
async fn a_newer_format_is_refused() {
    let server = used().await;
    let identity = server.data_dir().join("identity");
    let good = fs::read_to_string(&identity).unwrap();
    fs::write(&identity, good.replace("format = 1", "format = 3")).unwrap();
    assert_refused(&server.setup(), &["format 3", "newer version"]);
    fs::write(&identity, good).unwrap();
    assert_serves_all(server).await;
}

#[tokio::test]
async fn a_damaged_identity_is_refused() {
    let server = used().await;
    let identity = server.data_dir().join("identity");
    let good = fs::read_to_string(&identity).unwrap();
    for bad in [
        "",
        "garbage\0\u{1}\n",
        &good.replace("node-id = 1", "node-id = 9"),
        &good[..good.len() / 2],
    ] {
        fs::write(&identity, bad).unwrap();
        assert_refused(&server.setup(), &["is corrupt", "backup"]);
    }
    // Without an identity file, other files in the directory are not taken for a node's data.
    fs::remove_file(&identity).unwrap();
    assert_refused(&server.setup(), &["not a corndogs data directory"]);
    fs::write(&identity, good).unwrap();
    assert_serves_all(server).await;
}

/// A copy without the large files, or a volume that wasn't mounted: an empty start would forget acknowledged tasks.
#[tokio::test]
async fn a_directory_without_its_data_is_refused() {
    let server = used().await;
    let aside = tempfile::tempdir().unwrap();
    for part in ["group-0", "group-0/log"] {
        let (data, kept) = (server.data_dir().join(part), aside.path().join("kept"));
        fs::rename(&data, &kept).unwrap();
        assert_refused(
            &server.setup(),
            &[part, "put the data back", "replace-node"],
        );
        // An empty mount point is no better.
        fs::create_dir(&data).unwrap();
        assert_refused(&server.setup(), &["group-0/log", "put the data back"]);
        fs::remove_dir(&data).unwrap();
        fs::rename(&kept, &data).unwrap();
    }
    assert_serves_all(server).await;
}

/// Somebody cleans up. What is written into a deleted directory is lost, so nothing more is acknowledged.
#[tokio::test]
async fn a_server_whose_directory_is_deleted_ends() {
    let mut server = used().await.restart().await;
    fs::remove_dir_all(server.data_dir().join("group-0")).unwrap();
    assert_eq!(server.wait().await.code(), Some(1));
    let why = server.stderr();
    assert!(why.contains("was deleted, moved or replaced"), "{why}");
}

/// The files of the log, oldest first.
fn log_files(data_dir: &Path) -> Vec<PathBuf> {
    let log = data_dir.join("group-0/log");
    let mut files: Vec<_> = fs::read_dir(log)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.retain(|path| fs::metadata(path).unwrap().len() > 1000);
    files.sort();
    assert!(!files.is_empty());
    files
}

#[tokio::test]
async fn a_damaged_log_is_refused_and_never_shortened() {
    let server = used().await;
    let file = log_files(server.data_dir()).remove(0);
    let good = fs::read(&file).unwrap();
    let mut bad = good.clone();
    bad[good.len() / 3] ^= 0x10;
    fs::write(&file, &bad).unwrap();
    assert_refused(&server.setup(), &["log", "backup"]);
    assert_eq!(fs::read(&file).unwrap(), bad, "it was changed");
    fs::write(&file, good).unwrap();
    assert_serves_all(server).await;
}

/// A crash in the middle of a write leaves an incomplete last record.
#[tokio::test]
async fn a_torn_last_record_is_dropped() {
    let server = used().await;
    let file = log_files(server.data_dir()).pop().unwrap();
    let good = fs::read(&file).unwrap();
    let begin_of_an_entry = [0, 0, 0, 1, 0, 0];
    fs::write(&file, [&good[..], &begin_of_an_entry].concat()).unwrap();
    let mut server = server.restart().await;
    assert_eq!(server.api().await.queues().await.unwrap().1, 50);
    server.api().await.assert_serves().await;
    server.kill();
    assert_serves_all(server).await;
}

/// The log's end as a server has recorded it after a second without writes.
async fn noted_end(data_dir: &Path, end: u64) {
    loop {
        let note = fs::read(data_dir.join("group-0/log-synced")).unwrap_or_default();
        if note.get(4..12) == Some(&end.to_be_bytes()) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// If the disk loses part of the last record, an acknowledged entry looks like a torn one.
#[tokio::test]
#[ignore = "slow"]
async fn a_log_that_has_lost_what_was_synced_is_refused() {
    let mut server = used().await.restart().await;
    server.api().await.assert_serves().await;
    let file = log_files(server.data_dir()).pop().unwrap();
    let end = corruption::records_end(&file);
    noted_end(server.data_dir(), end).await;
    server.kill();
    let good = fs::read(&file).unwrap();
    let cut = &good[..end as usize - 5];
    fs::write(&file, cut).unwrap();
    assert_refused(
        &server.setup(),
        &["the log was synced up to byte", "backup"],
    );
    assert_eq!(fs::read(&file).unwrap(), cut, "it was changed");
    fs::write(&file, good).unwrap();
    server.restart().await.api().await.assert_serves().await;
}

#[tokio::test]
async fn format_is_raised_once_snapshots_share_payloads() {
    let mut server = Server::start_with(|setup| setup.arg("--snapshot-every", "1")).await;
    let identity = server.data_dir().join("identity");
    let is_raised = || {
        fs::read_to_string(&identity)
            .unwrap()
            .contains("format = 2")
    };
    assert!(!is_raised());
    let large = corndogs::proto::v1alpha1::SubmitTaskRequest {
        payload: vec![7; 5000].into(),
        ..Default::default()
    };
    let task = server.api().await.submit(large).await.unwrap();
    crate::common::wait_until("format 2", async || is_raised().then_some(())).await;
    server.kill();
    let server = server.restart().await;
    assert_eq!(
        server.api().await.get(&task.uuid).await.unwrap(),
        Some(task)
    );
}
