//! Runs due timers in rounds. Every queue with a due timer takes part in each round, so a burst in one queue delays another queue's timers
//! by one round at most. Large payloads can end a step before its last queues, so each round starts at another queue.

mod holds;

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow::{Break, Continue};

use super::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{RunTimers, command::Kind};
use crate::queue::Outcome;
use crate::store::rows::{Name, Timer};
pub(super) use holds::{RECONNECT_NS, Uptime, end_holds};

/// The result of a round.
#[derive(Default)]
struct RoundResult {
    tasks: u64,
    more: bool,
}

impl Node {
    /// Ends all due delays, and expires all due tasks. Writes at least one log entry.
    pub(super) async fn run_delays_by_queue(&self) -> Result<(), NodeError> {
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        let timers = Timer::BEFORE_COMMANDS;
        let mut number = 0;
        while self.run_round(&mut steps, &timers, number).await?.more {
            number += 1;
        }
        Ok(())
    }

    /// Times out due tasks. Returns false if some are blocked behind tasks that can't time out yet, which happens after
    /// the wall time was set.
    pub(super) async fn run_timeouts_by_queue(&self) -> Result<bool, NodeError> {
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        let mut number = 0;
        loop {
            let round = self
                .run_round(&mut steps, &[Timer::Timeout], number)
                .await?;
            number += 1;
            if !round.more || round.tasks == 0 {
                return Ok(!round.more);
            }
        }
    }

    async fn run_round(
        &self,
        steps: &mut StepThrottle,
        timers: &[Timer],
        number: usize,
    ) -> Result<RoundResult, NodeError> {
        let mut queues = self.due_queues(timers).await?;
        queues.rotate_left(number % queues.len().max(1));
        let mut round = RoundResult::default();
        loop {
            let step = |limit| {
                let next = queues.drain(..queues.len().min(limit as usize));
                Kind::RunTimers(RunTimers {
                    queues: next.map(|queue| queue.to_string()).collect(),
                    limit,
                    timeouts: timers.contains(&Timer::Timeout),
                    uses_up_timeout: self.as_original,
                    recovered_ns: self.recovered_ns(),
                    ends_holds: false,
                })
            };
            let Outcome::Ripened { tasks, more } =
                steps.execute(self, Envelope::default(), step).await?
            else {
                return Err(NodeError::unexpected_outcome());
            };
            round.tasks += tasks;
            round.more |= more;
            if queues.is_empty() {
                return Ok(round);
            }
        }
    }

    async fn due_queues(&self, timers: &[Timer]) -> Result<VecDeque<Name>, NodeError> {
        let now = self.clock.now();
        let mut queues = BTreeSet::new();
        for timer in timers {
            let mut after = None;
            self.scan(|view| {
                after = view.next_due_queue(*timer, timer.now_ns(now), after.take())?;
                let Some((_, queue)) = &after else {
                    return Ok(Break(()));
                };
                queues.insert(queue.clone());
                Ok(Continue(()))
            })
            .await?;
        }
        Ok(queues.into_iter().collect())
    }
}
