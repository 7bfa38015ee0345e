//! Commands that report incidents.

use std::io::{BufRead, BufReader};

use super::Cli;
use crate::common::{Server, wait_until};

#[tokio::test]
async fn overview_of_a_queue_has_only_its_incidents() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    cli.fail("charges", "", "--message timeout --retry-after -1");
    cli.text("queue set mail --concurrency 1");
    let has_incident = |line| cli.text(line).starts_with("since ");
    wait_until("the incident", async || {
        has_incident("overview charges").then_some(())
    })
    .await;
    assert!(!has_incident("overview mail"));
    let shown = cli.text("overview");
    let row = shown.lines().find(|row| row.starts_with("charges "));
    assert!(row.unwrap().contains("dead"), "{shown}");
}

#[tokio::test]
async fn causes_are_listed_by_frequency_over_all_queues() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    for queue in ["charges", "refunds"].repeat(3) {
        cli.fail(queue, "", "--message timeout --retry-after -1");
    }
    cli.fail("refunds", "", "--retry-after -1");
    cli.fail("refunds", "", "--message timeout --retry-after 1h");
    let shown = cli.text("dead causes");
    let causes: Vec<&str> = shown.lines().step_by(2).collect();
    assert_eq!(causes, ["6 dead: timeout", "1 dead: (no error)"]);
    let retried = cli.text("dead causes --retried");
    assert!(retried.starts_with("6 dead, 1 retrying: "), "{retried}");
    let largest = cli.run("dead causes --max 1");
    assert_eq!(largest.stdout.lines().count(), 2);
    assert!(
        largest.stderr.contains("1 less frequent causes"),
        "{}",
        largest.stderr
    );
    assert_eq!(cli.json("dead causes")["over_all_queues"][0]["dead"], 6);
}

#[tokio::test]
async fn stuck_run_is_listed_with_the_reason() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    assert_eq!(
        cli.run("runs --state dead").stderr,
        "corndogs: no run is dead\n"
    );
    let part = cli.fail("parts", "--run nightly", "--retry-after -1");
    cli.submit(&format!("-q joins --run nightly --after {part}"));
    let reason = "it depends on a dead task";
    let listed = cli.text("runs --state stuck");
    assert!(
        listed.contains("nightly") && listed.contains(reason),
        "{listed}"
    );
    let shown = cli.text("runs get nightly");
    let state = shown.lines().next().unwrap();
    assert!(state.contains(&format!(" stuck: {reason}")), "{shown}");
}

#[tokio::test]
async fn annotation_is_a_row_at_its_time_in_the_history() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    cli.text("stats annotate shop 2.4.1");
    let history = wait_until("the annotation", async || {
        Some(cli.text("stats history")).filter(|text| text.contains("Z  mark: shop 2.4.1"))
    });
    let history = history.await;
    let times = history.lines().skip(1).map(|line| line.split(' ').next());
    let times: Vec<_> = times.collect();
    assert!(times.len() > 1 && times.is_sorted(), "{history}");
}

#[tokio::test]
async fn watch_repeats_until_its_reader_leaves() {
    let server = Server::start().await;
    let mut watch = Cli(server.grpc).command("overview --watch --json");
    let mut child = watch.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let lines: Vec<String> = lines.take(2).map(Result::unwrap).collect();
    let is_overview = |line: &&String| line.contains(r#""queue_count":0"#);
    assert_eq!(lines.iter().filter(is_overview).count(), 2, "{lines:?}");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}
