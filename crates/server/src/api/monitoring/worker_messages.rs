//! Descriptions of the workers of a queue or a stage, and of their run times.

use corndogs_clock::durations;

use crate::api::convert::formatting::format_count;
use crate::diagnostics::worker_roster::{OverdueTasks, QueueWorkers};
use crate::read::delay_analysis::Slowdown;

pub const IDLE_PUSH: &str =
    "its push workers are idle, so check that their endpoint is reachable and accepts requests";

/// Describes how many of the workers are busy.
pub fn describe_load(workers: &QueueWorkers) -> String {
    let load = match (workers.connected, workers.busy) {
        (1, 1) => "its only worker is busy".to_owned(),
        (1, _) => "its only worker has free slots".to_owned(),
        (2, 2) => "both workers are busy".to_owned(),
        (all, busy) if all == busy => format!("all {all} workers are busy"),
        (all, busy) => format!("{} of its {all} workers could take more tasks", all - busy),
    };
    match workers.abandoned_slots {
        0 => load,
        slots => format!(
            "{load}; abandoned handlers occupy {} until they return or their worker restarts",
            format_count(slots, "slot")
        ),
    }
}

/// Describes the tasks that run for much longer than usual.
pub fn describe_overdue(overdue: &OverdueTasks, now_ns: i64) -> String {
    let who = match (overdue.worker.as_str(), overdue.workers) {
        ("", 1) => "an unnamed worker has".to_owned(),
        (name, 1) => format!("worker {name} has"),
        (_, workers) => format!("{workers} workers have"),
    };
    format!(
        "{who} held {} for {}{}; {} usually takes {}",
        format_count(overdue.tasks, "task"),
        if overdue.tasks > 1 { "up to " } else { "" },
        durations::approximate(now_ns.saturating_sub(overdue.longest.claim_time)),
        match &*overdue.longest.function {
            "" => "a task",
            function => function,
        },
        durations::approximate(overdue.longest.usual_us.saturating_mul(1000)),
    )
}

/// Describes an increase in run time.
pub fn describe_slowdown(slowdown: Slowdown, now_ns: i64) -> String {
    let Slowdown {
        since_ns,
        before_us,
        now_us,
    } = slowdown;
    let us = |us: u64| {
        durations::approximate(i64::try_from(us).unwrap_or(i64::MAX).saturating_mul(1000))
    };
    let since = durations::approximate(now_ns.saturating_sub(since_ns));
    format!(
        "run time rose from {} to {} about {since} ago",
        us(before_us),
        us(now_us)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_distinguishes_busy_workers_from_those_with_free_slots() {
        for (connected, busy, message) in [
            (1, 1, "its only worker is busy"),
            (1, 0, "its only worker has free slots"),
            (3, 3, "all 3 workers are busy"),
            (3, 1, "2 of its 3 workers could take more tasks"),
        ] {
            assert_eq!(
                describe_load(&QueueWorkers {
                    connected,
                    busy,
                    ..QueueWorkers::default()
                }),
                message
            );
        }
    }

    #[test]
    fn a_slowdown_is_reported_with_both_medians() {
        let slowdown = Slowdown {
            since_ns: 0,
            before_us: 200_000,
            now_us: 3_500_000,
        };
        assert_eq!(
            describe_slowdown(slowdown, 61_000_000_000),
            "run time rose from 200 ms to 3.5 s about 1 min ago"
        );
    }
}
