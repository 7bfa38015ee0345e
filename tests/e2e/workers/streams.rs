//! The worker stream: credit, worker operations, lost leases, and takeover of broken streams.

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use tokio::sync::mpsc;
use tonic::Code;

use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, Server, binary};

fn submit(payload: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        payload: payload.to_owned().into(),
        ..Default::default()
    }
}

async fn put(api: &mut Api, count: usize) {
    for number in 0..count {
        api.submit(submit(&number.to_string())).await.unwrap();
    }
}

#[tokio::test]
async fn tasks_come_in_order_and_never_more_than_credit() {
    let server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 4).await;
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.receive_briefly().await;
    assert!(worker.tasks.is_empty());
    worker.send(credit(2)).await;
    worker
        .receive_until("two tasks", |worker| worker.tasks.len() == 2)
        .await;
    worker.receive_briefly().await;
    let payloads: Vec<_> = worker.tasks.iter().map(|task| &task.payload[..]).collect();
    assert_eq!(payloads, [b"0", b"1"]);
    assert!(
        worker
            .tasks
            .iter()
            .all(|task| task.attempt == 1 && task.worker == "w")
    );
    // A task that is submitted while a stream waits comes at once.
    worker.send(credit(5)).await;
    worker
        .receive_until("four tasks", |worker| worker.tasks.len() == 4)
        .await;
    put(&mut api, 3).await;
    worker
        .receive_until("five tasks", |worker| worker.tasks.len() == 5)
        .await;
    worker.receive_briefly().await;
    assert_eq!(worker.tasks.len(), 5);
    assert_eq!(
        api.state_counts("q").await.unwrap().state_counts["submitted"],
        2
    );
}

/// A worker that holds this many new tasks.
async fn holding(api: &mut Api, count: usize) -> Worker {
    put(api, count).await;
    let mut worker = Worker::open(api, hello("s", &[])).await;
    worker.send(credit(count as i64)).await;
    worker
        .receive_until("tasks", |worker| worker.tasks.len() == count)
        .await;
    worker
}

#[tokio::test]
async fn acts_are_the_calls_without_their_overhead() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut worker = holding(&mut api, 5).await;
    let tasks = std::mem::take(&mut worker.tasks);
    let uuid = |at: usize| tasks[at].uuid.clone();
    let elsewhere = |queue: &str| SubmitTaskRequest {
        queue: queue.into(),
        ..Default::default()
    };
    let attempt = 1;
    let acts = [
        Act::Submit(elsewhere("other")),
        Act::Complete(CompleteTaskRequest {
            next_task: Some(elsewhere("next")),
            ..complete_by_attempt(&tasks[0])
        }),
        Act::Fail(FailTaskRequest {
            uuid: uuid(1),
            attempt,
            retry_after: 3600,
            ..Default::default()
        }),
        Act::Extend(ExtendTaskRequest {
            uuid: uuid(2),
            attempt,
            timeout: 99,
            ..Default::default()
        }),
        Act::Update(UpdateTaskRequest {
            uuid: uuid(3),
            attempt,
            new_state: "reviewed".into(),
            ..Default::default()
        }),
        Act::Cancel(CancelTaskRequest {
            uuid: uuid(4),
            attempt,
            ..Default::default()
        }),
    ];
    let answers = worker.send_operations(acts.map(Some).into()).await;
    assert!(answers.iter().all(|answer| answer.code == 0), "{answers:?}");
    for (answer, queue) in answers.iter().zip(["other", "next"]) {
        assert_eq!(api.get(&answer.uuid).await.unwrap().unwrap().queue, queue);
    }
    let states = [
        "completed",
        "submitted",
        "submitted-working",
        "reviewed",
        "canceled",
    ];
    for (task, state) in tasks.iter().zip(states) {
        let now = api.get(&task.uuid).await.unwrap().unwrap();
        assert_eq!(now.current_state, state);
        assert!(state != "submitted-working" || now.timeout == 99);
    }
    // The worker has ended these leases itself.
    worker.receive_briefly().await;
    assert_eq!(worker.lost, []);
}

#[tokio::test]
async fn an_act_that_fails_spoils_no_other() {
    let server = Server::start().await;
    let mut worker = holding(&mut server.api().await, 1).await;
    let held = worker.tasks[0].clone();
    let by = |uuid: &str, attempt| {
        Some(Act::Complete(CompleteTaskRequest {
            uuid: uuid.into(),
            attempt,
            ..Default::default()
        }))
    };
    let acts = vec![
        None,
        by("none", 0),
        by("018f0000-0000-7000-8000-000000000000", 0),
        by(&held.uuid, 7),
        by(&held.uuid, 1),
    ];
    let answers = worker.send_operations(acts).await;
    let codes: Vec<Code> = answers.iter().map(|answer| answer.code.into()).collect();
    let expected = [
        Code::Unimplemented,
        Code::InvalidArgument,
        Code::NotFound,
        Code::FailedPrecondition,
        Code::Ok,
    ];
    assert_eq!(codes, expected, "{answers:?}");
}

