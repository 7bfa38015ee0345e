//! Tasks in the queue `q` whose payloads and steps are stored in segments.

use std::net::SocketAddr;

use corndogs::proto::v1alpha1::*;

use super::cluster::run_corndogs;
use super::corruption::large_value;
use super::{Api, wait_until};

pub fn claim() -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: "q".into(),
        override_timeout: 600,
        ..Default::default()
    }
}

pub async fn submit(api: &mut Api, bytes: impl IntoIterator<Item = u8>) -> Vec<Task> {
    let request = |byte| SubmitTaskRequest {
        queue: "q".into(),
        payload: large_value(byte),
        ..Default::default()
    };
    api.submit_tasks(bytes.into_iter().map(request).collect())
        .await
        .unwrap()
}

/// Claims the next task, and saves a step for it.
pub async fn claim_and_save(api: &mut Api, byte: u8) -> Task {
    let task = api.claim(claim()).await.unwrap().unwrap();
    let (uuid, attempt) = (task.uuid.clone(), task.attempt);
    let step = SaveStepRequest {
        uuid,
        attempt,
        name: "a".into(),
        value: large_value(byte),
        ..Default::default()
    };
    api.client.save_step(step).await.unwrap();
    task
}

/// Waits until a task is readable and in a state.
pub async fn wait_for_state(api: &mut Api, task: &Task, state: &str) -> Task {
    wait_until(state, async || {
        let found = api.get(&task.uuid).await.ok()?;
        found.filter(|task| task.current_state == state)
    })
    .await
}

/// A backup moves all values to segments, and reads them.
pub async fn back_up(address: SocketAddr) {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("backup");
    let output = run_corndogs(&[
        "backup",
        "--out",
        file.to_str().unwrap(),
        "-a",
        &address.to_string(),
    ])
    .await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// Writes this many log entries.
pub async fn write_entries(api: &mut Api, count: usize) {
    for _ in 0..count {
        api.submit(SubmitTaskRequest::default()).await.unwrap();
    }
}
