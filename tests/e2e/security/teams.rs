//! Isolation between teams on one server: one team's actions, names and losses don't affect the others.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use corndogs::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs::proto::cluster::{AuditRequest, StatusRequest};
use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::access::{Guarded, by, caller, first, role, submitted};
use crate::common::worker_stream::{Worker, credit};
use crate::common::{Api, Server, binary, code, http_call, http_get, wait_until};

const UNKNOWN: &str = "0195a0a0-0000-7000-8000-000000000000";

/// Two teams with queues of their own, and their operator.
fn teams() -> String {
    let team = |name: &str| {
        let may = format!("{}, {}", role("work", name), role("submit", name));
        caller(name, &may)
    };
    team("mail") + &team("bills") + &caller("ops", &role("admin", "*"))
}

fn claim(queue: &str, wait_ms: i64) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        wait_ms,
        ..Default::default()
    }
}

fn submit(queue: &str, priority: i64) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        priority,
        ..Default::default()
    }
}

pub async fn cluster(server: &Server) -> ClusterServiceClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc)).unwrap();
    ClusterServiceClient::new(endpoint.connect().await.unwrap())
}

/// Waits until the rules of this version count.
pub async fn version(server: &Server, version: u32) {
    let mut cluster = cluster(server).await;
    wait_until("the cluster's version", async || {
        let status = cluster.status(by("ops", StatusRequest {})).await.unwrap();
        (status.into_inner().cluster_version >= version).then_some(())
    })
    .await;
}

/// Otherwise a stream or key from its first moments would go by other rules than the next.
#[tokio::test]
async fn a_new_server_has_its_version_before_its_first_call() {
    let server = Server::start().await;
    let status = cluster(&server).await.status(StatusRequest {}).await;
    assert_eq!(
        status.unwrap().into_inner().cluster_version,
        corndogs::version::NEWEST
    );
}

#[tokio::test]
async fn a_claim_that_waits_ends_with_its_callers_rights() {
    let guarded = Guarded::start(&teams()).await;
    let mut api = guarded.server.api().await;
    let (mut one, mut many) = (api.client.clone(), api.client.clone());
    let one =
        tokio::spawn(async move { one.get_next_task(by("mail", claim("mail", 60_000))).await });
    let many = tokio::spawn(async move {
        let next = Some(claim("mail", 60_000));
        let request = GetNextTasksRequest { next, max_tasks: 5 };
        many.get_next_tasks(by("mail", request)).await
    });
    let waiting = "corndogs_waiting_claims";
    wait_until("both wait", async || {
        let waits = crate::common::metric(guarded.server.http, waiting).await;
        (waits >= 2.0).then_some(())
    })
    .await;
    let began = Instant::now();
    fs::write(
        &guarded.file,
        teams().replace("name = \"mail\"", "name = \"post\""),
    )
    .unwrap();
    // The same token, now of another caller with the same rights: nothing changes.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!one.is_finished() && !many.is_finished());
    fs::write(&guarded.file, caller("ops", &role("admin", "*"))).unwrap();
    assert_eq!(one.await.unwrap().unwrap().into_inner().task, None);
    assert!(many.await.unwrap().unwrap().into_inner().tasks.is_empty());
    assert!(began.elapsed() < Duration::from_secs(40));
    // A later task goes to whoever may have it.
    let task = api.client.submit_task(by("ops", submit("mail", 0))).await;
    let task = task.unwrap().into_inner().task.unwrap();
    let refused = api.client.get_next_task(by("mail", claim("mail", 0))).await;
    assert_eq!(code(&refused), Code::Unauthenticated);
    let claimed = api.client.get_next_task(by("ops", claim("mail", 0))).await;
    assert_eq!(claimed.unwrap().into_inner().task.unwrap().uuid, task.uuid);
}

