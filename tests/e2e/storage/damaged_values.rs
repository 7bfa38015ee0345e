//! A single node repairs a damaged value from its log, or loses only that value.

use std::fs;

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::run_corndogs;
use crate::common::corruption::{corrupt_value, large_value};
use crate::common::large_values::{back_up, claim, claim_and_save, submit, wait_for_state};
use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Server, metric, wait_until};

/// Payloads 1 to 12. The first two tasks are in flight, with the steps 101 and 102.
async fn with_tasks() -> (Server, Vec<Task>) {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut tasks = submit(&mut api, 1..=12).await;
    tasks[0] = claim_and_save(&mut api, 101).await;
    tasks[1] = claim_and_save(&mut api, 102).await;
    (server, tasks)
}

/// The same after a restore, so that the log has none of the values.
async fn with_restored_tasks() -> (Server, Vec<Task>) {
    let (mut server, tasks) = with_tasks().await;
    server.stop().await;
    restore_offline_backup(&server).await;
    (server.restart().await, tasks)
}

/// Returns the backup's warnings.
async fn restore_offline_backup(server: &Server) -> String {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("backup");
    let (dir, file) = (server.data_dir().to_str().unwrap(), file.to_str().unwrap());
    let saved = run_corndogs(&["backup", "--data-dir", dir, "--out", file]).await;
    assert_eq!(saved.code, Some(0), "{saved:?}");
    fs::remove_dir_all(dir).unwrap();
    let restored = run_corndogs(&["restore", file, "--data-dir", dir]).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    saved.stderr + &saved.stdout
}

#[tokio::test]
async fn values_that_the_log_has_are_repaired_without_a_restart() {
    let (server, tasks) = with_tasks().await;
    let mut api = server.api().await;
    back_up(server.grpc).await;
    corrupt_value(server.data_dir(), 3);
    assert_eq!(
        api.claim(claim()).await.unwrap().unwrap().payload,
        large_value(3)
    );

    corrupt_value(server.data_dir(), 101);
    let request = GetStepsRequest {
        uuid: tasks[0].uuid.clone(),
        ..Default::default()
    };
    let steps = wait_until("the steps", async || {
        api.client.get_steps(request.clone()).await.ok()
    })
    .await;
    assert_eq!(steps.into_inner().steps[0].value, large_value(101));
    back_up(server.grpc).await;
    assert_eq!(metric(server.http, "corndogs_lost_values_total").await, 0.0);
}

#[tokio::test]
async fn worker_gets_all_tasks_except_the_one_whose_payload_is_lost() {
    let (server, tasks) = with_restored_tasks().await;
    let mut api = server.api().await;
    corrupt_value(server.data_dir(), 5);
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(9)).await;
    worker
        .receive_until("tasks", |worker| worker.tasks.len() == 9)
        .await;
    let payloads = worker.tasks.iter().map(|task| task.payload.clone());
    assert!(payloads.eq((3..=12).filter(|byte| *byte != 5).map(large_value)));

    let dead = wait_for_state(&mut api, &tasks[4], "dead").await;
    assert!(
        dead.last_error.contains("lost to disk corruption"),
        "{dead:?}"
    );
    corrupt_value(server.data_dir(), 6);
    back_up(server.grpc).await;
    assert_eq!(metric(server.http, "corndogs_lost_values_total").await, 2.0);
    assert!(
        server
            .stderr()
            .contains(&format!("the payload of task {}", dead.uuid))
    );

    let overview = api
        .client
        .get_overview(GetOverviewRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((overview.dead, overview.delayed), (2, 0));
    let shown = run_corndogs(&["overview", "-a", &server.grpc.to_string()])
        .await
        .stdout;
    assert!(
        shown.contains("destroyed every copy of 2 values"),
        "{shown}"
    );
}

