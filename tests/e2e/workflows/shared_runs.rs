//! Three teams share a server and its run names: each reads, cancels and completes only the tasks in its own queues.

use std::fs;
use std::time::Duration;

use corndogs::proto::cluster::AuditRequest;
use corndogs::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs::proto::v1alpha1::*;
use tonic::Code;
use tonic::transport::Channel;

use crate::common::{http_call, wait_until};
use crate::security::access::{Guarded, by, caller, role};
use crate::security::teams::{cluster, command};

type Client = CorndogsServiceClient<Channel>;

const UNKNOWN: &str = "0195a0a0-0000-7000-8000-000000000000";

fn rules() -> String {
    let shipper = [
        role("submit", "ship"),
        role("work", "ship"),
        role("look", "bills"),
    ];
    caller("mailsub", &role("submit", "mail"))
        + &caller("billsub", &role("submit", "bills"))
        + &caller("billwork", &role("work", "bills"))
        + &caller("shipper", &shipper.join(", "))
        + &caller("ops", &role("admin", "*"))
}

async fn shared() -> (Guarded, Client) {
    let guarded = Guarded::start(&rules()).await;
    let client = guarded.server.api().await.client;
    (guarded, client)
}

fn of_run(queue: &str, run: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        run: run.into(),
        ..Default::default()
    }
}

async fn submitted(client: &mut Client, token: &str, task: SubmitTaskRequest) -> Task {
    let answer = client.submit_task(by(token, task)).await;
    answer.unwrap().into_inner().task.unwrap()
}

async fn state(client: &mut Client, uuid: &str) -> String {
    let request = GetTaskStateByIdRequest {
        uuid: uuid.into(),
        ..Default::default()
    };
    let found = client.get_task_state_by_id(by("ops", request)).await;
    found.unwrap().into_inner().task.unwrap().current_state
}

async fn cancel(client: &mut Client, token: &str, run: &str, undo: bool) -> (bool, bool) {
    let run = run.into();
    let request = CancelRunRequest {
        run,
        undo,
        ..Default::default()
    };
    let answer = client.cancel_run(by(token, request)).await.unwrap();
    let answer = answer.into_inner();
    (answer.is_known, answer.others_left)
}

async fn run(client: &mut Client, token: &str, run: &str, wait_ms: i64) -> GetRunResponse {
    let run = run.into();
    let request = GetRunRequest { run, wait_ms };
    let answer = client.get_run(by(token, request)).await;
    answer.unwrap().into_inner()
}

#[tokio::test]
async fn each_team_cancels_its_own_part_of_a_run() {
    let (guarded, mut client) = shared().await;
    let bill = submitted(&mut client, "billsub", of_run("bills", "nite")).await;
    // Nothing of it is theirs, so nothing is canceled, now or later.
    assert_eq!(
        cancel(&mut client, "mailsub", "nite", false).await,
        (false, true)
    );
    let mail = submitted(&mut client, "mailsub", of_run("mail", "nite")).await;
    assert_eq!(mail.current_state, "submitted");
    assert_eq!(
        cancel(&mut client, "mailsub", "nite", false).await,
        (true, true)
    );
    wait_until("their task is canceled", async || {
        (state(&mut client.clone(), &mail.uuid).await == "canceled").then_some(())
    })
    .await;
    let later = submitted(&mut client, "mailsub", of_run("mail", "nite")).await;
    assert_eq!(later.current_state, "canceled");
    assert!(later.last_error.contains("--undo"), "{later:?}");
    let more = submitted(&mut client, "billsub", of_run("bills", "nite")).await;
    for uuid in [&bill.uuid, &more.uuid] {
        assert_eq!(state(&mut client, uuid).await, "submitted");
    }
    let seen = run(&mut client, "ops", "nite", 0).await;
    assert_eq!(
        (seen.is_canceled, seen.canceled_queues),
        (false, vec!["mail".into()])
    );
    // The next one doesn't mind the first, nor does a mistake last.
    assert_eq!(
        cancel(&mut client, "billsub", "nite", false).await,
        (true, false)
    );
    wait_until("all are canceled", async || {
        let seen = run(&mut client.clone(), "ops", "nite", 0).await;
        (seen.is_over && seen.is_canceled && seen.canceled == 4).then_some(())
    })
    .await;
    assert_eq!(
        cancel(&mut client, "mailsub", "nite", true).await,
        (true, false)
    );
    let again = submitted(&mut client, "mailsub", of_run("mail", "nite")).await;
    assert_eq!(state(&mut client, &again.uuid).await, "submitted");
    let bill = submitted(&mut client, "billsub", of_run("bills", "nite")).await;
    assert_eq!(state(&mut client, &bill.uuid).await, "canceled");

    let (is_done, said) = command(&guarded, "billwork", "cancel-run nite").await;
    assert!(is_done && said.contains("not affected"), "{said}");
    let (is_done, said) = command(&guarded, "shipper", "cancel-run nite").await;
    assert!(!is_done && said.contains("not affected"), "{said}");
    let (is_done, said) = command(&guarded, "ops", "runs get nite").await;
    assert!(is_done && said.contains("canceled in bills"), "{said}");
}

