//! The sizes of queues, `max_bytes` and `dead_retention`.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::cli::commands::read;
use crate::common::{Server, metric, wait_until};

fn task(queue: &str, state: &str, bytes: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        current_state: state.into(),
        payload: vec![0; bytes].into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn largest_queue_is_reported_and_stays_limited_after_a_restart() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    read(&server, "queue set videos --max-bytes 2MiB", "").await;
    let video = task("videos", "", 1_000_000);
    api.submit_tasks(vec![video.clone(); 2]).await.unwrap();
    api.submit_tasks(vec![task("mail", "", 0); 9])
        .await
        .unwrap();
    server.kill();
    let server = server.restart().await;

    let full = server.api().await.submit(video).await.unwrap_err();
    assert_eq!(full.code(), Code::ResourceExhausted);
    assert_eq!(
        full.metadata().get("corndogs-reason").unwrap(),
        "queue_full"
    );
    for (command, expected) in [
        ("overview --max 1", "videos 1.9 MiB (tasks 1.9 MiB)"),
        ("queue get videos", "1.9 MiB of 2.0 MiB"),
        ("queue list --format json", "2000600"),
    ] {
        let shown = read(&server, command, "").await.stdout;
        assert!(shown.contains(expected), "{shown}");
    }
    let stored = r#"corndogs_queue_stored_bytes{queue="videos",kind="tasks"}"#;
    assert_eq!(metric(server.http, stored).await, 2_000_600.0);
}

#[tokio::test]
async fn shortened_retention_purges_only_the_dead_tasks_of_its_queue() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for queue in ["kept", "purged"] {
        read(
            &server,
            &format!("queue set {queue} --dead-retention 30d"),
            "",
        )
        .await;
        api.submit_tasks(vec![task(queue, "dead", 0); 300])
            .await
            .unwrap();
        api.submit(task(queue, "", 0)).await.unwrap();
    }
    read(&server, "queue set purged --dead-retention 1s --yes", "").await;
    let overview = wait_until("the dead tasks are purged", async || {
        let response = api.client.get_overview(GetOverviewRequest::default());
        Some(response.await.unwrap().into_inner()).filter(|overview| overview.dead <= 300)
    })
    .await;
    let queues = overview.queues.iter();
    let counts: Vec<_> = queues
        .map(|one| (&*one.queue, one.waiting, one.dead))
        .collect();
    assert_eq!(counts, [("kept", 1, 300), ("purged", 1, 0)]);
}
