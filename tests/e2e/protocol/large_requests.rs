//! Requests with millions of entries. Each is rejected before it is decoded, so it uses no more memory than its encoded size.

use corndogs::proto::v1alpha1::*;
use prost::Message;
use tonic::Code;

use crate::attacks::peak_bytes;
use crate::common::{Server, binary, http_call};
use crate::wire::{Wire, framed, path};

/// The longest message that a server takes, without the frame around it.
const LONGEST: usize = (16 << 20) - 100;
/// What a server may need beyond what it needed before, also in a debug build. Decoded, most of these requests take gigabytes.
const MOST_BYTES: usize = 100 << 20;

/// As many copies of a field as fit into a message.
fn many(field: &impl Message) -> Vec<u8> {
    let field = field.encode_to_vec();
    field.repeat(LONGEST / field.len())
}

/// A field with this number that holds the message.
fn within(number: u8, message: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    prost::encoding::encode_varint(message.len() as u64, &mut field);
    [field, message.to_vec()].concat()
}

/// The worst that each call can get, and the field that its refusal names.
fn worst() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let submits = SubmitTasksRequest {
        tasks: vec![SubmitTaskRequest::default()],
    };
    let completes = CompleteTasksRequest {
        tasks: vec![CompleteTaskRequest::default()],
    };
    let submit = SubmitTaskRequest {
        metadata: [(String::new(), String::new())].into(),
        ..Default::default()
    };
    let claim = GetNextTaskRequest {
        queues: vec![String::new()],
        ..Default::default()
    };
    let filter = TaskFilter {
        uuids: vec![String::new()],
        ..Default::default()
    };
    let labels = TaskFilter {
        metadata: [(String::new(), String::new())].into(),
        ..Default::default()
    };
    // Each completion has no more than it may.
    let further = within(1, &within(8, &[]).repeat(999)).repeat(1000);
    // An empty name, which is there once in a right request.
    let names = [0x0a, 0].repeat(LONGEST / 2);
    vec![
        ("SubmitTasks", many(&submits), "tasks"),
        ("CompleteTasks", many(&completes), "tasks"),
        ("CompleteTasks", further, "fields in total"),
        ("SubmitTask", many(&submit), "metadata"),
        ("SubmitTask", names.clone(), "fields in total"),
        (
            "CompleteTask",
            within(4, &many(&submit)),
            "next_task.metadata",
        ),
        ("GetNextTask", many(&claim), "queues"),
        ("GetNextTasks", within(1, &many(&claim)), "next.queues"),
        ("ListTasks", within(1, &many(&filter)), "filter.uuids"),
        ("ListTasks", within(1, &many(&labels)), "filter.metadata"),
        (
            "CancelTasks",
            within(1, &within(1, &many(&filter))),
            "target.filter.uuids",
        ),
        ("GetQueues", names, "fields in total"),
    ]
}

#[tokio::test]
async fn what_has_too_many_entries_is_never_decoded() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let before = peak_bytes(server.pid());
    for (call, message, field) in worst() {
        let wire = Wire::connect(server.grpc).await;
        let answer = wire.call(&path(call), &[], framed(&message)).await.unwrap();
        assert_eq!(answer.code, Some(Code::InvalidArgument), "{call}: {field}");
        api.assert_serves().await;
    }
    let more = peak_bytes(server.pid()) - before;
    assert!(more < MOST_BYTES, "{} MiB", more >> 20);
}

#[tokio::test]
#[ignore = "slow"]
async fn json_with_too_many_entries_is_never_built() {
    let server = Server::start().await;
    let before = peak_bytes(server.pid());
    let list = |entry: &str, count: usize| vec![entry; count].join(",");
    let tasks = format!(r#"{{"tasks": [{}]}}"#, list("{}", 5_000_000));
    let further = format!(r#"{{"furtherTasks": [{}]}}"#, list("{}", 999));
    let further = format!(r#"{{"tasks": [{}]}}"#, list(&further, 1000));
    let queues = format!(r#"{{"queues": [{}]}}"#, list("\"\"", 5_000_000));
    let entries: Vec<String> = (0..1_000_000).map(|key| format!(r#""{key}":"""#)).collect();
    let metadata = format!(r#"{{"metadata": {{{}}}}}"#, entries.join(","));
    for (call, request, field) in [
        ("SubmitTasks", tasks, "tasks: at most 1000"),
        ("CompleteTasks", further, "fields in total"),
        ("GetNextTask", queues, "queues: at most 100"),
        ("SubmitTask", metadata, "metadata: at most 64"),
    ] {
        let (status, answer) = http_call(server.http, call, "", &request).await;
        assert_eq!(status, 400, "{answer}");
        assert!(
            answer["message"].as_str().unwrap().contains(field),
            "{answer}"
        );
    }
    let more = peak_bytes(server.pid()) - before;
    assert!(more < MOST_BYTES, "{} MiB", more >> 20);
    server.api().await.assert_serves().await;
}

#[tokio::test]
async fn the_command_line_reads_no_more_than_a_call_can_take() {
    let server = Server::start().await;
    let endless = "yes '{}' | \"$0\" task submit-many -a \"$1\"";
    let mut command = std::process::Command::new("sh");
    command
        .args(["-c", endless])
        .arg(binary())
        .arg(server.grpc.to_string());
    let ended = tokio::task::spawn_blocking(move || command.output().unwrap());
    let ended = ended.await.unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("at most 1000 tasks"), "{stderr}");
}
