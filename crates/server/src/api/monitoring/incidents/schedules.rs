//! Incidents of schedules.

use bytes::Bytes;

use crate::api::convert::formatting::format_count;
use crate::diagnostics::incident_log::Entry;
use crate::node::{Node, NodeError};
use crate::proto::durable::{Schedule, ScheduledTask};
use crate::proto::v1alpha1::Incident;
use crate::queue::{schedule, schedule_outcomes};
use crate::store::rows::{DEAD, EXPIRED, Name};
use crate::store::{StoreError, View, reserved};

/// The incidents of active schedules: those that skipped their last tick or one after `since_ns`, and those that failed.
pub async fn incidents(
    node: &Node,
    since_ns: i64,
) -> Result<(Vec<Entry>, Vec<Incident>), NodeError> {
    let all: Vec<(Name, Bytes)> = node.read_local(|view| {
        let all = view.documents().of_kind(reserved::SCHEDULES);
        Ok(all.map(|(name, it)| (name.clone(), it.clone())).collect())
    })?;
    let (mut skipped, mut failed) = (Vec::new(), Vec::new());
    node.scan_each(all, |view, (name, value)| {
        let schedule = schedule::decode(&value)?;
        if !schedule.is_paused {
            if schedule.last_skipped_ns > schedule.last_ns.min(since_ns) {
                skipped.push(skipped_schedule_incident(&name, &schedule));
            }
            failed.extend(failed_schedule_incident(view, &name, schedule)?);
        }
        Ok(())
    })
    .await?;
    Ok((skipped, failed))
}

/// The incident for a schedule that has not succeeded since one of its tasks died or expired.
fn failed_schedule_incident(
    view: &dyn View,
    name: &str,
    schedule: Schedule,
) -> Result<Option<Incident>, StoreError> {
    let outcomes = schedule_outcomes::find(view, name)?;
    if outcomes.failures == 0 {
        return Ok(None);
    }
    // A requeued task has no end, and its schedule has still not succeeded.
    let status = |task: &ScheduledTask| {
        task.end
            .as_ref()
            .map(|end| end.status.clone())
            .unwrap_or_default()
    };
    let failed = outcomes
        .recent
        .iter()
        .find(|task| [DEAD, EXPIRED].contains(&&*status(task)));
    let since = failed
        .filter(|task| task.time_ns > outcomes.last_success_ns)
        .map_or(0, |task| task.time_ns);
    let how = if failed.is_some_and(|task| status(task) == EXPIRED) {
        "expired before it started"
    } else {
        "died"
    };
    let streak = match outcomes.failures {
        1 => String::new(),
        count => format!("; {count} failures in a row"),
    };
    Ok(schedule.task.map(|task| Incident {
        kind: "schedule".to_owned(),
        text: format!(
            "schedule {name} failed: its task in {} {how}{streak}",
            task.queue
        ),
        since,
        tasks: outcomes.failures,
        queues: vec![task.queue],
        subject: name.to_owned(),
        ..Incident::default()
    }))
}

/// The incident for a schedule that skips its ticks.
fn skipped_schedule_incident(name: &str, schedule: &Schedule) -> Entry {
    let queue = schedule.task.as_ref().map(|task| task.queue.clone());
    let is_over = schedule.last_ns > schedule.last_skipped_ns;
    let reason = &schedule.skip_reason;
    let sum = match schedule.skipped {
        1 => String::new(),
        skipped => format!(
            "; at least {} so far",
            format_count(skipped, "skipped tick")
        ),
    };
    let incident = Incident {
        kind: "skipped".to_owned(),
        text: match is_over {
            true => format!("schedule {name} skipped one or more ticks: {reason}{sum}"),
            false => format!("schedule {name} is skipping ticks: {reason}{sum}"),
        },
        // The schedule last submitted a task at this time.
        since: match schedule.last_ns {
            last_ns @ 1.. if !is_over => last_ns,
            _ => schedule.last_skipped_ns,
        },
        // Only the latest submit is stored, not the first one after the skipped tick.
        until: if is_over { schedule.last_skipped_ns } else { 0 },
        tasks: 1,
        queues: queue.into_iter().collect(),
        subject: name.to_owned(),
        ..Incident::default()
    };
    Entry {
        absent_ns: if is_over { 0 } else { schedule.last_ns },
        ..incident.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::incident_log::IncidentLog;

    const MINUTE_NS: i64 = 60_000_000_000;

    /// The start of the open incident after ten checks, a minute apart, each just after a skipped tick.
    fn start_of_incident(last_submit_ns: impl Fn(i64) -> i64) -> i64 {
        let mut log = IncidentLog::default();
        for now_ns in (2..12).map(|minute| minute * MINUTE_NS) {
            let schedule = Schedule {
                last_ns: last_submit_ns(now_ns),
                last_skipped_ns: now_ns - 1,
                ..Schedule::default()
            };
            let observed = vec![skipped_schedule_incident("sync", &schedule)];
            log.update(observed, |_| true, now_ns);
        }
        log.entries.iter().find(|one| one.is_open()).unwrap().since
    }

    #[test]
    fn skipping_is_counted_from_the_latest_submit() {
        assert_eq!(start_of_incident(|_| MINUTE_NS), MINUTE_NS);
        assert_eq!(start_of_incident(|now_ns| now_ns - 2), 11 * MINUTE_NS - 2);
    }
}
