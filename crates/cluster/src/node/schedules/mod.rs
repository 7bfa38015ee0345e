//! Schedules: the leader proposes each tick when it is due.
//!
//! The state holds each schedule's next tick, and applying that tick sets the following one. A tick that is proposed
//! twice, even by two leaders, is therefore executed once: see [`crate::queue::schedule`].
//!
//! Only the leader evaluates calendars, since time zone tables differ between versions. A proposed tick specifies its
//! own time and that of the following tick.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::{Node, NodeError};
use crate::blocking;
use crate::now::ClockReading;
use crate::proto::durable::{PlanTick, Schedule, Tick, command::Kind};
use crate::queue::{Outcome, schedule};
use crate::store::StoreError;
use crate::store::reserved;
use crate::store::rows::Name;

pub mod calendar;
pub mod cron;
mod due;
pub mod interval;
mod legacy_cron;

use calendar::Calendar;

/// How often to check schedules while no tick is imminent. New schedules are detected within this time.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum number of schedules whose ticks are proposed together.
const MAX_SCHEDULES_PER_STEP: usize = 100;

/// The only fields of a schedule that are decoded to find the due ones.
#[derive(Clone, PartialEq, Message)]
struct NextTick {
    #[prost(int64, tag = "1")]
    next_ns: i64,
    #[prost(uint64, tag = "13")]
    era: u64,
}

/// A schedule with its name.
type NamedSchedule = (String, Schedule);

/// The schedules that the leader has to process.
#[derive(Default)]
struct PendingSchedules {
    /// The due ones, the most overdue first.
    due: Vec<NamedSchedule>,
    /// Those whose next tick was computed before the wall time was set.
    outdated: Vec<NamedSchedule>,
    /// The earliest tick of the others.
    next_ns: Option<i64>,
}

