//! `jepsen-lite`: exit code 0 if there was no violation, 1 if there was one, 2 if there is no verdict.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, Subcommand};
use jepsen_lite::check::{Verdict, check, planted};
use jepsen_lite::nemesis::Nemesis;
use jepsen_lite::report::Report;
use jepsen_lite::run::run;
use jepsen_lite::settings::RunSettings;
use jepsen_lite::workload::{ALL, Workload};
use jepsen_lite::{RunError, history};

/// Run workloads on a Corndogs cluster, inject faults, and check the responses
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// Duration of the workloads, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    time: u64,
    /// Workloads to run [default: all]
    #[arg(long, value_enum, value_delimiter = ',', hide_default_value = true, default_values_t = ALL)]
    workload: Vec<Workload>,
    /// Kinds of faults to inject
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "kill,pause,term"
    )]
    nemesis: Vec<Nemesis>,
    /// Seed for the random choices of clients and nemeses
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of clients per workload
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=64))]
    clients: u64,
    /// Number of nodes in the cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Number of connection threads on every node [default: alternately 2 and 0]
    #[arg(long)]
    io_threads: Option<u16>,
    /// Another version of the server, for the nemesis `versions`
    #[arg(long)]
    old_binary: Option<PathBuf>,
    /// Server binary [default: `corndogs` next to this binary, which `cargo run` builds]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Exit without a verdict if a checker or a basic call was not exercised
    #[arg(long, conflicts_with_all = ["workload", "old_binary"])]
    require_coverage: bool,
    /// Directory for the history, the reports and the nodes' logs
    #[arg(long, default_value = "target/jepsen-lite")]
    out: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check a recorded history, and write the report next to it
    Check {
        /// Path of a history.jsonl file
        history: PathBuf,
    },
    /// Measure how long it takes to check an in-memory server's history
    Simulated {
        /// Number of calls
        #[arg(long, default_value_t = 1_000_000)]
        calls: usize,
        /// Number of clients
        #[arg(long, default_value_t = 20)]
        clients: usize,
        /// Seed that determines the history
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Show which checker catches each planted bug
    Planted,
}

/// The server beside this program. Under `cargo run`, it is built first: otherwise an old one might be tested.
fn build_server() -> Result<PathBuf, RunError> {
    let beside = std::env::current_exe()?.with_file_name("corndogs");
    if let Some(cargo) = std::env::var_os("CARGO") {
        let mut build = std::process::Command::new(cargo);
        build.args([
            "build",
            "--quiet",
            "--package",
            "corndogs",
            "--manifest-path",
        ]);
        build.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml"));
        if beside
            .parent()
            .is_some_and(|parent| parent.ends_with("release"))
        {
            build.arg("--release");
        }
        if !build.status()?.success() {
            return Err("cannot build the server".into());
        }
    }
    Ok(beside)
}

fn run_settings(options: Options) -> Result<RunSettings, RunError> {
    let binary = match options.binary {
        Some(binary) => binary,
        None => build_server()?,
    };
    let binary = resolve_binary(
        &binary,
        "run `cargo build`, or select a binary with --binary",
    )?;
    let old_binary = options.old_binary.as_deref();
    let old_binary = old_binary.map(|old| resolve_binary(old, "see --old-binary"));
    let mut workloads = options.workload;
    // An old node keeps the cluster below the version that has stage settings.
    workloads.retain(|workload| old_binary.is_none() || *workload != Workload::Stages);
    Ok(RunSettings {
        time_s: options.time,
        workloads,
        nemeses: options.nemesis,
        seed: options.seed,
        clients: options.clients,
        nodes: options.nodes,
        io_threads: options.io_threads,
        binary,
        old_binary: old_binary.transpose()?,
        out: options.out,
    })
}

/// A program's absolute path: a relative one would depend on the current directory.
fn resolve_binary(path: &Path, advice: &str) -> Result<PathBuf, RunError> {
    if !path.is_file() {
        return Err(format!("{} not found; {advice}", path.display()).into());
    }
    Ok(path.canonicalize()?)
}

