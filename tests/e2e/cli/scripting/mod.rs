//! The CLI's scripting interface: exit codes, stdout and stderr.

mod faults;
mod incidents;
mod many;
mod queues;

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::common::Server;

const UNKNOWN: &str = "01900000-0000-7000-8000-00000000dead";

struct Ran {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Ran {
    fn json(&self) -> Value {
        let lines = self.stdout.lines().count();
        assert_eq!(lines, 1, "{}{}", self.stdout, self.stderr);
        serde_json::from_str(&self.stdout).unwrap()
    }
}

/// Runs commands against the server at this address. Their arguments are split at spaces.
struct Cli(SocketAddr);

impl Cli {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(crate::common::binary());
        command
            .args(line.split_whitespace())
            .env_clear()
            .env("TZ", "UTC")
            .env("CORNDOGS_ADDRESS", self.0.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    fn run_with(&self, line: &str, stdin: &str) -> Ran {
        let mut child = self.command(line).spawn().unwrap();
        // A command that doesn't read its stdin closes it.
        _ = child.stdin.take().unwrap().write_all(stdin.as_bytes());
        let output = child.wait_with_output().unwrap();
        Ran {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    fn run(&self, line: &str) -> Ran {
        self.run_with(line, "")
    }

    /// The stdout of a command that must succeed.
    fn text(&self, line: &str) -> String {
        let ran = self.run(line);
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
        ran.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{line} --format json"))).unwrap()
    }

    /// Returns the uuid of a new task.
    fn submit(&self, options: &str) -> String {
        let task = &self.json(&format!("task submit {options}"))["task"];
        task["uuid"].as_str().unwrap().to_owned()
    }

    /// Submits a task, claims it, and fails it with these options.
    fn fail(&self, queue: &str, submit_options: &str, fail_options: &str) -> String {
        let uuid = self.submit(&format!("-q {queue} {submit_options}"));
        self.text(&format!("task claim -q {queue}"));
        self.text(&format!("task fail {uuid} {fail_options}"));
        uuid
    }
}

/// Asserts that `object` has the fields of `expected`, and possibly others.
#[track_caller]
fn assert_has(object: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&object[name], value, "{name} in {object}");
    }
}

#[tokio::test]
async fn exit_code_tells_success_from_failure_and_wrong_usage() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let uuid = cli.submit("-q q --run nightly");
    for (line, code) in [
        ("task submit --metadata a=1 --metadata a=2", 2),
        ("task submit --payload-file /nowhere", 2),
        ("task submit-many", 2),
        ("task update UUID", 0),
        ("task claim -q none", 0),
        ("task claim-many --max-tasks 2 -q none", 0),
        ("task get UNKNOWN", 1),
        ("task update UNKNOWN -q q", 1),
        ("task complete UNKNOWN", 1),
        ("task cancel UNKNOWN", 1),
        ("task extend UNKNOWN", 1),
        ("task fail UNKNOWN", 1),
        ("task fail UUID --pause-limit openai", 2),
        ("runs none", 1),
        ("runs nightly --state dead", 0),
        ("runs --state slow", 2),
        ("stats annotate", 2),
        ("queue set", 2),
        ("queue set q --max-in-flight many", 2),
        ("cluster add-node 4", 2),
        ("cluster remove-node 1", 1),
        ("--version", 0),
        ("run --help", 0),
        ("run --max-payload big", 2),
        ("run --node-id 1", 2),
        ("nonsense", 2),
        ("", 2),
    ] {
        let ran = cli.run(&line.replace("UUID", &uuid).replace("UNKNOWN", UNKNOWN));
        assert_eq!(ran.code, code, "{line}: {}{}", ran.stdout, ran.stderr);
        assert!(code == 0 || !ran.stderr.is_empty(), "{line} says nothing");
        assert!(code == 0 || ran.stdout.is_empty(), "{line}: {}", ran.stdout);
    }
    let error = cli.run("run --max-payload big").stderr;
    let start = "corndogs: --max-payload: bad value \"big\": ";
    assert!(error.starts_with(start), "{error}");
}

#[tokio::test]
async fn flags_of_a_submit_reach_the_task() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let submitted = cli.json(&format!(
        "task submit -q q --current-state a --auto-target-state dead --timeout 1m --payload hi --priority -2 \
         --uuid {UNKNOWN} --not-before 2100-01-01T00:00:01.5Z --unique-key k --metadata x=y --claim-timeout 3 \
         --max-attempts 4 --retry-initial 1m --retry-cap 1h --retry-factor-percent 150 --retry-jitter-percent 20 \
         --cost tokens=5"
    ));
    let expected = json!({
        "uuid": UNKNOWN, "queue": "q", "current_state": "a", "auto_target_state": "dead", "timeout": 60,
        "payload": "aGk=", "priority": -2, "not_before": 4_102_444_801_500_000_000_i64,
        "not_before_rfc3339": "2100-01-01T00:00:01.500Z", "metadata": {"x": "y"}, "unique_key": "k",
        "claim_timeout": 3, "max_attempts": 4, "costs": {"tokens": 5},
        "retry_backoff": {"initial": 60, "cap": 3600, "factor_percent": 150, "jitter_percent": 20},
    });
    assert_has(&submitted["task"], &expected);
    let repeatable = "-q q --idempotency-key key";
    assert_eq!(cli.submit(repeatable), cli.submit(repeatable));
}

