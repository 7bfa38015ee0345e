//! What the worker does about an outcome that the server has rejected.

use std::collections::BTreeMap;

use tonic::Code;

use super::handler::{failure, log, permanent_failure};
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{FailTaskRequest, Task, WorkAnswer};

/// Whether the same node may accept a rejected operation later.
pub fn is_postponed(answer: &WorkAnswer) -> bool {
    match answer.reason.as_str() {
        "disk_full" => true,
        "message_too_large" => false,
        _ => Code::from(answer.code) == Code::ResourceExhausted,
    }
}

/// Whether an earlier try of the same operation would explain the rejection.
pub fn is_superseded(answer: &WorkAnswer) -> bool {
    match answer.reason.as_str() {
        "idempotency_key_reused" => true,
        "dependency_not_found" => false,
        _ => matches!(
            Code::from(answer.code),
            Code::NotFound | Code::FailedPrecondition
        ),
    }
}

/// Whether the server would reject the same next task after every attempt.
fn rejects_next_task(answer: &WorkAnswer) -> bool {
    match Code::from(answer.code) {
        Code::AlreadyExists | Code::PermissionDenied => true,
        Code::NotFound => answer.reason == "dependency_not_found",
        Code::FailedPrecondition => {
            !matches!(answer.reason.as_str(), "" | "lease_lost" | "task_mismatch")
        }
        _ => false,
    }
}

/// Removes the likely cause from an outcome that was rejected as invalid or too large, because the work has been done.
pub fn amend(mut act: Act, task: &Task, answer: &WorkAnswer, error: &str) -> Option<Act> {
    let is_too_large = answer.reason == "message_too_large";
    let is_invalid = is_too_large || Code::from(answer.code) == Code::InvalidArgument;
    let blames_usage = answer.message.starts_with("used");
    let give_up = |outcome: &str, used: &mut BTreeMap<String, i64>| {
        let message = format!("the server rejected the {outcome}: {error}");
        Some(Act::Fail(FailTaskRequest {
            used: std::mem::take(used),
            ..permanent_failure(task, &message)
        }))
    };
    match &mut act {
        Act::Complete(complete) if complete.next_task.is_some() && rejects_next_task(answer) => {
            return give_up("completion", &mut complete.used);
        }
        _ if !is_invalid => return None,
        Act::Complete(complete) if is_too_large && complete.result.is_some() => {
            let bytes = complete.result.take()?.len();
            complete.result_missing =
                format!("the server's --max-message is too small for a result of {bytes} bytes");
            return Some(act);
        }
        Act::Complete(complete)
            if !complete.used.is_empty() && (blames_usage || complete.next_task.is_none()) =>
        {
            complete.used.clear();
        }
        Act::Complete(complete) => return give_up("completion", &mut complete.used),
        Act::Update(update) if !update.used.is_empty() && blames_usage => update.used.clear(),
        Act::Update(update) => return give_up("move", &mut update.used),
        Act::Release(release) if !release.used.is_empty() => release.used.clear(),
        Act::Fail(fail) if !fail.used.is_empty() => fail.used.clear(),
        Act::Fail(fail) if !fail.pause_limits.is_empty() => {
            log(task, &format!("not pausing any limit: {error}"));
            fail.pause_limits.clear();
            return Some(act);
        }
        Act::Fail(fail) if fail.retry_after != 0 => *fail = failure(task, fail.message.clone()),
        _ => return None,
    }
    log(task, &format!("ignoring the program's report: {error}"));
    Some(act)
}
