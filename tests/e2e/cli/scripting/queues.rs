//! Commands for queues and limits.

use serde_json::json;

use super::{Cli, assert_has};
use crate::common::Server;

#[tokio::test]
async fn counts_are_printed_as_lines() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    cli.submit("-q a");
    let counts = "queue: a\ncount: 1\nstate_counts:\n  submitted: 1\n";
    assert_eq!(cli.text("queue counts -q a"), counts);
    assert_eq!(cli.text("queue counts --by-state"), counts);
    cli.run_with("task submit-many -q long", "{}\n{}\n");
    let counts = "total_task_count: 3\nqueue_counts:\n  a:    1\n  long: 2\n";
    assert_eq!(cli.text("queue counts"), counts);
    let names = "total_task_count: 3\nqueues:\n  a\n  long\n";
    assert_eq!(cli.text("queue names"), names);
    let ran = cli.run("task claim -q a --state other");
    let why = "corndogs: no task is available: a contains 1 submitted\n";
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("", why));
    let status = cli.text("cluster status --json");
    let start = r#"{"leader":1,"nodes":[{"id":1,"role":"leader","#;
    assert!(status.starts_with(start), "{status}");
}

#[tokio::test]
async fn queues_are_set_and_shown() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let set = cli.json("queue set z --max-in-flight 3 --group-by tenant --retention 60s");
    let expected =
        json!({"max_in_flight": 3, "group_by": "tenant", "retention": 60, "max_waiting": 0});
    assert_has(&set["settings"], &expected);
    assert_eq!(cli.text("queue pause q"), "queue:  q\npaused: true\n");
    let shown = cli.text("queue get q");
    for line in ["paused: true", "waiting:", "running:", "paused_since: 2"] {
        assert!(shown.contains(line), "{shown}");
    }
    assert_eq!(cli.text("queue resume q"), "queue: q\n");
    let shown =
        cli.text("queue set q --max-attempts 25 --retry-initial 1s --retry-factor-percent 100");
    for line in ["max_attempts:  25\n", "retry_backoff: 1s\n"] {
        assert!(shown.contains(line), "{shown}");
    }
    cli.text("queue set b --concurrency 1");
    let listed = cli.run("queue list --after a --limit 1");
    let table = "\
queue  waiting  running  scheduled  retrying  dead  settings
b      0        0        0          0         0     concurrency 1
";
    assert_eq!(listed.stdout, table);
    assert!(listed.stderr.contains("--after \"b\""), "{}", listed.stderr);
}

#[tokio::test]
async fn limits_are_set_and_shown() {
    let server = Server::start().await;
    let cli = Cli(server.grpc);
    let set = cli.json(
        "limit set user -q agents -q chat --by org --by user --unit tokens --amount 100000 --per 1d --for acme/ann=500000",
    );
    let expected = json!({
        "name": "user", "queues": ["agents", "chat"], "by": ["org", "user"], "unit": "tokens",
        "amount": 100_000, "per": 86400, "amounts": {"acme/ann": 500_000},
    });
    assert_has(&set["limits"][0], &expected);
    cli.submit("-q exports --metadata tenant=acme");
    let shown = "limit:  tenants\namount: 1 at a time\nby:     tenant\nqueues: exports\n";
    assert_eq!(
        cli.text("limit set tenants -q exports --by tenant --amount 1"),
        shown
    );
    cli.submit("-q exports --metadata tenant=acme");
    cli.text("task claim -q exports");
    let shown = "\
tenants: 1 at a time for each tenant, in exports
tenant  amount  reserved  spent  waiting  status
acme    1       1         0      1        full
";
    assert_eq!(cli.text("limit list tenants"), shown);
    cli.text("limit pause tenants --for 1h --key acme --reason 429");
    let paused = cli.text("limit list tenants");
    let row = paused.lines().find(|row| row.starts_with("acme")).unwrap();
    assert!(
        row.contains("paused until") && row.ends_with(": 429"),
        "{paused}"
    );
    for verb in ["list", "delete", "resume", "pause --for 5s"] {
        assert_eq!(cli.run(&format!("limit {verb} none")).code, 1, "{verb}");
    }
    let note = cli.run("limit set openai -q chat").stderr;
    assert!(note.contains("can only be used for pausing"), "{note}");
}
