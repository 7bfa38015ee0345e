//! The leader's periodic work: times out due tasks, makes delayed tasks claimable, and deletes old
//! archived tasks and remembered answers.
//!
//! Nothing here changes the state directly: it proposes log entries, as a client would.

use std::time::Duration;

use futures::future::BoxFuture;

use super::steps::{MOST, Steps};
use super::{Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::queue::read::claims;
use crate::queue::{Outcome, forget};
use crate::store::controls::Controls;
use crate::store::rows::{BucketKey, Deadline, Delay, Name};

/// How often to check whether the time must be written to the log.
const TIME_INTERVAL: Duration = Duration::from_secs(1);
/// The time is written at least this often while a timeout or a backoff runs, …
const LONGEST_UNTOLD_WAITING_NS: i64 = 10 * NS_PER_S;
/// … and this often otherwise, for retentions, which last days.
const LONGEST_UNTOLD_NS: i64 = 3600 * NS_PER_S;
/// How often to look for old archived tasks and remembered answers.
const RETENTION_INTERVAL: Duration = Duration::from_secs(1);
/// How many queues are checked at once: the store is locked meanwhile.
const QUEUES_A_LOOK: usize = 100;
/// How many such checks are made in a row; the remaining queues come next time.
const MOST_LOOKS: usize = 10;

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
        key: Option<durable::RequestKey>,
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
                let outcome = steps.take(self, key.clone(), step).await;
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
    async fn in_steps(
        &self,
        steps: &mut Steps,
        step: impl Fn(u32) -> Kind,
    ) -> Result<(), NodeError> {
        loop {
            let (Outcome::Purged { more, .. }
            | Outcome::Forgotten { more, .. }
            | Outcome::Regrouped { more, .. }
            | Outcome::Ripened { more, .. }) = steps.take(self, None, &step).await?
            else {
                return Err(NodeError::unexpected());
            };
            if !more {
                return Ok(());
            }
        }
    }

    async fn ripen_all(&self) -> Result<(), NodeError> {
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
        let first = self.local(|view| view.next_deadline(None))?;
        Ok(first.is_some_and(|(deadline, _)| deadline.at_ns < now_ns))
    }

    /// Whether the time must be written to the log. A restart of all nodes loses the time since the
    /// last log entry: at most a tenth of what a timeout or a backoff has left may be lost.
    fn is_time_untold(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        self.local(|view| {
            let told_ns = view.header().now.steady_ns;
            let (at_ns, seq) = (told_ns, u64::MAX);
            let deadline = view.next_deadline(Some(Deadline { at_ns, seq }))?;
            let backoff = view.first_delayed(Delay::For)?;
            let ends = [
                deadline.map(|(deadline, _)| deadline.at_ns),
                backoff.map(|(ripening, _)| ripening.at_ns),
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

    /// Checks the next queues after `after`. Returns those with old archived tasks, each with the time before which they are old, and the last
    /// queue checked; that name is empty once all were checked. A queue's own retention goes before the server's.
    fn expire(
        &self,
        now_ns: i64,
        retention_ns: Option<i64>,
        after: Name,
    ) -> Result<(Vec<(Name, i64)>, Name), NodeError> {
        self.local(|view| {
            let mut due = Vec::new();
            let mut queue = after;
            for _ in 0..QUEUES_A_LOOK {
                let index = u64::MAX;
                let next = view.next_bucket(Some(&BucketKey { queue, index }))?;
                let Some((key, bucket)) = next else {
                    return Ok((due, Name::default()));
                };
                queue = key.queue;
                let control = view.controls().of(&queue);
                let retention_s = control.map_or(0, |control| control.settings.retention_s);
                let retention_ns = match retention_s {
                    0 => retention_ns,
                    retention_s => Some(retention_s.saturating_mul(NS_PER_S)),
                };
                let before_ns = retention_ns.map(|kept_ns| now_ns.saturating_sub(kept_ns));
                let before_ns = before_ns.filter(|before_ns| bucket.archived_ns < *before_ns);
                due.extend(before_ns.map(|before_ns| (queue.clone(), before_ns)));
            }
            Ok((due, queue))
        })
    }

    /// Deletes old answers, and old archived tasks of some queues after `queue`. Sets `queue` to the last queue checked.
    async fn forget_all(
        &self,
        retention_ns: Option<i64>,
        queue: &mut Name,
    ) -> Result<(), NodeError> {
        // This node's clock says what is due: the replicated time stands still while nothing is proposed.
        let now_ns = self.clock.now().steady_ns;
        let mut steps = Steps::patient();
        if self.local(|view| forget::is_due(view, now_ns))? {
            let step = |limit| Kind::Forget(durable::Forget { limit });
            self.in_steps(&mut steps, step).await?;
        }
        for _ in 0..MOST_LOOKS {
            let (due, last) = self.expire(now_ns, retention_ns, std::mem::take(queue))?;
            *queue = last;
            for (queue, before_ns) in due {
                let step = |limit| {
                    Kind::PurgeArchive(durable::PurgeArchive {
                        before_ns,
                        limit,
                        queue: queue.to_string(),
                    })
                };
                self.in_steps(&mut steps, step).await?;
            }
            if queue.is_empty() {
                break;
            }
        }
        Ok(())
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
            Ok(true) => node.clean_up(0, "", None).await,
            Err(error) => Err(error),
        };
        match swept {
            Ok(outcome) => tracing::debug!(?outcome, "timed out due tasks"),
            Err(error) => tracing::warn!(%error, "due tasks were not timed out; will try again"),
        }
    }
}

/// Deletes expired answers, and archived tasks older than their queue's retention or else
/// `retention`, if there is one, for as long as this node leads.
pub async fn forget(node: Node, retention: Option<Duration>) {
    let retention_ns = retention.map(|retention| i64::try_from(retention.as_nanos()));
    let retention_ns = retention_ns.map(|retention_ns| retention_ns.unwrap_or(i64::MAX));
    let mut queue = Name::default();
    loop {
        tokio::time::sleep(RETENTION_INTERVAL).await;
        if !node.leads() {
            continue;
        }
        if let Err(error) = node.forget_all(retention_ns, &mut queue).await {
            tracing::warn!(%error, "old answers and archived tasks were not deleted; will try again");
        }
    }
}