#[tokio::test]
async fn the_next_stream_takes_over_and_gets_what_never_arrived() {
    let server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 4).await;
    let mut first = Worker::open(&api, hello("s", &[])).await;
    first.send(credit(3)).await;
    first
        .receive_until("tasks", |worker| worker.tasks.len() == 3)
        .await;
    let [held, ended, unseen] = &first.tasks[..] else {
        panic!("three tasks");
    };
    // Somebody else ends a lease while there is no stream.
    let (held, ended, unseen) = (held.clone(), ended.clone(), unseen.clone());
    drop(first);
    api.complete(complete_by_attempt(&ended)).await.unwrap();
    let mut second = Worker::open(&api, hello("s", &[&held, &ended])).await;
    second
        .receive_until("word of the lost lease", |worker| worker.lost.len() == 1)
        .await;
    assert_eq!(
        (&second.lost[0].uuid, second.lost[0].attempt),
        (&ended.uuid, 1)
    );
    second.receive_briefly().await;
    assert_eq!(second.tasks, []);
    second.send(credit(2)).await;
    second
        .receive_until("tasks", |worker| worker.tasks.len() == 2)
        .await;
    // The same lease comes again, and then a new one.
    assert_eq!(
        (&second.tasks[0].uuid, second.tasks[0].attempt),
        (&unseen.uuid, 1)
    );
    assert_eq!(&second.tasks[1].payload[..], b"3");
    assert_eq!(second.complete(&held).await.code, 0);
    let task = second.tasks[0].clone();
    assert_eq!(second.complete(&task).await.code, 0);
}

#[tokio::test]
async fn undelivered_task_keeps_its_lease_until_the_next_stream_has_credit() {
    let server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 1).await;
    let mut first = Worker::open(&api, hello("s", &[])).await;
    first.send(credit(1)).await;
    first
        .receive_until("a task", |worker| worker.tasks.len() == 1)
        .await;
    let uuid = &first.tasks[0].uuid;
    let shorten = ExtendTaskRequest {
        uuid: uuid.clone(),
        attempt: 1,
        timeout: 10,
        ..Default::default()
    };
    let mut task = api.extend(shorten).await.unwrap().unwrap();
    let mut second = Worker::open(&api, hello("s", &[])).await;
    for _ in 0..2 {
        task = crate::common::wait_until("an extension", async || {
            api.get(uuid)
                .await
                .unwrap()
                .filter(|now| now.update_time > task.update_time)
        })
        .await;
        assert_eq!(task.current_state, first.tasks[0].current_state);
    }
    second.send(credit(1)).await;
    second
        .receive_until("the task", |worker| worker.tasks.len() == 1)
        .await;
    assert_eq!((&second.tasks[0].uuid, second.tasks[0].attempt), (uuid, 1));
}

#[tokio::test]
async fn worker_that_does_not_read_leaves_tasks_to_others() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut stalled = Worker::open(
        &server.api().await,
        WorkRequest {
            credit: 1000,
            ..hello("s", &[])
        },
    )
    .await;
    let task = SubmitTaskRequest {
        queue: "q".into(),
        payload: vec![7; 1_000_000].into(),
        ..Default::default()
    };
    for _ in 0..30 {
        api.submit(task.clone()).await.unwrap();
    }
    let mut other = Worker::open(
        &api,
        WorkRequest {
            credit: 5,
            ..hello("other", &[])
        },
    )
    .await;
    other
        .receive_until("tasks", |worker| worker.tasks.len() == 5)
        .await;
    stalled
        .receive_until("the rest", |worker| worker.tasks.len() == 25)
        .await;
    assert_eq!(stalled.lost, []);
}

#[tokio::test]
async fn a_newer_stream_of_a_session_replaces_the_older() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut first = Worker::open(&api, hello("s", &[])).await;
    first.send(credit(1)).await;
    first.receive_briefly().await;
    let mut second = Worker::open(&api, hello("s", &[])).await;
    second.send(credit(1)).await;
    assert_eq!(first.wait_for_end().await.code(), Code::Aborted);
    put(&mut api, 1).await;
    second
        .receive_until("the task", |worker| worker.tasks.len() == 1)
        .await;
}

