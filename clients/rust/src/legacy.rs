//! Fallbacks for servers that lack a capability. No other module matches messages, probes or computes retry delays.

use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::timeout;
use tonic::Code;

use crate::failure::NO_RETRY;
use crate::proto::work_act::Act;
use crate::proto::{FailTaskRequest, GetStepsRequest, ReleaseCause, ReleaseTaskRequest};
use crate::retry::NodeClient;
use crate::{Client, Error, Failure, Task, Update};

const MAX_DEFAULT_DELAY_S: i64 = 300;
/// A task with invalid arguments reaches this attempt after about a day.
const MAX_INVALID_ATTEMPTS: i64 = 1500;
/// How long a probe may delay a task's start.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Derives a reason from a rejection's message.
pub fn reason(code: Code, message: &str) -> &'static str {
    let has = |text| message.contains(text);
    match code {
        Code::FailedPrecondition if has("lease is no longer valid") => "lease_lost",
        Code::FailedPrecondition if has("cluster version") => "cluster_version",
        Code::FailedPrecondition => "failed_precondition",
        Code::ResourceExhausted if has("is full: max_waiting_per_group") => "group_full",
        Code::ResourceExhausted if has("is full: max_waiting") => "queue_full",
        Code::ResourceExhausted => "resource_exhausted",
        Code::AlreadyExists if has("is not the one with unique_key") => "unique_key_taken",
        Code::AlreadyExists => "uuid_taken",
        Code::OutOfRange => "message_too_large",
        Code::InvalidArgument => "invalid_argument",
        Code::NotFound => "not_found",
        Code::Unauthenticated => "unauthenticated",
        Code::PermissionDenied => "permission_denied",
        Code::Unimplemented => "unimplemented",
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::Cancelled => "cancelled",
        Code::Internal => "internal",
        _ => "unknown",
    }
}

/// The capability without which an operation must be [emulated](emulate).
pub const fn required_capability(act: &Act) -> Option<&'static str> {
    match act {
        Act::Fail(_) => Some("retry_fallback"),
        Act::Release(_) => Some("release"),
        _ => None,
    }
}

/// Whether the node that rejected a request is too old for it.
pub fn is_unsupported(error: &Error) -> bool {
    matches!(error, Error::Refused(status) if status.code() == Code::Unimplemented)
        || error.reason() == Some("cluster_version")
}

/// Fails or releases a task with unary calls, because only their responses have its resulting state.
pub async fn emulate(client: &Client, task: &Task, act: Act) -> Result<Task, Error> {
    let failure = match act {
        Act::Fail(failure) => Some(apply_fallbacks(task, failure)),
        Act::Release(release) => release_as_failure(task, release),
        _ => unreachable!("other operations require no capability"),
    };
    let Some(mut failure) = failure else {
        // The claim swapped the two states.
        let back = Update::to(&task.auto_target_state).auto_target_state(&task.state);
        return client.update(task, back).await;
    };

    match client.send_failure(failure.clone()).await {
        Err(error @ Error::Invalid(_)) if error.is_permanent() => {
            tracing::warn!(uuid = %task.uuid, %error, "the server rejected the attempt's usage or limit pauses");
            (failure.used, failure.pause_limits) = Default::default();
            client.send_failure(failure).await
        }
        response => response,
    }
}

fn apply_fallbacks(task: &Task, mut failure: FailTaskRequest) -> FailTaskRequest {
    let backoff = failure.fallback_backoff.take();
    let max_attempts = std::mem::take(&mut failure.fallback_max_attempts);
    let has_policy = task.max_attempts > 0 || task.retry_backoff.is_some();
    let is_last = !has_policy && (1..=task.failed_attempts + 1).contains(&max_attempts);

    if is_last && !failure.not_tried {
        failure.retry_after = NO_RETRY;
        // A pause lasts as long as the delay, and a dead task has none.
        failure.pause_limits.clear();
    } else if let (Some(backoff), None) = (backoff, task.retry_backoff) {
        failure.retry_after = match backoff.initial {
            0 => MAX_DEFAULT_DELAY_S.min(1 << task.failed_attempts.clamp(0, 30)),
            constant => constant,
        };
    }
    failure
}

/// Returns `None` if an update suffices. An update causes no delay, but can't report a message or costs.
fn release_as_failure(task: &Task, release: ReleaseTaskRequest) -> Option<FailTaskRequest> {
    let (message, retry_after) = match release.cause() {
        ReleaseCause::Unfinished if task.costs.is_empty() && release.used.is_empty() => {
            return None;
        }
        ReleaseCause::Unfinished => ("released unfinished".to_owned(), 1),
        ReleaseCause::UnknownFunction => (release.message, 1),
        _ if task.attempt >= MAX_INVALID_ATTEMPTS => (release.message, NO_RETRY),
        _ => (release.message, (task.attempt - 10).clamp(1, 60)),
    };

    let mut failure = Failure::because(message).into_request(task);
    (failure.retry_after, failure.not_tried) = (retry_after, retry_after != NO_RETRY);
    if release.has_begun {
        failure.used = task.costs.clone().into_iter().chain(release.used).collect();
    }
    Some(failure)
}

/// Finds out whether a server has durable steps. If so, it also counts failures, and never drops further tasks.
#[derive(Default)]
pub struct Probe(OnceCell<bool>);

impl Probe {
    pub async fn has_steps(&self, client: &Client, task: &Task) -> Result<bool, Error> {
        let request = GetStepsRequest {
            uuid: task.uuid.to_string(),
            page_size: 1,
            ..Default::default()
        };
        let probe = || async {
            match client.read(request, NodeClient::get_steps).await {
                Err(error) if !error.is_permanent() && !error.is_lost() => Err(error),
                response => Ok(!response.is_err_and(|error| is_unsupported(&error))),
            }
        };
        self.0.get_or_try_init(probe).await.copied()
    }

    /// Whether a task may have failed although its `failed_attempts` is 0.
    pub async fn may_have_failed(&self, client: &Client, task: &Task) -> bool {
        task.attempt > 1
            && !matches!(
                timeout(PROBE_TIMEOUT, self.has_steps(client, task)).await,
                Ok(Ok(true))
            )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto;

    #[test]
    fn fallbacks_apply_only_to_tasks_without_their_own_policy() {
        for (has_policy, failed_attempts, initial, fallback_max_attempts, expected) in [
            (false, 0, Some(0), 0, 1),
            (false, 3, Some(0), 5, 8),
            (false, 99, Some(0), 0, 300),
            (false, 3, Some(7), 0, 7),
            (false, 3, None, 0, 0),
            (false, 3, Some(0), 4, NO_RETRY),
            (true, 3, Some(7), 4, 0),
        ] {
            let task = Task::try_from(proto::Task {
                uuid: uuid::Uuid::nil().to_string(),
                failed_attempts,
                max_attempts: if has_policy { 25 } else { 0 },
                retry_backoff: has_policy.then(Default::default),
                ..Default::default()
            });
            let failure = FailTaskRequest {
                fallback_backoff: initial.map(|initial| proto::RetryBackoff {
                    initial,
                    ..Default::default()
                }),
                fallback_max_attempts,
                ..Default::default()
            };
            let expected = FailTaskRequest {
                retry_after: expected,
                ..Default::default()
            };
            assert_eq!(apply_fallbacks(&task.unwrap(), failure), expected);
        }
    }
}
