//! Commands for many tasks, and their input.

use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{command, fake, run, run_with};

#[test]
fn lists_are_shown_page_by_page() {
    let flags = "-q q --current-state s --worker w --metadata k=v --in-flight --delayed=false";
    let ran = run(&format!("list-tasks {flags} --page-size 5 --format json"));
    let page = ran.json();
    let (listed, task) = (&page["tasks"][0], &page["tasks"][0]["task"]);
    assert_eq!(page["next_page_token"], "second");
    assert_eq!(
        (&task["worker"], &task["metadata"]["k"]),
        (&json!("w"), &json!("v"))
    );
    assert_eq!(
        (&task["queue"], &task["priority"]),
        (&json!("q"), &json!(5))
    );
    assert_eq!(listed["is_in_flight"], true);
    assert_eq!(
        (&listed["is_delayed"], &listed["is_archived"]),
        (&json!(false), &json!(false))
    );
    let ran = run("list-tasks --archived --all --format json");
    let lines: Vec<Value> = ran
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let uuids: Vec<&Value> = lines.iter().map(|line| &line["task"]["uuid"]).collect();
    assert_eq!(uuids, ["", "second"]);
    assert!(lines.iter().all(|line| line["is_archived"] == true));
    let ran = run("list-tasks --in-flight --worker ada");
    assert!(ran.stdout.contains("ada") && ran.stderr.contains("--page-token second"));
    let ran = run("dead list --format json");
    assert_eq!(ran.stdout.matches("\"current_state\":\"dead\"").count(), 2);
}

#[test]
fn acts_on_many_tell_what_they_did() {
    for command in [
        "cancel-tasks",
        "requeue-tasks",
        "update-tasks --priority -1",
    ] {
        let ran = run(&format!(
            "{command} -q q --current-state s --max-tasks 3 --format json"
        ));
        let mut report = ran.json();
        let act = report.as_object_mut().unwrap().remove("act").unwrap();
        assert_eq!(act.as_str().unwrap().len(), 36, "{command}");
        let figures = json!({"matched": 7, "changed": 3, "next_page_token": "s"});
        assert_eq!(report, figures, "{command}");
        assert_eq!(run(&format!("{command} -q none --everything")).code, 0);
        let ran = run(command);
        assert_eq!(ran.code, 2, "{command}");
        assert!(ran.stderr.contains("--everything"), "{}", ran.stderr);
        assert_eq!(run(&format!("{command} --everything")).code, 0);
    }
    assert_eq!(run("dead purge").code, 2);
    for (command, done) in [
        ("dead requeue", "requeued"),
        ("dead purge --all", "canceled"),
    ] {
        let ran = run(&format!("{command} --include-in-flight"));
        assert_eq!(ran.stdout, "matched: 7\nchanged: 7\n");
        assert!(ran.stderr.contains(&format!("7 {done}")), "{}", ran.stderr);
        let ran = run(&format!("{command} --max-tasks 2"));
        assert!(ran.stderr.contains("--page-token dead"), "{}", ran.stderr);
    }
}

#[test]
fn bulk_change_is_rejected_if_the_server_would_ignore_its_filter() {
    for line in [
        "task cancel --all -q earlier --unique-key k",
        "task cancel-many -q earlier --status scheduled",
        "task cancel-many -q earlier --stage paid",
        "task cancel-many -q earlier --arg order=7",
        "task run-now --all -q earlier",
        "task retry --all -q earlier",
        "queue purge earlier --status retrying --yes",
        "dead purge -q earlier --unique-key k",
        "dead purge -q earlier --cause x",
    ] {
        let ran = run(line);
        assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{line}");
        assert!(ran.stderr.contains("too old"), "{line}: {}", ran.stderr);
    }
    for line in ["task retry --all", "task cancel --all --status failed"] {
        assert_eq!(run(line).stdout, "matched: 7\nchanged: 7\n", "{line}");
    }
}

#[test]
fn an_act_stops_between_two_steps() {
    let mut requeue = command(&[
        "requeue-tasks",
        "--everything",
        "-q",
        fake::ENDLESS,
        "--format",
        "json",
    ]);
    let child = requeue
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let child = child.unwrap();
    let began = Instant::now();
    while fake::ENDLESS_CALLS.load(Ordering::SeqCst) < 4
        && began.elapsed() < crate::common::TEST_TIMEOUT
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    let process = Pid::from_raw(child.id().cast_signed()).unwrap();
    kill_process(process, Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    let (told, report) = (String::from_utf8(output.stderr).unwrap(), output.stdout);
    let report: Value = serde_json::from_slice(&report).unwrap();
    let changed = report["changed"].as_i64().unwrap();
    // All steps were of one act: else, later ones would change nothing.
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

#[test]
fn whoever_comes_second_learns_who_was_first() {
    let ran = run("dead requeue -q none --cause x");
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let told = "ann ran the same operation just now, and 2,049 tasks were requeued: 2,000 finished, 49 waiting or in flight\n";
    assert!(ran.stderr.ends_with(told), "{}", ran.stderr);
}

#[test]
fn payloads_come_from_files_and_stdin() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), [0, 255]).unwrap();
    let ran = run(&format!(
        "submit-task --format json --payload-file {}",
        file.path().display()
    ));
    assert_eq!(ran.json()["task"]["payload"], "AP8=");
    let ran = run_with("submit-task --format json --payload-file -", "hi");
    assert_eq!(ran.json()["task"]["payload"], "aGk=");
}

#[test]
fn batches_are_lines_on_stdin() {
    let ran = run_with(
        "submit-tasks --format json",
        "{\"queue\":\"a\"}\n\n{\"queue\":\"b\"}",
    );
    assert_eq!(ran.json()["tasks"][1]["queue"], "b");
    let ran = run_with("submit-tasks", "{}\n{\"queue\":1}\n");
    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.starts_with("corndogs: stdin: line 2: "),
        "{}",
        ran.stderr
    );
    let ran = run("next-tasks --format json --max-tasks 2");
    assert_eq!(ran.json()["tasks"].as_array().unwrap().len(), 2);
    let lines = "{\"uuid\":\"u\",\"queue\":\"q\"}\n{\"uuid\":\"none\",\"queue\":\"q\"}\n";
    let ran = run_with("complete-tasks --format json", lines);
    assert_eq!(ran.code, 1);
    assert_eq!(
        ran.json()["results"][1],
        json!({"task": null, "next_task": null, "code": 0, "message": "", "warnings": []})
    );
    assert_eq!(ran.stderr, "corndogs: 1 of 2 did not match: none\n");
    assert_eq!(run_with("complete-tasks", "{\"uuid\":\"u\"}").code, 0);
}
