//! The leader's periodic work: times out due tasks, makes delayed tasks claimable, and moves tasks to new groups.
//!
//! Nothing here changes the state directly: it proposes log entries, as a client would.

use std::time::Duration;

use futures::future::BoxFuture;

use super::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::read::claims;
use crate::store::controls::Controls;
use crate::store::rows::{Deadline, Timer};
use corndogs_protocol::version;

/// How often to check whether the time must be written to the log.
const TIME_INTERVAL: Duration = Duration::from_secs(1);
/// The time is written to the log at least this often while a timeout or a backoff is running.
const MAX_TIME_GAP_WITH_TIMERS_NS: i64 = 10 * NS_PER_S;
/// Otherwise the time is written at least this often, for retentions, which last days.
const MAX_TIME_GAP_NS: i64 = 3600 * NS_PER_S;

const NS_PER_S: i64 = 1_000_000_000;
/// The maximum number of tasks in one regrouping step. It is lower than for other steps, since each task is read.
const REGROUP_STEP: u32 = 250;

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
        if self.has(version::TIMERS_BY_QUEUE) && self.run_timeouts_by_queue().await? {
            return Ok(());
        }
        self.sweep_timeouts(0, "", Envelope::default())
            .await
            .map(drop)
    }

    async fn promote_all(&self) -> Result<(), NodeError> {
        if self.has(version::TIMERS_BY_QUEUE) {
            return self.run_delays_by_queue().await;
        }
        let step = |limit| Kind::Ripen(durable::Ripen { limit });
        self.run_in_steps(&mut StepThrottle::foreground(MAX_STEP_TASKS), step)
            .await
    }

    /// How long the first delayed task still has to wait; none if no task is delayed.
    fn first_delay(&self) -> Result<Option<Duration>, NodeError> {
        let now = self.clock.now();
        let first_ns = self.read_local(|view| claims::next_due_in_ns(view, now))?;
        Ok(first_ns.map(|wait_ns| Duration::from_nanos(wait_ns.max(0).unsigned_abs())))
    }

    fn has_due_timeout(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        let first = self.read_local(|view| view.next_timer(Timer::Timeout, None))?;
        Ok(first.is_some_and(|(deadline, _)| deadline.at_ns < now_ns))
    }

    /// Whether the time must be written to the log. A restart of all nodes loses the time since the last log entry, and
    /// that loss must not exceed a tenth of the remaining duration of a timeout or a backoff.
    fn is_logged_time_stale(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        self.read_local(|view| {
            let told_ns = view.header().now.steady_ns;
            let (at_ns, seq) = (told_ns, u64::MAX);
            let deadline = view.next_timer(Timer::Timeout, Some(Deadline { at_ns, seq }))?;
            let backoff = view.next_timer(Timer::Backoff, None)?;
            let ends = [
                deadline.map(|(deadline, _)| deadline.at_ns),
                backoff.map(|(due, _)| due.at_ns),
            ];
            let first_ns = ends.into_iter().flatten().min();
            // The used capacity of limits is released according to this time, too.
            let has_limits = view
                .controls()
                .limits()
                .iter()
                .any(|limit| limit.kept.per_s > 0);
            let longest_ns = match has_limits {
                true => MAX_TIME_GAP_WITH_TIMERS_NS,
                false => MAX_TIME_GAP_NS,
            };
            let untold_ns = first_ns.map_or(longest_ns, |first_ns| {
                let tenth_ns = first_ns.saturating_sub(told_ns) / 10;
                tenth_ns.min(MAX_TIME_GAP_WITH_TIMERS_NS)
            });
            Ok(now_ns.saturating_sub(told_ns) > untold_ns)
        })
    }
}

/// Moves tasks to other groups after a queue's settings change or a limit is added, while this node is the leader.
pub async fn regroup(node: Node) {
    loop {
        tokio::time::sleep(MAX_POLL_INTERVAL).await;
        if !node.is_ready_leader() {
            continue;
        }
        let regrouped = match node.read_local(|view| Ok(next_regroup(view.controls()))) {
            Ok(None) => continue,
            Ok(Some(regroup)) => {
                let step = |limit| {
                    Kind::Regroup(durable::Regroup {
                        limit,
                        ..regroup.clone()
                    })
                };
                node.run_in_steps(&mut StepThrottle::foreground(REGROUP_STEP), step)
                    .await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = regrouped {
            tracing::warn!(%error, "cannot move tasks to their groups; will retry");
        }
    }
}

/// The next tasks to move: those of a queue whose settings have changed, then those of a new limit.
fn next_regroup(controls: &Controls) -> Option<durable::Regroup> {
    let regroup = |queue: &str, prepared: &str| durable::Regroup {
        queue: queue.to_owned(),
        prepared: prepared.to_owned(),
        ..Default::default()
    };
    if let Some(queue) = controls.regrouping().first() {
        return Some(regroup(queue, ""));
    }
    let mut limits = controls.limits().iter();
    let limit = limits.find(|limit| !limit.is_enforced())?;
    Some(regroup("", &limit.name))
}

/// Makes delayed tasks claimable as soon as they are due, while this node is the leader.
pub async fn promote_delayed(node: Node) {
    let mut look = MAX_POLL_INTERVAL;
    loop {
        tokio::time::sleep(look).await;
        look = MAX_POLL_INTERVAL;
        if !node.is_ready_leader() {
            continue;
        }
        let ripened = match node.first_delay() {
            Ok(None) => continue,
            Ok(Some(wait)) if !wait.is_zero() => {
                look = wait.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
                continue;
            }
            Ok(Some(_)) => node.promote_all().await,
            Err(error) => Err(error),
        };
        match ripened {
            // Another one may be due soon.
            Ok(()) => look = MIN_POLL_INTERVAL,
            Err(error) => {
                tracing::warn!(%error, "cannot make due tasks claimable; will retry");
            }
        }
    }
}

/// Writes the time to the log when there are no other writes, while this node is the leader. After all nodes have
/// stopped, the steady time resumes from the last log entry. Without these entries, timeouts and backoffs might never
/// expire on nodes that restart often.
pub async fn persist_time(node: Node) {
    loop {
        tokio::time::sleep(TIME_INTERVAL).await;
        if !node.is_ready_leader() {
            continue;
        }
        let told = match node.is_logged_time_stale() {
            Ok(false) => continue,
            // Any log entry carries the time.
            Ok(true) => node.promote_all().await,
            Err(error) => Err(error),
        };
        if let Err(error) = told {
            tracing::debug!(%error, "cannot write the current time to the log; will retry");
        }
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
