//! Commands that report incidents.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::json;

use super::{command, run};

#[test]
fn an_overview_begins_with_what_goes_wrong() {
    let ran = run("overview");
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let begin = "\
since 1970-01-01 00:02 UTC: mail is paused, and 3 tasks wait
since 1970-01-01 00:01 UTC: 60,000 tasks failed in charges and refunds: 2 causes; resolved at 1970-01-01 00:06 UTC; \
expected to clear at about 1970-01-01 00:25 UTC
  3,793: timeout after *s

queues: ";
    assert!(ran.stdout.starts_with(begin), "{}", ran.stdout);
    assert!(ran.stdout.contains("unclaimed"), "{}", ran.stdout);
    let charges = run("overview charges").stdout;
    let begin = "no active incidents\nsince 1970-01-01 00:01 UTC: 60,000";
    assert!(charges.starts_with(begin), "{charges}");
}

#[test]
fn causes_are_told_over_all_queues() {
    let ran = run("dead causes");
    let shown = "\
3,793 dead: timeout after *s
  charges 3,792, refunds 1; from 1970-01-01 00:01 UTC to 1970-01-01 00:06 UTC; tenant acme 900 and 7 others
7 dead: (no error)
";
    assert!(ran.stdout.starts_with(shown), "{}", ran.stdout);
    let retried = run("dead causes --retried").stdout;
    assert!(retried.contains("7 dead, 1 retrying: "), "{retried}");
    let largest = run("dead causes --max 1");
    assert_eq!(largest.stdout.lines().count(), 2);
    assert!(
        largest.stderr.contains("1 less frequent causes"),
        "{}",
        largest.stderr
    );
    // Programs read causes by queue.
    let causes = run("dead causes --format json").json();
    let rows = causes["causes"].as_array().unwrap();
    let rows = rows
        .iter()
        .map(|row| (row["queue"].clone(), row["tasks"].clone()));
    let expected = [
        (json!("charges"), json!(3792)),
        (json!("refunds"), json!(1)),
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    assert_eq!(causes["read_at"], json!(420_000_000_000_i64));
    assert_eq!(causes["over_all_queues"][0]["dead"], json!(3793));
}

#[test]
fn stuck_runs_say_why() {
    let listed = run("runs --state stuck").stdout;
    assert!(
        listed.contains("nightly") && listed.contains("a part of it is dead"),
        "{listed}"
    );
    let shown = run("get-run nightly").stdout;
    assert!(
        shown.starts_with("state:      stuck: a part of it is dead\n"),
        "{shown}"
    );
    let none = run("get-run none");
    assert_eq!((none.stdout.as_str(), none.code), ("", 1));
    let mistyped = run("runs nihgtly");
    assert!(
        mistyped
            .stderr
            .ends_with("no longer retained): did you mean nightly?\n"),
        "{}",
        mistyped.stderr
    );
    assert_eq!(
        run("runs --state dead").stderr,
        "corndogs: no run is dead\n"
    );
}

#[test]
fn marks_stand_where_they_were_made() {
    let marked = run("mark shop 2.4.1");
    assert_eq!((marked.stdout.as_str(), marked.stderr.as_str()), ("", ""));
    let history = run("history").stdout;
    let starts: Vec<&str> = history
        .lines()
        .map(|line| line.split("  ").next().unwrap())
        .collect();
    let times = [
        "start",
        "1970-01-01T00:01:00Z",
        "1970-01-01T00:01:07Z",
        "1970-01-01T00:02:00Z",
    ];
    assert_eq!(starts, times);
    assert!(
        history.contains("07Z  mark: shop 2.4.1 (ann)\n"),
        "{history}"
    );
}

#[test]
fn a_watched_answer_comes_again() {
    let watch = ["overview", "--watch", "--format", "json"];
    let mut child = command(&watch).stdout(Stdio::piped()).spawn().unwrap();
    let answers = BufReader::new(child.stdout.take().unwrap()).lines();
    let answers: Vec<String> = answers.take(2).map(Result::unwrap).collect();
    assert_eq!(answers[0], answers[1]);
    // Nobody reads any more: the next one ends it.
    assert_eq!(child.wait().unwrap().code(), Some(0));
}
