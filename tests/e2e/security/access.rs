//! Authentication and authorization (`docs/operations/authentication.md`): every call with every role, and attempts by a caller
//! with few permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use corndogs::access::{Role, token};
use corndogs::proto::v1alpha1::*;
use corndogs::proto::{PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS};
use prost::Message;
use prost_types::FileDescriptorSet;
use tempfile::TempDir;
use tonic::{Code, Request, Status};

use crate::common::worker_stream::{Worker, credit};
use crate::common::{Api, Server, ServerSetup, code, error_mentions, wait_until};
use crate::wire::{Wire, framed};

/// A server with an access file, and the directory that holds it.
pub struct Guarded {
    pub server: Server,
    pub file: PathBuf,
    _dir: TempDir,
}

/// A caller whose token is its name.
pub fn caller(name: &str, may: &str) -> String {
    let hash = token::hash(name);
    format!("[[caller]]\nname = {name:?}\ntokens = [{hash:?}]\nmay = [{may}]\n")
}

pub fn role(role: &str, queue: &str) -> String {
    format!("{{ roles = [{role:?}], queues = [{queue:?}] }}")
}

impl Guarded {
    pub async fn start(rules: &str) -> Self {
        Self::start_with(rules, |setup| setup).await
    }

    pub async fn start_with(
        rules: &str,
        configure: impl FnOnce(ServerSetup) -> ServerSetup,
    ) -> Self {
        let dir = TempDir::new().unwrap();
        let file = dir.path().join("access.toml");
        fs::write(&file, rules).unwrap();
        let server =
            Server::start_with(|setup| configure(setup.arg("--access", file.to_str().unwrap())));
        Self {
            server: server.await,
            file,
            _dir: dir,
        }
    }
}

pub fn by<T>(token: &str, request: T) -> Request<T> {
    let mut request = Request::new(request);
    let value = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", value);
    request
}

/// The roles that the table in the docs gives for each call.
fn documented() -> BTreeMap<String, BTreeSet<String>> {
    let page = include_str!("../../../docs/rules/permissions.md");
    let table = page
        .split("\n##")
        .find(|section| section.starts_with(" Calls and roles"));
    let table = table.unwrap();
    let rows = table.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        match cells[..] {
            ["", calls, roles, ""] if !calls.starts_with("--") && calls != "call" => {
                Some((calls, roles))
            }
            _ => None,
        }
    });
    let split = |cell: &str| cell.split(", ").map(str::to_owned).collect::<Vec<_>>();
    rows.flat_map(|(calls, roles)| {
        let roles: BTreeSet<String> = split(roles).into_iter().collect();
        split(calls)
            .into_iter()
            .map(move |call| (call, roles.clone()))
    })
    .collect()
}

/// The path of each call of each service.
fn calls() -> BTreeMap<String, String> {
    let sets = [PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS];
    let sets = sets.map(|set| FileDescriptorSet::decode(set).unwrap());
    let mut calls = BTreeMap::new();
    for file in sets.into_iter().flat_map(|set| set.file) {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                calls.insert(method.name().to_owned(), path);
            }
        }
    }
    calls
}

#[tokio::test]
async fn each_call_needs_the_roles_of_the_table() {
    let callers = Role::ALL.map(|one| caller(one.name(), &role(one.name(), "*")));
    let guarded = Guarded::start(&callers.concat()).await;
    let wire = Wire::connect(guarded.server.grpc).await;
    let (documented, calls) = (documented(), calls());
    assert!(
        documented.keys().eq(calls.keys()),
        "{documented:?} {calls:?}"
    );
    for (call, path) in &calls {
        for one in Role::ALL {
            let bearer = format!("Bearer {}", one.name());
            let headers = [("authorization", &*bearer)];
            let answer = wire.call(path, &headers, framed(&[])).await.unwrap();
            let is_allowed = documented[call].contains(one.name())
                || one == Role::Admin
                || (one == Role::Operate && !documented[call].contains("admin"));
            let is_denied = answer.code == Some(Code::PermissionDenied);
            assert_eq!(is_allowed, !is_denied, "{call} by {one:?}: {answer:?}");
        }
        for headers in [
            &[][..],
            &[("authorization", "Bearer x")],
            &[("authorization", "x")],
        ] {
            let answer = wire.call(path, headers, framed(&[])).await.unwrap();
            assert_eq!(
                answer.code,
                Some(Code::Unauthenticated),
                "{call} {headers:?}"
            );
        }
    }
}

