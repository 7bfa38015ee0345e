//! Batches: submits are atomic, claims return as many tasks as are available, and completions are independent.

use corndogs::proto::v1alpha1::*;
use prost::Message;
use tonic::Code;

use super::additions::{claim, complete, submit};
use super::client_uuids::uuid;
use crate::common::{Api, Server, code, error_mentions};
use crate::protocol::bad_requests::MIB;

/// The largest response that clients accept by default.
const ANSWER_BYTES: usize = 4 << 20;

fn named(name: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        payload: name.to_owned().into(),
        ..submit("q")
    }
}

fn payloads(tasks: &[Task]) -> Vec<&str> {
    let texts = tasks.iter().map(|task| std::str::from_utf8(&task.payload));
    texts.map(Result::unwrap).collect()
}

/// Claims all tasks.
async fn claimed(api: &mut Api, tasks: Vec<SubmitTaskRequest>) -> Vec<Task> {
    let tasks = api.submit_tasks(tasks).await.unwrap();
    let claimed = api.claim_tasks(claim("w"), 1000).await.unwrap();
    assert_eq!(claimed.len(), tasks.len());
    claimed
}

#[tokio::test]
async fn all_are_submitted_in_order() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let tasks = vec![
        named("a"),
        SubmitTaskRequest {
            uuid: uuid(1),
            ..SubmitTaskRequest::default()
        },
        named("c"),
        named("d"),
    ];
    let answered = api.submit_tasks(tasks).await.unwrap();
    assert_eq!(payloads(&answered), ["a", "", "c", "d"]);
    assert_eq!(
        (answered[1].uuid.as_str(), answered[1].queue.as_str()),
        (uuid(1).as_str(), "default")
    );
    for task in &answered {
        assert_eq!(api.get(&task.uuid).await.unwrap().as_ref(), Some(task));
        // The batch is one command, so all tasks have the same time.
        assert_eq!(task.submit_time, answered[0].submit_time);
    }
    let claimed = api.claim_tasks(claim(""), 10).await.unwrap();
    assert_eq!(payloads(&claimed), ["a", "c", "d"]);
}

#[tokio::test]
async fn the_same_submit_twice_in_a_batch_is_one_task() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let one = SubmitTaskRequest {
        uuid: uuid(1),
        ..named("one")
    };
    let tasks = api
        .submit_tasks(vec![one.clone(), named("two"), one.clone()])
        .await
        .unwrap();
    assert_eq!(tasks[0], tasks[2]);
    assert_eq!(api.queues().await.unwrap().1, 2);
    // A retry of the batch returns the tasks as they are now.
    let claimed = api.claim(claim("w")).await.unwrap().unwrap();
    assert_eq!(api.submit_tasks(vec![one]).await.unwrap(), [claimed]);
}

#[tokio::test]
async fn a_taken_uuid_submits_nothing() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let taken = SubmitTaskRequest {
        uuid: uuid(1),
        ..named("taken")
    };
    api.submit(taken.clone()).await.unwrap();
    let counts = api.all_counts().await.unwrap();
    let with = |uuid: String, name| SubmitTaskRequest {
        uuid,
        ..named(name)
    };
    for batch in [
        vec![named("a"), with(uuid(1), "other"), named("b")],
        vec![with(uuid(2), "a"), with(uuid(2), "b")],
    ] {
        let answer = api.submit_tasks(batch).await;
        assert_eq!(code(&answer), Code::AlreadyExists);
    }
    assert_eq!(api.all_counts().await.unwrap(), counts);
    assert_eq!(api.get(&uuid(2)).await.unwrap(), None);
    assert_eq!(api.submit_tasks(vec![taken; 2]).await.unwrap().len(), 2);
}