/// Whether no guarantee was violated.
async fn run_command(mut options: Options) -> Result<bool, RunError> {
    match options.command.take() {
        Some(Command::Check { history }) => check_history_file(&history),
        Some(Command::Simulated {
            calls,
            clients,
            seed,
        }) => Ok(check_simulated(calls, clients, seed)),
        Some(Command::Planted) => Ok(print_planted_table()),
        None => {
            let requires_coverage = options.require_coverage;
            let plan = run_settings(options)?;
            let report = tokio::select! {
                report = run(&plan) => report?,
                // Dropping the run drops the cluster, which cleans up.
                () = wait_for_interrupt() => return Err("interrupted".into()),
            };
            print_report(&report, &plan.out)?;
            let gaps = report.coverage_gaps();
            if requires_coverage && report.is_valid && !gaps.is_empty() {
                return Err(gaps.join("; ").into());
            }
            Ok(report.is_valid)
        }
    }
}

/// Waits for Ctrl-C or SIGTERM.
async fn wait_for_interrupt() {
    use tokio::signal::unix::{SignalKind, signal};
    let wait = async |kind| match signal(kind) {
        Ok(mut signal) => drop(signal.recv().await),
        // The next signal ends the process as usual.
        Err(_) => std::future::pending().await,
    };
    tokio::select! {
        () = wait(SignalKind::interrupt()) => {}
        () = wait(SignalKind::terminate()) => {}
    }
}

fn check_history_file(path: &Path) -> Result<bool, RunError> {
    let name = path.display();
    let file = File::open(path).map_err(|error| format!("{name}: {error}"))?;
    let operations =
        history::read(BufReader::new(file)).map_err(|error| format!("{name}: {error}"))?;
    let verdict = check(&operations);
    print_verdict(&verdict);
    let mut report = Report {
        is_valid: true,
        ..Report::default()
    };
    report.add_round(&operations, verdict);
    let beside = path.with_extension("checked");
    std::fs::create_dir_all(&beside)?;
    report.write(&beside)?;
    print_report(&report, &beside)?;
    Ok(report.is_valid)
}

/// Prints the smallest violating history to stdout, and the verdict to stderr.
fn print_report(report: &Report, out: &Path) -> Result<(), RunError> {
    for event in &report.smallest {
        println!("{}", serde_json::to_string(event)?);
    }
    eprintln!("\n{}", report.worker_paths);
    eprintln!("{}", report.verdict());
    eprintln!("{}", out.join("report.html").display());
    Ok(())
}

fn check_simulated(calls: usize, clients: usize, seed: u64) -> bool {
    let operations =
        jepsen_lite::simulated::generate_history(&jepsen_lite::simulated::SimulationOptions {
            seed,
            calls,
            clients,
            lost_percent: 2,
            bug: None,
        });
    let began = Instant::now();
    let verdict = check(&operations);
    print_verdict(&verdict);
    let calls = operations.len();
    eprintln!("{calls} calls checked in {:.1?}", began.elapsed());
    verdict.is_valid()
}

fn print_verdict(verdict: &Verdict) {
    for (name, looked) in &verdict.checkers {
        eprintln!(
            "{name:<20} {:>9} checked, {:>4} violations, {:>4} undecided",
            looked.looked_at, looked.violations, looked.undecided
        );
    }
    for violation in &verdict.violations {
        eprintln!(
            "{}: {} (calls {:?})",
            violation.checker, violation.says, violation.calls
        );
    }
}

/// Prints whether each planted bug was found by its checker.
fn print_planted_table() -> bool {
    let planted = planted::check_planted_bugs();
    println!("| planted bug | caught by | calls | also caught by |");
    println!("|---|---|---|---|");
    for bug in &planted {
        let caught = match bug.expected_violation() {
            Some(violation) => format!("{} | {:?}", bug.checker, violation.calls),
            None => "NOT CAUGHT | ".to_owned(),
        };
        println!(
            "| {} | {caught} | {} |",
            bug.bug,
            bug.other_checkers().join(", ")
        );
    }
    planted.iter().all(|bug| bug.expected_violation().is_some())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run_command(Options::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("\njepsen-lite: no verdict: {error}");
            ExitCode::from(2)
        }
    }
}
