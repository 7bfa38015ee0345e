//! Calls that finish tasks are accepted while disk space is low, and a workload of tasks that finish never fills the disk.
//!
//! Needs root, for small file systems of its own.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tonic::Code;

use crate::common::small_disk::SmallDisk;
use crate::common::{
    Api, CallResult, Server, ServerSetup, code, env_number, error_mentions, wait_until,
};

const MIB: u64 = 1 << 20;

fn submit(bytes: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        payload: vec![7; bytes].into(),
        ..Default::default()
    }
}

fn claim() -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    }
}

fn completion(task: &Task) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..Default::default()
    }
}

/// Submits, claims and completes tasks one after the other.
async fn live(mut api: Api, tasks: usize, bytes: usize) -> CallResult<()> {
    for _ in 0..tasks {
        api.submit(submit(bytes)).await?;
        let task = api.claim(claim()).await?.expect("a task");
        api.complete(completion(&task)).await?.expect("this task");
    }
    Ok(())
}

async fn all_live(server: &Server, workers: usize, tasks: usize, bytes: usize) {
    let api = server.api().await;
    let lives = (0..workers).map(|_| live(api.clone(), tasks, bytes));
    for lived in join_all(lives).await {
        lived.unwrap();
    }
}

/// The budget of docs/operations/capacity.md, at a small scale: about twice the disk's size passes through it, while some tasks wait.
///
/// `CORNDOGS_DISK_MIB=2048 CORNDOGS_LIVES=10000` sends 20 GB through 2 GiB.
#[tokio::test]
#[ignore = "needs permission to mount"]
async fn tasks_that_end_never_fill_the_disk() {
    let mib = env_number("CORNDOGS_DISK_MIB", 400);
    let lives = env_number("CORNDOGS_LIVES", 400);
    let disk = SmallDisk::mount_sized(mib << 10);
    let server = ServerSetup::new(&disk.data_dir()).start().await;
    let mut api = server.api().await;
    for _ in 0..20 {
        let waiting = SubmitTaskRequest {
            queue: "waiting".into(),
            ..submit(1_000_000)
        };
        api.submit(waiting).await.unwrap();
    }
    let whole = disk.free_bytes();
    let tell = async {
        for second in (0..).step_by(10) {
            println!(
                "after {second} s: {} MiB more",
                whole.saturating_sub(disk.free_bytes()) / MIB
            );
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    };
    tokio::select! {
        () = all_live(&server, 4, lives as usize, 500_000) => {}
        () = tell => {}
    }
    assert_eq!(server.readyz().await, (200, "ok\n".into()));
}

/// A checkpoint of large payloads takes long: calls wait a little, and none fails.
#[tokio::test]
#[ignore = "slow"]
async fn large_payloads_wait_for_the_disk() {
    let server = Server::start().await;
    let api = server.api().await;
    let fill = async |mut api: Api| {
        for _ in 0..40 {
            api.submit(submit(1_000_000)).await.unwrap();
        }
    };
    join_all((0..8).map(|_| fill(api.clone()))).await;
}

/// Tries each call that needs no more room than it frees, on six of the tasks that wait.
async fn assert_takes_what_ends_tasks(api: &mut Api) {
    let mut held = Vec::new();
    for _ in 0..6 {
        held.push(api.claim(claim()).await.unwrap().unwrap());
    }
    let update = |bytes| UpdateTaskRequest {
        uuid: held[0].uuid.clone(),
        payload: vec![8; bytes].into(),
        new_state: "next".into(),
        ..Default::default()
    };
    assert_eq!(code(&api.update(update(1001)).await), Code::Unavailable);
    assert!(api.update(update(1000)).await.unwrap().is_some());
    let next = |bytes| CompleteTaskRequest {
        next_task: Some(submit(bytes)),
        ..completion(&held[1])
    };
    let full = api.complete(next(1001)).await.unwrap_err();
    assert_eq!(full.code(), Code::Unavailable);
    assert_eq!(full.metadata().get("corndogs-reason").unwrap(), "disk_full");
    assert!(api.complete(next(1000)).await.unwrap().is_some());
    assert!(api.complete(completion(&held[2])).await.unwrap().is_some());
    let fail = FailTaskRequest {
        uuid: held[3].uuid.clone(),
        attempt: held[3].attempt,
        ..Default::default()
    };
    assert!(api.fail(fail).await.unwrap().is_some());
    let extend = ExtendTaskRequest {
        uuid: held[4].uuid.clone(),
        attempt: held[4].attempt,
        timeout: 1,
        ..Default::default()
    };
    assert!(api.extend(extend).await.unwrap().is_some());
    let release = ReleaseTaskRequest {
        uuid: held[5].uuid.clone(),
        attempt: held[5].attempt,
        message: "long".repeat(100),
        ..Default::default()
    };
    let released = api.client.release_task(release).await.unwrap();
    assert!(released.into_inner().task.is_some());
    let cancel = CancelTaskRequest {
        uuid: held[5].uuid.clone(),
        ..Default::default()
    };
    assert!(api.cancel(cancel).await.unwrap().is_some());
    wait_until("the timeout of a task", async || {
        let task = api.get(&held[4].uuid).await.unwrap()?;
        (task.current_state == "submitted").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn an_almost_full_disk_takes_what_ends_tasks() {
    let disk = SmallDisk::mount_with("size=400m");
    let server = ServerSetup::new(&disk.data_dir()).start().await;
    let mut api = server.api().await;
    for _ in 0..7 {
        api.submit(submit(1000)).await.unwrap();
    }
    // The first threshold is above 50 MiB, the second one at 25. The reserve for draining is used up.
    disk.fill_leaving(40 * MIB);
    let why = wait_until("a word about the disk", async || {
        let (ready, text) = server.readyz().await;
        // The node may have last looked while the disk was still being filled.
        let free_mib = text.split_once(" MiB free")?.0.rsplit(' ').next()?;
        (ready == 200 && free_mib.parse::<u64>().ok()? <= 45).then_some(text)
    })
    .await;
    assert!(why.contains("the disk is almost full"), "{why}");

    let refused = api.submit(submit(1)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(error_mentions(
        &refused,
        &["almost full", "nothing was done"]
    ));
    let many = api.submit_tasks(vec![submit(1)]).await;
    assert_eq!(code(&many), Code::Unavailable);

    assert_takes_what_ends_tasks(&mut api).await;

    // Below the second threshold, nothing is written.
    disk.fill_leaving(10 * MIB);
    wait_until("no writes", async || {
        (server.readyz().await.0 == 503).then_some(())
    })
    .await;
    assert_eq!(code(&api.claim(claim()).await), Code::Unavailable);
    disk.remove_filler();
    wait_until("all writes", async || {
        (server.readyz().await == (200, "ok\n".into())).then_some(())
    })
    .await;
    api.submit(submit(1001)).await.unwrap();
}

/// Somebody else takes all inodes. The server says so, and also starts without any.
#[tokio::test]
#[ignore = "needs permission to mount"]
async fn no_free_inodes() {
    let disk = SmallDisk::mount_with("size=300m,nr_inodes=60");
    let mut server = ServerSetup::new(&disk.data_dir()).start().await;
    let mut api = server.api().await;
    // The log's newest file is full: whatever comes next needs another one.
    for _ in 0..9 {
        api.submit(submit(900_000)).await.unwrap();
    }
    disk.exhaust_inodes();
    let said = async |server: &Server| {
        wait_until("a word about inodes", async || {
            let (ready, why) = server.readyz().await;
            (ready == 503 && why.contains("inodes")).then_some(())
        })
        .await;
    };
    said(&server).await;
    assert_eq!(code(&api.submit(submit(1)).await), Code::Unavailable);
    assert_eq!(api.queues().await.unwrap().1, 9);
    server.kill();
    let mut server = server.restart_without_waiting();
    said(&server).await;
    assert!(server.is_running());
    assert_eq!(server.api().await.queues().await.unwrap().1, 9);
    disk.remove_filler();
    wait_until("writes to be taken again", async || {
        (server.readyz().await.0 == 200).then_some(())
    })
    .await;
    server.api().await.assert_serves().await;
}
