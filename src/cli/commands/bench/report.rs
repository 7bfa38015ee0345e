//! Formats the results as a human-readable table, or as one line of JSON per phase.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use clap::ValueEnum;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use serde::Serialize;

use super::load::{BenchRun, PhaseMeasurement};
use super::meters::Latencies;
use super::plan::BenchStep;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::group_digits;

/// The output format of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// One row per operation and phase.
    Table,
    /// One object per phase and number of workers.
    Json,
}

/// The results measured so far.
#[derive(Debug)]
pub struct BenchReport {
    format: ReportFormat,
    run: Arc<BenchRun>,
    lines: Vec<PhaseResult>,
}

/// The result of one phase with one worker count.
#[derive(Debug, Serialize)]
pub struct PhaseResult {
    pub phase: &'static str,
    pub workers: u32,
    pub connections: usize,
    pub payload_bytes: usize,
    /// The number of tasks in the queue at the start of the phase.
    pub waiting: u64,
    pub seconds: f64,
    pub tasks: u64,
    pub tasks_per_second: f64,
    /// The ratio of the worst 100 ms slice's task count to the median. `None` if the phase was too short.
    pub worst_100_ms: Option<f64>,
    /// Whether Ctrl-C or a failure ended the phase early.
    pub cut_short: bool,
    pub duplicates: u64,
    pub unknown: u64,
    pub missing: u64,
    /// Which of the server and the load generator are debug builds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unoptimized: Vec<&'static str>,
    /// The latencies of the operations, in execution order.
    #[serde(serialize_with = "as_map")]
    pub operations: Vec<OperationLatency>,
}

/// The latencies of one call, or of a task as a whole.
#[derive(Debug, Serialize)]
pub struct OperationLatency {
    #[serde(skip)]
    pub name: &'static str,
    pub count: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
}

impl OperationLatency {
    fn new(name: &'static str, latencies: &Latencies) -> Self {
        Self {
            name,
            count: latencies.len(),
            p50_us: latencies.value_at_quantile(0.5),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
        }
    }
}

fn as_map<S: serde::Serializer>(operations: &[OperationLatency], to: S) -> Result<S::Ok, S::Error> {
    let map: BTreeMap<_, _> = operations.iter().map(|op| (op.name, op)).collect();
    map.serialize(to)
}

impl BenchReport {
    /// Creates an empty report.
    pub fn new(format: ReportFormat, run: &Arc<BenchRun>) -> Self {
        Self {
            format,
            run: run.clone(),
            lines: Vec::new(),
        }
    }

    /// Adds a phase.
    pub fn add(&mut self, measured: PhaseMeasurement, step: &BenchStep, cut_short: bool) {
        let mut total = measured.total;
        if cut_short {
            // A stall may have cut the phase short, so include the final slices without tasks.
            total.advance_to(measured.elapsed);
        }
        let seconds = measured.elapsed.as_secs_f64();
        let names = step.phase.operations().iter();
        let operations = names.zip(&total.operations);
        self.lines.push(PhaseResult {
            phase: step.phase.name(),
            workers: step.workers,
            connections: self.run.fleet.len().min(step.workers as usize),
            payload_bytes: self.run.ledger.payload_size(),
            waiting: measured.waiting,
            seconds,
            tasks: total.tasks,
            tasks_per_second: total.tasks as f64 / seconds.max(f64::MIN_POSITIVE),
            worst_100_ms: total.worst_slice_ratio(),
            cut_short,
            duplicates: total.duplicates,
            unknown: total.unknown,
            missing: measured.missing,
            unoptimized: self.unoptimized_binaries(),
            operations: operations
                .map(|(name, l)| OperationLatency::new(name, l))
                .collect(),
        });
    }

    /// Returns the command's output: the results, then the failure, if any.
    pub fn into_output(self, failure: Option<CommandError>) -> Result<CommandOutput, CommandError> {
        let reason = match failure {
            Some(CommandError::Failed(reason)) => Some(reason),
            Some(usage) => return Err(usage),
            None => None,
        };
        let text = match self.format {
            ReportFormat::Table => {
                let check = format_check_result(self.run.ledger.claimed_count(), reason.as_deref());
                format_results(&self.lines) + &check + &self.build_warnings()
            }
            ReportFormat::Json => format_json_lines(&self.lines)?,
        };
        Ok(CommandOutput {
            text,
            note: self.summary_note(reason.as_deref()),
            matched: reason.is_none(),
            has_differences: false,
        })
    }

    fn unoptimized_binaries(&self) -> Vec<&'static str> {
        let server = self.run.fleet.has_debug_server.then_some("server");
        let generator = cfg!(debug_assertions).then_some("load generator");
        server.into_iter().chain(generator).collect()
    }

    fn build_warnings(&self) -> String {
        let warning = |binary| {
            format!(
                "warning: the {binary} is an unoptimized debug build; for measurements, use `cargo build --release`\n"
            )
        };
        self.unoptimized_binaries()
            .into_iter()
            .map(warning)
            .collect()
    }

    /// The note for stderr: how the run ended, and which tasks it leaves behind.
    fn summary_note(&self, reason: Option<&str>) -> Option<String> {
        let halted = self.run.halt.load(Ordering::Relaxed);
        let how = reason.or(halted.then_some("interrupted"));
        let waiting = self.run.ledger.waiting_count();
        let stay =
            (waiting > 0).then(|| format!("{waiting} tasks remain in queue {}", self.run.queue));
        let notes: Vec<String> = how.map(str::to_owned).into_iter().chain(stay).collect();
        (!notes.is_empty()).then(|| notes.join("; "))
    }
}

fn format_json_lines(lines: &[PhaseResult]) -> Result<String, CommandError> {
    let mut text = String::new();
    for line in lines {
        let line = serde_json::to_string(line)
            .map_err(|error| CommandError::Failed(format!("cannot format the results: {error}")))?;
        text.push_str(&line);
        text.push('\n');
    }
    Ok(text)
}

/// The result of checking the claimed tasks.
fn format_check_result(claims: u64, failure: Option<&str>) -> String {
    match failure {
        Some(reason) => format!("\nfailed: {}\n", escape_control(reason)),
        None if claims == 0 => "\nno tasks were claimed, so delivery was not verified\n".to_owned(),
        None => format!(
            "\n{} tasks claimed, each exactly once\n",
            group_digits(claims)
        ),
    }
}

/// The results as a table. Latencies are in milliseconds.
pub fn format_results(lines: &[PhaseResult]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "{:<10} {:>7} {:>10}  {:<9} {:>9} {:>9} {:>9} {:>9}  worst 100 ms\n",
        "phase", "workers", "tasks/s", "operation", "p50 ms", "p99 ms", "p99.9 ms", "max ms"
    );
    for line in lines {
        let mut head = format!(
            "{:<10} {:>7} {:>10}",
            line.phase,
            line.workers,
            group_digits(line.tasks_per_second.round() as u64)
        );
        let mut worst = line
            .worst_100_ms
            .map_or_else(String::new, |share| format!("{:>12.0} %", 100.0 * share));
        for operation in &line.operations {
            let [p50, p99, p999, max] = [
                operation.p50_us,
                operation.p99_us,
                operation.p999_us,
                operation.max_us,
            ]
            .map(|microseconds| format!("{:.3}", microseconds as f64 / 1e3));
            let name = operation.name;
            _ = writeln!(
                text,
                "{head:<29}  {name:<9} {p50:>9} {p99:>9} {p999:>9} {max:>9}{worst}"
            );
            head.clear();
            worst.clear();
        }
    }
    text
}
