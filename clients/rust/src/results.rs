//! The outcomes of a single task, of a join's parts, and of a run.

use std::time::{Duration, Instant};

use bytes::Bytes;
use uuid::Uuid;

use crate::proto::{
    CancelRunRequest, GetPartsRequest, GetRunRequest, GetTaskRequest, GetTaskResponse,
};
use crate::retry::{CallPolicy, NodeClient};
use crate::{Client, Error, Part, Run, Submit, Task, proto, shared_keys};

/// The maximum number of tasks that one call submits or returns.
pub const MAX_BATCH_TASKS: usize = 1000;

/// How long the server waits for a task to finish in one call.
pub const MAX_WAIT: Duration = Duration::from_secs(30);

impl Client {
    /// Waits up to `within` for a task to finish, and returns its result. The task must have been submitted with
    /// [`Submit::keep_result`], by this or any other process.
    ///
    /// # Errors
    /// [`Error::TaskFailed`] if the task is dead, was canceled or no longer exists; [`Error::ResultMissing`] if its
    /// result was too large; [`Error::NotOver`] if it does not finish in time; the errors of any [`Client`] call.
    pub async fn result(&self, uuid: Uuid, within: Duration) -> Result<Option<Bytes>, Error> {
        let begun = Instant::now();
        loop {
            let left = within.saturating_sub(begun.elapsed());
            let wait = left.min(MAX_WAIT);
            let request = GetTaskRequest {
                uuid: uuid.to_string(),
                wait_ms: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
                ..Default::default()
            };
            let call = CallPolicy::read().with_wait(wait);
            let answer = self
                .nodes
                .call(&call, request, NodeClient::get_task)
                .await?
                .message;
            match final_result(answer) {
                Some(result) => return result,
                None if left.is_zero() => return Err(Error::NotOver(within)),
                None => {}
            }
        }
    }

    /// Like [`Self::result`], for the task that a submit has returned. Prefer it if the submit has a unique key.
    ///
    /// # Errors
    /// [`Error::ResultMissing`] if that key belongs to a task with another `function` label, unless either
    /// [shares it](Submit::shares_key). Otherwise as [`Self::result`].
    pub async fn result_of(&self, task: &Task, within: Duration) -> Result<Option<Bytes>, Error> {
        shared_keys::check_result(task)?;
        self.result(task.uuid, within).await
    }

    /// Fan-out/fan-in: submits `parts`, and a join `then` that becomes claimable once all of them have completed.
    /// Returns the join, whose worker can fetch the results with [`parts`](Self::parts).
    ///
    /// Up to 999 parts are submitted atomically, together with the join. With more parts, this call logs a warning and
    /// acts as [`Self::gather_in_batches`]. If another task has the join's unique key, that task is returned as
    /// [existing](Task::existing), and doesn't wait for these parts.
    ///
    /// # Errors
    /// As [`Submit::send`], for any of the tasks.
    pub async fn gather(
        &self,
        parts: impl IntoIterator<Item = Submit>,
        then: Submit,
    ) -> Result<Task, Error> {
        let parts = Vec::from_iter(parts);
        if parts.len() >= MAX_BATCH_TASKS {
            let warning = "gather is not atomic with more than 999 parts; use gather_in_batches to accept that, or gather_atomically to reject it";
            self.nodes.warn_once(&[warning.into()]);
        }
        self.gather_in_batches(parts, then).await
    }

    /// Like [`Self::gather`], but never submits only some of the tasks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there are more than 999 parts. Otherwise as [`Self::gather`].
    pub async fn gather_atomically(
        &self,
        parts: impl IntoIterator<Item = Submit>,
        then: Submit,
    ) -> Result<Task, Error> {
        let parts = Vec::from_iter(parts);
        if parts.len() >= MAX_BATCH_TASKS {
            let why = format!(
                "an atomic gather has at most 999 parts, got {}",
                parts.len()
            );
            return Err(Error::Invalid(why));
        }
        self.gather_in_batches(parts, then).await
    }

    /// Like [`Self::gather`], without the warning. With more than 999 parts, a failed call may already have submitted
    /// some of them, so assign your own uuids to the parts and repeat the call.
    ///
    /// # Errors
    /// As [`Self::gather`].
    pub async fn gather_in_batches(
        &self,
        parts: impl IntoIterator<Item = Submit>,
        then: Submit,
    ) -> Result<Task, Error> {
        if !then.is_unique() {
            return self.submit_join(parts, then).await;
        }
        let (then, uuid) = then.with_uuid();
        let mut join = self.submit_join(parts, then).await?;
        join.existing = join.uuid != uuid;
        if join.existing {
            tracing::warn!(uuid = %join.uuid, "another task has the join's unique key; it will not wait for these parts");
        }
        Ok(join)
    }

