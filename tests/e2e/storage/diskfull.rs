//! On a full disk, writes are rejected with the reason, reads continue, and no acknowledged data is lost.
//!
//! Needs root, for a small file system of its own.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tonic::{Code, Status};
use tonic_health::pb::health_check_response::ServingStatus;

use crate::common::small_disk::SmallDisk;
use crate::common::{
    Api, FailureKind, Random, ServerSetup, classify_failure, code, env_number, http_get, wait_until,
};
use crate::monitoring::operations::health;

/// From this size on, the disk is filled most slowly, so that the server notices before it is full.
const SLOWLY_BELOW: u64 = 10 << 20;

fn submit(bytes: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        payload: vec![7; bytes].into(),
        ..Default::default()
    }
}

/// Submits until the server refuses: the acknowledged tasks, and the refusal.
async fn fill(mut api: Api, bytes: usize, pause: impl Fn() -> Duration) -> (Vec<String>, Status) {
    let mut acknowledged = Vec::new();
    loop {
        match api.submit(submit(bytes)).await {
            Ok(task) => acknowledged.push(task.uuid),
            Err(status) => return (acknowledged, status),
        }
        tokio::time::sleep(pause()).await;
    }
}

async fn fill_slowly(api: Api, disk: &SmallDisk) -> (Vec<String>, Status) {
    let pause = || match disk.free_bytes() {
        ..SLOWLY_BELOW => Duration::from_millis(50),
        _ => Duration::from_millis(15),
    };
    fill(api, 64 << 10, pause).await
}

fn assert_disk_is_blamed(text: &str) {
    let text = text.to_lowercase();
    assert!(
        ["disk", "space"].iter().any(|word| text.contains(word)),
        "the reason is not clear: {text}"
    );
}

