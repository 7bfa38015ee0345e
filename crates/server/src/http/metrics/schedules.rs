//! Metrics for the outcomes of schedules.

use std::io;

use bytes::Bytes;
use prost::Message;

use crate::http::prometheus_text::MetricsText;
use crate::node::Node;
use crate::proto::durable::{Schedule, ScheduleOutcomes};
use crate::store::reserved::{SCHEDULE_OUTCOMES, SCHEDULES};
use crate::store::rows::Name;

/// The maximum number of schedules with these metrics.
const MAX_SCHEDULES: usize = 250;

/// A schedule's name, definition and outcomes. They are decoded later, because the lock blocks responses.
pub type EncodedSchedule = (Name, Bytes, Bytes);

/// Reads all schedules.
///
/// # Errors
/// If the state can't be read.
pub fn collect(node: &Node) -> io::Result<Vec<EncodedSchedule>> {
    let read = node.read_local(|view| {
        let mut outcomes = view.documents().of_kind(SCHEDULE_OUTCOMES).peekable();
        let all = view.documents().of_kind(SCHEDULES).map(|(name, schedule)| {
            let own = outcomes.next_if(|(of, _)| *of == name);
            let own = own.map(|(_, value)| value.clone()).unwrap_or_default();
            (name.clone(), schedule.clone(), own)
        });
        Ok(all.collect())
    });
    read.map_err(io::Error::other)
}

/// Writes the metrics of the schedules that are not paused.
pub fn write(text: &mut MetricsText, schedules: Vec<EncodedSchedule>) {
    let active = schedules
        .into_iter()
        .filter_map(|(name, schedule, outcomes)| {
            let mut outcomes = ScheduleOutcomes::decode(outcomes).ok()?;
            outcomes.recent = Vec::new();
            (!Schedule::decode(schedule).ok()?.is_paused).then_some((name, outcomes))
        });
    let mut active: Vec<_> = active.collect();
    active.sort_by_key(|(_, outcomes)| (outcomes.failures == 0, outcomes.failed_attempts == 0));
    let series = |value: fn(&ScheduleOutcomes) -> i64| {
        let selected = active.iter().take(MAX_SCHEDULES);
        selected.map(move |(name, outcomes)| ([("schedule", &**name)], value(outcomes)))
    };
    text.gauges(
        "corndogs_schedule_failed_tasks",
        "Times that a schedule's tasks have become dead or expired since its last success. Schedule metrics cover 250 schedules that are not paused: failing ones first, then by name",
        series(|outcomes| outcomes.failures),
    );
    text.gauges(
        "corndogs_schedule_failed_attempts",
        "Failed attempts of a schedule's tasks since its last success, including tasks that are still being retried",
        series(|outcomes| outcomes.failed_attempts),
    );
    text.gauges(
        "corndogs_schedule_last_success_timestamp_seconds",
        "Unix time at which a task of a schedule was last completed, or 0 if none was",
        series(|outcomes| outcomes.last_success_ns / 1_000_000_000),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_bounded_prefer_failing_schedules_and_omit_paused_ones() {
        let schedules = (0..1000).map(|number| {
            let schedule = Schedule {
                is_paused: number == 998,
                ..Default::default()
            };
            let outcomes = ScheduleOutcomes {
                failed_attempts: (number >= 998).into(),
                ..Default::default()
            };
            let (schedule, outcomes) = (schedule.encode_to_vec(), outcomes.encode_to_vec());
            (
                format!("s{number}").into(),
                schedule.into(),
                outcomes.into(),
            )
        });
        let mut text = MetricsText::default();
        write(&mut text, schedules.collect());
        assert_eq!(text.0.matches("{schedule=").count(), 3 * MAX_SCHEDULES);
        assert!(text.0.contains("failed_attempts{schedule=\"s999\"} 1\n"));
        assert!(!text.0.contains("s998"));
    }
}