#[tokio::test]
async fn as_many_as_there_are_the_best_first() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let with = |name, queue: &str, priority| SubmitTaskRequest {
        queue: queue.into(),
        priority,
        ..named(name)
    };
    let tasks = vec![
        with("d", "q", 0),
        with("a", "r", 7),
        with("e", "r", 0),
        with("b", "q", 7),
        with("c", "q", 1),
    ];
    api.submit_tasks(tasks).await.unwrap();
    let next = GetNextTaskRequest {
        queues: vec!["r".into(), "q".into()],
        override_timeout: 60,
        ..claim("w")
    };
    let first = api.claim_tasks(next.clone(), 2).await.unwrap();
    assert_eq!(payloads(&first), ["a", "b"]);
    let rest = api.claim_tasks(next.clone(), 1000).await.unwrap();
    assert_eq!(payloads(&rest), ["c", "d", "e"]);
    for task in first.iter().chain(&rest) {
        let lease = (task.attempt, task.worker.as_str(), task.timeout);
        assert_eq!(lease, (1, "w", 60));
        assert_eq!(api.get(&task.uuid).await.unwrap().as_ref(), Some(task));
    }
    assert_eq!(api.claim_tasks(next, 1000).await.unwrap(), []);
    // A request without `next` claims with the defaults.
    api.submit(SubmitTaskRequest::default()).await.unwrap();
    let request = GetNextTasksRequest {
        next: None,
        max_tasks: 2,
    };
    let answer = api.client.get_next_tasks(request).await.unwrap();
    assert_eq!(answer.into_inner().tasks.len(), 1);
}

/// Many workers claim at once: each task goes to exactly one of them.
#[tokio::test]
async fn no_task_goes_to_two_workers() {
    let server = Server::start().await;
    let mut api = server.api().await;
    api.submit_tasks(vec![submit("q"); 1000]).await.unwrap();
    let workers = (0..16).map(|number| {
        let mut api = api.clone();
        tokio::spawn(async move {
            let mut claimed = Vec::new();
            loop {
                let tasks = api.claim_tasks(claim(""), number + 1).await.unwrap();
                if tasks.is_empty() {
                    return claimed;
                }
                claimed.extend(tasks.into_iter().map(|task| task.uuid));
            }
        })
    });
    let workers: Vec<_> = workers.collect();
    let mut claimed = Vec::new();
    for worker in workers {
        claimed.extend(worker.await.unwrap());
    }
    claimed.sort();
    claimed.dedup();
    assert_eq!(claimed.len(), 1000);
}

#[tokio::test]
async fn an_answer_takes_at_most_four_mib() {
    let server = Server::start_with(|setup| setup.arg("--max-payload", "5MiB")).await;
    let mut api = server.api().await;
    let of = |bytes: usize| SubmitTaskRequest {
        payload: vec![1; bytes].into(),
        ..submit("q")
    };
    api.submit_tasks(vec![of(MIB); 8]).await.unwrap();
    let mut found = 0;
    for expected in [3, 3, 2] {
        let tasks = api.claim_tasks(claim(""), 1000).await.unwrap();
        assert_eq!(tasks.len(), expected);
        found += tasks.len();
        let answer = GetNextTasksResponse {
            tasks,
            ..Default::default()
        };
        assert!(answer.encoded_len() <= ANSWER_BYTES);
    }
    assert_eq!(found, 8);
    // Small tasks fill the response, up to less than one task's size and a reserve for each task's numbers.
    api.submit_tasks(vec![of(8 << 10); 700]).await.unwrap();
    let tasks = api.claim_tasks(claim(""), 1000).await.unwrap();
    let answer = GetNextTasksResponse {
        tasks,
        ..Default::default()
    };
    let (bytes, reserved) = (answer.encoded_len(), answer.tasks.len() * 768);
    assert!(
        (ANSWER_BYTES - (9 << 10) - reserved..=ANSWER_BYTES).contains(&bytes),
        "{bytes}"
    );
    let rest = api.claim_tasks(claim(""), 1000).await.unwrap();
    assert_eq!(answer.tasks.len() + rest.len(), 700);
    // A claim returns at least one task, however large it is.
    api.submit_tasks(vec![of(5 * MIB); 2]).await.unwrap();
    assert_eq!(api.claim_tasks(claim(""), 2).await.unwrap().len(), 1);
    assert_eq!(api.claim_tasks(claim(""), 2).await.unwrap().len(), 1);
}

/// Every field of a task takes room in the answer.
#[tokio::test]
async fn tasks_with_all_fields_keep_to_it_too() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = SubmitTaskRequest {
        payload: vec![1; 4000].into(),
        run: "r".repeat(250),
        keep_result: true,
        expires_in: 3600,
        ..submit("q")
    };
    api.submit_tasks(vec![task.clone(); 1000]).await.unwrap();
    let mut found = 0;
    while found < 1000 {
        let tasks = api.claim_tasks(claim(""), 1000).await.unwrap();
        assert!(!tasks.is_empty());
        found += tasks.len();
        let answer = GetNextTasksResponse {
            tasks,
            ..Default::default()
        };
        assert!(answer.encoded_len() <= ANSWER_BYTES);
    }
}

