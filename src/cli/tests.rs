#![allow(clippy::unwrap_used)]

use serde::Serialize;

use super::flags::json_input::from_json;
use super::{build_command, parse_words};
use crate::proto::v1alpha1::*;

const EMPTY_TASK: &str = concat!(
    r#"{"uuid":"","queue":"","current_state":"","auto_target_state":"","submit_time":0,"#,
    r#""update_time":0,"timeout":0,"payload":"","priority":0,"attempt":0,"worker":"","#,
    r#""expires_at":0,"not_before":0,"metadata":{},"unique_key":"","claim_timeout":0,"max_attempts":0,"#,
    r#""retry_backoff":null,"last_error":"","keep_result":false,"start_by":0,"progress":null,"join":null,"run":"","costs":{},"used":{},"failed_attempts":0,"step_count":0,"is_canceling":false}"#
);

fn json(message: &impl Serialize) -> String {
    serde_json::to_string(message).unwrap()
}

#[test]
fn responses_in_json_have_every_field() {
    let task = || Some(Task::default());
    let with_task = format!(r#"{{"task":{EMPTY_TASK}}}"#);
    for shown in [
        json(&GetTaskStateByIdResponse { task: task() }),
        json(&GetNextTaskResponse {
            task: task(),
            capabilities: vec!["release".into()],
        }),
        json(&UpdateTaskResponse {
            task: task(),
            ..Default::default()
        }),
        json(&CancelTaskResponse { task: task() }),
        json(&ExtendTaskResponse {
            task: task(),
            exceeded_time_limit: 0,
        }),
    ] {
        assert_eq!(shown, with_task);
    }
    assert_eq!(json(&GetNextTaskResponse::default()), r#"{"task":null}"#);
    assert_eq!(
        json(&FailTaskResponse::default()),
        r#"{"task":null,"warnings":[]}"#
    );
    let submitted = r#"{"task":null,"existing":false}"#;
    assert_eq!(json(&SubmitTaskResponse::default()), submitted);
    let none = r#"{"task":null,"next_task":null,"code":0,"message":"","warnings":[]}"#;
    assert_eq!(json(&CompleteTaskResponse::default()), none);
    let results = vec![CompleteTaskResponse::default()];
    assert_eq!(
        json(&CompleteTasksResponse { results }),
        format!(r#"{{"results":[{none}]}}"#)
    );
    let tasks = || vec![Task::default()];
    let with_tasks = format!(r#"{{"tasks":[{EMPTY_TASK}]}}"#);
    assert_eq!(
        json(&SubmitTasksResponse {
            tasks: tasks(),
            ..Default::default()
        }),
        with_tasks
    );
    assert_eq!(
        json(&GetNextTasksResponse {
            tasks: tasks(),
            capabilities: vec!["release".into()]
        }),
        with_tasks
    );
    assert_eq!(
        json(&CleanUpTimedOutResponse::default()),
        r#"{"timed_out":0}"#
    );
}

#[test]
fn counts_in_json() {
    assert_eq!(
        json(&GetQueuesResponse::default()),
        r#"{"queues":[],"total_task_count":0}"#
    );
    let response = GetQueueTaskCountsResponse {
        queue_counts: [("q".to_owned(), i64::MAX)].into(),
        total_task_count: i64::MAX,
    };
    let shown =
        r#"{"queue_counts":{"q":9223372036854775807},"total_task_count":9223372036854775807}"#;
    assert_eq!(json(&response), shown);
    let queue = r#"{"queue":"","count":0,"state_counts":{}}"#;
    assert_eq!(json(&GetTaskStateCountsResponse::default()), queue);
    let response = GetQueueAndStateCountsResponse {
        queue_and_state_counts: [("q".to_owned(), QueueAndStateCounts::default())].into(),
    };
    assert_eq!(
        json(&response),
        format!(r#"{{"queue_and_state_counts":{{"q":{queue}}}}}"#)
    );
}

#[test]
fn requests_are_read_from_json() {
    let text = r#"{"queue":"q","payload":"AP8=","metadata":{"k":"v"},"priority":-1}"#;
    let read: SubmitTaskRequest = from_json(text).unwrap();
    let expected = SubmitTaskRequest {
        queue: "q".into(),
        payload: vec![0, 255].into(),
        metadata: [("k".to_owned(), "v".to_owned())].into(),
        priority: -1,
        ..SubmitTaskRequest::default()
    };
    assert_eq!(read, expected);
    let text = r#"{"uuid":"u","next_task":{"queue":"q"},"attempt":2}"#;
    let read: CompleteTaskRequest = from_json(text).unwrap();
    assert_eq!(
        (read.attempt, read.next_task.unwrap().queue.as_str()),
        (2, "q")
    );
    for wrong in [
        r#"{"Queue":"q"}"#,
        r#"{"payload":"*"}"#,
        r#"{"priority":1.5}"#,
        "[]",
    ] {
        assert!(from_json::<SubmitTaskRequest>(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn the_command_line_is_consistent() {
    build_command().debug_assert();
}

#[test]
#[allow(clippy::too_many_lines)] // A table.
fn command_lines() {
    for (line, fine) in [
        ("run", true),
        (
            "run --listen 1 --max-payload 1MiB --config f --members 1=a:1",
            true,
        ),
        ("run --default-timeout -1", true),
        ("run --max-payload 1 --max-payload 2", false),
        ("run --max-payload", false),
        ("run --address a", false),
        ("submit-task -q x -a h -p 1", true),
        ("task submit", true),
        (
            "task submit -q x -a h -p 1 --priority -5 --timeout -1 --metadata a=b --metadata c=d=e",
            true,
        ),
        (
            "task submit --timeout 10m --claim-timeout 5 --not-before 2026-01-31T12:00:00Z",
            true,
        ),
        ("task submit --payload a --payload-file b", false),
        ("task submit --payload a --payload-base64 Yg==", false),
        ("task submit --payload-base64 *", false),
        ("task submit --metadata a", false),
        ("task submit --not-before tomorrow", false),
        ("task submit --timeout 500ms", false),
        ("task submit --priority high", false),
        ("task submit -p 0", false),
        ("task submit --deadline 0s", false),
        ("task submit --idempotency-key k", true),
        ("task submit stray", false),
        ("task get --uuid u --format json", true),
        ("task get --uuid u --format xml", false),
        ("task get --uuid u --idempotency-key k", false),
        ("task get u", true),
        ("task get", false),
        (
            "task claim --queues a --queues b --wait-ms 100 --worker w --override-timeout -1",
            true,
        ),
        ("task update --uuid u -q q --new-state s --attempt 1", true),
        (
            "task complete --uuid u -q q --current-state s --next-task {}",
            true,
        ),
        (
            "task complete --uuid u -q q --current-state s --next-task {\"x\":1}",
            false,
        ),
        ("task complete --uuid u -q q", true),
        ("task complete u", true),
        ("task complete u --uuid u", false),
        ("task complete", false),
        ("task cancel --uuid u -q q --current-state s", true),
        (
            "task extend --uuid u -q q --current-state s --timeout -1",
            true,
        ),
        (
            "task fail --uuid u -q q --current-state s --retry-after -1 --message m",
            true,
        ),
        (
            "task fail --uuid u -q q --current-state s --retry-after 10m",
            true,
        ),
        ("task fail u --message m", true),
        ("task fail -q q", false),
        (
            "task submit --retry-initial 10s --retry-cap 1h --retry-jitter-percent 20",
            true,
        ),
        ("timeout --at 1970-01-01T00:00:01Z -q q", true),
        ("timeout --at 1000000000", true),
        ("timeout --at -1", true),
        ("queue names", true),
        ("queue counts --format json", true),
        ("queue counts --by-state", true),
        ("queue counts -q q", true),
        ("queue set q --concurrency 5 --max-in-flight 6", false),
        ("queue set q --rate-limit 10/s --max-claims-per-s 6", false),
        ("queue set q --rate-limit 10", false),
        (
            "queue set q --stage s --max-wait 7d --after-max-wait t --releases-key",
            true,
        ),
        (
            "queue set q --stage s --max-wait off --releases-key=false",
            true,
        ),
        ("queue set q --stage s --max-wait 7", false),
        ("queue set q --stage s --max-wait 0s", false),
        ("queue set q --stage= --max-attempts 1", false),
        ("limit set l -q q --stage= --amount 1", false),
        ("queue purge", false),
        ("queue describe q -o json", true),
        ("task cancel -q mail", false),
        ("task ls --state dead --limit 5", true),
        ("task list --state a --current-state b", false),
        ("task retry u", true),
        ("task cancel-many -q q --yes", true),
        ("schedule update n --payload x", true),
        ("schedule create n", false),
        ("schedule rm n", true),
        ("limit create l --amount 1", true),
        ("task submit-many", true),
        ("task claim-many --max-tasks 10 --queues a", true),
        ("task claim-many", false),
        ("task complete-many --idempotency-key k", true),
        ("task history --uuid u", true),
        ("task history", false),
        ("task parts u --page-size 10", true),
        ("runs get nightly --wait 1h", true),
        ("runs get", false),
        ("runs get nightly --watch", true),
        ("runs get nightly --watch --wait 1h", false),
        ("runs night --state stuck --watch", true),
        ("runs --state tired", false),
        ("overview --watch", true),
        ("dead causes --retried --max 0 --watch", true),
        ("queue get q --watch", true),
        ("limit list --watch", true),
        ("cluster status --watch", true),
        ("stats annotate shop 2.4.1", true),
        ("stats annotate", false),
        ("cancel-run nightly", true),
        ("task submit --run nightly", true),
        ("task list --run nightly", true),
        (
            "task submit --after a,b --after c --if-part-fails wait --before d",
            true,
        ),
        ("task submit --if-part-fails wait", false),
        (
            "task list -q q --submitted-from 2026-01-31T12:00:00Z --in-flight=false --all",
            true,
        ),
        ("task list --archived --or-archived", false),
        ("task list --in-flight maybe", false),
        (
            "task cancel-many -q q --max-tasks 5 --idempotency-key k",
            true,
        ),
        (
            "task requeue-many -q q --new-state s --include-in-flight",
            true,
        ),
        ("task update-many -q q --priority -5 --timeout 10m", true),
        ("task update-many -q q --priority high", false),
        ("dead list -q q --with-payload", true),
        ("dead requeue --max-tasks 5", true),
        ("dead purge -q q --dry-run", true),
        ("dead purge -q q --all", false),
        ("dead", false),
        (
            "schedule put n --cron @daily -q q --time-zone Europe/Berlin --missed all --payload x",
            true,
        ),
        ("schedule put n -q q", false),
        ("schedule put n --cron @daily --missed some", false),
        ("schedule get n --ticks 3 --format json", true),
        ("schedule list", true),
        ("schedule delete n --idempotency-key k", true),
        ("schedule run n", true),
        ("schedule run", false),
        ("cluster status --address a:1 --format json", true),
        ("cluster add-node 4=host:5090 -a a:1", true),
        ("cluster add-node 4", false),
        ("cluster replace-node 3 4=host:5090", true),
        ("cluster replace-node 3", true),
        ("cluster remove-node 3", true),
        ("cluster transfer-leader", true),
        ("cluster set-clock -a a:1", true),
        ("cluster set-clock 5", false),
        ("cluster", false),
        ("backup --address a --out f", true),
        ("backup --address a", false),
        ("backup --to s3://b/p --every 6h --keep 14", true),
        ("backup --to d --out f", false),
        ("backup --out f --every 6h", false),
        ("backup --to d --every 10ms", false),
        ("backup --to d --keep 0", false),
        (
            "backup --data-dir n1 --out f --scratch s --format json",
            true,
        ),
        ("backup --data-dir n1 --to s3://b/p --keep 3", true),
        ("backup --data-dir n1", false),
        ("backup --data-dir n1 --to d --every 6h", false),
        ("backup --data-dir n1 --out f -a h", false),
        ("backup --data-dir n1 --out f --deadline 5s", false),
        ("backup --data-dir n1 --out f --token-file t", false),
        ("backup --out f --scratch s", false),
        ("restore s3://b/p --data-dir d", true),
        ("queue set q --retention 7d", true),
        ("queue set q --retention soon", false),
        ("queue set q --group-by tenant --fair --weight acme=3", true),
        (
            "queue set q --fair=false --weight acme=0 --order-by a,b",
            true,
        ),
        ("queue set q --weight acme", false),
        ("queue pause q --for 10m --reason why", true),
        ("queue pause q --for 0s", false),
        (
            "limit set l -q a -q b --by org --by user --unit tokens --amount 5 --per 1d --for acme/ann=9",
            true,
        ),
        ("limit set l --amount 100/m", false),
        ("limit set l --amount 100k", false),
        ("limit set l --per minute", false),
        ("limit set l --for acme", false),
        ("limit set", false),
        ("limit pause l --for 30s --key acme --reason why", true),
        ("limit pause l", false),
        ("limit pause l --for 0", false),
        ("limit resume l", true),
        ("limit list", true),
        ("limit list l --max 5 --format json", true),
        ("limit remove l", true),
        ("limit", false),
        ("task submit --cost tokens=5 --cost pages=1", true),
        ("task submit --cost 5", false),
        ("task complete u --used tokens=5", true),
        (
            "task fail u --retry-after 30s --pause-limit openai --not-tried --used tokens=5",
            true,
        ),
        ("work -q q --jobs 4 --lease 1m -- ./handler -q --jobs", true),
        ("work ./handler --lease", true),
        ("work -q q", false),
        ("work --lease 500ms ./handler", false),
        ("work --jobs 0 ./handler", false),
        ("completions bash", true),
        ("completions tcl", false),
        ("man --out man1", true),
        ("get-task u", false),
        ("unknown", false),
    ] {
        let parsed = parse_words(
            &format!("corndogs {line}")
                .split(' ')
                .map(Into::into)
                .collect::<Vec<_>>(),
        );
        assert_eq!(
            parsed.is_ok(),
            fine,
            "{line}: {:?}",
            parsed.err().map(|e| e.to_string())
        );
    }
}