#[tokio::test]
async fn one_task_of_a_batch_spoils_no_other() {
    let guarded = Guarded::start(&teams()).await;
    let api = guarded.server.api().await;
    let mut client = api.client;
    let mut held = Vec::new();
    for queue in ["mail", "bills"] {
        client
            .submit_task(by(queue, submit(queue, 0)))
            .await
            .unwrap();
        let claimed = client.get_next_task(by(queue, claim(queue, 0))).await;
        held.push(claimed.unwrap().into_inner().task.unwrap());
    }
    let complete = |uuid: &str| CompleteTaskRequest {
        uuid: uuid.into(),
        ..Default::default()
    };
    let next_task = Some(submit("bills", 0));
    let tasks = vec![
        complete(UNKNOWN),
        complete(&held[1].uuid),
        CompleteTaskRequest {
            next_task,
            ..complete(&held[0].uuid)
        },
        complete(&held[0].uuid),
    ];
    let results = client
        .complete_tasks(by("mail", CompleteTasksRequest { tasks }))
        .await;
    let results = results.unwrap().into_inner().results;
    let seen = results
        .iter()
        .map(|result| (result.code, result.task.is_some()));
    let denied = Code::PermissionDenied as i32;
    let expected = [(0, false), (denied, false), (denied, false), (0, true)];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
    assert!(results[1].message.contains("\"bills\""), "{results:?}");
    let kept = GetTaskRequest {
        uuid: held[1].uuid.clone(),
        explain: false,
        ..Default::default()
    };
    let kept = client
        .get_task(by("bills", kept))
        .await
        .unwrap()
        .into_inner();
    assert!(kept.is_in_flight);
}

/// Whoever asks gets the same answer, so nobody learns which tasks there are.
#[tokio::test]
async fn an_unknown_task_is_answered_as_for_everybody() {
    let guarded = Guarded::start(&teams()).await;
    let api = guarded.server.api().await;
    let mut client = api.client.clone();
    let uuid = || UNKNOWN.to_owned();
    macro_rules! finds_nothing {
        ($call:ident, $request:ident { $($field:ident: $value:expr)? }) => {
            let request = $request { uuid: uuid(), $($field: $value,)? ..Default::default() };
            let answer = client.$call(by("mail", request)).await.unwrap();
            assert_eq!(answer.into_inner().task, None);
        };
    }
    finds_nothing!(complete_task, CompleteTaskRequest {});
    finds_nothing!(update_task, UpdateTaskRequest {});
    finds_nothing!(cancel_task, CancelTaskRequest { attempt: 1 });
    finds_nothing!(fail_task, FailTaskRequest {});
    finds_nothing!(release_task, ReleaseTaskRequest { attempt: 1 });
    finds_nothing!(extend_task, ExtendTaskRequest {});
    let mut worker = Worker::open_with_metadata(&api, by("mail", ()), first("mail"))
        .await
        .unwrap();
    let act = Act::Complete(CompleteTaskRequest {
        uuid: uuid(),
        ..Default::default()
    });
    assert_eq!(
        worker.send_operations(vec![Some(act)]).await[0].code,
        Code::NotFound as i32
    );
}

#[tokio::test]
async fn keys_and_sessions_belong_to_their_caller() {
    let guarded = Guarded::start(&teams()).await;
    let api = guarded.server.api().await;
    let keyed = |token: &str, request: SubmitTaskRequest| {
        let mut request = by(token, request);
        let key = "order-17".parse().unwrap();
        request.metadata_mut().insert("idempotency-key", key);
        request
    };
    let mut client = api.client.clone();
    let mut submitted = async |token: &str, queue: &str| {
        let answer = client.submit_task(keyed(token, submit(queue, 0))).await;
        answer.unwrap().into_inner().task.unwrap().uuid
    };
    let mails = submitted("mail", "mail").await;
    let bills = submitted("bills", "bills").await;
    let adas = submitted("ops", "mail").await;
    assert!(mails != bills && mails != adas);
    assert_eq!(submitted("mail", "mail").await, mails);
    assert_eq!(submitted("bills", "bills").await, bills);

    let named = |queue: &str| {
        let mut hello = first(queue);
        hello.hello.as_mut().unwrap().session = "worker-1".into();
        hello
    };
    let open = async |token: &'static str| {
        Worker::open_with_metadata(&api, by(token, ()), named(token))
            .await
            .unwrap()
    };
    let (mut mail, mut bill) = (open("mail").await, open("bills").await);
    for worker in [&mut mail, &mut bill] {
        worker.send(credit(1)).await;
        worker
            .receive_until("its task", |worker| worker.tasks.len() == 1)
            .await;
    }
    // The same caller's next stream takes the session over, with its task.
    let mut again = open("mail").await;
    again.send(credit(1)).await;
    again
        .receive_until("the same task", |worker| worker.tasks.len() == 1)
        .await;
    assert_eq!(again.tasks[0].attempt, mail.tasks[0].attempt);
    assert_eq!(mail.wait_for_end().await.code(), Code::Aborted);
    bill.receive_briefly().await;
}