#[tokio::test]
async fn each_is_completed_on_its_own() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let tasks = claimed(&mut api, vec![named("a"), named("b"), named("c")]).await;
    let next = SubmitTaskRequest {
        uuid: uuid(7),
        ..named("next")
    };
    let taken = CompleteTaskRequest {
        next_task: Some(SubmitTaskRequest {
            uuid: tasks[0].uuid.clone(),
            ..named("other")
        }),
        ..complete(&tasks[2], 1)
    };
    let batch = vec![
        complete(&tasks[0], 9),
        taken,
        complete(&tasks[1], 1),
        complete(&tasks[1], 1),
        CompleteTaskRequest {
            current_state: "elsewhere".into(),
            ..complete(&tasks[0], 1)
        },
        CompleteTaskRequest {
            next_task: Some(next.clone()),
            ..complete(&tasks[0], 1)
        },
        // The task that the completion before it has submitted.
        CompleteTaskRequest {
            uuid: uuid(7),
            queue: "q".into(),
            current_state: "submitted".into(),
            ..Default::default()
        },
    ];
    let results = api.complete_tasks(batch).await.unwrap();
    let done: Vec<_> = results.iter().map(|one| one.task.is_some()).collect();
    // A completion that names its attempt can be repeated.
    assert_eq!(done, [false, false, true, true, false, true, true]);
    let codes: Vec<_> = results.iter().map(|one| Code::from(one.code)).collect();
    let (lost, taken, ok) = (Code::FailedPrecondition, Code::AlreadyExists, Code::Ok);
    assert_eq!(
        codes,
        [lost, taken, ok, ok, Code::FailedPrecondition, ok, ok]
    );
    assert!(results[0].message.contains("attempt 1"), "{results:?}");
    let with_next: Vec<_> = results.iter().map(|one| one.next_task.is_some()).collect();
    assert_eq!(with_next, [false, false, false, false, false, true, false]);
    for (task, state) in tasks
        .iter()
        .zip(["completed", "completed", "submitted-working"])
    {
        let found = api.get(&task.uuid).await.unwrap().unwrap();
        assert_eq!(found.current_state, state);
    }
    assert_eq!(results[6].task, api.get(&uuid(7)).await.unwrap());
    assert_eq!(api.queues().await.unwrap(), (vec!["q".to_owned()], 1));
}

#[tokio::test]
async fn one_invalid_item_does_nothing_at_all() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(named("task")).await.unwrap();
    let counts = api.all_counts().await.unwrap();
    let invalid = || submit("a\nb");
    let of = |next_task| CompleteTaskRequest {
        next_task,
        ..complete(&task, 0)
    };
    let bad_uuid = CompleteTaskRequest {
        uuid: "x".into(),
        ..of(None)
    };
    let refused = [
        (
            "tasks[1].queue",
            api.submit_tasks(vec![named("a"), invalid()])
                .await
                .map(drop),
        ),
        (
            "tasks[2].uuid",
            api.complete_tasks(vec![of(None), of(None), bad_uuid])
                .await
                .map(drop),
        ),
        (
            "tasks[0].next_task.queue",
            api.complete_tasks(vec![of(Some(invalid())), of(None)])
                .await
                .map(drop),
        ),
    ];
    for (field, answer) in refused {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{field}: {status}");
        assert!(error_mentions(&status, &[field]), "{status}");
    }
    assert_eq!(api.all_counts().await.unwrap(), counts);
    assert_eq!(api.get(&task.uuid).await.unwrap(), Some(task));
}

