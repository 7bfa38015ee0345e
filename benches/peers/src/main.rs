//! Compares durable task queues on one machine. See README.md.

mod load;
mod peer;
mod peers;
mod report;
mod server;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use load::{Load, Measurement};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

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
    },
    /// Serve the in-memory queue that `memory-stream` measures
    MemoryServer { addr: SocketAddr },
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
    /// Peers to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// How many times to start and measure each peer
    #[arg(long, default_value_t = 3)]
    repetitions: u32,
    /// Addresses of a running corndogs cluster, measured beside the peers
    #[arg(long, value_delimiter = ',')]
    corndogs: Vec<String>,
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
        Command::Report { files } => print_report(&files),
        Command::MemoryServer { addr } => peers::memory::listen(addr).await,
    }
}

async fn run_compare(compare: Compare) -> Result<()> {
    let names: Vec<&str> = match compare.peers.is_empty() {
        true => peers::TARGETS.iter().map(|t| t.name).collect(),
        false => compare.peers.iter().map(String::as_str).collect(),
    };
    for repetition in 1..=compare.repetitions {
        for &name in &names {
            let target = peers::find(name)?;
            let result = match target.start {
                Some((script, variant)) => match server::Server::start(script, variant)? {
                    Some(_running) => {
                        let addrs: Vec<_> = target.addrs.iter().map(|a| a.to_string()).collect();
                        measure(name, name, &addrs, repetition, &compare.options).await
                    }
                    None => Ok(()),
                },
                None if compare.corndogs.is_empty() => Ok(()),
                None => measure(name, name, &compare.corndogs, repetition, &compare.options).await,
            };
            if let Err(error) = result {
                eprintln!("{name}: {error:#}");
            }
        }
    }
    print_report(&[compare.options.out])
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
    print_report(&[run.options.out])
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

fn print_report(files: &[PathBuf]) -> Result<()> {
    let mut all: Vec<Measurement> = Vec::new();
    for file in files {
        let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        for line in text.lines() {
            all.push(serde_json::from_str(line)?);
        }
    }
    println!("{}", report::markdown(&all));
    Ok(())
}
