//! Idempotency keys, which make retries safe. Clients send them in the gRPC metadata `idempotency-key`.

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};
use tonic::metadata::MetadataMap;

use crate::access::Caller;
use crate::api::convert::validate::{CheckResult, invalid};
use crate::proto::durable::RequestKey;
use crate::proto::v1alpha1::{
    CompleteTaskRequest, CompleteTasksRequest, ExtendTaskRequest, FailTaskRequest,
    FinishAttemptRequest, GetNextTaskRequest, PutScheduleRequest, SendMessageRequest,
    SubmitTaskRequest, SubmitTasksRequest, SuspendTaskRequest, UpdateTaskRequest,
};
use corndogs_engine::traces::context;

/// The name of the metadata entry.
const KEY_HEADER: &str = "idempotency-key";
/// The maximum length of a key, in bytes.
const MAX_KEY_BYTES: usize = 128;
/// The length of the truncated digest that identifies a request.
const DIGEST_BYTES: usize = 16;

/// A request that can have an idempotency key.
pub trait IdempotentRequest: Message + Clone + 'static {}

impl<R: Message + Clone + 'static> IdempotentRequest for R {}

/// Reads a call's idempotency key. Returns `None` if the client sent none.
///
/// `method` is the call's name in the service definition. The digest covers only what the client sent, because the
/// uuids and timestamps that the server adds differ between retries.
///
/// # Errors
/// If the key is invalid, or there is more than one.
pub fn key_from_metadata(
    metadata: &MetadataMap,
    method: &str,
    request: &impl IdempotentRequest,
    window: Duration,
) -> CheckResult<Option<RequestKey>> {
    let mut given = metadata.get_all(KEY_HEADER).iter();
    let Some(key) = given.next() else {
        return Ok(None);
    };
    if given.next().is_some() {
        return invalid(KEY_HEADER, "must be given only once");
    }
    parse_key(key.as_bytes(), method, request, window).map(Some)
}

/// Scopes a key to its caller, so that different callers can use the same key.
pub fn scope_to_caller(key: RequestKey, caller: &Caller) -> RequestKey {
    RequestKey {
        caller: caller.name().unwrap_or_default().to_owned(),
        ..key
    }
}

/// The key of the claim that accompanies a call with this key. No client can send it, since it contains a tab.
pub fn key_of_next_claim(key: &RequestKey, claim: &GetNextTaskRequest) -> RequestKey {
    RequestKey {
        key: format!("{}\tclaim", key.key),
        request_digest: digest("GetNextTask", claim),
        caller: key.caller.clone(),
        ..*key
    }
}

/// Parses the text of an idempotency key for a request.
///
/// # Errors
/// If the key is invalid.
pub fn parse_key(
    key: &[u8],
    method: &str,
    request: &impl IdempotentRequest,
    window: Duration,
) -> CheckResult<RequestKey> {
    if key.is_empty() || key.len() > MAX_KEY_BYTES {
        let limit = format!("must be 1 to {MAX_KEY_BYTES} characters, got {}", key.len());
        return invalid(KEY_HEADER, limit);
    }
    if !key.iter().all(|byte| matches!(byte, 0x20..=0x7e)) {
        return invalid(KEY_HEADER, "must contain only printable ASCII characters");
    }
    Ok(RequestKey {
        key: String::from_utf8_lossy(key).into_owned(),
        request_digest: digest(method, request),
        window_ns: i64::try_from(window.as_nanos()).unwrap_or(i64::MAX),
        ..RequestKey::default()
    })
}

/// Computes a digest of a method and its request.
fn digest(method: &str, request: &impl IdempotentRequest) -> Bytes {
    let digest = Sha256::new()
        .chain_update(method)
        .chain_update([0])
        .chain_update(normalize(request).encode_to_vec())
        .finalize();
    Bytes::copy_from_slice(&digest[..DIGEST_BYTES])
}

/// Returns the request without the fields that may differ in a retry: the trace context, because the retry may come
/// from another span, and fields that another version may not know, because the retry may go to another node.
fn normalize<R: IdempotentRequest>(request: &R) -> R {
    let mut asked = request.clone();
    let any: &mut dyn Any = &mut asked;
    if let Some(submit) = any.downcast_mut::<SubmitTaskRequest>() {
        clear_volatile_fields([submit]);
    } else if let Some(batch) = any.downcast_mut::<SubmitTasksRequest>() {
        clear_volatile_fields(&mut batch.tasks);
    } else if let Some(fail) = any.downcast_mut::<FailTaskRequest>() {
        fail.error_details = None;
    } else if let Some(extend) = any.downcast_mut::<ExtendTaskRequest>() {
        extend.omit_payload = false;
    } else if let Some(update) = any.downcast_mut::<UpdateTaskRequest>() {
        // Stored digests of format 10 don't distinguish 0 from an omitted priority.
        update.priority.take_if(|priority| *priority == 0);
    } else if let Some(put) = any.downcast_mut::<PutScheduleRequest>() {
        (put.keep_pause, put.declared_by) = (false, String::new());
    } else if let Some(finish) = any.downcast_mut::<FinishAttemptRequest>() {
        clear_volatile_fields(&mut finish.tasks);
    } else if let Some(send) = any.downcast_mut::<SendMessageRequest>() {
        clear_volatile_fields(&mut send.submit);
    } else if let Some(suspend) = any.downcast_mut::<SuspendTaskRequest>() {
        clear_volatile_fields(suspend.waits.iter_mut().flat_map(|wait| &mut wait.child));
    } else if let Some(complete) = any.downcast_mut::<CompleteTaskRequest>() {
        let further = complete.further_tasks.iter_mut();
        clear_volatile_fields(further.chain(&mut complete.next_task));
    } else if let Some(batch) = any.downcast_mut::<CompleteTasksRequest>() {
        let tasks = batch.tasks.iter_mut();
        clear_volatile_fields(
            tasks.flat_map(|task| task.further_tasks.iter_mut().chain(&mut task.next_task)),
        );
    }
    asked
}

