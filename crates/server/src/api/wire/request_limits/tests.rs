use std::collections::BTreeMap;

use prost::Message;
use prost_reflect::DescriptorPool;
use tonic::{Code, Status};

use super::*;
use crate::proto::PUBLIC_DESCRIPTORS;
use crate::proto::v1alpha1::*;

const SERVICE: &str = "/corndogs.v1alpha1.CorndogsService/";
const MAX_BYTES: usize = 16 << 20;

/// Whether a message is accepted, however it is chunked.
fn check_message(call: &str, message: &[u8]) -> Result<(), Status> {
    let limits = RequestLimits::new();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let frame = [&[0], &length[..], message].concat();
    let by = |piece_bytes: usize| {
        let mut count = limits.checker(&format!("{SERVICE}{call}"), MAX_BYTES);
        // Two messages of a stream: the count restarts for the second one.
        let both = [&frame[..], &frame].concat();
        both.chunks(piece_bytes)
            .try_for_each(|piece| count.feed(piece))
    };
    let whole = by(usize::MAX);
    // Single bytes take seconds for the largest batches, which only repeat the entries of smaller ones.
    let single = (frame.len() < 1 << 20).then_some(1);
    for piece_bytes in single.into_iter().chain([7, 1000]) {
        let cut = by(piece_bytes);
        assert_eq!(
            cut.as_ref().map_err(Status::message),
            whole.as_ref().map_err(Status::message)
        );
    }
    whole
}

fn assert_rejected(call: &str, message: &impl Message, why: &str) {
    let status = check_message(call, &message.encode_to_vec()).unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::InvalidArgument, why)
    );
}

/// Long enough that entries are counted before they are decoded.
const VALUE_BYTES: usize = 100;

fn metadata(entries: usize) -> BTreeMap<String, String> {
    (0..entries)
        .map(|key| (key.to_string(), "v".repeat(VALUE_BYTES)))
        .collect()
}

fn submit(entries: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        current_state: "s".into(),
        auto_target_state: "t".into(),
        timeout: 1,
        payload: vec![0xff; 300].into(),
        priority: -1,
        uuid: "u".into(),
        not_before: 1,
        unique_key: "k".into(),
        metadata: metadata(entries),
        claim_timeout: 1,
        max_attempts: 1,
        retry_backoff: Some(RetryBackoff {
            initial: 1,
            cap: 2,
            factor_percent: 200,
            jitter_percent: 1,
        }),
        queue_max_attempts: Some(true),
        queue_retry_backoff: Some(true),
        keep_result: true,
        expires_in: 1,
        unique_mode: 1,
        after: vec!["u".into(); 2],
        before: vec!["u".into()],
        if_part_fails: 1,
        run: "r".into(),
        costs: [("tokens".to_owned(), 7)].into(),
    }
}

fn complete(entries: usize) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: "u".into(),
        attempt: 1,
        next_task: Some(submit(entries)),
        ..Default::default()
    }
}

#[test]
#[ignore = "slow"]
fn the_largest_batches_are_taken() {
    let tasks = vec![submit(64); 1000];
    check_message("SubmitTasks", &SubmitTasksRequest { tasks }.encode_to_vec()).unwrap();
    let tasks = vec![complete(64); 1000];
    check_message(
        "CompleteTasks",
        &CompleteTasksRequest { tasks }.encode_to_vec(),
    )
    .unwrap();
}

#[test]
fn one_entry_more_is_refused_wherever_it_is() {
    let tasks = vec![submit(1); 1001];
    assert_rejected(
        "SubmitTasks",
        &SubmitTasksRequest { tasks },
        "tasks: at most 1000 entries, got more",
    );
    let tasks = vec![submit(64), submit(65), submit(1)];
    let why = "tasks[1].metadata: at most 64 entries, got more";
    assert_rejected("SubmitTasks", &SubmitTasksRequest { tasks }, why);
    let why = "next_task.metadata: at most 64 entries, got more";
    assert_rejected("CompleteTask", &complete(65), why);
    let next = GetNextTaskRequest {
        queues: vec!["q".repeat(VALUE_BYTES); 101],
        ..Default::default()
    };
    let why = "next.queues: at most 100 entries, got more";
    assert_rejected(
        "GetNextTasks",
        &GetNextTasksRequest {
            next: Some(next.clone()),
            max_tasks: 1,
        },
        why,
    );
    let hello = WorkHello {
        claim: Some(next),
        ..Default::default()
    };
    let why = "hello.claim.queues: at most 100 entries, got more";
    assert_rejected(
        "Work",
        &WorkRequest {
            hello: Some(hello),
            ..Default::default()
        },
        why,
    );
    let filter = TaskFilter {
        uuids: vec!["u".repeat(VALUE_BYTES); 1001],
        ..Default::default()
    };
    let target = Some(BulkTarget {
        filter: Some(filter),
        ..Default::default()
    });
    let why = "target.filter.uuids: at most 1000 entries, got more";
    assert_rejected(
        "CancelTasks",
        &CancelTasksRequest {
            target,
            ..Default::default()
        },
        why,
    );
}

