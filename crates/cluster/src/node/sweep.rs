//! The leader's periodic work: times out due tasks, makes delayed tasks claimable, and moves tasks to new groups.
//!
//! Nothing here changes the state directly: it proposes log entries, as a client would.

use std::time::Duration;

use futures::future::BoxFuture;

use super::steps::{MOST, Steps};
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::queue::read::claims;
use crate::store::controls::Controls;
use crate::store::rows::{Deadline, Timer};
use corndogs_clock::version;

/// How often to check whether the time must be written to the log.
const TIME_INTERVAL: Duration = Duration::from_secs(1);
/// The time is written at least this often while a timeout or a backoff runs, …
const LONGEST_UNTOLD_WAITING_NS: i64 = 10 * NS_PER_S;
/// … and this often otherwise, for retentions, which last days.
const LONGEST_UNTOLD_NS: i64 = 3600 * NS_PER_S;

const NS_PER_S: i64 = 1_000_000_000;
/// The most tasks that one step of regrouping looks at: fewer, since it reads each of them.
const REGROUP_STEP: u32 = 250;

/// How often the first delayed task is looked at: seldom while it is far off, often when it is near.
const LONGEST_LOOK: Duration = Duration::from_millis(100);
const SHORTEST_LOOK: Duration = Duration::from_millis(20);

