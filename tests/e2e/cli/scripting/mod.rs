//! The CLI's scripting interface: exit codes, stdout and stderr, against a server that echoes requests.

mod incidents;
mod many;
mod queues;

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::fake;

static SERVER: LazyLock<SocketAddr> = LazyLock::new(fake::start);

struct Ran {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Ran {
    fn json(&self) -> Value {
        assert_eq!(
            self.stdout.lines().count(),
            1,
            "{}{}",
            self.stdout,
            self.stderr
        );
        serde_json::from_str(&self.stdout).unwrap()
    }
}

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(crate::common::binary());
    command
        .args(arguments)
        .env_clear()
        .env("TZ", "UTC")
        .env("CORNDOGS_ADDRESS", SERVER.to_string());
    command
}

fn finish(command: &mut Command, stdin: &[u8]) -> Ran {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that doesn't read its stdin closes it.
    _ = child.stdin.take().unwrap().write_all(stdin);
    let output = child.wait_with_output().unwrap();
    Ran {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Runs a command; its arguments are split at spaces.
fn run(line: &str) -> Ran {
    run_with(line, "")
}

fn run_with(line: &str, stdin: &str) -> Ran {
    let arguments: Vec<&str> = line.split(' ').collect();
    finish(&mut command(&arguments), stdin.as_bytes())
}

#[test]
fn exit_codes() {
    let target = "-q q --current-state s";
    let none = "-q none --current-state s";
    for (line, code) in [
        ("submit-task".to_owned(), 0),
        ("submit-task -q refuse".to_owned(), 1),
        ("submit-task -q hang --deadline 100ms".to_owned(), 1),
        ("submit-task --address 127.0.0.1:1".to_owned(), 1),
        ("submit-task --address a:b".to_owned(), 2),
        ("submit-task --metadata a=1 --metadata a=2".to_owned(), 2),
        ("submit-task --payload-file /nowhere".to_owned(), 2),
        ("get-task --uuid u".to_owned(), 0),
        ("get-task --uuid none".to_owned(), 1),
        ("next-task".to_owned(), 0),
        ("next-task -q none".to_owned(), 0),
        ("update-task --uuid u".to_owned(), 0),
        ("update-task --uuid u -q q --priority 1".to_owned(), 0),
        ("update-task --uuid none -q q".to_owned(), 1),
        (format!("complete-task --uuid u {target}"), 0),
        (format!("complete-task --uuid u {none}"), 1),
        (format!("cancel-task --uuid u {target}"), 0),
        (format!("cancel-task --uuid u {none}"), 1),
        (format!("extend-task --uuid u {target}"), 0),
        (format!("extend-task --uuid u {none}"), 1),
        (format!("fail-task --uuid u {target}"), 0),
        (format!("fail-task --uuid u {none}"), 1),
        ("timeout".to_owned(), 0),
        ("queue get none".to_owned(), 1),
        ("figures -q none".to_owned(), 1),
        ("workers -q none".to_owned(), 1),
        ("history -q none".to_owned(), 1),
        ("overview none".to_owned(), 1),
        ("dead causes -q none".to_owned(), 1),
        ("get-run none".to_owned(), 1),
        ("runs none".to_owned(), 1),
        ("runs nightly --state dead".to_owned(), 0),
        ("runs --state slow".to_owned(), 2),
        ("mark shop 2.4.1".to_owned(), 0),
        ("mark".to_owned(), 2),
        ("mark other".to_owned(), 1),
        ("get-queues".to_owned(), 0),
        ("get-queue-task-counts".to_owned(), 0),
        ("get-task-state-counts -q q".to_owned(), 0),
        ("get-queue-and-state-counts".to_owned(), 0),
        ("submit-tasks".to_owned(), 2),
        ("next-tasks --max-tasks 2".to_owned(), 0),
        ("next-tasks --max-tasks 2 -q none".to_owned(), 0),
        ("cluster status".to_owned(), 0),
        ("cluster add-node 4".to_owned(), 2),
        ("cluster add-node 4=a:1".to_owned(), 0),
        ("cluster replace-node 3 4=a:1".to_owned(), 0),
        ("cluster replace-node 3".to_owned(), 0),
        ("cluster remove-node 4".to_owned(), 0),
        ("cluster remove-node 1".to_owned(), 1),
        ("cluster transfer-leader".to_owned(), 0),
        ("--version".to_owned(), 0),
        ("--help".to_owned(), 0),
        ("run --help".to_owned(), 0),
        ("run --max-payload big".to_owned(), 2),
        ("run --node-id 1".to_owned(), 2),
        ("nonsense".to_owned(), 2),
    ] {
        let ran = run(&line);
        assert_eq!(ran.code, code, "{line}: {}{}", ran.stdout, ran.stderr);
        assert!(code == 0 || !ran.stderr.is_empty(), "{line} says nothing");
        assert!(code == 0 || ran.stdout.is_empty(), "{line}: {}", ran.stdout);
    }
    assert_eq!(finish(&mut command(&[]), b"").code, 2);
}

#[test]
fn a_failure_says_where_and_what() {
    let ran = run("submit-task --address 127.0.0.1:1");
    assert!(
        ran.stderr
            .starts_with("corndogs: cannot connect to 127.0.0.1:1: "),
        "{}",
        ran.stderr
    );
    assert!(ran.stderr.contains("refused"), "{}", ran.stderr);
    let ran = run("submit-task -q refuse");
    let expected = format!(
        "corndogs: {}: INVALID_ARGUMENT: queue: no\\u{{1b}}[2J\n",
        *SERVER
    );
    assert_eq!(ran.stderr, expected);
    let ran = run("submit-task -q hang --deadline 100ms");
    assert!(ran.stderr.contains(&SERVER.to_string()), "{}", ran.stderr);
    // The advice requires that the request is sent before the deadline.
    for queue in ["hang --deadline 2s", "doubt"] {
        let ran = run(&format!("submit-task -q {queue}"));
        let advice = "the operation may have been applied, so check before you retry it\n";
        assert!(ran.stderr.ends_with(advice), "{}", ran.stderr);
        let ran = run(&format!("submit-task -q {queue} --idempotency-key k"));
        let advice = "retry it with the same --idempotency-key\n";
        assert!(ran.stderr.ends_with(advice), "{}", ran.stderr);
    }
    let ran = run("run --max-payload big");
    assert!(
        ran.stderr
            .starts_with("corndogs: --max-payload: bad value \"big\": "),
        "{}",
        ran.stderr
    );
}

#[test]
#[allow(clippy::too_many_lines)] // A table.
fn fields_arrive() {
    let ran = run(
        "submit-task --format json -q q --current-state a --auto-target-state b --timeout 1m \
         --payload hi --priority -2 --uuid u --not-before 1970-01-01T00:00:01.5Z --unique-key k \
         --metadata x=y --claim-timeout 3 --max-attempts 4 --idempotency-key key --retry-initial 1m --retry-cap 1h \
         --retry-factor-percent 150 --retry-jitter-percent 20 --cost tokens=5",
    );
    let mut expected = json!({"existing": false, "task": {
        "uuid": "u", "queue": "q", "current_state": "a", "auto_target_state": "b",
        "submit_time": 0, "update_time": 0, "timeout": 60, "payload": "aGk=", "priority": -2,
        "attempt": 0, "worker": "key", "expires_at": 0, "not_before": 1_500_000_000_i64,
        "not_before_rfc3339": "1970-01-01T00:00:01.500Z",
        "metadata": {"x": "y"}, "unique_key": "k", "claim_timeout": 3, "max_attempts": 4,
        "retry_backoff": {"initial": 60, "cap": 3600, "factor_percent": 150, "jitter_percent": 20},
        "last_error": "", "keep_result": false, "start_by": 0, "progress": null, "join": null, "run": "",
        "costs": {"tokens": 5}, "used": {}, "failed_attempts": 0, "step_count": 0, "is_canceling": false,
    }});
    assert_eq!(ran.json(), expected);
    expected["task"]["worker"] = json!("");
    expected.as_object_mut().unwrap().remove("existing");

    let task = run(
        "next-task --format json -q q --queues a --queues b --override-timeout -1 --override-current-state c \
         --override-auto-target-state d --worker w --wait-ms 5",
    )
    .json()["task"]
        .take();
    let told = [
        "queue",
        "unique_key",
        "timeout",
        "current_state",
        "auto_target_state",
        "worker",
        "attempt",
    ];
    let expected = [
        json!("q"),
        json!("a+b"),
        json!(-1),
        json!("c"),
        json!("d"),
        json!("w"),
        json!(5),
    ];
    assert_eq!(told.map(|key| task[key].clone()), expected);

    let ran = run(
        "complete-task --format json --uuid u -q q --current-state s --next-task {\"queue\":\"r\"}",
    );
    assert_eq!(ran.json()["next_task"]["queue"], "r");
    let task =
        run("extend-task --format json --uuid u -q q --current-state s --timeout 2h --attempt 3")
            .json();
    assert_eq!(
        (&task["task"]["timeout"], &task["task"]["attempt"]),
        (&json!(7200), &json!(3))
    );
    let line = "fail-task --format json --uuid u -q q --current-state s --retry-after 2h --attempt 3 --message why";
    let task = run(line).json()["task"].clone();
    assert_eq!(
        (&task["timeout"], &task["attempt"], &task["last_error"]),
        (&json!(7200), &json!(3), &json!("why"))
    );
    let line = "fail-task u --format json --retry-after 30s --pause-limit a,b --used tokens=7";
    let task = run(line).json()["task"].clone();
    assert_eq!(
        (&task["unique_key"], &task["used"]),
        (&json!("a+b"), &json!({"tokens": 7}))
    );
    let done = run("complete-task u --format json --used tokens=0").json();
    assert_eq!(done["task"]["used"], json!({"tokens": 0}));
    assert_eq!(
        run("timeout --format json --at 1970-01-01T00:00:01Z").json(),
        json!({"timed_out": 1_000_000_000})
    );
    assert_eq!(run("timeout --format json").json(), json!({"timed_out": 0}));
}

#[test]
fn nothing_in_json_is_null() {
    let ran = run("next-task --format json -q none");
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "{\"task\":null}\n"));
    let ran = run("get-task --format json --uuid none");
    let none = json!({
        "task": null, "is_archived": false, "is_delayed": false, "is_in_flight": false,
        "previous_uuid": "", "next_uuid": "", "waiting": null,
        "result": null, "result_missing": "", "is_suspended": false, "error_details": null,
        "status": "", "has_custom_state": false, "run_time_us": 0, "is_payload_kept": false,
    });
    let shown: Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, shown), (1, none));
}

