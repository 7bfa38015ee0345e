//! Options for completing a task.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::proto::CompleteTaskRequest;
use crate::task_requests::complete_request;
use crate::{Error, Submit, Task};

/// What happens besides the completion of a task: nothing by default.
#[derive(Debug, Clone, Default)]
#[must_use = "pass it to `Client::complete_with`, or return it as `Outcome::Complete`"]
pub struct Completion {
    pub(crate) next: Option<Submit>,
    pub(crate) result: Option<Bytes>,
    result_missing: String,
    pub(crate) is_dead_if_rejected: bool,
    used: BTreeMap<String, i64>,
}

impl Completion {
    /// Submits the next task atomically with the completion.
    pub fn next(mut self, next: Submit) -> Self {
        self.next = Some(next);
        self
    }

    /// Lets a worker make the task dead whenever the server rejects the next task. By default, a dependency that doesn't
    /// exist only fails the attempt, because the handler may submit it when it runs again.
    pub fn dead_if_rejected(mut self) -> Self {
        self.is_dead_if_rejected = true;
        self
    }

    /// Sets a result of at most 64 KiB, which other clients can wait for.
    pub fn result(mut self, result: impl Into<Bytes>) -> Self {
        self.result = Some(result.into());
        self
    }

    /// Explains why the task has no result. Clients that wait for one receive this as [`Error::ResultMissing`].
    pub fn result_missing(mut self, why: impl Into<String>) -> Self {
        (self.result, self.result_missing) = (None, why.into());
        self
    }

    /// Reports the task's actual cost in a unit that limits count, such as `tokens`. For units that are not reported,
    /// the cost declared with [`Submit::cost`] applies.
    pub fn used(mut self, unit: impl Into<String>, amount: i64) -> Self {
        self.used.insert(unit.into(), amount);
        self
    }

    /// Builds the request, with the task's current state and attempt as preconditions.
    pub(crate) fn into_request(self, held: &Task) -> Result<CompleteTaskRequest, Error> {
        let next = self.next.map(Submit::into_request).transpose()?;
        let mut request = complete_request(held, next, self.result);
        request.used = self.used;
        if held.keep_result && request.result.is_none() && request.result_missing.is_empty() {
            request.result_missing = self.result_missing;
        }
        Ok(request)
    }
}
