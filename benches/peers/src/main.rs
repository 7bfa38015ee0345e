//! Compares durable task queues on one machine. See README.md.

mod load;
mod peer;
mod peers;
mod plan;
mod report;
mod server;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use load::{Load, Measurement};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static RUN: LazyLock<u32> = LazyLock::new(|| uuid::Uuid::new_v4().as_fields().0);

#[derive(Parser)]
#[command(about = "Durable task-queue benchmark: corndogs and its peers")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start each peer in turn, measure it, stop it, and print the tables
    Compare(Compare),
    /// Measure one peer that is already running
    Run(Run),
    /// Print the tables of earlier runs
    Report {
        /// Files written by `compare` or `run`
        #[arg(default_value = "results.jsonl")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        ratios: Ratios,
    },
}

#[derive(Args)]
struct Ratios {
    /// Names in the tables to compare each rate with, round by round
    #[arg(long, value_delimiter = ',')]
    baseline: Vec<String>,
}

#[derive(Args)]
struct Options {
    /// Numbers of concurrent workers to measure with
    #[arg(
        long,
        short = 'C',
        value_delimiter = ',',
        default_value = "1,16,64,256"
    )]
    concurrency: Vec<usize>,
    /// Most connections for the workers to share, where the protocol lets them
    #[arg(long, default_value_t = 8)]
    connections: usize,
    /// File that each measurement is added to, one JSON object a line
    #[arg(long, default_value = "results.jsonl")]
    out: PathBuf,
    #[command(flatten)]
    load: Load,
}

#[derive(Args)]
struct Compare {
    /// Peers to measure; PEER@NAME selects one --corndogs-bin [default: all]
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// How many times to start and measure each peer
    #[arg(long, default_value_t = 3)]
    repetitions: u32,
    /// Addresses of a running corndogs cluster, measured beside the peers
    #[arg(long, value_delimiter = ',')]
    corndogs: Vec<String>,
    /// Corndogs binary to start with new data for each measurement; repeatable
    #[arg(long, value_name = "NAME=PATH [SERVER ARGUMENTS]")]
    corndogs_bin: Vec<plan::Binary>,
    /// Number of nodes to start for each --corndogs-bin: 1 or 3
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    #[command(flatten)]
    ratios: Ratios,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Run {
    /// Which client to use
    peer: String,
    /// Addresses to use instead of the peer's usual ones
    #[arg(long, value_delimiter = ',')]
    addrs: Vec<String>,
    /// Name in the tables, if not the peer's own
    #[arg(long)]
    label: Option<String>,
    #[arg(long, default_value_t = 1)]
    repetitions: u32,
    #[command(flatten)]
    options: Options,
}

#[tokio::main]
async fn main() -> Result<()> {
    match Cli::parse().command {
        Command::Compare(compare) => run_compare(compare).await,
        Command::Run(run) => run_one(run).await,
        Command::Report { files, ratios } => print_report(&files, &ratios.baseline),
    }
}

async fn run_compare(compare: Compare) -> Result<()> {
    let mut trials = plan::trials(
        &compare.peers,
        &compare.corndogs,
        &compare.corndogs_bin,
        compare.nodes,
    )?;
    let options = compare.options;
    for repetition in 1..=compare.repetitions {
        for trial in &trials {
            let _running = match &trial.start {
                Some((script, variant)) => match server::Server::start(script, variant)? {
                    None => continue,
                    running => running,
                },
                None => None,
            };
            let label = &trial.label;
            if let Err(error) = measure(trial.peer, label, &trial.addrs, repetition, &options).await
            {
                eprintln!("{label}: {error:#}");
            }
        }
        // A trial's position in the round can change its rate by a tenth.
        trials.reverse();
    }
    print_report(&[options.out], &compare.ratios.baseline)
}

async fn run_one(run: Run) -> Result<()> {
    let target = peers::find(&run.peer)?;
    let addrs = match run.addrs.is_empty() {
        true => target.addrs.iter().map(|a| a.to_string()).collect(),
        false => run.addrs,
    };
    let label = run.label.as_deref().unwrap_or(target.name);
    for repetition in 1..=run.repetitions {
        measure(target.name, label, &addrs, repetition, &run.options).await?;
    }
    print_report(&[run.options.out], &[])
}

async fn measure(
    name: &str,
    label: &str,
    addrs: &[String],
    repetition: u32,
    options: &Options,
) -> Result<()> {
    let mut out = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&options.out)?;
    for &workers in &options.concurrency {
        let peer = peers::connect(name, addrs, options.connections.min(workers)).await?;
        load::measure(peer.as_ref(), workers, &options.load, |mut m| {
            m.peer = label.into();
            m.run = *RUN;
            m.repetition = repetition;
            eprintln!(
                "{label} C={workers} {} {}: {:.0} tasks/s, p50 {} us, p99 {} us, {} left",
                m.phase, m.op, m.tasks_per_second, m.p50_us, m.p99_us, m.left
            );
            writeln!(out, "{}", serde_json::to_string(&m)?)?;
            Ok(())
        })
        .await
        .with_context(|| format!("C={workers}"))?;
    }
    Ok(())
}

fn print_report(files: &[PathBuf], baselines: &[String]) -> Result<()> {
    let mut all: Vec<Measurement> = Vec::new();
    for file in files {
        let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        for line in text.lines() {
            all.push(serde_json::from_str(line)?);
        }
    }
    println!("{}", report::markdown(&all, baselines));
    Ok(())
}
