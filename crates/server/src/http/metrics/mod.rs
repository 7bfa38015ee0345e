//! `/metrics`, in Prometheus' text format.
//!
//! There are three kinds of metrics. Task statistics are read from the replicated state at each scrape, and are the
//! same on every node (`tasks`, `queues`); the counts are part of the public API. This node's gauges and counters are
//! also read at each scrape (`node_stats`). The process records everything else as events occur (`descriptions`), and
//! the recorder stores it.

mod descriptions;
mod functions;
mod limit_usage;
mod node_stats;
mod process;
mod queues;
mod schedules;
mod stages;
mod tasks;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

use super::prometheus_text::MetricsText;
use crate::node::Node;
use crate::output::STDERR;
use crate::read::overview::OverviewSnapshot;
use crate::store::counts::Queues;
use crate::store::rows::Totals;
use crate::tls::ServerTls;
use queues::{METRICS_WORKER, QueueMetrics};

/// How long a scrape waits for fresh counts from the replicated state.
const STATE_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How often recorded values are folded into the histograms.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

const SECONDS_BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0, 60.0,
];
const COMMAND_COUNT_BUCKETS: [f64; 11] = [
    1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0,
];

/// The process's metrics.
pub struct Metrics {
    recorder: PrometheusHandle,
    certificates: Certificates,
}

/// The TLS configurations with which the node presents certificates, each labelled with its audience: clients or peers.
pub type Certificates = Vec<(&'static str, ServerTls)>;

impl Metrics {
    /// Installs the recorder, which receives what the process records from now on.
    ///
    /// # Errors
    /// If a recorder is already installed.
    pub fn install(certificates: Certificates) -> Result<Self, BuildError> {
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("seconds".into()), &SECONDS_BUCKETS)?
            .set_buckets_for_metric(
                Matcher::Full("corndogs_entry_commands".into()),
                &COMMAND_COUNT_BUCKETS,
            )?
            .install_recorder()?;
        descriptions::describe_all();
        process::describe();
        Ok(Self {
            recorder,
            certificates,
        })
    }

    /// Regularly folds recorded values into the histograms, so that memory stays bounded without scrapes.
    pub async fn run_upkeep(&self) {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            let recorder = self.recorder.clone();
            if let Err(error) = METRICS_WORKER.run(move || recorder.run_upkeep()).await {
                tracing::warn!(%error, "histogram upkeep failed");
            }
        }
    }

    /// Renders all metrics. Statistics from the replicated state are omitted if a fresh read doesn't complete in time.
    ///
    /// # Errors
    /// If no thread can be started to write it.
    pub async fn render(self: Arc<Self>, node: Option<&Node>) -> io::Result<String> {
        let mut text = MetricsText::default();
        if let Some(node) = node.filter(|node| node.disk().status().needs_standby) {
            node_stats::write_without_storage(&mut text, node);
            return Ok(text.0);
        }
        self.write_process_info(&mut text).await;
        self.record_tls_reload_failures().await;
        let mut counted = None;
        let mut functions = Vec::new();
        let mut schedules = Vec::new();
        if let Some(node) = node {
            if let Some((totals, queues, looked)) = read_replicated_state(node).await {
                schedules = schedules::collect(node)?;
                let busiest = QueueMetrics::collect(node, looked).await?;
                functions = functions::collect(node)?;
                counted = Some((totals, queues, busiest, limit_usage::collect(node).await?));
            }
            // Read these here: the thread that renders the text has low priority, and must never hold locks that
            // responses need.
            node_stats::write(&mut text, node);
        }
        let write = move || {
            process::collect();
            if let Some((totals, queues, busiest, units)) = counted {
                tasks::write(&mut text, totals, &queues);
                busiest.write(&mut text);
                functions::write(&mut text, &functions);
                schedules::write(&mut text, schedules);
                limit_usage::write(&mut text, &units);
            }
            text.0.push_str(&self.recorder.render());
            text.0
        };
        METRICS_WORKER.run(write).await
    }

    /// TLS files are checked on demand, so without this a node that gets no new connections would not report a failure.
    async fn record_tls_reload_failures(&self) {
        let mut failures: BTreeMap<PathBuf, bool> = BTreeMap::new();
        for (_, tls) in &self.certificates {
            for (path, failed) in tls.reload_failures().await {
                *failures.entry(path).or_default() |= failed;
            }
        }
        for (path, failed) in failures {
            let path = path.display().to_string();
            ::metrics::gauge!("corndogs_config_reload_failed", "file" => path)
                .set(f64::from(u8::from(failed)));
        }
    }

    /// Writes the metrics that are available before the node has started.
    async fn write_process_info(&self, text: &mut MetricsText) {
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        text.gauges(
            "corndogs_build_info",
            "Always 1, with the Corndogs version as a label",
            [(version, 1)],
        );
        text.counter(
            "corndogs_log_lines_dropped_total",
            "Log lines dropped because the output was not being read",
            STDERR.dropped_lines(),
        );
        let mut ends = Vec::new();
        for (who, tls) in &self.certificates {
            let ends_s = tls.certificate_expiry_s().await;
            ends.extend(ends_s.map(|ends_s| ([("of", *who)], ends_s)));
        }
        text.gauges(
            "corndogs_certificate_end_timestamp_seconds",
            "Unix time at which this node's certificate, or the earliest-expiring one in its chain, expires, by type of connection",
            ends,
        );
    }
}

/// The counts from the replicated state, and the data needed to select queues; `None` if a fresh read doesn't complete
/// in time.
async fn read_replicated_state(node: &Node) -> Option<(Totals, Queues, OverviewSnapshot)> {
    let now_ns = node.clock().now().wall_ns;
    let read = node.read(|view| {
        let queues = view.counts().queues().clone();
        Ok((
            view.header().totals,
            queues,
            OverviewSnapshot::last_minutes(view, now_ns),
        ))
    });
    let why = match tokio::time::timeout(STATE_READ_TIMEOUT, read).await {
        Ok(Ok(counted)) => return Some(counted),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the linearizable read timed out".to_owned(),
    };
    tracing::debug!("metrics scrape omits the statistics of the replicated state: {why}");
    None
}
