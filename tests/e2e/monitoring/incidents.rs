//! Incidents: the failure causes of all live tasks, the outcomes of requeued tasks, and the status messages about them.

use std::collections::BTreeMap;

use corndogs::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs::proto::cluster::{AuditRecord, AuditRequest, MarkRequest};
use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::common::{Api, Random, Server, env_number};
use crate::tasks::additions::{complete, submit};
use crate::tasks::retries::fail;

/// A few tasks of each queue, and what may happen to them.
const QUEUES: [&str; 3] = ["charges", "mail", "refunds"];
const ERRORS: [&str; 4] = [
    "no route to host",
    "HTTP 503 from 10.0.0.7:80",
    "HTTP 503 from 10.0.0.9:80",
    "",
];

fn pick<'a>(chance: &mut Random, of: &[&'a str]) -> &'a str {
    of[chance.below(of.len() as u64) as usize]
}

async fn claim(api: &mut Api, queue: &str) -> Option<Task> {
    let claim = GetNextTaskRequest {
        queue: queue.into(),
        worker: "one".into(),
        ..GetNextTaskRequest::default()
    };
    api.claim(claim).await.unwrap()
}

/// One random act.
async fn act(api: &mut Api, chance: &mut Random) {
    let queue = pick(chance, &QUEUES);
    match chance.below(10) {
        0..4 => {
            let request = SubmitTaskRequest {
                max_attempts: 1 + chance.below(2) as i64,
                queue_retry_backoff: Some(false),
                metadata: [("tenant".into(), format!("t{}", chance.below(3)))].into(),
                ..submit(queue)
            };
            api.submit(request).await.unwrap();
        }
        4..8 => {
            if let Some(task) = claim(api, queue).await {
                let fail = FailTaskRequest {
                    message: pick(chance, &ERRORS).into(),
                    ..fail(&task)
                };
                api.fail(fail).await.unwrap();
            }
        }
        8 => {
            if let Some(task) = claim(api, queue).await {
                api.complete(complete(&task, task.attempt)).await.unwrap();
            }
        }
        _ => {
            let target = BulkTarget {
                filter: Some(TaskFilter {
                    queue: queue.into(),
                    current_state: "dead".into(),
                    ..TaskFilter::default()
                }),
                max_tasks: Some(2),
                ..BulkTarget::default()
            };
            let target = Some(target);
            match chance.below(2) {
                0 => drop(
                    api.client
                        .cancel_tasks(CancelTasksRequest {
                            target,
                            ..Default::default()
                        })
                        .await
                        .unwrap(),
                ),
                _ => {
                    let requeue = RequeueTasksRequest {
                        target,
                        ..RequeueTasksRequest::default()
                    };
                    api.client.requeue_tasks(requeue).await.unwrap();
                }
            }
        }
    }
}

async fn causes(api: &mut Api, request: ListCausesRequest) -> ListCausesResponse {
    api.client.list_causes(request).await.unwrap().into_inner()
}

/// By cause and queue: dead tasks, and those that are still tried.
type Counts = BTreeMap<(String, String), (i64, i64)>;

fn counted(response: &ListCausesResponse) -> Counts {
    let mut counts = Counts::new();
    for cause in &response.causes {
        for queue in &cause.queues {
            let key = (cause.cause.clone(), queue.queue.clone());
            counts.insert(key, (queue.dead, queue.retried));
        }
    }
    counts
}

/// Whether the last thing that happened to a task's attempts was a failure.
async fn has_failed(api: &mut Api, uuid: &str) -> bool {
    let transitions = api.task_history(uuid).await.unwrap().transitions;
    let mut kinds = transitions.iter().rev().map(|one| &*one.kind);
    let last = kinds.find(|kind| ["failed", "timed_out", "requeued"].contains(kind));
    last.is_some_and(|kind| kind != "requeued")
}

/// The same from all tasks, one by one.
async fn recounted(api: &mut Api, told: &Counts) -> Counts {
    let mut counts = Counts::new();
    let causes: std::collections::BTreeSet<_> = told.keys().map(|(cause, _)| cause).collect();
    for cause in causes {
        let list = ListTasksRequest {
            cause: Some(cause.clone()),
            ..ListTasksRequest::default()
        };
        for listed in api.list(list).await.unwrap().0 {
            let task = listed.task.unwrap();
            let count = counts.entry((cause.clone(), task.queue)).or_insert((0, 0));
            match &*task.current_state {
                "dead" => count.0 += 1,
                _ => count.1 += i64::from(has_failed(api, &task.uuid).await),
            }
        }
    }
    counts.retain(|_, count| *count != (0, 0));
    counts
}