#[tokio::test]
async fn flags_of_an_attempt_reach_the_task() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let uuid = cli.submit("-q b --cost tokens=9");
    let claimed = cli.json(
        "task claim -q q --queues a --queues b --override-timeout 90 --override-current-state c \
         --override-auto-target-state d --worker w",
    );
    let expected = json!({"uuid": uuid, "timeout": 90, "current_state": "c", "auto_target_state": "d", "worker": "w"});
    assert_has(&claimed["task"], &expected);
    let failed = cli.json(&format!(
        "task fail {uuid} --attempt 1 --retry-after 2h --message why --used tokens=7"
    ));
    let task = &failed["task"];
    assert_has(task, &json!({"last_error": "why", "used": {"tokens": 7}}));
    let delay_ns = task["not_before"].as_i64().unwrap() - task["update_time"].as_i64().unwrap();
    assert_eq!(delay_ns, 7200 * 1_000_000_000);
}

#[tokio::test]
async fn json_of_a_missing_task_has_every_field() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    assert_eq!(cli.text("task claim --json -q none"), "{\"task\":null}\n");
    let ran = cli.run(&format!("task get --json {UNKNOWN}"));
    let none = json!({
        "task": null, "is_archived": false, "is_delayed": false, "is_in_flight": false,
        "previous_uuid": "", "next_uuid": "", "waiting": null,
        "result": null, "result_missing": "", "is_suspended": false, "error_details": null,
        "status": "", "has_custom_state": false, "run_time_us": 0, "is_payload_kept": false,
    });
    assert_eq!((ran.code, ran.json()), (1, none));
}

#[tokio::test]
async fn history_has_a_row_for_each_transition() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let uuid = cli.submit("-q q --state a");
    cli.text("task claim -q q --state a --worker w");
    let history = cli.text(&format!("task history {uuid}"));
    let without_time = |line: &str| {
        let cells = line.split_once("  ").unwrap().1.split_whitespace();
        cells.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(cli.run(&format!("task history {UNKNOWN}")).code, 1);
    let expected = [
        "kind from to attempt worker",
        "submitted a 0",
        "claimed a a-working 1 w",
    ];
    assert_eq!(
        history.lines().map(without_time).collect::<Vec<_>>(),
        expected
    );
}

#[tokio::test]
async fn long_output_is_complete_and_a_closed_pipe_is_no_error() {
    let server = Server::start_with(|setup| setup.arg("--max-payload", "8MiB")).await;
    let cli = Cli(server.grpc);
    // More than gRPC's default limit for a response.
    let payload = "x".repeat(5 << 20);
    let submitted = cli.run_with("task submit --json --payload-file -", &payload);
    let get = format!(
        "task get {}",
        submitted.json()["task"]["uuid"].as_str().unwrap()
    );
    assert!(cli.text(&get).contains(&payload));
    let mut child = cli.command(&get).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &*output.stderr), (Some(0), &b""[..]));
}

#[tokio::test]
async fn audit_lists_the_call_its_subject_and_its_outcome() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    cli.submit("-q mail");
    cli.text("task cancel-many -q mail --everything");
    let shown = cli.text("audit --limit 5");
    for word in ["127.0.0.1", "CancelTasks", "queue mail", "OK"] {
        assert!(shown.contains(word), "{shown}");
    }
    assert_eq!(cli.json("audit")["records"][0]["changed"], 1);
    assert_eq!(cli.text("audit --before 1"), "");
}