#[tokio::test]
async fn a_rate_holds_for_who_connects_anew() {
    let rules = caller("mail", &role("work", "*")) + "limits = { claims_per_s = 2 }\n";
    let guarded = Guarded::start(&rules).await;
    let began = Instant::now();
    let mut served = 0;
    for _ in 0..30 {
        let mut api = Api::connect(guarded.server.grpc).await;
        let answer = api.client.get_next_task(by("mail", claim("mail", 0))).await;
        served += u64::from(code(&answer) == Code::Ok);
    }
    let seconds = began.elapsed().as_secs() + 2;
    assert!(
        served <= 2 * seconds && served < 30,
        "{served} in {seconds} s"
    );
}

#[tokio::test]
async fn figures_are_for_those_who_may_see_them() {
    let rules = teams() + &caller("prometheus", &role("look", "*"));
    let guarded = Guarded::start(&rules).await;
    let server = &guarded.server;
    let scrape = async |token: &str| {
        let url = format!("http://{}/metrics", server.grpc);
        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", &url]);
        if !token.is_empty() {
            curl.args(["-H", &format!("Authorization: Bearer {token}")]);
        }
        String::from_utf8(curl.output().await.unwrap().stdout).unwrap()
    };
    assert_eq!(scrape("").await, "401");
    assert_eq!(scrape("x").await, "401");
    assert_eq!(scrape("mail").await, "403");
    assert_eq!(scrape("prometheus").await, "200");
    assert_eq!(http_get(server.http, "/metrics").await.unwrap().0, 200);
    assert_eq!(http_get(server.grpc, "/readyz").await.unwrap().0, 200);

    let local = Server::start().await;
    assert_eq!(http_get(local.grpc, "/metrics").await.unwrap().0, 200);
}

/// Runs a client command in the name of a caller, and returns whether it succeeded, and all that it said.
pub async fn command(guarded: &Guarded, token: &str, line: &str) -> (bool, String) {
    let file = guarded.file.with_file_name(format!("{token}.token"));
    fs::write(&file, token).unwrap();
    let mut command = Command::new(binary());
    command.args(line.split(' '));
    command.args(["-a", &guarded.server.grpc.to_string(), "--token-file"]);
    let said = tokio::task::spawn_blocking(move || command.arg(file).output().unwrap());
    let said = said.await.unwrap();
    let text = [said.stdout, said.stderr].concat();
    (said.status.success(), String::from_utf8(text).unwrap())
}

#[tokio::test]
async fn a_worker_changes_its_task_by_command() {
    let guarded = Guarded::start(&teams()).await;
    let mut api = guarded.server.api().await;
    let task = submitted(&mut api, "mail").await;
    for change in ["--priority 7", "--new-state checked", ""] {
        let line = format!("task update {} {change}", task.uuid);
        let (is_done, said) = command(&guarded, "mail", line.trim_end()).await;
        assert!(is_done && said.contains(&task.uuid), "{said}");
    }
    let line = format!("task update {} --priority 1", task.uuid);
    let (is_done, said) = command(&guarded, "bills", &line).await;
    assert!(!is_done && said.contains("role work"), "{said}");
    // Many tasks at once are the operators'.
    let (is_done, said) = command(
        &guarded,
        "mail",
        "task update-many -q mail --everything --priority 1",
    )
    .await;
    assert!(!is_done && said.contains("operate"), "{said}");
}