impl Node {
    /// Runs a potentially slow computation, such as finding a calendar's ticks, without blocking the node.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NodeError> {
        let done = blocking::run(job).await;
        done.map_err(|error| NodeError::Unavailable(error.to_string()))
    }

    /// Proposes the due ticks. Returns the time until the next tick, if there is one.
    async fn propose_due_ticks(&self) -> Result<Option<Duration>, NodeError> {
        let Some(may_tick) = self.may_tick.get() else {
            return Ok(None);
        };
        loop {
            let reading = self.clock.read();
            let now_ns = reading.now.wall_ns;
            let PendingSchedules {
                due,
                outdated,
                next_ns,
            } = self.due_schedules(reading)?;
            if !outdated.is_empty() {
                self.replan(outdated, reading).await?;
                continue;
            }
            if due.is_empty() {
                let wait_ns = next_ns.map(|next_ns| next_ns.saturating_sub(now_ns));
                return Ok(wait_ns.map(|ns| Duration::from_nanos(ns.max(0).unsigned_abs())));
            }
            let due = due.into_iter().map(|(name, schedule)| {
                let queue = schedule.task.as_ref().map_or("", |task| &task.queue);
                let is_allowed = may_tick(&name, &schedule.author, queue);
                (name, schedule, is_allowed)
            });
            let due: Vec<_> = due.collect();
            let ticks = self.run_blocking(move || {
                let ticks = due.iter().flat_map(|(name, schedule, is_allowed)| {
                    let ticks = due::ticks(name, schedule, now_ns).into_iter();
                    ticks.map(move |tick| Tick {
                        is_skipped: tick.is_skipped || !is_allowed,
                        is_author_denied: !is_allowed,
                        ..tick
                    })
                });
                ticks.collect::<Vec<Tick>>()
            });
            // The ticks are proposed concurrently but stay ordered, since an entry holds commands in the order in which
            // they were queued.
            let proposed = ticks.await?.into_iter().map(|tick| self.propose_tick(tick));
            for proposed in futures::future::join_all(proposed).await {
                proposed?;
            }
        }
    }

    /// Computes the next ticks of schedules after the wall time was set.
    async fn replan(
        &self,
        outdated: Vec<NamedSchedule>,
        reading: ClockReading,
    ) -> Result<(), NodeError> {
        let plans = self.run_blocking(move || {
            let outdated = outdated.iter();
            let plans =
                outdated.map(|(name, schedule)| due::plan_next_tick(name, schedule, reading));
            plans.collect::<Vec<PlanTick>>()
        });
        let plans = plans.await?.into_iter();
        let proposed = plans.map(|plan| self.execute(Kind::PlanTick(plan), None));
        for proposed in futures::future::join_all(proposed).await {
            proposed?;
        }
        Ok(())
    }

    fn due_schedules(&self, reading: ClockReading) -> Result<PendingSchedules, NodeError> {
        self.read_local(|view| {
            let (mut due, mut outdated, mut next_ns) = (Vec::new(), Vec::new(), None);
            for (name, value) in view.documents().of_kind(reserved::SCHEDULES) {
                let NextTick { next_ns: next, era } =
                    NextTick::decode(value.clone()).unwrap_or_default();
                match next {
                    _ if era < reading.era => outdated.push((next, name, value)),
                    0 => {}
                    next if next <= reading.now.wall_ns => due.push((next, name, value)),
                    next => next_ns = Some(next_ns.map_or(next, |first: i64| first.min(next))),
                }
            }
            due.sort_unstable_by_key(|(next, ..)| *next);
            let read = |found: Vec<(i64, &Name, &Bytes)>| {
                let found = found.into_iter().take(MAX_SCHEDULES_PER_STEP);
                let read = found.map(|(_, name, value)| {
                    Ok::<_, StoreError>((name.to_string(), schedule::decode(value)?))
                });
                read.collect::<Result<Vec<NamedSchedule>, _>>()
            };
            Ok(PendingSchedules {
                due: read(due)?,
                outdated: read(outdated)?,
                next_ns,
            })
        })
    }

    async fn propose_tick(&self, tick: Tick) -> Result<(), NodeError> {
        let (name, tick_time) = (tick.name.clone(), tick.tick_time.clone());
        let is_missed = tick.is_skipped;
        let outcome = self.execute(Kind::Tick(tick), None).await?;
        match outcome {
            Outcome::Task(Some(task)) => {
                tracing::debug!(schedule = name, tick = tick_time, uuid = %task.uuid, "schedule tick submitted a task");
            }
            Outcome::Task(None) if is_missed => {
                tracing::info!(schedule = name, tick = tick_time, "schedule ticks missed");
            }
            Outcome::Task(None) => {
                tracing::debug!(
                    schedule = name,
                    tick = tick_time,
                    "schedule tick submitted no task"
                );
            }
            Outcome::Refused(refusal) => {
                tracing::warn!(schedule = name, tick = tick_time, %refusal, "schedule tick skipped");
            }
            _ => return Err(NodeError::unexpected_outcome()),
        }
        Ok(())
    }
}

/// Proposes the ticks of all schedules as they become due, while this node is the leader.
pub async fn run(node: Node) {
    let mut look = MAX_POLL_INTERVAL;
    loop {
        tokio::time::sleep(look).await;
        look = MAX_POLL_INTERVAL;
        // Ticks submit tasks, so they are postponed while the disk is almost full.
        if !node.is_ready_leader() || !node.health.accepts_all_writes() {
            continue;
        }
        match node.propose_due_ticks().await {
            Ok(Some(next)) => look = next.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot propose due schedule ticks; will retry"),
        }
    }
}

/// Up to `count` ticks of a calendar after `after_ns`, in nanoseconds since 1970.
pub fn next_ticks(calendar: &Calendar, after_ns: i64, count: usize) -> Vec<i64> {
    std::iter::successors(calendar.next_tick_after(after_ns), |tick| {
        calendar.next_tick_after(*tick)
    })
    .take(count)
    .collect()
}

#[cfg(test)]
mod fuzz;
