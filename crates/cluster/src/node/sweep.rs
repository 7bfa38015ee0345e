//! The leader's periodic work: times out due tasks, makes delayed tasks claimable, and moves tasks to new groups.
//!
//! Nothing here changes the state directly: it proposes log entries, as a client would.

mod delays;
mod logged_time;
mod regrouping;

use std::time::Duration;

use futures::future::BoxFuture;

use super::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::store::rows::Timer;
pub use delays::promote_delayed;
pub use logged_time::persist_time;
pub use regrouping::regroup;

/// The bounds on how often the earliest delayed task is checked: rarely while it is far from due, often when it is
/// nearly due.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// Times out the tasks that are due at `at_time_ns` (wall time, 0 means now) in one queue, or in all if `queue` is
    /// empty.
    ///
    /// Runs in bounded steps; the last step's outcome counts the tasks of all steps. If a step fails, earlier steps
    /// remain applied, and the error reports that. With an idempotency key, the last outcome is stored, and a retry
    /// receives it at its first step.
    pub fn sweep_timeouts<'a>(
        &'a self,
        at_time_ns: i64,
        queue: &'a str,
        envelope: Envelope,
    ) -> BoxFuture<'a, Result<Outcome, NodeError>> {
        Box::pin(async move {
            let mut already = 0;
            let mut after = None;
            let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
            loop {
                let step = |limit| {
                    Kind::TimeOut(durable::TimeOut {
                        at_time_ns,
                        queue: queue.to_owned(),
                        after,
                        limit,
                        already,
                        uses_up_timeout: self.as_original,
                        recovered_ns: self.recovered_ns(),
                    })
                };
                let outcome = steps.execute(self, envelope.clone(), step).await;
                let outcome = outcome.map_err(|error| error.after_partial_change(already))?;
                let Outcome::TimedOut {
                    tasks,
                    resume: Some(deadline),
                } = outcome
                else {
                    return Ok(outcome);
                };
                already = tasks;
                after = Some(durable::Deadline {
                    at_ns: deadline.at_ns,
                    seq: deadline.seq,
                });
            }
        })
    }

    /// Repeats the command that `step` builds for a task limit, until no work is left.
    pub(super) async fn run_in_steps(
        &self,
        steps: &mut StepThrottle,
        step: impl Fn(u32) -> Kind,
    ) -> Result<(), NodeError> {
        loop {
            let (Outcome::Forgotten { more, .. }
            | Outcome::Regrouped { more, .. }
            | Outcome::Ripened { more, .. }) =
                steps.execute(self, Envelope::default(), &step).await?
            else {
                return Err(NodeError::unexpected_outcome());
            };
            if !more {
                return Ok(());
            }
        }
    }

    async fn time_out_all(&self) -> Result<(), NodeError> {
        if self.run_timeouts_by_queue().await? {
            return Ok(());
        }
        self.sweep_timeouts(0, "", Envelope::default())
            .await
            .map(drop)
    }

    fn has_due_timeout(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        let first = self.read_local(|view| view.next_timer(Timer::Timeout, None))?;
        Ok(first.is_some_and(|(deadline, _)| deadline.at_ns < now_ns))
    }
}

/// Times out due tasks every `interval`, while this node is the leader.
pub async fn enforce_timeouts(node: Node, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if !node.is_ready_leader() {
            continue;
        }
        let swept = match node.has_due_timeout() {
            Ok(false) => continue,
            Ok(true) => node.time_out_all().await,
            Err(error) => Err(error),
        };
        if let Err(error) = swept {
            tracing::warn!(%error, "cannot time out overdue tasks; will retry");
        }
    }
}
