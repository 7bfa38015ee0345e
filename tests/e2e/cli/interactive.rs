//! Interactive use of the CLI: unspecified fields are unchanged, dangerous commands ask for confirmation, and a command without
//! effect reports why.

use corndogs::proto::v1alpha1::*;

use super::commands::{Ran, read};
use crate::tasks::additions::{claim, submit};

use crate::common::{Api, Server, http_call};

async fn done(server: &Server, line: &str) -> Ran {
    let ran = read(server, line, "").await;
    assert_eq!(ran.code, Some(0), "{line}: {}", ran.stderr);
    ran
}

/// Whether stderr contains all these words.
fn says(ran: &Ran, words: &[&str]) {
    let missing = words.iter().find(|word| !ran.stderr.contains(**word));
    assert_eq!(missing, None, "{}", ran.stderr);
}

async fn look(api: &mut Api, task: &Task) -> Task {
    api.get(&task.uuid).await.unwrap().unwrap()
}

#[tokio::test]
async fn an_update_keeps_what_is_not_named() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let request = SubmitTaskRequest {
        priority: 3,
        ..submit("q")
    };
    let task = api.submit(request).await.unwrap();
    let update = format!("task update --uuid {} -q q", task.uuid);
    done(&server, &format!("{update} --priority 5")).await;
    let now = look(&mut api, &task).await;
    let told = (now.current_state.as_str(), &*now.payload, now.priority);
    assert_eq!(told, ("submitted", &b"p"[..], 5));
    done(&server, &format!("{update} --payload y")).await;
    let now = look(&mut api, &task).await;
    assert_eq!((&*now.payload, now.priority), (&b"y"[..], 5));
    let stale = read(&server, &format!("{update} --priority 6 --attempt 1"), "").await;
    assert_eq!(stale.code, Some(1));
    assert_eq!(look(&mut api, &task).await, now);
}

#[tokio::test]
async fn a_payload_may_be_text_and_text_is_no_base64() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let refused = read(
        &server,
        "task submit-many",
        r#"{"queue":"q","payload":"task"}"#,
    )
    .await;
    assert_eq!(refused.code, Some(2));
    says(&refused, &["line 1", "payload_text"]);
    let text = r#"{"queue":"q","payload_text":"task"}"#;
    let ran = read(&server, "task submit-many", text).await;
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let claimed = api.claim(claim("w")).await.unwrap().unwrap();
    assert_eq!(&*claimed.payload, b"task");
}

#[tokio::test]
async fn dead_tasks_are_shown_with_their_errors_and_purged_on_purpose() {
    let server = Server::start().await;
    let mut api = server.api().await;
    api.submit(submit("q")).await.unwrap();
    let task = api.claim(claim("w")).await.unwrap().unwrap();
    let fail = FailTaskRequest {
        uuid: task.uuid.clone(),
        queue: task.queue.clone(),
        current_state: task.current_state.clone(),
        attempt: 1,
        retry_after: -1,
        message: "no such address".into(),
        ..FailTaskRequest::default()
    };
    api.fail(fail).await.unwrap();
    let listed = done(&server, "dead list --with-payload").await.stdout;
    let lines: Vec<&str> = listed.lines().collect();
    assert!(
        lines[0].starts_with("uuid ") && lines[0].ends_with("payload"),
        "{listed}"
    );
    assert!(
        lines[1].contains("no such address") && lines[1].ends_with("  p"),
        "{listed}"
    );
    assert!(
        lines[1].contains(" ago") || lines[1].contains("just now"),
        "{listed}"
    );

    let purge = read(&server, "dead purge", "").await;
    assert_eq!(purge.code, Some(2));
    says(&purge, &["--all"]);
    let tried = done(&server, "dead purge --all --dry-run").await;
    assert_eq!(tried.stdout, "matched:      1\nwould change: 1\n");
    assert_eq!(look(&mut api, &task).await.current_state, "dead");
    done(&server, "dead purge --all").await;
    assert_eq!(look(&mut api, &task).await.current_state, "canceled");
}

#[tokio::test]
async fn a_claim_that_finds_nothing_says_why() {
    let server = Server::start().await;
    let mut api = server.api().await;
    api.submit_tasks(vec![submit("q"); 2]).await.unwrap();
    says(&done(&server, "task claim").await, &["q (2)"]);
    says(
        &done(&server, "task claim -q empty").await,
        &["empty is empty", "q (2)"],
    );
    done(&server, "queue pause q").await;
    says(&done(&server, "task claim -q q").await, &["q is paused"]);
    done(&server, "queue resume q").await;
    done(&server, "queue set q --max-in-flight 1 --retention 7d").await;
    done(&server, "task claim -q q").await;
    says(
        &done(&server, "task claim -q q").await,
        &["concurrency limit of 1"],
    );
    let other = done(&server, "task claim -q q --current-state other").await;
    says(&other, &["no task"]);
    assert!(
        done(&server, "queue get q")
            .await
            .stdout
            .contains("retention:   7d")
    );
}