    async fn submit_join(
        &self,
        parts: impl IntoIterator<Item = Submit>,
        then: Submit,
    ) -> Result<Task, Error> {
        let (mut parts, uuids): (Vec<_>, Vec<_>) = parts.into_iter().map(Submit::into_part).unzip();
        if parts.len() < MAX_BATCH_TASKS {
            parts.push(then.after(uuids));
            return self.submit_many(parts).await?.pop().ok_or(Error::NotFound);
        }
        let parts = self.submit_in_batches(parts).await?;
        let join = then.after(parts.iter().map(|part| part.uuid));
        self.send_submit(join.into_request()?).await
    }

    /// Returns the outcomes of the tasks that a live join waits for, or has waited for, in the order in which they were
    /// specified.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn parts(&self, join: Uuid) -> Result<Vec<Part>, Error> {
        let (mut parts, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = GetPartsRequest {
                uuid: join.to_string(),
                page_size: MAX_BATCH_TASKS as i32,
                page_token,
                ..Default::default()
            };
            let answer = self.read(request, NodeClient::get_parts).await?;
            parts.extend(answer.parts.into_iter().map(Part::from));
            page_token = answer.next_page_token;
            if page_token.is_empty() {
                return Ok(parts);
            }
        }
    }

    /// Waits up to `within` for a run to finish, and returns its progress. Returns `None` if there is no such run.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn run(&self, run: &str, within: Duration) -> Result<Option<Run>, Error> {
        let begun = Instant::now();
        loop {
            let left = within.saturating_sub(begun.elapsed());
            let wait = left.min(MAX_WAIT);
            let request = GetRunRequest {
                run: run.to_owned(),
                wait_ms: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
                ..Default::default()
            };
            let call = CallPolicy::read().with_wait(wait);
            let answer = self
                .nodes
                .call(&call, request, NodeClient::get_run)
                .await?
                .message;
            if answer.is_over || !answer.is_known || left.is_zero() {
                return Ok(answer.is_known.then(|| answer.into()));
            }
        }
    }

    /// Cancels the tasks of a run, including tasks submitted to it later. Returns whether the run exists.
    ///
    /// If the server has an access file, only tasks in queues for which this client has a role are canceled. A warning
    /// is logged if other tasks remain.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn cancel_run(&self, run: &str) -> Result<bool, Error> {
        self.send_cancel_run(run, false).await
    }

    /// Lifts [`Client::cancel_run`] for tasks that are submitted from now on. Returns whether the run exists.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn undo_cancel_run(&self, run: &str) -> Result<bool, Error> {
        self.send_cancel_run(run, true).await
    }

    async fn send_cancel_run(&self, run: &str, undo: bool) -> Result<bool, Error> {
        let request = CancelRunRequest {
            run: run.to_owned(),
            undo,
            ..Default::default()
        };
        let answer = self.write(request, NodeClient::cancel_run).await?;
        if answer.others_left {
            tracing::warn!(
                run,
                "the run has tasks in queues where this client is not authorized to cancel; they were not canceled"
            );
        }
        Ok(answer.is_known)
    }
}

/// Returns a task's outcome, or `None` if it has not finished.
fn final_result(answer: GetTaskResponse) -> Option<Result<Option<Bytes>, Error>> {
    let Some(task) = answer.task else {
        let (state, message) = (
            "gone".into(),
            "the uuid is unknown, or the task is no longer retained".into(),
        );
        return Some(Err(Error::TaskFailed { state, message }));
    };
    Some(match task.current_state.as_str() {
        "completed" if answer.is_archived && !answer.result_missing.is_empty() => {
            Err(Error::ResultMissing(answer.result_missing))
        }
        "completed" if answer.is_archived => Ok(answer.result),
        "dead" if !answer.is_in_flight => Err(task_failed_error(task)),
        _ if answer.is_archived => Err(task_failed_error(task)),
        _ => return None,
    })
}

fn task_failed_error(task: proto::Task) -> Error {
    Error::TaskFailed {
        state: task.current_state,
        message: task.last_error,
    }
}
