//! Completes a task together with many next tasks, and one that waits for them.

use prost::Message;

use super::held::HeldTask;
use super::summary::TaskEnd;
use crate::held::completion;
use crate::proto::{CompleteTaskRequest, SubmitTaskRequest};
use crate::{Error, Submit};

/// The most tasks that one completion submits.
const MOST_TASKS: usize = 1000;
/// The longest request: a longer one could end the worker's stream.
const MOST_BYTES: usize = 4 << 20;

impl HeldTask {
    /// Completes the task and submits all parts and what comes then, as soon as there is room for all.
    ///
    /// # Errors
    /// As [`Self::hand_over`]; also if they are too many, or the server would drop some.
    pub(super) async fn fan_out(
        &self,
        parts: Vec<Submit>,
        then: Option<Submit>,
    ) -> Result<TaskEnd, Error> {
        let (mut further, last) = match then {
            Some(then) => {
                let (parts, uuids): (Vec<_>, Vec<_>) = parts.into_iter().map(Submit::part).unzip();
                (parts, Some(then.after(uuids)))
            }
            None => (parts, None),
        };
        let Some(last) = last.or_else(|| further.pop()) else {
            return self.complete(None, None).await.map(|()| TaskEnd::Completed);
        };
        if further.len() >= MOST_TASKS {
            let got = further.len() + 1;
            let why = format!("a task can end with {MOST_TASKS} next tasks, got {got}");
            return Err(Error::Invalid(why));
        }
        let further = further.into_iter().map(Submit::into_request);
        self.hand_over(last, &further.collect::<Result<Vec<_>, _>>()?)
            .await
    }

    /// Completes the task, submits `further` tasks, and then the next one.
    pub(super) async fn complete_with(
        &self,
        next: Submit,
        further: &[SubmitTaskRequest],
    ) -> Result<(), Error> {
        if further.is_empty() {
            return self.complete(Some(next), None).await;
        }
        // Earlier servers know no such completions. Some of them would drop the tasks without a word.
        if !self.link().is_some_and(|link| link.takes_further_tasks()) {
            let why = "this server can't submit several tasks as one ends: it, or another node of its cluster, is too old";
            return Err(Error::Invalid(why.to_owned()));
        }
        let request = CompleteTaskRequest {
            further_tasks: further.to_vec(),
            used: self.used.sums(),
            ..completion(&self.task, Some(next.into_request()?), None)
        };
        let bytes = request.encoded_len();
        if bytes > MOST_BYTES {
            let why = format!("all next tasks can take {MOST_BYTES} bytes, got {bytes}");
            return Err(Error::Invalid(why));
        }
        self.finish(request).await
    }
}
