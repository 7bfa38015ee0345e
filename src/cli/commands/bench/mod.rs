//! `corndogs bench`: the load generator. It measures a server's performance, and checks that each task is delivered
//! exactly once.

mod batch;
mod connection_pool;
mod ledger;
mod load;
mod meters;
mod plan;
mod progress;
mod report;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::{Args, value_parser};
use corndogs_console::CommandError;
use futures::FutureExt;

use crate::cli::connection::address::resolve;
use crate::cli::connection::client::parse_deadline;
use crate::cli::connection::tls::TlsFlags;
use crate::cli::connection::token::TokenFlag;
use crate::cli::output::command_result::CommandOutput;
use crate::clock;
use connection_pool::{ConnectionPool, PoolConfig, Transport};
use ledger::{MIN_PAYLOAD, TaskLedger};
use load::BenchRun;
use plan::{Mode, Workload};
use report::{BenchReport, ReportFormat};

/// Benchmark a server's throughput and latency
///
/// submit: submits as many tasks as possible for --seconds, and leaves them in the queue.
///
/// drain: claims and completes all submitted tasks. When run alone, it first fills the queue as submit does.
///
/// lifecycle: each worker submits, claims and completes tasks in sequence for --seconds.
///
/// work: like drain, but each worker completes a task and claims the next one concurrently, as the workers of the
/// client libraries do.
///
/// Every claimed task is verified: it must belong to this benchmark and be delivered only once. Calls are not retried,
/// so the first error ends the benchmark. Ctrl-C ends it early and prints the report.
///
/// The column "worst 100 ms" reveals stalls. It is the throughput of the slowest 100 ms interval as a percentage of the
/// median interval: 100 % is steady, and 0 % is a complete stall. It is empty for phases shorter than a second.
#[derive(Debug, Args)]
pub struct Bench {
    /// Workload to measure.
    #[arg(value_enum, default_value_t = Mode::All)]
    mode: Mode,
    /// Number of concurrent workers. A list such as 1,16,64 measures each number.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "64",
          value_parser = value_parser!(u32).range(1..=100_000))]
    workers: Vec<u32>,
    /// Duration of the submit and lifecycle phases, in seconds.
    #[arg(long, value_name = "S", value_parser = parse_seconds, default_value = "5")]
    seconds: Duration,
    /// Payload size. The minimum is 16 bytes, which identify the task for verification.
    #[arg(long, value_name = "BYTES", default_value = "128",
          value_parser = value_parser!(u32).range(MIN_PAYLOAD as i64..))]
    payload: u32,
    /// Number of connections that the workers share, at most one per worker.
    #[arg(long, value_name = "N", default_value = "8", value_parser = value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Transport for operations: one call each, batch calls, or one worker stream per connection.
    #[arg(long, value_enum, default_value_t = Transport::Unary)]
    over: Transport,
    /// Percentage of tasks that belong to a trace, for servers that export spans.
    #[arg(long, value_name = "PERCENT", default_value_t, value_parser = value_parser!(u8).range(..=100))]
    traced: u8,
    /// Queue to use. Verification fails if it has other tasks or workers [default: a new queue].
    #[arg(short, long, value_name = "NAME")]
    queue: Option<String>,
    /// Number of tasks kept waiting in the queue during the lifecycle phase.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    backlog: u64,
    /// Server address. Repeat it or use commas to spread the connections over several nodes, without failover [default:
    /// CORNDOGS_ADDRESS, else 127.0.0.1].
    #[arg(short = 'a', long = "address", value_name = "HOST[:PORT]")]
    addresses: Vec<String>,
    /// Server port, for addresses without one [default: 5080].
    #[arg(short = 'p', long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Timeout for each response.
    #[arg(long, value_name = "DURATION", value_parser = parse_deadline, default_value = "30s")]
    deadline: Duration,
    /// Output format. json prints one line per phase and number of workers.
    #[arg(long, value_enum, default_value_t = ReportFormat::Table)]
    format: ReportFormat,
    #[command(flatten)]
    login: TokenFlag,
    #[command(flatten)]
    tls: TlsFlags,
}

impl Bench {
    /// Runs all phases, on several threads: with a single one, the load generator would be the bottleneck.
    pub fn run(self) -> Result<CommandOutput, CommandError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .map_err(|error| CommandError::Failed(format!("cannot start: {error}")))?;
        let outcome = runtime.block_on(self.measure().boxed_local());
        // Don't wait for calls that hang.
        runtime.shutdown_background();
        outcome
    }

    async fn measure(self) -> Result<CommandOutput, CommandError> {
        let most = self.workers.iter().copied().max().unwrap_or(1);
        let connections = self.connections.min(most) as usize;
        let tls = self.tls.connector()?;
        let targets = self.targets()?;
        let queue = match self.queue {
            Some(queue) => queue,
            None => format!("bench-{}", clock::random_uuid()),
        };
        let plan = PoolConfig {
            targets: &targets,
            connections,
            tls: tls.as_ref(),
            token: self.login.load_token()?,
            deadline: self.deadline,
            over: self.over,
            traced_percent: self.traced,
        };
        let fleet = ConnectionPool::connect(&plan, &queue).await?;
        let (_, marker) = clock::random_uuid().as_u64_pair();
        let run = Arc::new(BenchRun {
            fleet,
            ledger: TaskLedger::new(marker, self.payload as usize),
            seconds: self.seconds,
            queue,
            halt: false.into(),
        });
        let workload = Workload {
            mode: self.mode,
            workers: self.workers,
            backlog: self.backlog,
        };
        let mut report = BenchReport::new(self.format, &run);
        let ended = tokio::select! {
            ended = run_steps(&run, &workload, &mut report) => ended,
            () = handle_interrupts(&run) => Err(CommandError::Failed("interrupted".to_owned())),
        };
        report.into_output(ended.err())
    }

    fn targets(&self) -> Result<Vec<String>, CommandError> {
        if self.addresses.is_empty() {
            return resolve(None, self.port);
        }
        let resolved = self.addresses.iter().map(|a| resolve(Some(a), self.port));
        Ok(resolved.collect::<Result<Vec<_>, _>>()?.concat())
    }
}

/// Runs all steps, until one fails or the run is halted.
async fn run_steps(
    run: &Arc<BenchRun>,
    workload: &Workload,
    report: &mut BenchReport,
) -> Result<(), CommandError> {
    for step in workload.steps() {
        let (phase, ended) = load::run_step(run, &step).await?;
        let halted = run.halt.load(Ordering::Relaxed);
        if step.shown {
            report.add(phase, &step, halted);
        }
        ended?;
        if halted {
            break;
        }
    }
    Ok(())
}

/// At the first Ctrl-C, lets the workers finish their current tasks; returns at the second.
async fn handle_interrupts(run: &BenchRun) {
    for _ in 0..2 {
        if tokio::signal::ctrl_c().await.is_err() {
            // Signals can't be received, so the run can't be interrupted.
            std::future::pending::<()>().await;
        }
        if run.halt.swap(true, Ordering::Relaxed) {
            return;
        }
    }
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    const MAX_SECONDS: f64 = 1e6;
    let reason = || "must be a number of seconds greater than 0 and at most 1000000".to_owned();
    let seconds: f64 = text.parse().map_err(|_| reason())?;
    if !(seconds > 0.0 && seconds <= MAX_SECONDS) {
        return Err(reason());
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| reason())
}
