//! Commands for many tasks, and their input.

use serde_json::{Value, json};

use super::{Cli, UNKNOWN, assert_has};
use crate::common::Server;

fn uuid_of(listed: &Value) -> &str {
    listed["task"]["uuid"].as_str().unwrap()
}

#[tokio::test]
async fn list_is_filtered_and_paged() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let uuids =
        ["k=v", "k=v", "k=other"].map(|entry| cli.submit(&format!("-q q --metadata {entry}")));
    for worker in ["ada", "ben"] {
        cli.text(&format!("task claim -q q --worker {worker}"));
    }
    let scheduled = cli.submit("-q q --delay 1h");
    let canceled = cli.submit("-q q");
    cli.text(&format!("task cancel {canceled}"));
    for (flags, expected) in [
        ("--in-flight --worker ben", &uuids[1]),
        ("--metadata k=other", &uuids[2]),
        ("--in-flight=false --delayed=false", &uuids[2]),
        ("--delayed", &scheduled),
        ("--archived", &canceled),
    ] {
        // With --all, each task is a line of JSON.
        let only = cli
            .run(&format!("task list -q q {flags} --all --json"))
            .json();
        assert_eq!(uuid_of(&only), expected, "{flags}");
    }
    let list = "task list -q q --metadata k=v --page-size 1";
    let first = cli.json(list);
    let next = format!(
        "--page-token {}",
        first["next_page_token"].as_str().unwrap()
    );
    let second = cli.json(&format!("{list} {next}"));
    assert_eq!(
        [&first, &second].map(|page| uuid_of(&page["tasks"][0])),
        uuids[..2]
    );
    assert!(cli.run(list).stderr.contains(&next));
    assert_eq!(cli.text(&format!("{list} --all --json")).lines().count(), 2);
}

#[tokio::test]
async fn bulk_change_needs_a_selection_and_reports_what_it_did() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    for command in [
        "task cancel-many",
        "task update-many --priority -1",
        "task requeue-many --new-state next",
    ] {
        cli.run_with("task submit-many -q q", &"{}\n".repeat(7));
        let report = cli.json(&format!(
            "{command} -q q --current-state submitted --max-tasks 3"
        ));
        assert_eq!(report["changed"], 3, "{command}");
        assert_ne!(report["next_page_token"], "", "{command}");
        assert_eq!(report["act"].as_str().unwrap().len(), 36, "{command}");
        assert_eq!(cli.run(&format!("{command} -q none --everything")).code, 0);
        let ran = cli.run(command);
        assert_eq!(ran.code, 2, "{command}");
        assert!(ran.stderr.contains("--everything"), "{}", ran.stderr);
        assert_eq!(cli.run(&format!("{command} --everything")).code, 0);
    }
}

#[tokio::test]
async fn change_of_dead_tasks_reports_the_count_and_how_to_continue() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    for (command, done) in [
        ("dead purge --all", "canceled"),
        ("dead requeue", "requeued"),
    ] {
        for _ in 0..3 {
            cli.fail("q", "", "--retry-after -1");
        }
        let ran = cli.run(&format!("{command} --max-tasks 1"));
        assert!(ran.stderr.contains("--page-token "), "{}", ran.stderr);
        let ran = cli.run(command);
        assert_eq!(ran.stdout, "matched: 2\nchanged: 2\n");
        assert!(ran.stderr.contains(&format!("2 {done}")), "{}", ran.stderr);
    }
}

#[tokio::test]
async fn payload_file_may_be_binary() {
    let server = Server::start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), [0, 255]).unwrap();
    let line = format!("task submit --payload-file {}", file.path().display());
    assert_eq!(Cli(server.grpc).json(&line)["task"]["payload"], "AP8=");
}

#[tokio::test]
async fn failed_batch_names_the_line_or_the_task() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let ran = cli.run_with("task submit-many", "{}\n{\"queue\":1}\n");
    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.starts_with("corndogs: stdin: line 2: "),
        "{}",
        ran.stderr
    );
    let uuid = cli.submit("-q q");
    let lines = [&uuid, UNKNOWN]
        .map(|uuid| json!({"uuid": uuid, "queue": "q", "current_state": "submitted"}).to_string());
    let ran = cli.run_with("task complete-many --json", &lines.join("\n"));
    let results = &ran.json()["results"];
    assert_has(
        &results[0]["task"],
        &json!({"uuid": uuid, "current_state": "completed"}),
    );
    assert_eq!((ran.code, &results[1]["task"]), (1, &Value::Null));
    assert_eq!(
        ran.stderr,
        format!("corndogs: 1 of 2 did not match: {UNKNOWN}\n")
    );
}