/// Singular fields may occur repeatedly, and unknown fields are skipped. Millions of either would be slow to decode.
#[test]
fn fields_are_limited_in_all() {
    let known = [0x0a, 0];
    let unknown = [0xa0, 0x06, 0];
    let group = [0xa3, 0x06, 0xa4, 0x06];
    for field in [&known[..], &unknown, &group] {
        check_message("SubmitTask", &field.repeat(400)).unwrap();
        let status = check_message("SubmitTask", &field.repeat(1 << 20)).unwrap_err();
        assert!(status.message().contains("fields in total"), "{status}");
        assert!(check_message("NoSuchCall", &field.repeat(1 << 20)).is_err());
    }
    // Malformed messages are left for the decoder to report.
    for malformed in [&[0xff; 20][..], &[0x0a, 0xff, 0xff], &[0x52, 2, 0x0a, 9, 0]] {
        check_message("SubmitTask", malformed).unwrap();
    }
}

#[test]
fn long_messages_are_refused_by_their_first_bytes() {
    for (call, code) in [
        ("SubmitTask", Code::ResourceExhausted),
        ("CompleteTask", Code::InvalidArgument),
    ] {
        let mut count = RequestLimits::new().checker(&format!("{SERVICE}{call}"), 100);
        let status = count.feed(&[0, 0, 0, 0, 101]).unwrap_err();
        assert_eq!(status.code(), code);
        assert_eq!(status.message(), "the request: at most 100 bytes, got 101");
    }
}

#[test]
fn json_has_the_same_limits() {
    let limits = RequestLimits::new();
    let take = |call: &str, text: &str| {
        let taken = limits.check_json(&format!("{SERVICE}{call}"), text.as_bytes());
        taken.map_err(|error| error.to_string())
    };
    let tasks =
        |count: usize, task: &str| format!(r#"{{"tasks": [{}]}}"#, vec![task; count].join(","));
    let metadata = |entries: usize| {
        let entries: Vec<String> = (0..entries)
            .map(|key| format!(r#""{key}": "\u00fc""#))
            .collect();
        format!(
            r#"{{"queue": "q", "priority": -1.5e3, "metadata": {{{}}}}}"#,
            entries.join(",")
        )
    };
    take("SubmitTasks", &tasks(1000, &metadata(64))).unwrap();
    let refused = |call: &str, text: &str, why: &str| {
        let error = take(call, text).unwrap_err();
        assert!(error.contains(why), "{error}");
    };
    refused(
        "SubmitTasks",
        &tasks(1001, "{}"),
        "tasks: at most 1000 entries",
    );
    refused(
        "SubmitTasks",
        &tasks(3, &metadata(65)),
        "metadata: at most 64 entries",
    );
    let uuids = format!(
        r#"{{"target": {{"filter": {{"uuids": [{}]}}}}}}"#,
        vec!["\"\""; 1001].join(",")
    );
    refused("CancelTasks", &uuids, "uuids: at most 1000 entries");
    refused(
        "GetTask",
        &format!("[{}]", vec!["0"; 1 << 20].join(",")),
        "fields in total",
    );
    // These errors are left for the JSON parser to report.
    take(
        "SubmitTasks",
        r#"{"tasks": {"a": null}, "metadata": [true]}"#,
    )
    .unwrap();
}

#[test]
fn every_repeated_field_of_a_request_has_a_limit() {
    let limits = RequestLimits::new();
    assert!(limits.by_path.len() > 40, "{}", limits.by_path.len());
    for descriptors in [PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS] {
        let pool = DescriptorPool::decode(descriptors).unwrap();
        let requests = pool
            .all_messages()
            .filter(|message| limits.by_name.contains_key(message.full_name()));
        for message in requests {
            let repeated: Vec<_> = message
                .fields()
                .filter(|field| field.is_list() || field.is_map())
                .collect();
            assert!(repeated.len() <= MAX_REPEATED_FIELDS, "{message:?}");
            for field in repeated {
                let name = format!("{}.{}", message.name(), field.name());
                assert!(
                    ENTRY_LIMITS.iter().any(|(limited, _)| *limited == name),
                    "{name} has no limit"
                );
                // Numbers may come packed, many in one field.
                assert!(
                    matches!(field.kind(), Kind::Message(_) | Kind::String | Kind::Bytes),
                    "{name}"
                );
            }
        }
    }
}
