//! Per-function metrics. They are gauges for the same reasons as those of queues.

use std::io;

use crate::http::prometheus_text::MetricsText;
use crate::node::Node;
use crate::read::{functions, overview};
use crate::store::stats::{Event, StatsCell, Subject};

/// The maximum number of functions with these metrics.
const MAX_FUNCTIONS: usize = 100;
const EVENTS: [(&str, Event); 4] = [
    ("completed", Event::Completed),
    ("failed", Event::Failed),
    ("timed_out", Event::TimedOut),
    ("dead", Event::Dead),
];

/// Reads the busiest functions.
///
/// # Errors
/// If the state can't be read.
pub fn collect(node: &Node) -> io::Result<Vec<(Subject, StatsCell)>> {
    let now_ns = node.clock().now().wall_ns;
    let found = node.read_local(|view| {
        let window =
            overview::recent_minutes(view, now_ns.max(view.header().now.wall_ns)).of_functions();
        let mut found = functions::busiest(view, window, None);
        if found.len() > MAX_FUNCTIONS {
            // Names that contain an id would otherwise create new series at every scrape.
            found.retain(|(_, cell)| cell.first_seen_ns() < Some(window.begin_ns()));
            found.truncate(MAX_FUNCTIONS);
        }
        Ok(found)
    });
    found.map_err(io::Error::other)
}

/// Writes the metrics of the functions.
pub fn write(text: &mut MetricsText, functions: &[(Subject, StatsCell)]) {
    text.gauges(
        "corndogs_function_recent_events",
        "Outcomes of a function's attempts during the last five complete minutes, for the 100 busiest functions",
        functions.iter().flat_map(|(subject, cell)| {
            EVENTS.map(|(name, event)| (labels(subject, ("event", name)), cell.count(event)))
        }),
    );
    let measured = functions
        .iter()
        .filter(|(_, cell)| cell.work_times().count() > 0);
    text.gauges(
        "corndogs_function_run_seconds",
        "Median and 99th percentile of a function's run time during the last five complete minutes, in seconds",
        measured.flat_map(|(subject, cell)| {
            [("50", 50), ("99", 99)].map(|(name, percent)| {
                let seconds = cell.work_times().quantile_us(percent) as f64 / 1e6;
                (labels(subject, ("percentile", name)), seconds)
            })
        }),
    );
}

fn labels<'a>(subject: &'a Subject, last: (&'a str, &'a str)) -> [(&'a str, &'a str); 3] {
    [
        ("queue", &subject.queue),
        ("function", &subject.worker),
        last,
    ]
}