#[tokio::test]
#[ignore = "slow"]
async fn causes_are_counted_as_tasks_change_and_anew_after_a_start() {
    let mut server = Server::start().await;
    let mut chance = Random(env_number("CORNDOGS_SEED", 1));
    for _ in 0..3 {
        let mut api = server.api().await;
        for _ in 0..150 {
            act(&mut api, &mut chance).await;
        }
        let told = causes(&mut api, ListCausesRequest::default()).await;
        assert_eq!(told.counted_percent, 100);
        let counts = counted(&told);
        assert_eq!(counts, recounted(&mut api, &counts).await);
        let sizes: Vec<_> = told
            .causes
            .iter()
            .map(|one| one.dead + one.retried)
            .collect();
        assert!(sizes.is_sorted_by(|a, b| a >= b), "{sizes:?}");
        assert_eq!(server.stop().await, Some(0));
        server = server.restart().await;
        let mut api = server.api().await;
        let again = causes(&mut api, ListCausesRequest::default()).await;
        assert_eq!(counted(&again), counts);
        let values = |response: ListCausesResponse| {
            let causes = response.causes.into_iter();
            let values = causes.map(|one| (one.cause, one.values));
            values.collect::<BTreeMap<_, _>>()
        };
        assert_eq!(values(again), values(told));
    }
}

#[tokio::test]
async fn causes_come_in_pages() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for (tasks, error) in [
        (3, "no route"),
        (1, "disk full"),
        (2, "out of memory"),
        (1, "no such file"),
    ] {
        for _ in 0..tasks {
            let dies = SubmitTaskRequest {
                max_attempts: 1,
                ..submit("mail")
            };
            api.submit(dies).await.unwrap();
            let task = claim(&mut api, "mail").await.unwrap();
            let fail = FailTaskRequest {
                message: error.into(),
                ..fail(&task)
            };
            api.fail(fail).await.unwrap();
        }
    }
    let mut request = ListCausesRequest {
        page_size: 2,
        ..ListCausesRequest::default()
    };
    let mut seen = Vec::new();
    loop {
        let page = causes(&mut api, request.clone()).await;
        assert_eq!(page.cause_count, 4);
        seen.extend(page.causes.into_iter().map(|one| one.cause));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    assert_eq!(seen[..2], ["no route", "out of memory"]);
    assert_eq!(seen.len(), 4);
    let one = ListCausesRequest {
        cause: Some("disk full".into()),
        ..ListCausesRequest::default()
    };
    assert_eq!(causes(&mut api, one).await.causes.len(), 1);
    let other = ListCausesRequest {
        queue: "sms".into(),
        ..ListCausesRequest::default()
    };
    assert_eq!(causes(&mut api, other).await.causes, []);
}

async fn trail(server: &Server) -> Vec<AuditRecord> {
    let address = format!("http://{}", server.grpc);
    let mut cluster = ClusterServiceClient::connect(address).await.unwrap();
    let trail = cluster.audit(AuditRequest::default()).await.unwrap();
    trail.into_inner().records
}

#[tokio::test]
async fn an_act_of_several_calls_has_one_receipt() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..5 {
        let dies = SubmitTaskRequest {
            max_attempts: 1,
            ..submit("mail")
        };
        api.submit(dies).await.unwrap();
        let task = claim(&mut api, "mail").await.unwrap();
        api.fail(fail(&task)).await.unwrap();
    }
    for _ in 0..5 {
        let target = BulkTarget {
            filter: Some(TaskFilter {
                current_state: "dead".into(),
                ..TaskFilter::default()
            }),
            max_tasks: Some(1),
            act: Some(Act {
                continues: Default::default(),
                id: "a".into(),
                about: "no route".into(),
            }),
            ..BulkTarget::default()
        };
        let requeue = RequeueTasksRequest {
            target: Some(target),
            ..RequeueTasksRequest::default()
        };
        api.client.requeue_tasks(requeue).await.unwrap();
    }
    let left = async || {
        let trail = trail(&server).await;
        let [record] = &trail[..] else {
            panic!("{trail:?}")
        };
        assert!(record.subject.contains("no route"), "{record:?}");
        (record.changed, record.left, record.dead)
    };
    assert_eq!(left().await, (5, Some(5), Some(0)));
    let task = claim(&mut api, "mail").await.unwrap();
    api.fail(fail(&task)).await.unwrap();
    let task = claim(&mut api, "mail").await.unwrap();
    api.complete(complete(&task, task.attempt)).await.unwrap();
    assert_eq!(left().await, (5, Some(3), Some(1)));
}

