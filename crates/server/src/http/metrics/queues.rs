//! Per-queue metrics for alerts, limited to the 100 queues that need attention or hold the most tasks.
//!
//! Events are exported as gauges. The state discards old statistics, so their sum could decrease, and a per-process
//! counter would reset at each restart and miss a queue's first events. In contrast, the number of events in the last
//! five minutes is the same on every node, and correct from the first event.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::stages::{self, StageMetrics};
use crate::blocking::SerialWorker;
use crate::http::prometheus_text::MetricsText;
use crate::node::Node;
use crate::read::attention::TaskCounts;
use crate::read::blocking_limits::{self, BlockingLimit};
use crate::read::overview::{Overview, OverviewSnapshot, QueueSelection};
use crate::read::queue_stats::EventTotals;
use crate::store::View;
use crate::store::rows::Name;

/// The maximum number of queues with these metrics.
const MAX_QUEUES: usize = 100;
const NS_PER_S: f64 = 1e9;

/// The worker that renders potentially long pages.
pub static METRICS_WORKER: SerialWorker = SerialWorker::new("pages");

/// The metrics of the selected queues.
pub struct QueueMetrics {
    overview: Overview,
    /// The limits that block each queue's first tasks, in the order of the queues.
    held_up: Vec<Vec<BlockingLimit>>,
    /// The queues that are closest to their `max_bytes`, with the share that they use.
    byte_usage: Vec<(Name, f64)>,
    /// The stages of the pipelines among the queues.
    stages: Vec<StageMetrics>,
    /// When the queues were read, in nanoseconds since 1970.
    now_ns: i64,
}

impl QueueMetrics {
    /// Selects the queues, and then reads their current waiting times and blocking limits.
    ///
    /// # Errors
    /// If no thread can be started to select them.
    pub async fn collect(node: &Node, looked: OverviewSnapshot) -> io::Result<Self> {
        let choice = QueueSelection {
            search: String::new(),
            limit: MAX_QUEUES,
            after: None,
        };
        let mut overview = METRICS_WORKER
            .run(move || looked.select(&choice, |_| true))
            .await?;
        let now = node.clock().now();
        // If the state can't be read, the node stops and logs the reason.
        let waits = node.scan(|view| overview.read_next_state(view)).await;
        waits.map_err(io::Error::other)?;
        let held_up = node.scan_each(0..overview.queues.len(), |view, at| {
            let queue = &overview.queues[at];
            blocking_limits::for_queue(view, &queue.name, &queue.waiting_states, now)
        });
        let held_up = held_up.await.map_err(io::Error::other)?;
        let byte_usage = node.read_local(|view| Ok(byte_usage(view)));
        let byte_usage = byte_usage.map_err(io::Error::other)?;
        let stages = stages::collect(node, &overview, now.wall_ns).await;
        Ok(Self {
            stages: stages.map_err(io::Error::other)?,
            byte_usage,
            overview,
            held_up,
            now_ns: now.wall_ns,
        })
    }

    /// Writes the metrics of the selected queues.
    pub fn write(&self, text: &mut MetricsText) {
        let queues = &self.overview.queues;
        text.gauges(
            "corndogs_live_tasks",
            "Live tasks in all queues: waiting, in_flight (claimed by a worker), delayed, held_back (blocked by dependencies), suspended (in a durable wait) or dead",
            by_condition(&self.overview.tasks).map(|(label, tasks)| ([label], tasks)),
        );
        text.gauges(
            "corndogs_queue_tasks",
            "Live tasks by queue, in the categories of corndogs_live_tasks. Per-queue metrics cover 100 queues: those that need attention first, then the largest",
            queues.iter().flat_map(|queue| {
                by_condition(&queue.tasks)
                    .map(|(label, tasks)| ([("queue", &*queue.name), label], tasks))
            }),
        );
        text.gauges(
            "corndogs_queue_waiting_seconds",
            "Queue latency in seconds: the longest time for which a waiting task has been claimable",
            queues.iter().map(|queue| {
                let waits_s = queue.waiting_since_ns.map_or(0.0, |at_ns| self.age_s(at_ns));
                ([("queue", &*queue.name)], waits_s)
            }),
        );
        text.gauges(
            "corndogs_queue_wait_exceeded",
            "1 if a task has exceeded the acceptable wait that its stage or queue sets, and 0 if such settings cover all waiting tasks",
            queues.iter().filter_map(|queue| {
                let is_exceeded = queue.exceeds_acceptable_wait(self.now_ns)?;
                Some(([("queue", &*queue.name)], u64::from(is_exceeded)))
            }),
        );
        text.gauges(
            "corndogs_queue_paused",
            "1 for each paused queue",
            queues
                .iter()
                .filter(|queue| queue.needs.contains(&"paused"))
                .map(|queue| ([("queue", &*queue.name)], 1)),
        );
        self.write_held_up(text);
        self.write_limits(text);
        self.write_events(text);
        self.write_bytes(text);
        stages::write(text, &self.stages);
    }

