//! What the stages of a pipeline contribute to its queue's incidents.

use super::stalls;
use crate::api::convert::formatting::escape_bidi;
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::late_stages::LateStage;
use crate::diagnostics::incident_log::{Entry, Part};
use crate::diagnostics::worker_roster::Roster;
use crate::proto::v1alpha1::Incident;
use crate::read::acceptable_wait::AcceptableWait;
use crate::read::intended_waits::StalledHolder;
use crate::read::overview::QueueSummary;

/// Restricts a backlog to its late stages. Each that exceeds its acceptable wait is a cause, and so is the loss of its workers.
/// `times` are the server's default wait and the current time.
pub fn add_causes(
    backlog: &mut Entry,
    (queue, stages): (&str, &[LateStage]),
    roster: &Roster,
    times: (Option<i64>, i64),
) {
    let late = || stages.iter().filter(|stage| stage.counts);
    backlog.tasks = saturating_i64(late().map(|stage| stage.tasks).sum());
    backlog.since = late()
        .map(|it| it.analysis.began_ns)
        .min()
        .unwrap_or(backlog.since);
    backlog.parts.clear();
    for stage in late() {
        let part = |what| Part::of_stage(what, &stage.state, stage.tasks);
        let mut parts = vec![part("waiting")];
        if !roster.is_complete() {
            backlog.lingering.push(part("waiting without a worker"));
        } else if !roster.is_attended(queue, &stage.state) {
            parts.push(part("waiting without a worker"));
        }
        match is_overdue(stage, times) {
            true => backlog.parts.extend(parts),
            false => backlog.lingering.extend(parts),
        }
        if let Some(other) = &stage.instead_of {
            let pair = [stage.state.to_string(), other.to_string()];
            backlog.state.affected.extend(pair);
        }
    }
}

/// Whether a stage has lost its workers while the others run. No rate limit explains that.
pub fn is_stopped(queue: &QueueSummary, stage: &LateStage, roster: &Roster) -> bool {
    let is_paused = queue.settings.as_ref().is_some_and(|it| it.is_paused);
    let others_run = !is_paused && roster.is_complete() && roster.queues.contains_key(&*queue.name);
    others_run && !roster.is_attended(&queue.name, &stage.state)
}

fn is_overdue(stage: &LateStage, (default_ns, now_ns): (Option<i64>, i64)) -> bool {
    let limit_ns = stage.acceptable.limit_ns(default_ns);
    limit_ns.is_some_and(|limit_ns| now_ns - stage.since_ns > limit_ns)
}

/// The incident for stages whose pause may have been forgotten, as for a paused queue. The pause of a state without
/// workers only declares that its tasks rest, unless others wait for their ordering keys.
pub fn paused_incident(
    queue: &QueueSummary,
    stages: &[LateStage],
    roster: &Roster,
    times: (Option<i64>, i64),
) -> Option<Entry> {
    let settings = queue.settings.as_ref().filter(|it| !it.is_paused)?;
    let holds_keys = |stage: &LateStage| {
        let holder = Some(StalledHolder::Paused(stage.state.clone()));
        stages
            .iter()
            .any(|other| other.counts && other.behind == holder)
    };
    let paused = stages.iter().filter(|stage| {
        stage.is_claimed || roster.is_attended(&queue.name, &stage.state) || holds_keys(stage)
    });
    let mut paused = paused.filter_map(|it| Some((it, settings.paused_states.get(&*it.state)?)));
    let (stage, pause) = paused.find(|(stage, it)| {
        it.until_ns == 0 || matches!(stage.acceptable, AcceptableWait::UpTo(_))
    })?;
    let incident = Incident {
        kind: "paused".to_owned(),
        text: escape_bidi(&format!(
            "{}: the stage {} is paused{}: {}",
            queue.name,
            stage.state,
            stalls::format_reason(&pause.reason),
            stalls::format_waiting(stage.tasks),
        )),
        since: pause.since_ns,
        tasks: saturating_i64(stage.tasks),
        queues: vec![queue.name.to_string()],
        ..Incident::default()
    };
    Some(
        Entry::from(incident)
            .with_key_suffix("stage")
            .serious_if(is_overdue(stage, times)),
    )
}