pub async fn submitted(api: &mut Api, queue: &str) -> Task {
    let request = SubmitTaskRequest {
        queue: queue.into(),
        ..Default::default()
    };
    let answer = api.client.submit_task(by("ops", request)).await.unwrap();
    answer.into_inner().task.unwrap()
}

pub fn assert_denied<T>(answer: Result<T, Status>, words: &[&str]) {
    let status = answer.err().expect("it was allowed");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    assert!(error_mentions(&status, words), "{status}");
}

fn rules() -> String {
    let may = [
        role("work", "mail"),
        role("submit", "mail"),
        role("look", "mail"),
    ]
    .join(", ");
    caller("mailer", &may) + &caller("ops", &role("admin", "*"))
}

#[tokio::test]
async fn a_role_on_one_queue_reaches_no_other() {
    let guarded = Guarded::start(&rules()).await;
    let mut api = guarded.server.api().await;
    let (mail, other) = (
        submitted(&mut api, "mail").await,
        submitted(&mut api, "mailbox").await,
    );
    let client = &mut api.client;
    let claim = |queue: &str, queues: &[&str]| GetNextTaskRequest {
        queue: queue.into(),
        queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
        ..Default::default()
    };
    for (queue, queues) in [("mailbox", &[][..]), ("", &["mail", "mailbox"]), ("", &[])] {
        let answer = client
            .get_next_task(by("mailer", claim(queue, queues)))
            .await;
        assert_denied(answer, &["mailer", "role work", "queue"]);
    }
    let cancel = CancelTaskRequest {
        uuid: other.uuid.clone(),
        ..Default::default()
    };
    assert_denied(
        client.cancel_task(by("mailer", cancel)).await,
        &["\"mailbox\""],
    );
    let get = |task: &Task| GetTaskRequest {
        uuid: task.uuid.clone(),
        explain: false,
        ..Default::default()
    };
    assert_denied(
        client.get_task(by("mailer", get(&other))).await,
        &["\"mailbox\""],
    );
    let next_task = Some(SubmitTaskRequest {
        queue: "mailbox".into(),
        ..Default::default()
    });
    let complete = CompleteTaskRequest {
        uuid: mail.uuid.clone(),
        next_task,
        ..Default::default()
    };
    let answer = client.complete_task(by("mailer", complete)).await;
    assert_denied(answer, &["role submit", "\"mailbox\""]);
    // Nothing was changed, and what is allowed works.
    let claimed = client.get_next_task(by("mailer", claim("mail", &[]))).await;
    assert_eq!(claimed.unwrap().into_inner().task.unwrap().uuid, mail.uuid);
    assert!(client.get_task(by("mailer", get(&mail))).await.is_ok());
    let cancel_all = CancelTasksRequest::default();
    assert_denied(
        client.cancel_tasks(by("mailer", cancel_all)).await,
        &["role operate", "all queues"],
    );
}

/// A retry by attempt is answered whatever queue it names: it must not show a task of another queue.
#[tokio::test]
async fn a_retry_shows_no_task_of_another_queue() {
    let guarded = Guarded::start(&rules()).await;
    let mut api = guarded.server.api().await;
    let other = submitted(&mut api, "mailbox").await;
    let claim = GetNextTaskRequest {
        queue: "mailbox".into(),
        ..Default::default()
    };
    let client = &mut api.client;
    client.get_next_task(by("ops", claim)).await.unwrap();
    let fail = |queue: &str| FailTaskRequest {
        uuid: other.uuid.clone(),
        queue: queue.into(),
        attempt: 1,
        ..Default::default()
    };
    let release = ReleaseTaskRequest {
        uuid: other.uuid.clone(),
        attempt: 1,
        ..Default::default()
    };
    assert_denied(
        client.release_task(by("mailer", release)).await,
        &["\"mailbox\""],
    );
    client.fail_task(by("ops", fail("mailbox"))).await.unwrap();
    let answer = client.fail_task(by("mailer", fail("mail"))).await;
    assert_denied(answer, &["\"mailbox\""]);
}