#[tokio::test]
async fn one_to_a_thousand() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let tasks = api.submit_tasks(vec![named("x"); 1000]).await.unwrap();
    let completes = |tasks: &[Task]| tasks.iter().map(|task| complete(task, 1)).collect();
    let mut too_many: Vec<CompleteTaskRequest> = completes(&tasks);
    too_many.push(complete(&tasks[0], 1));
    let refused = [
        (
            "tasks",
            api.submit_tasks(vec![named("x"); 1001]).await.map(drop),
        ),
        ("tasks", api.submit_tasks(vec![]).await.map(drop)),
        ("tasks", api.complete_tasks(too_many).await.map(drop)),
        ("tasks", api.complete_tasks(vec![]).await.map(drop)),
        (
            "max_tasks",
            api.claim_tasks(claim(""), 1001).await.map(drop),
        ),
        ("max_tasks", api.claim_tasks(claim(""), 0).await.map(drop)),
        ("max_tasks", api.claim_tasks(claim(""), -1).await.map(drop)),
    ];
    for (field, answer) in refused {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        assert!(error_mentions(&status, &[field, "1000"]), "{status}");
    }
    assert_eq!(api.queues().await.unwrap().1, 1000);
    let claimed = api.claim_tasks(claim("w"), 1000).await.unwrap();
    let uuids = |tasks: &[Task]| {
        tasks
            .iter()
            .map(|task| task.uuid.clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(uuids(&claimed), uuids(&tasks));
    let results = api.complete_tasks(completes(&claimed)).await.unwrap();
    let done: Vec<Task> = results.into_iter().filter_map(|one| one.task).collect();
    assert_eq!(uuids(&done), uuids(&tasks));
    assert_eq!(api.queues().await.unwrap(), (vec![], 0));
}

#[tokio::test]
async fn batches_survive_a_crash() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    let tasks = vec![named("a"), named("b"), named("c"), named("d")];
    let tasks = api.submit_tasks(tasks).await.unwrap();
    let claimed = api.claim_tasks(claim("w"), 3).await.unwrap();
    let batch = vec![complete(&claimed[0], 1), complete(&claimed[1], 1)];
    let done = api.complete_tasks(batch).await.unwrap();
    server.kill();
    let server = server.restart().await;
    let mut api = server.api().await;
    let expected = [
        done[0].task.clone(),
        done[1].task.clone(),
        Some(claimed[2].clone()),
        Some(tasks[3].clone()),
    ];
    for (task, expected) in tasks.iter().zip(expected) {
        assert_eq!(api.get(&task.uuid).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_batch_may_fill_a_message() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let of = |count| {
        let task = SubmitTaskRequest {
            payload: vec![1; MIB].into(),
            ..submit("q")
        };
        vec![task; count]
    };
    assert_eq!(api.submit_tasks(of(15)).await.unwrap().len(), 15);
    let too_long = api.submit_tasks(of(17)).await;
    let code = code(&too_long);
    assert!(
        matches!(code, Code::ResourceExhausted | Code::OutOfRange),
        "{code}"
    );
    assert_eq!(api.queues().await.unwrap().1, 15);
}

/// A generated client accepts at most 4 MiB.
#[tokio::test]
async fn committed_batches_fit_the_default_response_size() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let address = format!("http://{}", server.grpc);
    let client = corndogs_service_client::CorndogsServiceClient::connect(address);
    let mut client = client.await.unwrap();
    let with_payload = SubmitTaskRequest {
        payload: vec![b'p'; 50_000].into(),
        ..submit("q")
    };
    let with_metadata = SubmitTaskRequest {
        metadata: [("note".to_owned(), "m".repeat(15_000))].into(),
        ..submit("metadata")
    };
    for (task, count) in [(&with_payload, 100), (&with_metadata, 300)] {
        let tasks = vec![task.clone(); count];
        let response = client.submit_tasks(SubmitTasksRequest { tasks }).await;
        let tasks = response.unwrap().into_inner().tasks;
        assert_eq!(tasks.len(), count);
        let stored = api.get(&tasks[count - 1].uuid).await.unwrap().unwrap();
        assert!(stored.payload == task.payload && stored.metadata == task.metadata);
    }

    let submits = vec![
        KeyedSubmit {
            task: Some(with_metadata),
            key: String::new()
        };
        300
    ];
    let results = client.submit_each(SubmitEachRequest { submits }).await;
    let results = results.unwrap().into_inner().results;
    let tasks = results.into_iter().map(|result| CompleteTaskRequest {
        uuid: result.task.unwrap().uuid,
        next_task: Some(named("next")),
        ..Default::default()
    });
    let tasks = tasks.collect();
    let results = client.complete_tasks(CompleteTasksRequest { tasks }).await;
    let results = results.unwrap().into_inner().results;
    let next = results.iter().flat_map(|result| &result.next_task);
    assert_eq!(next.filter(|task| !task.uuid.is_empty()).count(), 300);
}