impl Node {
    /// Times out the tasks that are due at `at_time_ns` (wall time, 0 means now) in one queue, or in all if `queue` is empty.
    ///
    /// Works in bounded steps; the last step's outcome counts the tasks of all steps. If a step
    /// fails, earlier steps stay done, and the error says so. With a key, the last outcome is
    /// remembered, and a retry gets it at its first step.
    pub fn clean_up<'a>(
        &'a self,
        at_time_ns: i64,
        queue: &'a str,
        envelope: Envelope,
    ) -> BoxFuture<'a, Result<Outcome, NodeError>> {
        Box::pin(async move {
            let mut already = 0;
            let mut after = None;
            let mut steps = Steps::awaited(MOST);
            loop {
                let step = |limit| {
                    Kind::TimeOut(durable::TimeOut {
                        at_time_ns,
                        queue: queue.to_owned(),
                        after,
                        limit,
                        already,
                        uses_up_timeout: self.as_original,
                    })
                };
                let outcome = steps.take(self, envelope.clone(), step).await;
                let outcome = outcome.map_err(|error| error.after(already))?;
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

    /// Repeats the command that `step` makes for a limit, until nothing is left to do.
    pub(super) async fn in_steps(
        &self,
        steps: &mut Steps,
        step: impl Fn(u32) -> Kind,
    ) -> Result<(), NodeError> {
        loop {
            let (Outcome::Purged { more, .. }
            | Outcome::Forgotten { more, .. }
            | Outcome::Regrouped { more, .. }
            | Outcome::Ripened { more, .. }) = steps.take(self, Envelope::default(), &step).await?
            else {
                return Err(NodeError::unexpected());
            };
            if !more {
                return Ok(());
            }
        }
    }

    async fn time_out_all(&self) -> Result<(), NodeError> {
        if self.version() >= version::WITH_BOUNDED_HISTORY && self.run_timeouts_by_queue().await? {
            return Ok(());
        }
        self.clean_up(0, "", Envelope::default()).await.map(drop)
    }

    async fn ripen_all(&self) -> Result<(), NodeError> {
        if self.version() >= version::WITH_BOUNDED_HISTORY {
            return self.run_delays_by_queue().await;
        }
        let step = |limit| Kind::Ripen(durable::Ripen { limit });
        self.in_steps(&mut Steps::awaited(MOST), step).await
    }

    /// How long the first delayed task still has to wait; none if no task is delayed.
    fn first_delay(&self) -> Result<Option<Duration>, NodeError> {
        let now = self.clock.now();
        let first_ns = self.local(|view| claims::first_delay_ns(view, now))?;
        Ok(first_ns.map(|wait_ns| Duration::from_nanos(wait_ns.max(0).unsigned_abs())))
    }

    fn anything_due(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        let first = self.local(|view| view.next_timer(Timer::Timeout, None))?;
        Ok(first.is_some_and(|(deadline, _)| deadline.at_ns < now_ns))
    }

    /// Whether the time must be written to the log. A restart of all nodes loses the time since the
    /// last log entry: at most a tenth of what a timeout or a backoff has left may be lost.
    fn is_time_untold(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        self.local(|view| {
            let told_ns = view.header().now.steady_ns;
            let (at_ns, seq) = (told_ns, u64::MAX);
            let deadline = view.next_timer(Timer::Timeout, Some(Deadline { at_ns, seq }))?;
            let backoff = view.next_timer(Timer::Backoff, None)?;
            let ends = [
                deadline.map(|(deadline, _)| deadline.at_ns),
                backoff.map(|(due, _)| due.at_ns),
            ];
            let first_ns = ends.into_iter().flatten().min();
            // What limits have spent comes back by this time, too.
            let has_limits = view
                .controls()
                .limits()
                .all()
                .any(|limit| limit.kept.per_s > 0);
            let longest_ns = match has_limits {
                true => LONGEST_UNTOLD_WAITING_NS,
                false => LONGEST_UNTOLD_NS,
            };
            let untold_ns = first_ns.map_or(longest_ns, |first_ns| {
                let tenth_ns = first_ns.saturating_sub(told_ns) / 10;
                tenth_ns.min(LONGEST_UNTOLD_WAITING_NS)
            });
            Ok(now_ns.saturating_sub(told_ns) > untold_ns)
        })
    }
}

/// Moves tasks to other groups where a queue's settings have changed, or for a new limit, for as long as this node leads.
pub async fn regroup(node: Node) {
    loop {
        tokio::time::sleep(LONGEST_LOOK).await;
        if !node.leads() {
            continue;
        }
        let regrouped = match node.local(|view| Ok(next_regroup(view.controls()))) {
            Ok(None) => continue,
            Ok(Some(regroup)) => {
                let step = |limit| {
                    Kind::Regroup(durable::Regroup {
                        limit,
                        ..regroup.clone()
                    })
                };
                node.in_steps(&mut Steps::awaited(REGROUP_STEP), step).await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = regrouped {
            tracing::warn!(%error, "tasks were not moved to their groups; will try again");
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
    let mut limits = controls.limits().all();
    let limit = limits.find(|limit| !limit.holds())?;
    Some(regroup("", &limit.name))
}

/// Makes delayed tasks claimable as soon as they are due, for as long as this node leads.
pub async fn ripen(node: Node) {
    let mut look = LONGEST_LOOK;
    loop {
        tokio::time::sleep(look).await;
        look = LONGEST_LOOK;
        if !node.leads() {
            continue;
        }
        let ripened = match node.first_delay() {
            Ok(None) => continue,
            Ok(Some(wait)) if !wait.is_zero() => {
                look = wait.clamp(SHORTEST_LOOK, LONGEST_LOOK);
                continue;
            }
            Ok(Some(_)) => node.ripen_all().await,
            Err(error) => Err(error),
        };
        match ripened {
            // Another one may be due soon.
            Ok(()) => look = SHORTEST_LOOK,
            Err(error) => {
                tracing::warn!(%error, "due tasks were not made claimable; will try again");
            }
        }
    }
}

/// Writes the time to the log while nothing else is written, for as long as this node leads. After
/// a stop of all nodes, the steady time continues from the last log entry: without these entries,
/// timeouts and backoffs might never end on nodes that restart often.
pub async fn tell_time(node: Node) {
    loop {
        tokio::time::sleep(TIME_INTERVAL).await;
        if !node.leads() {
            continue;
        }
        let told = match node.is_time_untold() {
            Ok(false) => continue,
            // Any log entry carries the time.
            Ok(true) => node.ripen_all().await,
            Err(error) => Err(error),
        };
        if let Err(error) = told {
            tracing::debug!(%error, "the time was not written to the log; will try again");
        }
    }
}

/// Times out due tasks every `interval` for as long as this node leads.
pub async fn time_out(node: Node, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if !node.leads() {
            continue;
        }
        let swept = match node.anything_due() {
            Ok(false) => continue,
            Ok(true) => node.time_out_all().await,
            Err(error) => Err(error),
        };
        if let Err(error) = swept {
            tracing::warn!(%error, "due tasks were not timed out; will try again");
        }
    }
}
