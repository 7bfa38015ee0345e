//! Commands against a server that is unreachable or misbehaves.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::net::TcpSocket;

use super::Cli;
use crate::cli::faulty_server::{self, HANGING, REJECTING, UNCERTAIN};
use crate::common::{Server, wait_until};

#[test]
fn refused_connection_names_the_address_and_the_reason() {
    let not_listening = TcpSocket::new_v4().unwrap();
    not_listening.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let cli = Cli(not_listening.local_addr().unwrap());
    let ran = cli.run("task submit");
    let start = format!("corndogs: cannot connect to {}: ", cli.0);
    assert_eq!((ran.code, &*ran.stdout), (1, ""));
    assert!(
        ran.stderr.starts_with(&start) && ran.stderr.contains("refused"),
        "{}",
        ran.stderr
    );
}

#[test]
fn rejection_is_printed_without_control_characters() {
    let cli = Cli(faulty_server::start().address);
    let ran = cli.run(&format!("task submit -q {REJECTING}"));
    let expected = format!(
        "corndogs: {}: INVALID_ARGUMENT: queue: no\\u{{1b}}[2J\n",
        cli.0
    );
    assert_eq!((ran.code, ran.stderr), (1, expected));
}

#[test]
fn unknown_outcome_reports_how_to_retry_safely() {
    let cli = Cli(faulty_server::start().address);
    for (key, advice) in [
        (
            "",
            "the operation may have been applied, so check before you retry it\n",
        ),
        (
            "--idempotency-key k",
            "retry it with the same --idempotency-key\n",
        ),
    ] {
        // The advice requires that the request is sent before the deadline.
        for queue in [&format!("{HANGING} --deadline 2s"), UNCERTAIN] {
            let ran = cli.run(&format!("task submit -q {queue} {key}"));
            assert_eq!(ran.code, 1);
            assert!(ran.stderr.contains(&cli.0.to_string()), "{}", ran.stderr);
            assert!(ran.stderr.ends_with(advice), "{}", ran.stderr);
        }
    }
}

#[tokio::test]
async fn interrupted_backup_leaves_no_file_and_replaces_none() {
    let server = Server::start().await;
    let (cli, faulty) = (Cli(server.grpc), Cli(faulty_server::start().address));
    let directory = tempfile::tempdir().unwrap();
    let file_count = || std::fs::read_dir(directory.path()).unwrap().count();
    let to_location = format!("backup --to {}", directory.path().display());
    assert_eq!((faulty.run(&to_location).code, file_count()), (1, 0));

    let file = directory.path().join("backup");
    let to_file = format!("backup --out {}", file.display());
    let report = cli.json(&to_file);
    let saved = std::fs::read(&file).unwrap();
    assert_eq!(report["bytes"], saved.len());
    let ran = faulty.run(&to_file);
    assert_eq!((ran.code, file_count()), (1, 1));
    assert!(
        ran.stderr.contains("UNAVAILABLE: shutting down"),
        "{}",
        ran.stderr
    );
    assert_eq!(std::fs::read(&file).unwrap(), saved);

    assert_eq!(cli.run(&to_location.replace("--to", "--out")).code, 1);
    assert_eq!((cli.run(&to_location).code, file_count()), (0, 2));
}

#[test]
fn bulk_change_is_rejected_if_the_server_would_ignore_its_filter() {
    let cli = Cli(faulty_server::start().address);
    for line in [
        "task cancel --all -q q --unique-key k",
        "task cancel-many -q q --status scheduled",
        "task cancel-many -q q --stage paid",
        "task cancel-many -q q --arg order=7",
        "task run-now --all -q q",
        "task retry --all -q q",
        "queue purge q --status retrying --yes",
        "dead purge -q q --unique-key k",
        "dead purge -q q --cause x",
    ] {
        let ran = cli.run(line);
        assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{line}");
        assert!(ran.stderr.contains("too old"), "{line}: {}", ran.stderr);
    }
}

#[tokio::test]
async fn interrupt_stops_a_bulk_change_between_two_steps() {
    let server = faulty_server::start();
    let mut requeue = Cli(server.address).command("task requeue-many --everything -q q --json");
    let child = requeue.spawn().unwrap();
    wait_until("four steps", async || {
        (server.requeue_calls() >= 4).then_some(())
    })
    .await;
    let process = Pid::from_raw(child.id().cast_signed()).unwrap();
    kill_process(process, Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    let (told, report) = (String::from_utf8(output.stderr).unwrap(), output.stdout);
    let report: Value = serde_json::from_slice(&report).unwrap();
    let changed = report["changed"].as_i64().unwrap();
    // All steps belong to one operation; otherwise later ones would change nothing.
    assert!(
        changed >= 2000 && report["matched"] == report["changed"],
        "{report}"
    );
    assert_eq!(output.status.code(), Some(1));
    assert!(
        told.contains("interrupted: ") && told.contains(",000 tasks were requeued"),
        "{told}"
    );
}
