//! Moves a held task to its next stage.

use super::HeldTask;
use crate::proto::work_act::Act;
use crate::worker::summary::TaskEnd;
use crate::{Error, Update};

const UNDECIDED_STEPS: &str = "a task moves with its saved steps, so the next stage replays steps of the same name; \
    choose Update::clear_steps() or Update::keep_steps()";
const CHECKPOINT: &str = "a handler has moved its task to its own working state, so the task keeps its lease until that expires";

impl HeldTask {
    pub(super) async fn move_task(&self, update: Update) -> Result<TaskEnd, Error> {
        let (clears_steps, journal) = (update.clears_steps, &self.job.journal);
        let mut request = update.into_request(&self.task);
        if request.new_state == self.task.state {
            // This is a checkpoint, after which the lease expires.
            self.session.client.nodes.warn_once(&[CHECKPOINT.into()]);
            request.clear_steps = false;
            let (act, end) = (Act::Update(request), self.interrupted());
            self.session.send_until(&self.task, act, end).await?;
            return Ok(TaskEnd::Moved);
        }

        (request.used, request.handler) = (self.job.used.totals(), self.run.final_report());
        request.read_signals = journal.read_signals(request.clear_steps);

        let is_dead = request.new_state == "dead";
        if clears_steps.is_none() && !is_dead && journal.has_values() {
            self.session
                .client
                .nodes
                .warn_once(&[UNDECIDED_STEPS.into()]);
        }

        self.send_success(Act::Update(request)).await?;
        Ok(if is_dead {
            TaskEnd::Dead
        } else {
            TaskEnd::Moved
        })
    }
}
