//! Runs due timers in rounds. Every queue with a due timer takes part in each round, so a burst in one queue delays another queue's timers
//! by one round at most. Large payloads can end a step before its last queues, so each round starts at another queue.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use super::{Envelope, Node, NodeError};
use crate::clock;
use crate::proto::durable::{RunTimers, command::Kind};
use crate::queue::Outcome;
use crate::store::rows::{Name, Timer};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A longer time between two checks means that the process was paused.
const MAX_CHECK_GAP: Duration = Duration::from_millis(1500);
/// After an outage, workers have this long to renew their holds, and to report an attempt that is beyond its time limit.
pub(super) const RECONNECT_NS: i64 = 10_000_000_000;

/// A period in which this node has served as the leader.
#[derive(Clone, Copy)]
pub(super) struct Uptime {
    since_ns: i64,
    checked_at: Duration,
}

/// Ends expired holds while this node is the leader. Its regular checks also keep [`Node::recovered_ns`] current.
pub(super) async fn end_holds(node: Node) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (recovered_ns, now_ns) = (node.recovered_ns(), node.clock.now().steady_ns);
        let is_due =
            || node.read_local(|view| Ok(view.controls().holds().expired(now_ns).next().is_some()));
        if now_ns.saturating_sub(recovered_ns) < RECONNECT_NS || !is_due().unwrap_or(false) {
            continue;
        }
        let step = |limit| {
            Kind::RunTimers(RunTimers {
                limit,
                timeouts: true,
                ends_holds: true,
                ..RunTimers::default()
            })
        };
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        if let Err(error) = steps.execute(&node, Envelope::default(), step).await {
            tracing::debug!(%error, "cannot end expired holds; will retry");
        }
    }
}

/// The result of a round.
#[derive(Default)]
struct RoundResult {
    tasks: u64,
    more: bool,
}

impl Node {
    /// The steady time since which workers could extend their leases through this leader without an interruption.
    pub(super) fn recovered_ns(&self) -> i64 {
        let (is_serving, checked_at) = (self.is_ready_leader(), clock::monotonic());
        let now_ns = self.clock.now().steady_ns;
        let mut uptime = self.uptime.lock();
        let current = uptime.filter(|uptime| {
            is_serving && checked_at.saturating_sub(uptime.checked_at) < MAX_CHECK_GAP
        });
        let since_ns = current.map_or(now_ns, |uptime| uptime.since_ns);
        *uptime = is_serving.then_some(Uptime {
            since_ns,
            checked_at,
        });
        since_ns
    }

    /// Ends all due delays, and expires all due tasks. Writes at least one log entry.
    pub(super) async fn run_delays_by_queue(&self) -> Result<(), NodeError> {
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        let timers = [Timer::NotBefore, Timer::Backoff, Timer::Expiry];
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
        let mut queues = self.due_queues(timers)?;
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

    fn due_queues(&self, timers: &[Timer]) -> Result<VecDeque<Name>, NodeError> {
        let now = self.clock.now();
        let mut queues = BTreeSet::new();
        for timer in timers {
            queues.extend(self.read_local(|view| view.due_queues(*timer, timer.now_ns(now)))?);
        }
        Ok(queues.into_iter().collect())
    }
}