#[tokio::test]
async fn a_lease_that_others_end_is_lost_at_once() {
    let server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 2).await;
    let mut request = hello("s", &[]);
    let claim = request.hello.as_mut().unwrap().claim.as_mut().unwrap();
    claim.override_timeout = 600;
    let mut worker = Worker::open(&api, request).await;
    worker.send(credit(2)).await;
    worker
        .receive_until("tasks", |worker| worker.tasks.len() == 2)
        .await;
    let uuids: Vec<_> = worker.tasks.iter().map(|task| task.uuid.clone()).collect();
    api.cancel(CancelTaskRequest {
        uuid: uuids[0].clone(),
        ..Default::default()
    })
    .await
    .unwrap();
    worker
        .receive_until("the cancellation", |worker| worker.lost.len() == 1)
        .await;
    assert_eq!(api.sweep_timeouts(i64::MAX, "q").await.unwrap(), 1);
    worker
        .receive_until("the timeout", |worker| worker.lost.len() == 2)
        .await;
    let lost: Vec<_> = worker.lost.iter().map(|lost| lost.uuid.clone()).collect();
    assert_eq!(lost, uuids);
    // Its credit is used up, so the timed out task is not claimed again.
    worker.receive_briefly().await;
    assert_eq!(worker.tasks.len(), 2);
}

#[tokio::test]
async fn a_drained_worker_gets_no_more_tasks() {
    let server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 1).await;
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(10)).await;
    worker
        .receive_until("the task", |worker| worker.tasks.len() == 1)
        .await;
    worker
        .send(WorkRequest {
            drain: true,
            ..Default::default()
        })
        .await;
    worker
        .receive_until("the end", |worker| worker.is_drained)
        .await;
    put(&mut api, 1).await;
    worker.receive_briefly().await;
    assert_eq!(worker.tasks.len(), 1);
    let task = worker.tasks[0].clone();
    assert_eq!(worker.complete(&task).await.code, 0);
    // A worker that closes its side gets its answers, then OK.
    let submit = WorkAct {
        id: 100,
        act: Some(Act::Submit(submit("last"))),
        key: String::new(),
    };
    worker
        .send(WorkRequest {
            acts: vec![submit],
            ..Default::default()
        })
        .await;
    worker.requests = mpsc::channel(1).0;
    assert_eq!(worker.wait_for_end().await.code(), Code::Ok);
    assert_eq!(worker.answers.len(), 1);
}

#[tokio::test]
async fn what_a_stream_may_not_say_ends_it_alone() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut good = Worker::open(&api, hello("good", &[])).await;
    good.send(credit(1)).await;
    let bad_queue = {
        let mut request = hello("s", &[]);
        let claim = request.hello.as_mut().unwrap().claim.as_mut().unwrap();
        claim.queue = "q".repeat(256);
        request
    };
    let cases = [
        (vec![credit(1)], "hello"),
        (vec![hello("s", &[]), hello("s", &[])], "hello"),
        (vec![hello("s", &[]), credit(5), credit(4)], "credit"),
        (vec![hello("s", &[]), credit(-1)], "credit"),
        (vec![hello("s", &[]), credit(i64::MAX)], "credit"),
        (vec![hello(&"s".repeat(256), &[])], "session"),
        (vec![bad_queue], "queue"),
    ];
    for (requests, word) in cases {
        let mut requests = requests.into_iter();
        let mut worker = Worker::open(&api, requests.next().unwrap()).await;
        for request in requests {
            worker.send(request).await;
        }
        let status = worker.wait_for_end().await;
        assert_eq!(status.code(), Code::InvalidArgument, "{word}");
        assert!(status.message().contains(word), "{status}");
    }
    put(&mut api, 1).await;
    good.receive_until("the task", |worker| worker.tasks.len() == 1)
        .await;
}

#[tokio::test]
async fn a_node_that_stops_sends_its_workers_away() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    put(&mut api, 1).await;
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(5)).await;
    worker
        .receive_until("the task", |worker| worker.tasks.len() == 1)
        .await;
    let ended = tokio::spawn(async move {
        worker
            .receive_until("the farewell", |worker| worker.is_leaving)
            .await;
    });
    assert_eq!(server.stop().await, Some(0));
    ended.await.unwrap();
}

/// The load generator checks that each task comes once. Connections have threads of their own, or none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn calls_batches_and_streams_hand_out_each_task_once() {
    for threads in ["0", "2"] {
        let server = Server::start_with(|setup| setup.arg("--io-threads", threads)).await;
        for over in ["unary", "batch", "stream"] {
            let output = tokio::process::Command::new(binary())
                .args(["bench", "--workers", "1,20", "--seconds", "0.2"])
                .args(["--backlog", "10", "--over", over])
                .args(["--address", &server.grpc.to_string()])
                .output()
                .await
                .unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            let why = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{over}: {said}{why}");
            assert!(said.contains("each exactly once"), "{over}: {said}{why}");
            let warning = "is an unoptimized debug build";
            let warnings = [
                server.stderr().contains(warning),
                said.contains(&format!("the server {warning}")),
            ];
            assert_eq!(warnings, [cfg!(debug_assertions); 2], "{said}");
        }
    }
}