/// Neither a task of the same name, nor a join that inherits it, is in anybody's way.
#[tokio::test]
async fn nobody_keeps_a_team_from_canceling_its_run() {
    let (_guarded, mut client) = shared().await;
    let bill = submitted(&mut client, "billsub", of_run("bills", "weekly")).await;
    let ship = submitted(&mut client, "shipper", of_run("ship", "weekly")).await;
    let join = SubmitTaskRequest {
        after: vec![bill.uuid.clone()],
        if_part_fails: IfPartFails::Run.into(),
        ..of_run("ship", "")
    };
    let join = submitted(&mut client, "shipper", join).await;
    assert_eq!(join.run, "weekly");
    assert_eq!(
        cancel(&mut client, "billwork", "weekly", false).await,
        (true, true)
    );
    wait_until("it is canceled", async || {
        (state(&mut client.clone(), &bill.uuid).await == "canceled").then_some(())
    })
    .await;
    for uuid in [&ship.uuid, &join.uuid] {
        assert_eq!(state(&mut client, uuid).await, "submitted");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_run_shows_only_what_lists_show() {
    let (guarded, mut client) = shared().await;
    let tasks = vec![of_run("bills", "large"); 600];
    let request = SubmitTasksRequest { tasks };
    client.submit_tasks(by("billsub", request)).await.unwrap();
    assert!(!run(&mut client, "mailsub", "large", 0).await.is_known);
    let own = submitted(&mut client, "mailsub", of_run("mail", "large")).await;
    let seen = run(&mut client, "mailsub", "large", 0).await;
    assert_eq!(
        (seen.submitted, seen.lines.len(), seen.is_over),
        (1, 1, false)
    );
    assert_eq!(seen.waits_for[0].uuid, own.uuid);
    assert_eq!(seen.first_time, own.submit_time);
    let all = run(&mut client, "ops", "large", 0).await;
    assert_eq!((all.submitted, all.lines.len()), (601, 2));

    // Their own part is over; what the others do makes no difference.
    let mut waiting = client.clone();
    let waits = tokio::spawn(async move { run(&mut waiting, "mailsub", "large", 60_000).await });
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waits.is_finished());
    let end = CompleteTaskRequest {
        uuid: own.uuid.clone(),
        ..Default::default()
    };
    client.complete_task(by("ops", end)).await.unwrap();
    let seen = tokio::time::timeout(Duration::from_secs(30), waits).await;
    let seen = seen.unwrap().unwrap();
    assert_eq!((seen.is_over, seen.submitted, seen.completed), (true, 1, 1));
    assert_eq!(seen.slowest_way.len(), 1);

    // A right ends while the call waits.
    let mut waiting = client.clone();
    let waits = tokio::spawn(async move { run(&mut waiting, "shipper", "large", 8_000).await });
    tokio::time::sleep(Duration::from_millis(500)).await;
    let fewer = rules().replace(&format!(", {}", role("look", "bills")), "");
    assert_ne!(fewer, rules());
    fs::write(&guarded.file, fewer).unwrap();
    let seen = waits.await.unwrap();
    assert_eq!(seen, GetRunResponse::default());
}

/// An item of a batch says what the single call says.
#[tokio::test]
async fn a_batch_says_why_it_completes_nothing() {
    let (_guarded, mut client) = shared().await;
    let next = |uuid: &str, after: &str| SubmitTaskRequest {
        uuid: uuid.into(),
        after: vec![after.into()],
        ..of_run("ship", "")
    };
    let mut tasks = Vec::new();
    let (first, second) = (
        UNKNOWN.replace("8000", "8001"),
        UNKNOWN.replace("8000", "8002"),
    );
    let named = SubmitTaskRequest {
        uuid: first.clone(),
        ..of_run("ship", "")
    };
    for next_task in [next("", UNKNOWN), named, next(&second, &first)] {
        let held = submitted(&mut client, "shipper", of_run("ship", "")).await;
        tasks.push(CompleteTaskRequest {
            uuid: held.uuid,
            next_task: Some(next_task),
            ..Default::default()
        });
    }
    tasks.push(CompleteTaskRequest {
        uuid: UNKNOWN.into(),
        ..Default::default()
    });
    let single = client.complete_task(by("shipper", tasks[0].clone())).await;
    let single = single.unwrap_err();
    let request = CompleteTasksRequest {
        tasks: tasks.clone(),
    };
    let answer = client.complete_tasks(by("shipper", request)).await;
    let results = answer.unwrap().into_inner().results;
    assert_eq!(results[0].code, Code::NotFound as i32);
    assert_eq!(results[0].message, single.message());
    assert_eq!(state(&mut client, &tasks[0].uuid).await, "submitted");
    let seen = results[1..]
        .iter()
        .map(|one| (one.code, one.task.is_some()));
    assert_eq!(seen.collect::<Vec<_>>(), [(0, true), (0, true), (0, false)]);
    assert_eq!(results[2].next_task.as_ref().unwrap().uuid, second);
}

async fn completed_by(client: &mut Client, uuid: &str) -> String {
    let request = GetTaskHistoryRequest { uuid: uuid.into() };
    let history = client.get_task_history(by("ops", request)).await;
    let last = history.unwrap().into_inner().transitions.pop().unwrap();
    assert_eq!(last.kind, "completed");
    last.operator
}

#[tokio::test]
async fn it_is_known_who_answered() {
    let (guarded, mut client) = shared().await;
    let question = || SubmitTaskRequest {
        keep_result: true,
        ..of_run("bills", "")
    };
    let one = submitted(&mut client, "billsub", question()).await;
    let line = format!("task complete {} --result yes", one.uuid);
    let (is_done, said) = command(&guarded, "billwork", &line).await;
    assert!(is_done, "{said}");
    assert_eq!(completed_by(&mut client, &one.uuid).await, "billwork");
    // By the dashboard, and by a program that speaks HTTP.
    for agent in ["Mozilla/5.0", "curl/8.5"] {
        let one = submitted(&mut client, "billsub", question()).await;
        let headers = format!("authorization: Bearer ops\r\nuser-agent: {agent}\r\n");
        let answer = format!("{{\"uuid\": {:?}, \"result\": \"eWVz\"}}", one.uuid);
        let (status, said) =
            http_call(guarded.server.http, "CompleteTask", &headers, &answer).await;
        assert_eq!(status, 200, "{said}");
        assert_eq!(completed_by(&mut client, &one.uuid).await, "ops");
    }
    // A worker's everyday work has no name, whether or not it says its attempt.
    for attempt in [0, 1] {
        submitted(&mut client, "billsub", question()).await;
        let claim = GetNextTaskRequest {
            queue: "bills".into(),
            ..Default::default()
        };
        let held = client.get_next_task(by("billwork", claim)).await;
        let uuid = held.unwrap().into_inner().task.unwrap().uuid;
        let end = CompleteTaskRequest {
            uuid: uuid.clone(),
            attempt,
            ..Default::default()
        };
        client.complete_task(by("billwork", end)).await.unwrap();
        assert_eq!(completed_by(&mut client, &uuid).await, "");
    }
    let request = by("ops", AuditRequest::default());
    let records = cluster(&guarded.server).await.audit(request).await;
    let records = records.unwrap().into_inner().records;
    let seen = records
        .iter()
        .filter(|record| record.call == "CompleteTask");
    let seen = seen.map(|record| (&*record.caller, record.changed));
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [("ops", 1), ("ops", 1), ("billwork", 1)]
    );
    assert!(records.last().unwrap().subject.contains(&one.uuid));
}
