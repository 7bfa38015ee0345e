//! The fallback for servers that don't announce a capability.

use std::collections::BTreeMap;

use super::handler::failure;
use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{FailTaskRequest, Task, UpdateTaskRequest};

const MAX_BACKOFF_S: i64 = 300;

/// Whether the operation must wait until the capabilities are known. A move needn't, because older servers ignore the
/// fields that they lack.
pub fn needs_capabilities(act: &Act) -> bool {
    matches!(act, Act::Fail(_) | Act::Release(_))
}

/// Returns the closest operation that a server with these capabilities supports.
pub fn translate(act: Act, task: &Task, capabilities: &[String]) -> Act {
    let lacks = |name: &str| !capabilities.iter().any(|other| other == name);
    match act {
        Act::Fail(mut fail) if lacks("retry_fallback") => {
            fail.fallback_backoff = None;
            if fail.retry_after == 0 && task.retry_backoff.is_none() {
                fail.retry_after = MAX_BACKOFF_S.min(1 << task.failed_attempts.clamp(0, 16));
            }
            Act::Fail(fail)
        }
        Act::Release(release) if lacks("release") => {
            if task.costs.is_empty() && release.used.is_empty() {
                return Act::Update(UpdateTaskRequest {
                    // A claim has swapped the two states.
                    new_state: task.auto_target_state.clone(),
                    auto_target_state: task.current_state.clone(),
                    priority: Some(task.priority),
                    ..TaskRef::from(task).into()
                });
            }
            // An update can't report usage.
            let costs = task.costs.clone().into_iter().filter(|_| release.has_begun);
            Act::Fail(FailTaskRequest {
                used: costs.chain(release.used).collect(),
                retry_after: 1,
                not_tried: true,
                ..failure(task, "the worker released the task".into())
            })
        }
        Act::Update(update) if lacks("stages") => Act::Update(UpdateTaskRequest {
            clear_steps: false,
            used: BTreeMap::new(),
            handler: None,
            ..update
        }),
        act => act,
    }
}

/// A rejection's reason, derived from its message if the server sent none.
pub fn reason<'a>(reason: &'a str, message: &str) -> &'a str {
    match reason {
        "" if message.contains("the request: at most") => "message_too_large",
        reason => reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_is_computed_from_failed_attempts_and_only_for_an_older_server() {
        let delay = |failed_attempts, capabilities: &[String]| {
            let task = Task {
                attempt: 100,
                failed_attempts,
                ..Task::default()
            };
            match translate(
                Act::Fail(failure(&task, String::new())),
                &task,
                capabilities,
            ) {
                Act::Fail(fail) => fail.retry_after,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            [0, 1, 2, 99].map(|failed| delay(failed, &[])),
            [1, 2, 4, 300]
        );
        assert_eq!(delay(2, &["retry_fallback".into()]), 0);
    }
}