fn clear_volatile_fields<'a>(submits: impl IntoIterator<Item = &'a mut SubmitTaskRequest>) {
    for submit in submits {
        context::take(&mut submit.metadata).for_each(drop);
        (submit.queue_max_attempts, submit.queue_retry_backoff) = (None, None);
    }
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataValue;

    use super::*;
    use crate::proto::v1alpha1::{CancelTaskRequest, CompleteTaskRequest, SubmitTaskRequest};

    fn key_from_values(keys: &[&[u8]]) -> CheckResult<Option<RequestKey>> {
        let mut metadata = MetadataMap::new();
        for bytes in keys {
            let value = MetadataValue::try_from(*bytes).unwrap();
            metadata.append(KEY_HEADER, value);
        }
        let request = SubmitTaskRequest::default();
        key_from_metadata(&metadata, "SubmitTask", &request, Duration::from_secs(2))
    }

    #[test]
    fn keys_are_short_printable_and_given_once() {
        assert_eq!(key_from_values(&[]), Ok(None));
        for good in ["k", " ", "~", "a,b \"c\"", &"k".repeat(128)] {
            let key = key_from_values(&[good.as_bytes()]).unwrap().unwrap();
            assert_eq!((key.key.as_str(), key.window_ns), (good, 2_000_000_000));
            assert!(!key.skips_empty);
        }
        let long = "k".repeat(129);
        let bad: [&[&[u8]]; 5] = [
            &[b""],
            &[long.as_bytes()],
            &["\u{fc}".as_bytes()],
            &[b"a\tb"],
            &[b"k", b"k"],
        ];
        for keys in bad {
            let error = key_from_values(keys).unwrap_err().to_string();
            assert!(error.starts_with("idempotency-key: "), "{error}");
            assert!(error.len() < 80, "{error}");
        }
    }

    #[test]
    fn a_retry_from_another_span_is_the_same_request() {
        let submit = |pairs: &[(&str, &str)]| SubmitTaskRequest {
            metadata: pairs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
            ..Default::default()
        };
        let plain = submit(&[("a", "b")]);
        let traced = submit(&[("a", "b"), ("traceparent", "x"), ("tracestate", "y")]);
        let other = submit(&[("traceparent", "x")]);
        let next = |next: &SubmitTaskRequest| CompleteTaskRequest {
            next_task: Some(next.clone()),
            further_tasks: vec![next.clone()],
            ..Default::default()
        };
        let tasks = |tasks: &[&SubmitTaskRequest]| SubmitTasksRequest {
            tasks: tasks.iter().copied().cloned().collect(),
        };
        let digests = |submit| {
            let batch = CompleteTasksRequest {
                tasks: vec![next(submit)],
            };
            [
                digest("SubmitTask", submit),
                digest("SubmitTasks", &tasks(&[&plain, submit])),
                digest("CompleteTask", &next(submit)),
                digest("CompleteTasks", &batch),
            ]
        };
        assert_eq!(digests(&plain), digests(&traced));
        for (one, another) in digests(&plain).iter().zip(digests(&other)) {
            assert_ne!(*one, another);
        }
    }

    #[test]
    fn a_schedule_is_the_same_request_for_a_node_without_keep_pause() {
        let [sent, decoded] = [true, false].map(|keep_pause| PutScheduleRequest {
            keep_pause,
            ..Default::default()
        });
        assert_eq!(
            digest("PutSchedule", &sent),
            digest("PutSchedule", &decoded)
        );
    }

    #[test]
    fn a_heartbeat_is_the_same_request_for_a_node_without_omit_payload() {
        let [sent, decoded] = [true, false].map(|omit_payload| ExtendTaskRequest {
            omit_payload,
            ..Default::default()
        });
        assert_eq!(digest("ExtendTask", &sent), digest("ExtendTask", &decoded));
    }

    #[test]
    fn update_to_priority_zero_has_the_digest_of_format_10() {
        let [zero, omitted, one] = [Some(0), None, Some(1)].map(|priority| {
            let update = UpdateTaskRequest {
                priority,
                ..Default::default()
            };
            digest("UpdateTask", &update)
        });
        assert!(zero == omitted && zero != one);
    }

    #[test]
    fn the_digest_is_over_the_call_and_all_of_the_request() {
        // The first 16 bytes of `printf 'SubmitTask\0' | sha256sum`.
        let hex =
            |bytes: Bytes| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
        let empty = SubmitTaskRequest::default();
        assert_eq!(
            hex(digest("SubmitTask", &empty)),
            "b80f9d42c769d0abe00bf0322cf89e76"
        );
        let other = SubmitTaskRequest {
            priority: 1,
            ..empty.clone()
        };
        assert_ne!(digest("SubmitTask", &empty), digest("SubmitTask", &other));
        // Two different calls whose requests have the same encoding.
        let uuid = || "u".to_owned();
        let cancel = CancelTaskRequest {
            uuid: uuid(),
            ..Default::default()
        };
        let complete = CompleteTaskRequest {
            uuid: uuid(),
            ..Default::default()
        };
        assert_eq!(cancel.encode_to_vec(), complete.encode_to_vec());
        assert_ne!(
            digest("CancelTask", &cancel),
            digest("CompleteTask", &complete)
        );
    }
}
