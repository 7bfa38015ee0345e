//! The message of an incident of failing tasks: what fails, for whom, and whether it still does.

use std::collections::BTreeSet;

use corndogs_clock::durations;

use crate::api::convert::formatting::{format_count, format_list, format_number, quote};
use crate::diagnostics::failure_counts::{CauseGroup, MetadataCounts, WORKER_KEY};
use crate::proto::v1alpha1::Incident;
use crate::store::rows::is_custom_state;

/// An ongoing incident mentions its last failure once that is this long ago.
const QUIET_NS: i64 = 60_000_000_000;

/// Sets the incident's text. `affected` comes from [`describe_affected`], and `none_left` is whether all of the failed
/// tasks have recovered or finished.
pub fn describe(
    incident: &mut Incident,
    queues: &[&str],
    affected: &[String],
    none_left: bool,
    now_ns: i64,
) {
    let tasks = incident.tasks.unsigned_abs();
    let mut facts = Vec::from_iter(describe_causes(incident));
    facts.extend_from_slice(affected);
    match incident.dead.unsigned_abs() {
        0 => {}
        dead if incident.until != 0 => facts.push(format!("{} died", format_number(dead))),
        1 => facts.push("1 is dead".to_owned()),
        dead => facts.push(format!("{} are dead", format_number(dead))),
    }
    let last_ns = incident
        .causes
        .iter()
        .map(|cause| cause.last_time)
        .max()
        .filter(|at_ns| *at_ns != 0);
    let quiet_ns = last_ns.map(|at_ns| now_ns.saturating_sub(at_ns).max(0));
    let verb = match quiet_ns {
        _ if incident.until != 0 => "failed",
        Some(quiet_ns) if none_left || quiet_ns >= QUIET_NS => {
            let left = if none_left { ", none left" } else { "" };
            facts.push(format!(
                "last failure {} ago{left}",
                durations::approximate(quiet_ns)
            ));
            "failed"
        }
        _ if tasks == 1 => "is failing",
        _ => "are failing",
    };
    let queues = format_list(queues.iter().copied(), "queue");
    let colon = if facts.is_empty() { "" } else { ": " };
    incident.text = format!(
        "{} {verb} in {queues}{colon}{}",
        format_count(tasks, "task"),
        facts.join("; ")
    );
}

/// Quotes the incident's only cause, or counts its causes.
pub fn describe_causes(incident: &Incident) -> Option<String> {
    Some(match &incident.causes[..] {
        [] => return None,
        [one] if one.cause.is_empty() => "timed out or no error message".to_owned(),
        [one] => quote(&one.cause),
        _ => format_count(incident.cause_count.unsigned_abs(), "cause"),
    })
}

/// Names the stages of some tasks, unless all are in the default one.
pub fn describe_stages<'a>(stages: impl Iterator<Item = &'a str>) -> Option<String> {
    let stages: BTreeSet<&str> = stages.collect();
    let plural = if stages.len() > 1 { "s" } else { "" };
    let names = || format_list(stages.iter().copied(), "stage");
    let is_pipeline = stages.iter().any(|state| is_custom_state(state));
    is_pipeline.then(|| format!("in the stage{plural} {}", names()))
}

/// Names the stages, every label that all or most failures share, the label with the most values, and the workers. If all failures
/// occurred on one worker, it becomes the subject.
pub fn describe_affected(incident: &mut Incident, groups: &[&CauseGroup]) -> Vec<String> {
    let mut all = MetadataCounts::default();
    groups
        .iter()
        .for_each(|group| all.merge(&group.series.values));
    let failures: u64 = groups.iter().map(|group| group.series.failures).sum();
    let (mut shared, mut widest, mut workers) = (Vec::new(), None, None);
    let mut common = Vec::new();
    for (key, values) in all.iter().filter_map(|(key, values)| Some((key, values?))) {
        let only = values.iter().find(|(_, count)| **count == failures);
        if key == WORKER_KEY {
            incident.subject = only.map(|(name, _)| name.clone()).unwrap_or_default();
            let plural = if values.len() == 1 { "" } else { "s" };
            workers = Some(format!(
                "on worker{plural} {}",
                format_list(values.keys().map(String::as_str), "worker")
            ));
        } else if let Some((value, _)) = only {
            shared.push(format!("{key} {value:.80}"));
        } else if let Some((value, _)) =
            values.iter().find(|(_, count)| **count * 5 >= failures * 4)
        {
            common.push(format!("{key} {value:.80}"));
        } else if (2..=incident.tasks.unsigned_abs() / 2).contains(&(values.len() as u64)) {
            // A key with more values identifies tasks, and not whom they affect.
            widest = widest.max(Some((values.len() as u64, key)));
        }
    }
    let shared = (!shared.is_empty()).then(|| format!("all with {}", shared.join(", ")));
    let widest = widest.map(|(count, key)| format!("{} affected", format_count(count, key)));
    let common = (!common.is_empty()).then(|| format!("most with {}", common.join(", ")));
    // A long backoff outlasts a series of failures.
    let live = groups.iter().flat_map(|group| group.stages());
    let retrying = live.filter_map(|(stage, _, retried)| (retried > 0).then_some(stage));
    let failed = groups.iter().flat_map(|group| group.series.stages());
    let stages = describe_stages(failed.chain(retrying));
    [stages, shared, common, widest, workers]
        .into_iter()
        .flatten()
        .collect()
}