    fn age_s(&self, since_ns: i64) -> f64 {
        self.now_ns.saturating_sub(since_ns).max(0) as f64 / NS_PER_S
    }

    fn write_bytes(&self, text: &mut MetricsText) {
        let sizes = &self.overview.sizes;
        text.gauges(
            "corndogs_stored_bytes",
            "Approximate size of the data of all queues: tasks, dead_tasks, steps, messages, archive or kept_payloads",
            sizes.total.by_kind().map(|(kind, bytes)| ([("kind", kind)], bytes)),
        );
        text.gauges(
            "corndogs_queue_stored_bytes",
            "Approximate size of a queue's data, in the kinds of corndogs_stored_bytes, for the 100 queues that store the most",
            sizes.largest.iter().flat_map(|(queue, bytes)| {
                let kinds = bytes.by_kind();
                kinds.map(|(kind, bytes)| ([("queue", &**queue), ("kind", kind)], bytes))
            }),
        );
        text.gauges(
            "corndogs_queue_max_bytes_usage_ratio",
            "Share of its max_bytes that a queue uses, for the 100 fullest queues with that setting",
            self.byte_usage.iter().map(|(queue, share)| ([("queue", &**queue)], share)),
        );
    }

    fn write_held_up(&self, text: &mut MetricsText) {
        let (mut queues, mut stages) = (BTreeSet::new(), BTreeSet::new());
        for (queue, limits) in self.overview.queues.iter().zip(&self.held_up) {
            for blocking in limits {
                match &*blocking.limit.kept.stage {
                    "" => queues.insert(&*queue.name),
                    stage => stages.insert((&*queue.name, stage)),
                };
            }
        }
        text.gauges(
            "corndogs_queue_held_up",
            "1 for each queue whose next task is blocked by a limit on all its stages",
            queues.into_iter().map(|queue| ([("queue", queue)], 1)),
        );
        text.gauges(
            "corndogs_stage_held_up",
            "1 for each stage whose next task is blocked by a limit on that stage",
            stages
                .into_iter()
                .map(|(queue, state)| ([("queue", queue), ("state", state)], 1)),
        );
    }

    fn write_limits(&self, text: &mut MetricsText) {
        let mut waits_s: BTreeMap<&str, f64> = BTreeMap::new();
        for BlockingLimit {
            limit, since_ns, ..
        } in self.held_up.iter().flatten()
        {
            let waited_s = self.age_s(*since_ns);
            let longest_s = waits_s.entry(&limit.name).or_default();
            *longest_s = longest_s.max(waited_s);
        }
        text.gauges(
            "corndogs_limit_waiting_seconds",
            "Longest wait of a queue's next task, among the queues currently blocked by a limit, in seconds",
            waits_s
                .into_iter()
                .map(|(limit, waited_s)| ([("limit", limit)], waited_s)),
        );
    }

    fn write_events(&self, text: &mut MetricsText) {
        // With very many active queues, the events of some aren't tracked. Omit those, because they would look idle.
        let is_known = |count: u64| count > 0 || self.overview.has_all_events;
        let queues = self.overview.queues.iter();
        let events = queues.flat_map(|queue| {
            let totals = EventTotals::of(&queue.activity.cell);
            by_event(&totals).map(|(label, count)| ([("queue", &*queue.name), label], count))
        });
        text.gauges(
            "corndogs_queue_recent_events",
            "Events in a queue during the last five complete minutes",
            events.filter(|(_, count)| is_known(*count)),
        );
    }
}

fn byte_usage(view: &dyn View) -> Vec<(Name, f64)> {
    let controls = view.controls().iter();
    let limited = controls.filter(|(_, control)| control.settings.max_bytes > 0);
    let shares = limited.map(|(queue, control)| {
        let used = view.ledger().queue_sizes().get(queue).live();
        (
            queue.clone(),
            used as f64 / control.settings.max_bytes as f64,
        )
    });
    let mut shares: Vec<_> = shares.collect();
    shares.sort_by(|a, b| b.1.total_cmp(&a.1));
    shares.truncate(MAX_QUEUES);
    shares
}

type Label = (&'static str, &'static str);

fn by_condition(tasks: &TaskCounts) -> [(Label, u64); 6] {
    [
        ("waiting", tasks.waiting),
        ("in_flight", tasks.in_flight),
        ("delayed", tasks.delayed.saturating_sub(tasks.held_back)),
        ("held_back", tasks.held_back),
        ("suspended", tasks.suspended),
        ("dead", tasks.dead),
    ]
    .map(|(condition, tasks)| (("condition", condition), tasks))
}

fn by_event(totals: &EventTotals) -> [(Label, u64); 10] {
    [
        ("submitted", totals.submitted),
        ("claimed", totals.claimed),
        ("completed", totals.completed),
        ("canceled", totals.canceled),
        ("failed", totals.failed),
        ("timed_out", totals.timed_out),
        ("dead", totals.dead),
        ("expired", totals.expired),
        ("refused", totals.refused),
        ("throttled", totals.throttled),
    ]
    .map(|(event, count)| (("event", event), count))
}
