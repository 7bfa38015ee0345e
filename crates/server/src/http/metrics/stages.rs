//! Per-stage metrics of pipelines. They are gauges for the same reasons as those of queues.

use crate::http::prometheus_text::MetricsText;
use crate::node::{Node, NodeError};
use crate::read::intended_waits::{ClaimedLanes, IntendedWaits};
use crate::read::overview::{self, Overview, QueueSummary};
use crate::read::stage_attempts::StageAttempts;
use crate::read::stage_waits::{self, Intent, QueueHistory, StageWait};
use crate::store::rows::{Name, is_custom_state};
use crate::store::stats::{Event, StatsCell};
use crate::store::{StoreError, View};

/// The maximum number of stages with these metrics.
const MAX_STAGES: usize = 500;

/// The metrics of one stage.
pub struct StageMetrics {
    queue: Name,
    wait: StageWait,
    waited_s: f64,
    /// Whether that exceeds a declared acceptable wait, if there is one.
    is_exceeded: Option<bool>,
    in_flight: u64,
    /// The recent events of its state and of its working state, unless some were not tracked.
    events: Option<(StatsCell, StatsCell)>,
}

/// Reads the stages of the selected queues. The alerts of a queue apply only if it has none, so a queue that has never
/// had a worker is omitted, and so is one whose stages don't all fit or were not all tracked.
pub async fn collect(
    node: &Node,
    selected: &Overview,
    now_ns: i64,
) -> Result<Vec<StageMetrics>, NodeError> {
    let (claimed, mut knows_all_claims, mut all) = (ClaimedLanes::default(), None, Vec::new());
    node.scan_each(0..selected.queues.len(), |view, at| {
        let (queue, intended) = (&selected.queues[at], IntendedWaits::with(view, &claimed));
        if !is_pipeline(view, &intended, queue) {
            return Ok(());
        }
        let stages = of_queue(view, &intended, queue, selected.has_all_events, now_ns)?;
        let may_have_workers = stages
            .iter()
            .any(|it| it.wait.intent == Some(Intent::Resting))
            && !*knows_all_claims.get_or_insert_with(|| intended.knows_all_claims());
        if all.len() + stages.len() <= MAX_STAGES && !may_have_workers {
            all.extend(stages);
        }
        Ok(())
    })
    .await?;
    Ok(all)
}

fn of_queue(
    view: &dyn View,
    intended: &IntendedWaits,
    summary: &QueueSummary,
    has_all_events: bool,
    now_ns: i64,
) -> Result<Vec<StageMetrics>, StoreError> {
    let queue = &summary.name;
    let history = &QueueHistory::read(view, queue, now_ns);
    let recent = overview::recent_minutes(view, now_ns.max(view.header().now.wall_ns));
    let recent = recent.begin_ns()..recent.end_ns();
    let stages = stage_waits::of_queue(view, intended, (summary, history), now_ns)?;
    let working_states = stages.iter().map(|it| history.working_state(&it.state));
    let working_states: Vec<Name> = working_states.flatten().cloned().collect();
    let mut attempts = StageAttempts::default();
    let stages = stages.into_iter().map(|wait| {
        let working = history.working_state(&wait.state).unwrap_or(&wait.state);
        let is_shared = working_states.iter().filter(|it| *it == working).count() > 1;
        let in_flight = match is_shared {
            true => attempts.share(view, (&**queue, &**working), &wait.state)?,
            false => view.counts().lane(queue, working).in_flight,
        };
        let events = || {
            (
                history.sum(&wait.state, &recent),
                history.sum(working, &recent),
            )
        };
        Ok(StageMetrics {
            queue: queue.clone(),
            waited_s: wait.since_ns.map_or(0, |at_ns| (now_ns - at_ns).max(0)) as f64 / 1e9,
            is_exceeded: wait.is_exceeded(now_ns),
            in_flight,
            events: has_all_events.then(events),
            wait,
        })
    });
    stages.collect()
}

/// Whether a queue has a paused stage, or has had a worker and a stage other than the default.
fn is_pipeline(view: &dyn View, intended: &IntendedWaits, queue: &QueueSummary) -> bool {
    if view.controls().pauses_states(&queue.name) {
        return true;
    }
    if !queue.activity.has_custom_states {
        return false;
    }
    let has_custom_waits = queue.waiting_states.iter().any(|it| is_custom_state(it));
    let mut claimed = intended.claimed_states(&queue.name);
    claimed.any(|state| has_custom_waits || is_custom_state(state))
}

/// Writes the metrics of the stages.
pub fn write(text: &mut MetricsText, stages: &[StageMetrics]) {
    text.gauges(
        "corndogs_stage_waiting_seconds",
        "Longest time for which a task has been claimable in a stage, in seconds. Per-stage metrics cover queues that have custom states and have had a worker",
        stages.iter().map(|it| ([("queue", &*it.queue), ("state", &*it.wait.state)], it.waited_s)),
    );
    text.gauges(
        "corndogs_stage_tasks",
        "Tasks of a stage: waiting or in_flight",
        stages.iter().flat_map(|it| {
            [("waiting", it.wait.tasks), ("in_flight", it.in_flight)]
                .map(|(condition, tasks)| (it.labels(("condition", condition)), tasks))
        }),
    );
    text.gauges(
        "corndogs_stage_wait_intended",
        "1 for each stage whose tasks wait on purpose: resting (no worker has ever claimed from it), paused, or batch (its workers run periodically)",
        stages.iter().filter_map(|it| {
            let reason = match it.wait.intent? {
                Intent::Paused => "paused",
                _ if it.is_exceeded == Some(true) => return None,
                Intent::Resting => "resting",
                Intent::Batch => "batch",
            };
            Some((it.labels(("reason", reason)), 1))
        }),
    );
    text.gauges(
        "corndogs_stage_wait_exceeded",
        "1 if a task has exceeded the acceptable wait of its stage or queue, and otherwise 0, for each stage with such a setting",
        stages.iter().filter_map(|it| {
            Some(([("queue", &*it.queue), ("state", &*it.wait.state)], u64::from(it.is_exceeded?)))
        }),
    );
    let known = stages
        .iter()
        .filter_map(|it| Some((it, it.events.as_ref()?)));
    text.gauges(
        "corndogs_stage_recent_events",
        "Attempts in a stage during the last five complete minutes: claimed, completed, moved (to another stage) or failed (including expired leases)",
        known.flat_map(|(it, (waiting, working))| {
            [
                ("claimed", waiting.count(Event::Claimed)),
                ("completed", working.count(Event::Completed)),
                ("moved", working.count(Event::Moved)),
                ("failed", working.failures()),
            ]
            .map(|(event, count)| (it.labels(("event", event)), count))
        }),
    );
}

impl StageMetrics {
    fn labels<'a>(&'a self, last: (&'a str, &'a str)) -> [(&'a str, &'a str); 3] {
        [("queue", &self.queue), ("state", &self.wait.state), last]
    }
}