#[tokio::test]
async fn what_goes_wrong_is_said_in_sentences() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let overview = GetOverviewRequest {
        with_incidents: true,
        ..GetOverviewRequest::default()
    };
    let told = async || {
        let mut api = server.api().await;
        let found = api.client.get_overview(overview.clone()).await.unwrap();
        let incidents = found.into_inner().incidents.into_iter();
        incidents.map(|one| one.text).collect::<Vec<_>>()
    };
    assert_eq!(told().await, [""; 0]);
    let full = SetQueueRequest {
        queue: "orders".into(),
        max_waiting: Some(1),
        ..SetQueueRequest::default()
    };
    api.client.set_queue(full).await.unwrap();
    api.submit(submit("orders")).await.unwrap();
    assert_eq!(
        api.submit(submit("orders")).await.unwrap_err().code(),
        Code::ResourceExhausted
    );
    for queue in ["charges", "refunds"] {
        for order in 0..3 {
            let dies = SubmitTaskRequest {
                max_attempts: 1,
                ..submit(queue)
            };
            api.submit(dies).await.unwrap();
            let task = claim(&mut api, queue).await.unwrap();
            let fail = FailTaskRequest {
                message: format!("HTTP 503 from 10.0.0.{order}:80"),
                ..fail(&task)
            };
            api.fail(fail).await.unwrap();
        }
    }
    let expected = [
        "6 tasks are failing in charges and refunds: “HTTP 503 from *:80”; on worker one; 6 are dead",
        "orders is full and has rejected 1 of 2 tasks",
    ];
    assert_eq!(told().await, expected);
}

#[tokio::test]
async fn a_mark_stands_in_the_history() {
    let server = Server::start().await;
    let address = format!("http://{}", server.grpc);
    let mut cluster = ClusterServiceClient::connect(address).await.unwrap();
    let mut mark = async |text: &str| {
        let request = MarkRequest { text: text.into() };
        cluster
            .mark(request)
            .await
            .map(drop)
            .map_err(|status| status.code())
    };
    assert_eq!(mark("shop 2.4.1").await, Ok(()));
    assert_eq!(mark(" ").await, Err(Code::InvalidArgument));
    assert_eq!(mark(&"x".repeat(201)).await, Err(Code::InvalidArgument));
    let mut api = server.api().await;
    let pause = SetQueueRequest {
        queue: "mail".into(),
        paused: Some(true),
        ..SetQueueRequest::default()
    };
    api.client.set_queue(pause).await.unwrap();
    let marks = async |api: &mut Api, queue: &str| {
        let request = GetHistoryRequest {
            queue: queue.into(),
            ..GetHistoryRequest::default()
        };
        let marks = api.stats_history(request).await.unwrap().marks.into_iter();
        marks
            .map(|one| format!("{} {}", one.kind, one.text))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        marks(&mut api, "").await,
        ["mark shop 2.4.1", "pause mail: paused"]
    );
    assert_eq!(marks(&mut api, "sms").await, ["mark shop 2.4.1"]);
}

#[tokio::test]
async fn a_run_that_waits_for_a_dead_part_is_stuck() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let in_run = |queue: &str| SubmitTaskRequest {
        run: "export".into(),
        max_attempts: 1,
        ..submit(queue)
    };
    let part = api.submit(in_run("pages")).await.unwrap().uuid;
    let join = SubmitTaskRequest {
        after: vec![part.clone()],
        if_part_fails: IfPartFails::Wait.into(),
        ..in_run("merge")
    };
    api.submit(join).await.unwrap();
    let runs = async |api: &mut Api, state: &str| {
        let request = ListRunsRequest {
            state: state.into(),
            ..ListRunsRequest::default()
        };
        let runs = api.client.list_runs(request).await.unwrap();
        runs.into_inner().runs
    };
    assert_eq!(runs(&mut api, "going_on").await[0].submitted, 2);
    assert_eq!(runs(&mut api, "stuck").await, []);
    let task = claim(&mut api, "pages").await.unwrap();
    api.fail(fail(&task)).await.unwrap();
    let [stuck] = &runs(&mut api, "stuck").await[..] else {
        panic!("it isn't stuck")
    };
    assert_eq!((&*stuck.run, stuck.dead), ("export", 1));
    assert!(
        stuck.stuck.contains("a dead task in pages"),
        "{}",
        stuck.stuck
    );
    let run = GetRunRequest {
        run: "export".into(),
        ..GetRunRequest::default()
    };
    let run = api.client.get_run(run).await.unwrap().into_inner();
    assert_eq!(run.stuck, stuck.stuck);
}
