//! Propagates a task's trace and run to the tasks that its handler submits.

use std::collections::BTreeMap;

use crate::proto::SubmitTaskRequest;
use crate::{Task, Uuid};

/// The keys of the W3C trace context in a task's metadata.
const TRACE_KEYS: [&str; 2] = ["traceparent", "tracestate"];

/// The context that a handler's submits inherit from its task.
struct TaskContext {
    uuid: Uuid,
    trace: BTreeMap<String, String>,
    run: String,
}

tokio::task_local! {
    static CURRENT: TaskContext;
}

/// Runs `work` in a task's context. Tasks that it submits inherit the task's trace and run, unless they specify their
/// own.
pub async fn scope<T>(task: &Task, work: impl Future<Output = T>) -> T {
    let ours = task.metadata.iter();
    let ours = ours.filter(|(key, _)| TRACE_KEYS.contains(&key.as_str()));
    let ours = ours.map(|(key, value)| (key.clone(), value.clone()));
    let current = TaskContext {
        uuid: task.uuid,
        trace: ours.collect(),
        run: task.run.clone(),
    };
    CURRENT.scope(current, work).await
}

/// Whether the caller is the handler of this task.
pub fn is_current(uuid: Uuid) -> bool {
    CURRENT.try_with(|ours| ours.uuid == uuid).unwrap_or(false)
}

/// Adds the current trace and run to a submit.
pub fn propagate(submit: &mut SubmitTaskRequest) {
    // Outside a handler, there is no context.
    let _ = CURRENT.try_with(|ours| {
        if !submit.metadata.contains_key(TRACE_KEYS[0]) {
            submit.metadata.extend(ours.trace.clone());
        }
        if submit.run.is_empty() {
            submit.run.clone_from(&ours.run);
        }
    });
}