#[tokio::test]
async fn a_partial_cancellation_names_the_flag_for_running_tasks() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..2 {
        api.submit(submit("q")).await.unwrap();
    }
    api.claim(claim("ada")).await.unwrap().unwrap();
    let canceled = done(&server, "task cancel-many -q q --everything --yes").await;
    says(&canceled, &["1 canceled", "--include-in-flight"]);
}

#[tokio::test]
async fn an_act_that_does_nothing_says_where_the_task_is() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q")).await.unwrap();
    let waiting = done(&server, "task requeue-many -q q --everything").await;
    says(&waiting, &["1 already waiting", "--new-state"]);
    api.claim(claim("ada")).await.unwrap().unwrap();
    let held = done(&server, "task requeue-many -q q --everything").await;
    says(&held, &["1 running", "--include-in-flight"]);
    let complete = |state: &str| {
        format!(
            "task complete --uuid {} -q q --current-state {state}",
            task.uuid
        )
    };
    let wrong = read(&server, &complete("submitted"), "").await;
    assert_eq!(wrong.code, Some(1));
    says(
        &wrong,
        &["submitted-working, not submitted", "claimed by ada"],
    );
    // No option is needed besides the uuid.
    done(&server, &format!("task complete {}", task.uuid)).await;
    let ended = read(&server, &complete("other"), "").await;
    assert_eq!(ended.code, Some(1));
    says(&ended, &["archived, completed"]);
    says(
        &done(&server, "task requeue-many -q q --everything").await,
        &["archived"],
    );
}

#[tokio::test]
async fn a_start_says_where_everything_is() {
    let server = Server::start().await;
    let said = server.wait_for_log("Submit tasks to").await;
    let lines = [
        format!("Submit tasks to {}: corndogs task submit", server.grpc),
        format!("Dashboard: http://{}", server.http),
        format!("Data directory: {}", server.data_dir().display()),
    ];
    for line in lines {
        assert!(said.lines().any(|said| said.starts_with(&line)), "{said}");
    }
    let quiet = Server::start_with(|setup| setup.arg("--log-format", "json")).await;
    let said = quiet.stderr();
    assert!(said.lines().all(|line| line.starts_with('{')), "{said}");
}

/// A script's variable may be empty: that must not make a change of some tasks one of all.
#[tokio::test]
async fn an_empty_variable_selects_nothing() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q")).await.unwrap();
    for line in [
        "task cancel-many -q q",
        "task cancel-many -q q --in-flight=false --dry-run",
        "task cancel-many -q q --everything --max-tasks 0",
        "task cancel --all",
        "task cancel-many --queue= --current-state submitted",
        "task cancel-many -q q --current-state=",
        "task cancel-many -q q --submitted-before 0",
        "task cancel-many -q q --submitted-before 1970-01-01",
        "task cancel-many -q q --attempt 0",
        "task update-many --worker= -q q --priority 3",
        "task requeue-many --queue= --current-state dead",
        "dead requeue --queue=",
        "dead purge --queue=",
        "timeout --queue=",
    ] {
        assert_eq!(read(&server, line, "").await.code, Some(2), "{line}");
    }
    for call in ["CancelTasks", "RequeueTasks", "UpdateTasks"] {
        let (status, answer) = http_call(server.http, call, "", "").await;
        assert_eq!(status, 400, "{call}: {answer}");
    }
    assert_eq!(look(&mut api, &task).await, task);
    done(&server, "task cancel-many -q q --current-state submitted").await;
    assert_eq!(look(&mut api, &task).await.current_state, "canceled");
}

#[tokio::test]
async fn numbers_and_days_are_read_as_they_are_meant() {
    let server = Server::start().await;
    let refused = read(&server, "task submit --not-before 600", "").await;
    assert_eq!(refused.code, Some(2));
    says(&refused, &["600s"]);
    let made = done(&server, "task submit -q q --not-before 20301231").await;
    assert!(made.stdout.contains("2030-12-31"), "{}", made.stdout);
    let uuid = made.stdout.split_whitespace().nth(1).unwrap();
    let line = format!("task cancel-many --uuid {uuid},{uuid}");
    assert_eq!(
        done(&server, &line).await.stdout,
        "matched: 1\nchanged: 1\n"
    );
}

#[tokio::test]
async fn a_batch_says_which_tasks_it_did_not_make() {
    let server = Server::start().await;
    let line =
        |text: &str| format!(r#"{{"queue":"q","payload_text":"{text}","unique_key":"daily"}}"#);
    let first = read(&server, "task submit-many", &line("monday")).await;
    assert_eq!((first.code, &*first.stderr), (Some(0), ""));
    let second = read(&server, "task submit-many", &line("tuesday")).await;
    assert_eq!(second.code, Some(0));
    says(&second, &["1 of the requests created no task"]);
}
