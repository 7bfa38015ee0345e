//! A backlog that filled the volume can be drained, and submits then resume.

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tonic::Code;

use crate::common::small_disk::SmallDisk;
use crate::common::worker_stream::{Worker, complete_by_attempt, hello};
use crate::common::{Api, Server, ServerSetup, wait_until, with_idempotency_key};

const VOLUME_BYTES: usize = 96 << 20;

fn batch(bytes: usize) -> Vec<SubmitTaskRequest> {
    let task = SubmitTaskRequest {
        payload: vec![7; bytes].into(),
        ..Default::default()
    };
    vec![task; 500_000 / bytes]
}

async fn fill(mut api: Api, bytes: usize) -> usize {
    let mut accepted = 0;
    loop {
        match api.submit_tasks(batch(bytes)).await {
            Ok(tasks) => accepted += tasks.len(),
            Err(status) if status.code() == Code::Unavailable => return accepted,
            Err(status) => panic!("{status}"),
        }
    }
}

/// Claims a batch with an idempotency key, and completes it. Returns its size.
async fn work(api: &mut Api, key: &str, bytes: usize) -> usize {
    let claim = GetNextTasksRequest {
        next: Some(GetNextTaskRequest::default()),
        max_tasks: 200,
    };
    let claimed = wait_until("a claim to be accepted", async || {
        api.client
            .get_next_tasks(with_idempotency_key(key, claim.clone()))
            .await
            .ok()
    });
    let tasks = claimed.await.into_inner().tasks;
    assert!(!tasks.is_empty() && tasks.iter().all(|task| task.payload == vec![7; bytes]));
    let complete = |task: &Task| CompleteTaskRequest {
        uuid: task.uuid.clone(),
        ..Default::default()
    };
    wait_until("completions to be accepted", async || {
        api.complete_tasks(tasks.iter().map(complete).collect())
            .await
            .ok()
    })
    .await;
    tasks.len()
}

async fn fill_and_drain(bytes: usize) {
    let disk = SmallDisk::mount_sized(VOLUME_BYTES as u64 >> 10);
    let setup = ServerSetup::new(&disk.data_dir()).arg("--idempotency-window", "5s");
    let server = setup.start().await;
    let mut api = server.api().await;
    let producers = join_all((0..8).map(|_| fill(api.clone(), bytes))).await;
    let mut left: usize = producers.into_iter().sum();
    assert!(left * bytes > VOLUME_BYTES / 20, "{left} tasks");
    while left > 0 {
        left -= work(&mut api, &left.to_string(), bytes).await;
    }
    assert_eq!(api.queues().await.unwrap().1, 0);
    wait_until("the space to return", async || {
        (disk.free_bytes() > VOLUME_BYTES as u64 / 2).then_some(())
    })
    .await;
    wait_until("submits to resume", async || {
        api.submit_tasks(batch(bytes)).await.ok()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn volume_full_of_segments_is_drained() {
    fill_and_drain(10_000).await;
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn volume_full_of_small_rows_is_drained() {
    fill_and_drain(900).await;
}

async fn fill_to_drain_reserve(disk: &SmallDisk, server: &Server) {
    disk.fill_leaving(10 << 20);
    wait_until("the node to notice", async || {
        let (_, text) = server.readyz().await;
        text.contains("almost full").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn almost_full_disk_accepts_larger_next_tasks_beside_a_rejected_submit() {
    let disk = SmallDisk::mount();
    let server = ServerSetup::new(&disk.data_dir()).start().await;
    let mut api = server.api().await;
    let task = |bytes| SubmitTaskRequest {
        queue: "q".into(),
        payload: vec![7; bytes].into(),
        ..Default::default()
    };
    api.submit(task(1)).await.unwrap();
    fill_to_drain_reserve(&disk, &server).await;
    let mut worker = Worker::open(
        &api,
        WorkRequest {
            credit: 1,
            ..hello("s", &[])
        },
    )
    .await;
    worker
        .receive_until("a task", |worker| worker.tasks.len() == 1)
        .await;
    let complete = CompleteTaskRequest {
        next_task: Some(task(10_000)),
        ..complete_by_attempt(&worker.tasks[0])
    };
    let answers = worker
        .send_operations(vec![
            Some(Act::Submit(task(1))),
            Some(Act::Complete(complete)),
        ])
        .await;
    let codes: Vec<Code> = answers.iter().map(|answer| answer.code.into()).collect();
    assert_eq!(codes, [Code::Unavailable, Code::Ok], "{answers:?}");

    let request = GetOverviewRequest {
        with_incidents: true,
        ..Default::default()
    };
    let overview = api.client.get_overview(request).await.unwrap().into_inner();
    assert_eq!(overview.incidents[0].kind, "disk");
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn almost_full_disk_accepts_steps_and_failures_with_short_errors() {
    let disk = SmallDisk::mount();
    let server = ServerSetup::new(&disk.data_dir()).start().await;
    let mut api = server.api().await;
    api.submit(SubmitTaskRequest::default()).await.unwrap();
    fill_to_drain_reserve(&disk, &server).await;
    let task = api
        .claim(GetNextTaskRequest::default())
        .await
        .unwrap()
        .unwrap();
    let step = SaveStepRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        name: "step".into(),
        value: vec![7; 100_000].into(),
        ..Default::default()
    };
    api.client.save_step(step).await.unwrap();
    let failure = FailTaskRequest {
        uuid: task.uuid,
        attempt: task.attempt,
        message: "€".repeat(300),
        ..Default::default()
    };
    assert_eq!(
        api.fail(failure).await.unwrap().unwrap().last_error,
        "€".repeat(42)
    );
}

#[tokio::test]
#[ignore = "needs permission to mount"]
async fn records_use_the_drain_reserve_and_survive_a_full_disk() {
    let disk = SmallDisk::mount();
    let setup = ServerSetup::new(&disk.data_dir()).arg("--max-results", "off");
    let server = setup.start().await;
    let records = server.api().await.records;
    let write = async |number: i64| {
        let request = WriteRecordsRequest {
            namespace: "n".into(),
            writes: vec![RecordWrite {
                key: "k".into(),
                entry: number.to_string(),
                value: vec![7; 100_000].into(),
                ttl: 3600,
                amount: 1,
                ..Default::default()
            }],
        };
        let response = records.clone().write_records(request).await;
        response.map(|response| response.into_inner().results[0].total)
    };
    fill_to_drain_reserve(&disk, &server).await;
    let mut accepted = 0;
    let rejection = loop {
        match write(accepted).await {
            Ok(_) => accepted += 1,
            Err(status) => break status,
        }
    };
    assert_eq!(rejection.code(), Code::Unavailable, "{rejection}");
    assert!(accepted > 0, "{rejection}");

    let request = ReadRecordsRequest {
        namespace: "n".into(),
        queries: vec![RecordQuery {
            key: "k".into(),
            entries: true,
            ..Default::default()
        }],
        wait_ms: 0,
    };
    let page = records.clone().read_records(request).await.unwrap();
    assert_eq!(page.into_inner().records[0].value, vec![7; 100_000]);
    disk.remove_filler();
    let total = wait_until("writes to resume", async || write(0).await.ok()).await;
    assert_eq!(total, accepted);
}