#[tokio::test]
async fn acknowledged_completion_survives_the_loss_of_a_step_that_its_replay_reads() {
    let (mut server, tasks) = with_restored_tasks().await;
    server
        .api()
        .await
        .complete(complete_by_attempt(&tasks[0]))
        .await
        .unwrap();
    server.kill();
    corrupt_value(server.data_dir(), 101);
    corrupt_value(server.data_dir(), 102);
    let server = server.restart().await;
    let mut api = server.api().await;
    wait_for_state(&mut api, &tasks[0], "completed").await;
    assert!(
        wait_for_state(&mut api, &tasks[1], "dead")
            .await
            .last_error
            .contains("step \"a\"")
    );
    assert_eq!(api.claim_tasks(claim(), 100).await.unwrap().len(), 10);
    back_up(server.grpc).await;
}

#[tokio::test]
async fn verify_and_offline_backup_name_the_damaged_tasks() {
    let (mut server, tasks) = with_restored_tasks().await;
    server.stop().await;
    corrupt_value(server.data_dir(), 3);
    corrupt_value(server.data_dir(), 102);
    let verified =
        run_corndogs(&["verify", "--data-dir", server.data_dir().to_str().unwrap()]).await;
    assert_eq!(verified.code, Some(1));
    let warnings = restore_offline_backup(&server).await;
    assert_eq!(warnings.matches(&tasks[1].uuid).count(), 1, "{warnings}");
    for report in [verified.stdout + &verified.stderr, warnings] {
        assert!(
            report.contains(&tasks[1].uuid) && report.contains(&tasks[2].uuid),
            "{report}"
        );
    }
    let server = server.restart().await;
    let mut api = server.api().await;
    wait_for_state(&mut api, &tasks[2], "dead").await;
    assert_eq!(api.claim_tasks(claim(), 100).await.unwrap().len(), 9);
}

#[tokio::test]
async fn missing_payload_directory_costs_no_task_unless_the_operator_accepts_that() {
    let (mut server, tasks) = with_restored_tasks().await;
    server.stop().await;
    let dir = server.data_dir().join("group-0/payloads");
    let aside = dir.with_extension("aside");
    fs::rename(&dir, &aside).unwrap();
    let (code, log) = server.setup().expect_exit().await;
    assert!(
        code == Some(1) && log.contains("--accept-data-loss"),
        "{log}"
    );

    fs::rename(&aside, &dir).unwrap();
    let mut server = server.restart().await;
    assert_eq!(
        server
            .api()
            .await
            .claim_tasks(claim(), 100)
            .await
            .unwrap()
            .len(),
        10
    );
    server.stop().await;
    fs::remove_dir_all(&dir).unwrap();
    let setup = server.setup().arg("--accept-data-loss", "true");
    let server = server.restart_with(setup).await;
    wait_for_state(&mut server.api().await, &tasks[11], "dead").await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn brief_read_errors_cost_nothing_although_the_log_has_only_one_of_the_payloads() {
    let (mut server, tasks) = with_restored_tasks().await;
    server.stop().await;
    let disk = crate::common::hung_disk::FaultyDisk::new();
    let setup = disk.apply_to(server.setup(), "group-0/payloads");
    let server = server.restart_with(setup).await;
    let mut api = server.api().await;
    submit(&mut api, [3]).await;
    disk.fail_reads();
    api.get(&tasks[2].uuid).await.unwrap_err();
    wait_until("a repair", async || server.stderr().find("damaged values")).await;
    disk.recover();
    assert_eq!(api.claim_tasks(claim(), 100).await.unwrap().len(), 11);
}

/// The procedure in docs/operations/security.md.
#[tokio::test]
async fn restore_into_an_empty_directory_erases_deleted_payloads() {
    let (mut server, _) = with_tasks().await;
    let mut api = server.api().await;
    let secret = |times| SubmitTaskRequest {
        payload: "a secret".repeat(times).into(),
        ..Default::default()
    };
    let tasks = api
        .submit_tasks(vec![secret(10), secret(700)])
        .await
        .unwrap();
    back_up(server.grpc).await;
    for Task { uuid, .. } in tasks {
        api.cancel(CancelTaskRequest {
            uuid,
            ..Default::default()
        })
        .await
        .unwrap();
    }
    server.stop().await;
    let mut search = std::process::Command::new("grep");
    search.args(["-rq", "a secret"]).arg(server.data_dir());
    assert_eq!(search.status().unwrap().code(), Some(0));
    restore_offline_backup(&server).await;
    assert_eq!(search.status().unwrap().code(), Some(1));
}