#[tokio::test]
async fn lists_show_only_what_one_may_see() {
    let guarded = Guarded::start(&rules()).await;
    let mut api = guarded.server.api().await;
    for queue in ["bills", "mail", "mailbox"] {
        submitted(&mut api, queue).await;
    }
    let client = &mut api.client;
    let queues = client.get_queues(by("mailer", GetQueuesRequest {})).await;
    let queues = queues.unwrap().into_inner();
    assert_eq!(
        (queues.queues, queues.total_task_count),
        (vec!["mail".to_owned()], 1)
    );
    let tasks = client
        .list_tasks(by("mailer", ListTasksRequest::default()))
        .await;
    assert_eq!(tasks.unwrap().into_inner().tasks.len(), 1);
    let request = GetQueueFiguresRequest::default();
    let figures = client
        .get_queue_figures(by("mailer", request.clone()))
        .await;
    assert_eq!(figures.unwrap().into_inner().lines.len(), 1);
    let figures = client.get_queue_figures(by("ops", request)).await;
    assert_eq!(figures.unwrap().into_inner().lines.len(), 3);
    let history = client
        .get_history(by("mailer", GetHistoryRequest::default()))
        .await;
    let steps = history.unwrap().into_inner().steps;
    let submitted = steps.iter().map(|step| step.events.unwrap().submitted);
    assert_eq!(submitted.sum::<i64>(), 1);
}

pub fn first(queue: &str) -> WorkRequest {
    WorkRequest {
        hello: Some(WorkHello {
            claim: Some(GetNextTaskRequest {
                queue: queue.into(),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_stream_ends_when_its_worker_loses_the_role() {
    let guarded = Guarded::start(&rules()).await;
    let mut api = guarded.server.api().await;
    let mail = submitted(&mut api, "mail").await;
    let other = submitted(&mut api, "mailbox").await;
    let mut refused = Worker::open_with_metadata(&api, by("mailer", ()), first("mailbox"))
        .await
        .unwrap();
    assert_eq!(refused.wait_for_end().await.code(), Code::PermissionDenied);
    let mut worker = Worker::open_with_metadata(&api, by("mailer", ()), first("mail"))
        .await
        .unwrap();
    worker.send(credit(1)).await;
    worker
        .receive_until("a task", |worker| !worker.tasks.is_empty())
        .await;
    assert_eq!(worker.tasks[0].uuid, mail.uuid);
    let answer = worker.complete(&other).await;
    assert_eq!(answer.code, Code::PermissionDenied as i32, "{answer:?}");
    assert_eq!(worker.complete(&mail).await.code, 0);

    // A file that can't be used changes nothing.
    fs::write(&guarded.file, "[[caller]]").unwrap();
    wait_until("a warning", async || {
        let said = guarded.server.stderr();
        said.contains("cannot reload access rules").then_some(())
    })
    .await;
    assert!(
        api.client
            .get_queues(by("ops", GetQueuesRequest {}))
            .await
            .is_ok()
    );
    let only_submits = caller("mailer", &role("submit", "*")) + &caller("ops", &role("admin", "*"));
    fs::write(&guarded.file, only_submits).unwrap();
    let ended = worker.wait_for_end().await;
    assert_eq!(ended.code(), Code::PermissionDenied, "{ended}");
}

#[tokio::test]
async fn without_a_file_tokens_are_ignored() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let answer = api
        .client
        .get_queues(by("anything", GetQueuesRequest {}))
        .await;
    assert_eq!(code(&answer), Code::Ok);
}