async fn assert_all_there(api: &mut Api, uuids: &[String]) {
    for uuid in uuids {
        let task = api.get(uuid).await.unwrap();
        assert!(
            task.is_some_and(|task| !task.payload.is_empty()),
            "{uuid} was acknowledged and is lost"
        );
    }
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn writes_stop_and_reads_go_on() {
    let disk = SmallDisk::mount();
    // A checkpoint is due when half of the disk is full, and would need the rest of it.
    let setup = ServerSetup::new(&disk.data_dir()).arg("--snapshot-every", "375");
    let mut server = setup.start().await;
    let mut api = server.api().await;
    let (acknowledged, status) = fill_slowly(api.clone(), &disk).await;
    assert!(acknowledged.len() > 100, "{status}");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert_disk_is_blamed(status.message());

    // What ends tasks is still taken, until somebody else fills the rest.
    let (ready, why) = server.readyz().await;
    assert_eq!(ready, 200);
    assert_disk_is_blamed(&why);
    let why = wait_until("/readyz to fail", async || {
        // A checkpoint that was begun may give back its room.
        disk.fill_leaving(1 << 20);
        let (ready, why) = server.readyz().await;
        (ready == 503).then_some(why)
    })
    .await;
    assert_disk_is_blamed(&why);
    assert_eq!(
        health(&server, "").await.unwrap(),
        ServingStatus::NotServing
    );
    assert_eq!(http_get(server.http, "/livez").await.unwrap().0, 200);
    assert_eq!(
        code(
            &api.claim(GetNextTaskRequest {
                queue: "q".into(),
                ..Default::default()
            })
            .await
        ),
        Code::Unavailable
    );
    assert_all_there(&mut api, &acknowledged).await;
    assert_eq!(api.queues().await.unwrap().1, acknowledged.len() as i64);

    // Once there is space, it takes writes again by itself, also after a crash.
    disk.grow();
    wait_until("writes to be taken again", async || {
        (server.readyz().await.0 == 200).then_some(())
    })
    .await;
    api.assert_serves().await;
    server.kill();
    let server = server.restart().await;
    let mut api = server.api().await;
    assert_all_there(&mut api, &acknowledged).await;
    assert_eq!(api.queues().await.unwrap().1, acknowledged.len() as i64);
}

/// The disk fills faster than the server checks its free space, so writes fail anywhere.
#[tokio::test]
#[ignore = "needs permission to mount"]
async fn filled_at_full_speed() {
    let mut random = Random::seeded("full disks");
    for _ in 0..env_number("CORNDOGS_TEST_FULL_DISKS", 2) {
        let kib = 40_000 + random.below(20_000);
        println!("a disk of {kib} KiB");
        let disk = SmallDisk::mount_sized(kib);
        fill_at_full_speed(&disk).await;
    }
}

async fn fill_at_full_speed(disk: &SmallDisk) {
    let mut server = ServerSetup::new(&disk.data_dir()).start().await;
    let api = server.api().await;
    let clients = (0..8).map(|_| fill(api.clone(), 512 << 10, || Duration::ZERO));
    let filled = join_all(clients).await;
    let mut acknowledged = Vec::new();
    for (uuids, status) in filled {
        // Each call fails: nothing was done, the outcome is unknown, or the server has ended.
        assert_ne!(classify_failure(&status), FailureKind::Refused, "{status}");
        // The server says so: nobody waits until his patience is over.
        // A server that ends cancels calls, too.
        let is_late = status.message() == "Timeout expired";
        assert!(!is_late, "{status}");
        acknowledged.extend(uuids);
    }
    assert!(acknowledged.len() > 10);
    // The server refuses writes, or ends if one of its own writes failed.
    let why = wait_until("a word about the disk, or the end", async || {
        if !server.is_running() {
            return server.stderr().lines().last().map(str::to_owned);
        }
        let (_, why) = server.readyz().await;
        (!why.is_empty() && why != "ok\n").then_some(why)
    })
    .await;
    assert_disk_is_blamed(&why);
    api.clone().submit(submit(1)).await.unwrap_err();
    server.kill();
    disk.grow();
    let server = server.restart().await;
    let mut api = server.api().await;
    assert_all_there(&mut api, &acknowledged).await;
    api.assert_serves().await;
}

/// Large payloads are written once, so the disk needn't have room for them several times.
#[tokio::test]
#[ignore = "needs permission to mount"]
async fn a_checkpoint_of_large_payloads_needs_little_room() {
    let disk = SmallDisk::mount_sized(110 << 10);
    let server = ServerSetup::new(&disk.data_dir()).start().await;
    let group = server.data_dir().join("group-0");
    let mut api = server.api().await;
    for _ in 0..100 {
        api.submit(submit(512 << 10)).await.unwrap();
    }
    wait_until("a checkpoint with most payloads", async || {
        let files = std::fs::read_dir(group.join("payloads")).ok()?;
        let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
        (sizes.sum::<u64>() > 45 << 20).then_some(())
    })
    .await;
}

/// The server is stopped while the disk is full. Neither that nor the next start may lose acknowledged tasks.
#[tokio::test]
#[ignore = "needs permission to mount"]
async fn stopped_while_full() {
    let disk = SmallDisk::mount();
    let mut server = ServerSetup::new(&disk.data_dir()).start().await;
    let (acknowledged, _) = fill_slowly(server.api().await, &disk).await;
    server.stop().await;
    disk.grow();
    let server = server.restart().await;
    assert_all_there(&mut server.api().await, &acknowledged).await;
}

/// A snapshot that can't be written does no harm, and is written later.
///
/// Found by `jepsen-lite --nemesis disk-full,failing-disk --seed 7`: Raft stopped for good.
#[tokio::test]
async fn a_snapshot_that_cannot_be_written_stops_nothing() {
    const ENTRIES: usize = 5;
    let home = tempfile::tempdir().unwrap();
    let setup =
        ServerSetup::new(&home.path().join("data")).arg("--snapshot-every", &ENTRIES.to_string());
    let server = setup.start().await;
    let mut api = server.api().await;
    // The first file of a checkpoint.
    let group = server.data_dir().join("group-0");
    let obstacle = group.join("redo.tmp");
    std::fs::create_dir(&obstacle).unwrap();
    for _ in 0..2 * ENTRIES {
        api.submit(submit(1)).await.unwrap();
    }
    wait_until("a snapshot to fail", async || {
        let said = server.stderr();
        (said.contains("cannot take a snapshot") || said.contains("Raft stopped")).then_some(())
    })
    .await;
    api.assert_serves().await;
    assert_eq!(server.readyz().await.0, 200);
    std::fs::remove_dir(&obstacle).unwrap();
    wait_until("a snapshot", async || {
        api.submit(submit(1)).await.unwrap();
        let mut snapshots = std::fs::read_dir(group.join("snapshot")).unwrap();
        snapshots.next().map(drop)
    })
    .await;
}
