//! The incident for the dead tasks that no failure incident covers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::failing_tasks::{self, DEAD_PART, MAX_CAUSES};
use super::failures::MAX_QUEUES;
use crate::api::convert::formatting::{format_count, format_list, quote};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::live_causes;
use crate::diagnostics::failure_counts::FailureTable;
use crate::diagnostics::incident_log::{DAY_NS, Entry, MAX_EPISODE_CAUSES};
use crate::proto::v1alpha1::Incident;
use crate::store::rows::{DEFAULT_STATES, Name, is_custom_state};

pub fn incident(
    table: &FailureTable,
    observed: &[Entry],
    stored: &[Entry],
    sees: &dyn Fn(&str) -> bool,
    now_ns: i64,
) -> Option<Entry> {
    let covered = coverage(observed.iter().chain(stored), now_ns);
    // A reported incident keeps its queues, or their dead tasks would be reported as resolved.
    let reported = stored
        .iter()
        .find(|one| one.kind == "dead" && one.awaits_notice());
    let mut queues: BTreeMap<&str, u64> = BTreeMap::new();
    let mut stages: BTreeMap<&str, u64> = BTreeMap::new();
    let mut causes: Vec<(u64, &Name)> = Vec::new();
    let (mut since, mut ours) = (i64::MAX, Vec::new());
    for (cause, groups) in table.causes() {
        let mut dead = 0;
        for (queue, group) in groups {
            let is_covered = [Some(&**cause), None]
                .iter()
                .any(|cause| covered.get(&(*cause, &**queue)) >= Some(&group.last_death_ns));
            let is_reported =
                || reported.is_some_and(|one| one.queues.iter().any(|it| **it == **queue));
            if group.dead > 0 && sees(queue) && (!is_covered || is_reported()) {
                *queues.entry(queue).or_default() += group.dead;
                for (stage, dead, _) in group.stages() {
                    *stages.entry(stage).or_default() += dead;
                }
                dead += group.dead;
                since = since.min(group.first_ns);
                ours.extend((!is_covered).then_some((&**cause, queue, group)));
            }
        }
        causes.extend((dead > 0).then_some((dead, cause)));
    }
    causes.sort_unstable_by_key(|(dead, cause)| (Reverse(*dead), *cause));
    let mut queues: Vec<_> = queues.into_iter().collect();
    queues.sort_by_key(|(queue, dead)| (Reverse(*dead), *queue));
    let dead: u64 = causes.iter().map(|(dead, _)| dead).sum();
    let are = if dead == 1 { "is" } else { "are" };
    let why = match causes.first()? {
        (_, cause) if causes.len() == 1 && cause.is_empty() => String::new(),
        (_, cause) if causes.len() == 1 => format!(": {}", quote(cause)),
        _ => format!(": {}", format_count(causes.len() as u64, "cause")),
    };
    let in_queues = format_list(queues.iter().map(|(queue, _)| *queue), "queue")
        + &describe_stages(stages, dead);
    let shown = causes.iter().take(MAX_CAUSES).map(|(_, cause)| {
        let groups = table.queues_with_cause(cause);
        live_causes::cause_to_proto(cause, groups.filter(|(queue, _)| sees(queue)), true)
    });
    let incident = Incident {
        kind: "dead".to_owned(),
        text: format!(
            "{} {are} dead in {in_queues}{why}",
            format_count(dead, "task")
        ),
        since,
        tasks: saturating_i64(dead),
        dead: saturating_i64(dead),
        causes: shown.collect(),
        cause_count: saturating_i64(causes.len() as u64),
        queues: queues
            .iter()
            .take(MAX_QUEUES)
            .map(|(queue, _)| (*queue).to_owned())
            .collect(),
        ..Incident::default()
    };
    let mut parts = failing_tasks::parts(&ours, now_ns);
    parts.retain(|part| part.name.starts_with(DEAD_PART));
    Some(Entry {
        notify_after: (!parts.is_empty()).then_some(0),
        parts,
        ..Entry::from(incident)
    })
}

/// Names the stages with the most dead tasks; empty if all have died in the default stage.
fn describe_stages(mut stages: BTreeMap<&str, u64>, dead: u64) -> String {
    let unnamed = dead.saturating_sub(stages.values().sum());
    *stages.entry(&DEFAULT_STATES.0).or_default() += unnamed;
    let mut stages: Vec<_> = stages.into_iter().filter(|(_, dead)| *dead > 0).collect();
    if !stages.iter().any(|(stage, _)| is_custom_state(stage)) {
        return String::new();
    }
    stages.sort_by_key(|(stage, dead)| (Reverse(*dead), *stage));
    let noun = if stages.len() == 1 { "stage" } else { "stages" };
    let names = format_list(stages.iter().map(|(stage, _)| *stage), "stage");
    format!(" ({noun} {names})")
}

/// Until when failure incidents of the last day account for the deaths of each cause and queue. An episode
/// with more causes than are stored covers all, which is `None`.
fn coverage<'a>(
    incidents: impl Iterator<Item = &'a Entry>,
    now_ns: i64,
) -> BTreeMap<(Option<&'a str>, &'a str), i64> {
    let mut covered = BTreeMap::new();
    for episode in incidents
        .flat_map(|one| &one.state.episodes)
        .filter(|one| one.until_ns > now_ns - DAY_NS)
    {
        let others = (episode.causes.len() >= MAX_EPISODE_CAUSES).then_some(None);
        for cause in episode
            .causes
            .iter()
            .map(|one| Some(&*one.cause))
            .chain(others)
        {
            let until_ns: &mut i64 = covered.entry((cause, &*episode.queue)).or_default();
            *until_ns = if episode.has_ended {
                episode.until_ns.max(*until_ns)
            } else {
                i64::MAX
            };
        }
    }
    covered
}
