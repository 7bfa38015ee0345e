//! The load generator, against a real server and one that delivers tasks wrongly.

use std::net::SocketAddr;
use std::process::{Command, Output};

use serde_json::Value;

use super::faulty_server::{self, DUPLICATING, LOSSY, PHANTOM, REJECTING};
use crate::common::Server;

fn bench(server: SocketAddr, arguments: &[&str]) -> (i32, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new(crate::common::binary())
        .args(["bench", "--address", &server.to_string()])
        .args(["--seconds", "0.1", "--format", "json"])
        .args(arguments)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

fn lines(stdout: &str) -> Vec<Value> {
    let lines = stdout.lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test]
async fn each_phase_and_worker_count_has_a_line() {
    let server = Server::start().await;
    let (code, stdout, stderr) = bench(server.grpc, &["--workers", "1,4"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let lines = lines(&stdout);
    let seen: Vec<_> = lines
        .iter()
        .map(|line| {
            (
                line["phase"].as_str().unwrap(),
                line["workers"].as_u64().unwrap(),
            )
        })
        .collect();
    let expected = [
        ("submit", 1),
        ("drain", 1),
        ("submit", 4),
        ("drain", 4),
        ("lifecycle", 1),
        ("lifecycle", 4),
    ];
    assert_eq!(seen, expected);
    let (code, stdout, _) = bench(server.grpc, &["work", "--workers", "4"]);
    let worked = &self::lines(&stdout)[0];
    assert_eq!((code, worked["phase"].as_str()), (0, Some("work")));
    assert!(worked["tasks"].as_u64() > Some(0));
    // All submitted tasks were drained.
    assert_eq!(lines[0]["tasks"], lines[1]["tasks"]);
    assert_eq!(lines[1]["operations"]["claim"]["count"], lines[1]["tasks"]);
    assert!(lines.iter().all(|line| line["tasks"].as_u64() > Some(0)));
}

#[test]
fn a_task_that_comes_twice_is_an_error() {
    let (code, stdout, stderr) = bench(
        faulty_server::start().address,
        &["drain", "--queue", DUPLICATING, "--workers", "1"],
    );
    assert_eq!((code, &lines(&stdout)[0]["duplicates"]), (1, &1.into()));
    assert!(stderr.contains("was delivered twice"), "{stderr}");
    assert!(stderr.contains("127.0.0.1:"), "{stderr}");
}

#[test]
fn a_task_that_never_comes_is_an_error() {
    let (code, stdout, stderr) = bench(
        faulty_server::start().address,
        &["drain", "--queue", LOSSY, "--workers", "4"],
    );
    assert_eq!((code, &lines(&stdout)[0]["missing"]), (1, &1.into()));
    assert!(
        stderr.contains("1 tasks were submitted but never delivered"),
        "{stderr}"
    );
}

#[test]
fn a_task_of_somebody_else_is_an_error() {
    let arguments = ["lifecycle", "--queue", PHANTOM, "--workers", "1"];
    let (code, stdout, stderr) = bench(faulty_server::start().address, &arguments);
    assert_eq!((code, &lines(&stdout)[0]["unknown"]), (1, &1.into()));
    assert!(
        stderr.contains("was not submitted by this benchmark"),
        "{stderr}"
    );
}

#[test]
fn a_refusal_ends_the_run() {
    let (code, stdout, stderr) = bench(
        faulty_server::start().address,
        &["submit", "--queue", REJECTING],
    );
    assert_eq!((code, &lines(&stdout)[0]["tasks"]), (1, &0.into()));
    assert!(
        stderr.contains("SubmitTask: INVALID_ARGUMENT: "),
        "{stderr}"
    );
}
