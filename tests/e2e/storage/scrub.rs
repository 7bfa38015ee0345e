//! The node regularly reads all rows on disk, so a changed row is not served for long.

use std::fs;
use std::os::unix::fs::FileExt;

use corndogs::proto::v1alpha1::*;

use crate::common::{Server, corruption, wait_until};

const PAYLOAD: &[u8] = b"a payload that rots";

async fn with_task() -> (Server, Task) {
    let server = Server::start_with(|setup| setup.arg("--scrub-every", "1s")).await;
    let submit = SubmitTaskRequest {
        payload: PAYLOAD.into(),
        ..Default::default()
    };
    let task = server.api().await.submit(submit).await.unwrap();
    (server, task)
}

#[tokio::test]
async fn changed_row_is_found_at_startup_and_the_checkpoint_rebuilt() {
    let (mut server, task) = with_task().await;
    assert_eq!(server.stop().await, Some(0));
    corruption::corrupt_payload(server.data_dir(), PAYLOAD);
    let server = server.restart().await;
    let found = server.api().await.get(&task.uuid).await.unwrap();
    assert_eq!(found, Some(task));
    let log = server.stderr();
    assert!(log.contains("do not match its state hash"), "{log}");
}

#[tokio::test]
async fn corrupt_payload_is_found_and_repaired_while_the_node_runs() {
    let (mut server, _) = with_task().await;
    // A large payload is in a segment, which sled's cache doesn't hide.
    let submit = SubmitTaskRequest {
        payload: vec![7; 512 << 10].into(),
        ..Default::default()
    };
    let task = server.api().await.submit(submit).await.unwrap();
    assert_eq!(server.stop().await, Some(0));
    let server = server.restart().await;
    let large = server.data_dir().join("group-0/payloads");
    let file = fs::read_dir(large).unwrap().next().unwrap().unwrap().path();
    let file = fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(&[0; 512], 4096).unwrap();

    wait_until("the repair", async || {
        server.stderr().find("repaired damaged values")
    })
    .await;
    let found = server.api().await.get(&task.uuid).await.unwrap();
    assert_eq!(found, Some(task));
}

#[tokio::test]
async fn a_sound_checkpoint_is_read_over_and_over() {
    let (server, task) = with_task().await;
    let http = server.http;
    wait_until("two passes", async || {
        let passes = crate::common::metrics(http).await;
        let passes = passes.get("corndogs_scrub_passes_total").copied();
        (passes >= Some(2.0)).then_some(())
    })
    .await;
    let found = server.api().await.get(&task.uuid).await.unwrap();
    assert_eq!(found, Some(task));
}
