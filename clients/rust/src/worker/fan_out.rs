//! Fan-out: completes a task, and atomically submits many next tasks and a join that waits for them.

use prost::Message;

use super::held_task::HeldTask;
use super::stream::MAX_REQUEST_BYTES;
use super::summary::TaskEnd;
use crate::proto::{CompleteTaskRequest, SubmitTaskRequest};
use crate::task_requests::complete_request;
use crate::{Error, Submit};

/// The maximum number of tasks that one completion submits.
const MAX_TASKS: usize = 1000;

impl HeldTask {
    /// Completes the task and submits all parts and the join `then`, as soon as their queues have capacity for all of
    /// them.
    ///
    /// # Errors
    /// As [`Self::complete_with_backpressure`]; also if there are too many tasks, or the server would drop some of
    /// them.
    pub(super) async fn fan_out(
        &self,
        parts: Vec<Submit>,
        then: Option<Submit>,
    ) -> Result<TaskEnd, Error> {
        let (mut further, last) = match then {
            Some(then) => {
                let (parts, uuids): (Vec<_>, Vec<_>) =
                    parts.into_iter().map(Submit::into_part).unzip();
                (parts, Some(then.after(uuids)))
            }
            None => (parts, None),
        };
        let Some(last) = last.or_else(|| further.pop()) else {
            return self.complete(None, None).await.map(|()| TaskEnd::Completed);
        };
        if further.len() >= MAX_TASKS {
            let got = further.len() + 1;
            let why = format!("at most {MAX_TASKS} next tasks are allowed, got {got}");
            return Err(Error::Invalid(why));
        }
        let further = further.into_iter().map(Submit::into_request);
        self.complete_with_backpressure(last, &further.collect::<Result<Vec<_>, _>>()?)
            .await
    }

    /// Completes the task, submits `further` tasks, and then the next one.
    pub(super) async fn complete_with_tasks(
        &self,
        next: Submit,
        further: &[SubmitTaskRequest],
    ) -> Result<(), Error> {
        if further.is_empty() {
            return self.complete(Some(next), None).await;
        }
        // Older servers don't support such completions, and some would silently drop the tasks.
        if !self
            .open_stream()
            .is_some_and(|link| link.supports_further_tasks())
        {
            let why = "submitting several tasks on completion is not supported: this server, or another node of its cluster, is too old";
            return Err(Error::Invalid(why.to_owned()));
        }
        let request = CompleteTaskRequest {
            further_tasks: further.to_vec(),
            used: self.job.used.totals(),
            ..complete_request(&self.task, Some(next.into_request()?), None)
        };
        let bytes = request.encoded_len();
        if bytes > MAX_REQUEST_BYTES {
            let why =
                format!("the next tasks must total at most {MAX_REQUEST_BYTES} bytes, got {bytes}");
            return Err(Error::Invalid(why));
        }
        self.send_completion(request).await
    }
}
