//! The stages in which a pipeline's tasks wait for long, and the facts that explain each.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::diagnostics::incident_log::{Entry, IncidentLog, Part, notices};
use crate::diagnostics::worker_roster::Roster;
use crate::read::acceptable_wait::AcceptableWait;
use crate::read::delay_analysis::DelayAnalysis;
use crate::read::intended_waits::{IntendedWaits, StalledHolder};
use crate::read::overview::QueueSummary;
use crate::read::stage_waits::{self, Intent, QueueHistory, StageWait, loops};
use crate::store::rows::{Name, is_custom_state};
use crate::store::{StoreError, View};

/// A stage whose tasks have waited for long.
pub struct LateStage {
    pub state: Name,
    pub tasks: u64,
    pub since_ns: i64,
    pub intent: Option<Intent>,
    pub acceptable: AcceptableWait,
    /// Whether a declared acceptable wait covers its wait.
    pub is_acceptable: bool,
    /// Whether it makes its queue late.
    pub counts: bool,
    /// Whether workers have ever claimed from it.
    pub is_claimed: bool,
    /// The stage whose workers used to get its tasks.
    pub instead_of: Option<Name>,
    /// What holds the ordering key of its first task.
    pub behind: Option<StalledHolder>,
    pub analysis: DelayAnalysis,
    pub median_run_us: Option<u64>,
    /// A task that keeps returning to it, and how often it has.
    pub looping: Option<(Uuid, usize)>,
}

/// The late stages of a late queue that has other states than the default. The longest wait comes first. `stored` caches
/// the stored incidents for the next queue.
pub fn read(
    view: &dyn View,
    intended: &IntendedWaits,
    (queue, roster): (&QueueSummary, &Roster),
    stored: &mut Option<Vec<Entry>>,
    now_ns: i64,
) -> Result<Vec<LateStage>, StoreError> {
    let is_late_pipeline = queue.late.is_some()
        && (queue.waiting_states.iter().any(|it| is_custom_state(it))
            || view.controls().pauses_states(&queue.name)
            || queue.activity.has_custom_states
                && intended.claimed_states(&queue.name).any(is_custom_state));
    if !is_late_pipeline {
        return Ok(Vec::new());
    }
    if stored.is_none() {
        *stored = Some(IncidentLog::read(view, now_ns)?.entries);
    }
    let stored = stored.as_deref().unwrap_or_default();
    let history = &QueueHistory::read(view, &queue.name, now_ns);
    let mut stages = stage_waits::of_queue(view, intended, (queue, history), now_ns)?;
    let diverted = diversions(&stages, history, (&queue.name, roster), stored);
    stages.retain(|it| {
        it.since_ns
            .is_some_and(|at_ns| now_ns - at_ns >= it.acceptable.analyzed_after_ns())
    });
    stages.sort_by_key(|stage| stage.since_ns);
    let late = stages.iter().map(|stage| {
        let instead_of = diverted.get(&stage.state).cloned();
        let is_exceeded = match &instead_of {
            // Stranded tasks won't be claimed, however long they may wait.
            Some(_) if stage.acceptable != AcceptableWait::Any => Some(true),
            _ if is_catching_up(stage, (&queue.name, stored), now_ns) => Some(true),
            _ => stage.is_exceeded(now_ns),
        };
        examine(
            view,
            intended,
            (queue, history),
            stage,
            (instead_of, is_exceeded),
        )
    });
    late.collect()
}

/// Whether a stage was reported as late, and its wait has not yet fallen to half of its acceptable wait.
fn is_catching_up(stage: &StageWait, (queue, stored): (&str, &[Entry]), now_ns: i64) -> bool {
    let waited_ns = stage.since_ns.map_or(0, |at_ns| now_ns - at_ns);
    let part = || Part::of_stage("waiting", &stage.state, stage.tasks);
    let is_reported = |one: &Entry| {
        one.kind == "late"
            && one.is_open()
            && one.queues == [queue]
            && notices::has_reported(one, &part())
    };
    stage.acceptable.is_exceeded_by(waited_ns.saturating_mul(2)) == Some(true)
        && stored.iter().any(is_reported)
}

fn examine<'a>(
    view: &dyn View,
    intended: &IntendedWaits,
    (queue, history): (&QueueSummary, &QueueHistory<'a>),
    stage: &'a StageWait,
    (instead_of, is_exceeded): (Option<Name>, Option<bool>),
) -> Result<LateStage, StoreError> {
    let since_ns = stage.since_ns.unwrap_or_default();
    let (analysis, median_run_us) = history.analyze(&stage.state, since_ns);
    Ok(LateStage {
        counts: match stage.intent {
            Some(Intent::Paused) => false,
            intent => is_exceeded.unwrap_or(intent.is_none()),
        },
        acceptable: stage.acceptable,
        is_acceptable: is_exceeded == Some(false),
        looping: match stage.intent {
            None => loops::find(view, history, &stage.state)?,
            Some(_) => None,
        },
        is_claimed: intended.is_claimed(&queue.name, &stage.state),
        behind: intended.stalled_holder(&queue.name, &stage.state)?,
        state: stage.state.clone(),
        tasks: stage.tasks,
        intent: stage.intent,
        since_ns,
        instead_of,
        analysis,
        median_run_us,
    })
}

/// The resting states that get the tasks of a stage whose workers wait, each with that stage.
fn diversions(
    stages: &[StageWait],
    history: &QueueHistory,
    (queue, roster): (&str, &Roster),
    stored: &[Entry],
) -> BTreeMap<Name, Name> {
    let states = |wanted: &dyn Fn(&StageWait) -> bool| -> Vec<&Name> {
        let stages = stages.iter().filter(|it| wanted(it));
        stages.map(|it| &it.state).collect()
    };
    let resting =
        states(&|it| it.intent == Some(Intent::Resting) && !roster.is_attended(queue, &it.state));
    let served = states(&|it| roster.is_attended(queue, &it.state));
    let mut found = history.diversions(&resting, &served);
    // A fixed deployment doesn't bring back the stranded tasks, so their incident lasts until they are moved.
    let reported = stored
        .iter()
        .filter(|one| one.kind == "late" && one.is_open() && one.queues == [queue]);
    for pair in reported.flat_map(|one| one.state.affected.as_chunks::<2>().0) {
        let is_served = served.iter().any(|it| ***it == *pair[1]) || !roster.is_complete();
        let is_resting = resting.iter().any(|it| ***it == *pair[0]);
        if is_served && is_resting && !history.is_branch(&pair[0], &pair[1]) {
            found.insert(pair[0].as_str().into(), pair[1].as_str().into());
        }
    }
    found
}
