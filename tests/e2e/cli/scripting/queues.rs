//! Commands for queues and limits.

use serde_json::json;

use super::run;

#[test]
fn people_read_lines() {
    let ran = run("get-queue-task-counts");
    assert_eq!(
        ran.stdout,
        "total_task_count: 3\nqueue_counts:\n  a:    1\n  long: 2\n"
    );
    assert_eq!(
        run("get-queues").stdout,
        "total_task_count: 3\nqueues:\n  a\n  b\n"
    );
    let counts = "queue: a\ncount: 1\nstate_counts:\n  submitted: 1\n";
    assert_eq!(run("get-task-state-counts -q a").stdout, counts);
    assert_eq!(run("get-queue-and-state-counts").stdout, counts);
    let ran = run("next-task -q none");
    let why = "corndogs: no task is available: none contains 1 submitted\n";
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("", why));
}

#[test]
fn counts_in_json() {
    assert_eq!(
        run("get-queues --format json").json(),
        json!({"queues": ["a", "b"], "total_task_count": 3})
    );
    let status = run("cluster status --format json").stdout;
    assert!(
        status.starts_with(r#"{"leader":1,"nodes":[{"id":1,"role":"leader","#),
        "{status}"
    );
}

#[test]
fn queues_are_set_and_shown() {
    let set =
        run("queue set q --max-in-flight 3 --group-by tenant --retention 60s --yes --format json");
    assert_eq!(set.code, 0, "{}", set.stderr);
    let settings = &set.json()["settings"];
    assert_eq!(settings["max_in_flight"], json!(3));
    assert_eq!(settings["group_by"], json!("tenant"));
    assert_eq!(settings["retention"], json!(60));
    assert_eq!(settings["max_waiting"], json!(0));
    let paused = run("queue pause q");
    assert_eq!(
        (paused.code, paused.stdout.as_str()),
        (0, "queue:  q\npaused: true\n")
    );
    let resumed = run("queue resume q");
    assert_eq!((resumed.code, resumed.stdout.as_str()), (0, "queue: q\n"));
    let shown = run("queue get q");
    assert_eq!(shown.code, 0);
    for line in [
        "paused: true",
        "waiting:",
        "running:",
        "paused_since: 2023-",
    ] {
        assert!(shown.stdout.contains(line), "{}", shown.stdout);
    }
    let retries =
        run("queue set q --max-attempts 25 --retry-initial 1s --retry-factor-percent 100");
    for line in ["max_attempts:  25\n", "retry_backoff: 1s\n"] {
        assert!(retries.stdout.contains(line), "{}", retries.stdout);
    }
    let listed = run("queue list --after a --limit 1");
    let table = "\
queue   waiting  running  scheduled  retrying  dead  settings
a-next  0        0        0          0         0     concurrency 1
";
    assert_eq!(listed.stdout, table);
    assert!(
        listed.stderr.contains("--after \"a-next\""),
        "{}",
        listed.stderr
    );
    assert_eq!(run("queue set").code, 2);
    assert_eq!(run("queue set q --max-in-flight many").code, 2);
}

#[test]
fn limits_are_set_and_shown() {
    let set = run(
        "limit set user -q chat -q agents --by org --by user --unit tokens --amount 100000 --per 1d --for acme/ann=500000 --format json",
    );
    let limit = &set.json()["limits"][0];
    assert_eq!(
        *limit,
        json!({
            "name": "user", "queues": ["chat", "agents"], "by": ["org", "user"], "unit": "tokens",
            "amount": 100_000, "per": 86400, "amounts": {"acme/ann": 500_000},
            "smooth": null, "count_from_end": null, "tiers": {},
            "unlimited_keys": [], "unlimited_tiers": [],
        })
    );
    let set = run("limit set tenants -q exports --by tenant --amount 2");
    let shown = "limit:  tenants\namount: 2 at a time\nby:     tenant\nqueues: exports\n";
    assert_eq!((set.stdout.as_str(), set.stderr.as_str()), (shown, ""));
    let none = run("limit set openai -q chat");
    assert!(
        none.stderr.contains("can only be used for pausing"),
        "{}",
        none.stderr
    );
    let listed = run("limit list");
    let shown = "\
calls: 1,500 per 1m for each customer, in mail
customer  amount  reserved  spent  waiting  status
acme      1,500   0         1,500  7        full

openai: unlimited, in chat
queue  amount    reserved  spent  waiting  status
all    no limit  2         0      0        paused until 2023-11-14T22:13:20Z: 429
chat             2                0
";
    assert_eq!(listed.stdout, shown);
    for (line, code) in [
        ("limit list none", 1),
        ("limit remove calls", 0),
        ("limit remove none", 1),
        ("limit resume none", 1),
        ("limit pause none --for 5s", 1),
        ("limit set l --amount 100/m", 2),
        ("fail-task u --pause-limit openai", 2),
    ] {
        let ran = run(line);
        assert_eq!(ran.code, code, "{line}: {}{}", ran.stdout, ran.stderr);
    }
    let paused = run("limit pause openai --for 1m --key acme --reason 429 --format json");
    let limit = &paused.json()["limits"][0];
    let asked = (&limit["amount"], &limit["by"][0], &limit["queues"][0]);
    assert_eq!(asked, (&json!(60), &json!("acme"), &json!("429")));
}