#[tokio::test]
async fn a_task_says_which_operator_changed_it() {
    let guarded = Guarded::start(&teams()).await;
    let server = &guarded.server;
    version(server, 2).await;
    let api = server.api().await;
    let mut client = api.client;
    let task = SubmitTaskRequest {
        queue_retry_backoff: Some(false),
        ..submit("mail", 0)
    };
    client.submit_task(by("mail", task)).await.unwrap();
    let claimed = client.get_next_task(by("mail", claim("mail", 0))).await;
    let uuid = claimed.unwrap().into_inner().task.unwrap().uuid;
    let fail = FailTaskRequest {
        uuid: uuid.clone(),
        message: "stuck".into(),
        ..Default::default()
    };
    client.fail_task(by("ops", fail)).await.unwrap();
    // A worker's own failure is everyday work.
    client
        .get_next_task(by("mail", claim("mail", 0)))
        .await
        .unwrap();
    let fail = FailTaskRequest {
        uuid: uuid.clone(),
        attempt: 2,
        ..Default::default()
    };
    client.fail_task(by("mail", fail)).await.unwrap();
    // By the dashboard's button.
    let headers = "authorization: Bearer ops\r\nuser-agent: Mozilla/5.0\r\n";
    let cancel = format!("{{\"uuid\": {uuid:?}, \"attempt\": \"2\"}}");
    assert_eq!(
        http_call(server.http, "CancelTask", headers, &cancel)
            .await
            .0,
        200
    );

    let request = GetTaskHistoryRequest { uuid: uuid.clone() };
    let history = client.get_task_history(by("ops", request)).await;
    let history = history.unwrap().into_inner().transitions;
    let seen = history.iter().map(|one| (&*one.kind, &*one.operator));
    let expected = [
        ("submitted", ""),
        ("claimed", ""),
        ("failed", "ops"),
        ("claimed", ""),
        ("failed", ""),
        ("canceled", "ops"),
    ];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
    let request = by("ops", AuditRequest::default());
    let records = cluster(server).await.audit(request).await.unwrap();
    let records = records.into_inner().records;
    let of_task = records
        .iter()
        .filter(|record| record.subject.contains(&uuid));
    let seen = of_task.map(|record| (&*record.call, &*record.caller, record.changed));
    let expected = [("CancelTask", "ops", 1), ("FailTask", "ops", 1)];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_page_under_a_name_needs_a_token_that_is_known() {
    let local = Server::start().await;
    let guarded = Guarded::start(&teams()).await;
    let named = "origin: http://tasks.example\r\nsec-fetch-site: same-origin\r\n";
    let call = async |server: &Server, token: &str| {
        // The last host counts here: as a proxy passes it on.
        let headers = match token {
            "" => named.to_owned(),
            token => format!("{named}authorization: Bearer {token}\r\n"),
        };
        let (status, answer) = http_call_as("tasks.example", server, &headers).await;
        (status, answer)
    };
    for token in ["", "x"] {
        let (status, why) = call(&local, token).await;
        assert!(
            status == 401 && why.contains("localhost"),
            "{status}: {why}"
        );
    }
    assert_eq!(call(&guarded.server, "").await.0, 401);
    assert_eq!(call(&guarded.server, "ops").await.0, 200);
}

async fn http_call_as(host: &str, server: &Server, headers: &str) -> (u16, String) {
    let url = format!(
        "http://{}/corndogs.v1alpha1.CorndogsService/GetQueues",
        server.http
    );
    let mut curl = tokio::process::Command::new("curl");
    curl.args([
        "-s",
        "-w",
        "\n%{http_code}",
        "--json",
        "{}",
        "-H",
        &format!("host: {host}"),
    ]);
    for header in headers.lines() {
        curl.args(["-H", header]);
    }
    let said = curl.arg(url).output().await.unwrap().stdout;
    let said = String::from_utf8(said).unwrap();
    let (text, status) = said.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), text.to_owned())
}