#[test]
fn where_a_task_stands_is_shown() {
    let ran = run("get-task --uuid archived");
    assert!(
        ran.stdout.contains(" completed\n") && ran.stdout.contains("current_state:"),
        "{}",
        ran.stdout
    );
    let ran = run("get-task-history --uuid u");
    let history = "\
time                  kind       from  to         attempt  worker
1970-01-01T00:00:00Z  submitted        a          0        u
1970-01-01T00:00:01Z  claimed    a     a-working  1        u
";
    assert_eq!(ran.stdout, history);
    assert_eq!(run("get-task-history --uuid none").code, 1);
}

#[test]
fn an_answer_may_be_long_and_its_reader_short() {
    let ran = run("get-task --uuid big");
    assert!(
        ran.code == 0 && ran.stdout.len() > 20 << 20,
        "{} {}",
        ran.code,
        ran.stderr
    );
    let mut child = command(&["get-task", "--uuid", "big"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), output.stderr.as_slice()),
        (Some(0), &b""[..])
    );
}

#[test]
fn a_backup_appears_whole_or_not_at_all() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let line = format!("backup --format json --out {}", file.display());
    let ran = run(&line);
    assert_eq!(
        (ran.code, &ran.json()["bytes"]),
        (0, &json!(3)),
        "{}",
        ran.stderr
    );
    let broken = format!("{line} --address {}", fake::start_with_failing_backups());
    let ran = run(&broken);
    assert_eq!(ran.code, 1);
    assert!(
        ran.stderr.contains("UNAVAILABLE: shutting down"),
        "{}",
        ran.stderr
    );
    assert_eq!(std::fs::read(&file).unwrap(), b"abc");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    assert_eq!(
        run(&format!("backup --out {}", directory.path().display())).code,
        1
    );
    let kept = tempfile::tempdir().unwrap();
    let line = format!("backup --to {}", kept.path().display());
    let ran = run(&format!(
        "{line} --address {}",
        fake::start_with_failing_backups()
    ));
    assert_eq!(ran.code, 1);
    assert_eq!(std::fs::read_dir(kept.path()).unwrap().count(), 0);
    assert_eq!(run(&line).code, 0);
    assert_eq!(std::fs::read_dir(kept.path()).unwrap().count(), 1);
}

#[test]
fn who_did_what_is_shown() {
    let ran = run("audit --limit 5");
    let words = ["2023-", "ops", "10.0.0.7", "CancelTasks", "mail", "2", "OK"];
    assert!(
        ran.code == 0 && words.iter().all(|word| ran.stdout.contains(word)),
        "{}",
        ran.stdout
    );
    let act = "RequeueTasks  queue none, state dead, error x  2049     OK: 2,000 finished, 49 waiting or in flight\n";
    assert!(ran.stdout.contains(act), "{}", ran.stdout);
    assert_eq!(
        run("audit --format json").json()["records"][0]["changed"],
        json!(2)
    );
    let none = run("audit --before 1");
    assert_eq!((none.code, &*none.stdout), (0, ""), "{}", none.stderr);
}
