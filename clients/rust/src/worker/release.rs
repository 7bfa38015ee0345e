//! Releases unfinished tasks. No other module does this.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Client, Error, Failure, Task, Update};

/// The delay before another worker can claim a task that this worker can't process.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

/// Why a task is released.
#[derive(Debug)]
pub enum ReleaseReason {
    /// The handler failed, or requested a retry.
    Failed {
        failure: Failure,
        /// The delay that the handler requested.
        after: Option<Duration>,
        /// The delay to use if the handler requested none and the task has no backoff of its own.
        default: Duration,
    },
    /// The handler could not start, for this reason.
    NotTried(String),
    /// The handler reported a permanent failure.
    Dead,
    /// The handler specified the failure itself.
    As(Failure),
    /// The worker is shutting down, possibly before the handler started.
    Stopped { has_begun: bool },
}

/// The state that a released task moved to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseOutcome {
    /// The state that it was claimed from.
    Back,
    /// The state `dead`.
    Dead,
}

/// Releases a held task and reports the costs in `used`. The task keeps its payload and priority.
///
/// # Errors
/// As [`Client::fail`] and [`Client::update`].
pub async fn release_task(
    client: &Client,
    task: &Task,
    why: ReleaseReason,
    used: BTreeMap<String, i64>,
) -> Result<ReleaseOutcome, Error> {
    let fail = async |mut failure: Failure| {
        let said = std::mem::take(&mut failure.used);
        failure.used = used.clone().into_iter().chain(said).collect();
        match client.fail(task, failure.clone()).await {
            // The handler specified an invalid unit or limit. Its failure must still be recorded.
            Err(Error::Invalid(why)) => {
                tracing::warn!(uuid = %task.uuid, why, "the server rejected the attempt's usage or limit pauses");
                (failure.used, failure.pause_limits) = Default::default();
                client.fail(task, failure).await
            }
            response => response,
        }
    };
    let given = match why {
        // Only a failure can report costs to limits. The cost is zero if the handler has not started.
        ReleaseReason::Stopped { has_begun } if !task.costs.is_empty() || !used.is_empty() => {
            let mut failure = Failure::because("released unfinished").not_tried();
            if has_begun {
                failure.used = task.costs.clone().into_iter().chain(used).collect();
            }
            client
                .fail(task, failure.retry_after(RELEASE_DELAY))
                .await?
        }
        ReleaseReason::Stopped { .. } => {
            // The claim swapped the two states.
            let back = Update::to(&task.auto_target_state).auto_target_state(&task.state);
            client.update(task, back).await?
        }
        ReleaseReason::NotTried(message) => {
            let failure = Failure::because(message).not_tried();
            fail(failure.retry_after(RELEASE_DELAY)).await?
        }
        ReleaseReason::As(failure) => fail(failure).await?,
        ReleaseReason::Dead => {
            fail(Failure::because("the handler marked the task as dead").dead()).await?
        }
        ReleaseReason::Failed {
            failure,
            after,
            default,
        } => {
            let failure = match retry_delay(task, after, default) {
                None => failure,
                Some(wait) => failure.retry_after(wait),
            };
            fail(failure).await?
        }
    };
    // The server also moves a task to `dead` if it has used up its attempts.
    Ok(match given.state == task.auto_target_state {
        true => ReleaseOutcome::Back,
        false => ReleaseOutcome::Dead,
    })
}

/// Returns the delay to request. `None` means the task's own backoff, or no delay if it has none.
fn retry_delay(task: &Task, after: Option<Duration>, default: Duration) -> Option<Duration> {
    match (after, task.retry_backoff) {
        (None, Some(_)) => None,
        (Some(after), Some(_)) => Some(after),
        (after, None) => Some(after.unwrap_or(default)).filter(|wait| !wait.is_zero()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto;

    #[test]
    fn a_wait_is_the_handlers_or_the_tasks_or_the_workers() {
        let (zero, one, two) = (
            Duration::ZERO,
            Duration::from_secs(1),
            Duration::from_secs(2),
        );
        for (has_backoff, after, default, expected) in [
            (false, None, two, Some(two)),
            (false, None, zero, None),
            (false, Some(one), two, Some(one)),
            (false, Some(zero), two, None),
            (true, None, two, None),
            (true, Some(one), two, Some(one)),
            // The smallest value that overrides a backoff; it is rounded up to one second.
            (true, Some(zero), two, Some(zero)),
        ] {
            let task = proto::Task {
                uuid: uuid::Uuid::nil().to_string(),
                retry_backoff: has_backoff.then(proto::RetryBackoff::default),
                ..Default::default()
            };
            let task = Task::try_from(task).unwrap();
            assert_eq!(
                retry_delay(&task, after, default),
                expected,
                "{has_backoff} {after:?} {default:?}"
            );
        }
    }
}
