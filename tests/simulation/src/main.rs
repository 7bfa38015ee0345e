//! Corndogs nodes on a simulated network, clock and disk: each seed makes another history of faults.
//!
//! `cargo run -p simulation -- --seeds 0..100` runs seeds, each in a process of its own;
//! `-- --seed 7` runs one seed and prints its events.

mod client;
mod disk;
mod empty_majority;
mod invariants;
mod join_faults;
mod joins;
mod lasting_fault;
mod leader_clock;
mod libc_overrides;
mod liveness;
mod nemesis;
mod network;
mod node;
mod payload;
mod restores;
mod run;
mod segments;
mod tail_loss;
mod threads;
mod volumes;
mod world;

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use world::with_world;

/// A seed that uses more processor time counts as hanging, and so does one that is blocked for this long. A few seconds are usual.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Parser)]
#[command(about = "Run Corndogs nodes on a simulated network, clock and disk")]
struct Args {
    /// Run one seed and print each event.
    #[arg(long)]
    seed: Option<u64>,
    /// Range of seeds with an exclusive end, such as 0..1000.
    #[arg(long, default_value = "0..100", value_parser = range)]
    seeds: (u64, u64),
    /// Simulate restores, rollbacks and scaling instead of the task workload.
    #[arg(long)]
    restores: bool,
    /// Number of concurrent processes.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Run one in this many seeds twice, and verify that the histories match.
    #[arg(long, default_value_t = 20)]
    twice: u64,
    /// Print only the totals (used for child processes).
    #[arg(long, hide = true)]
    quiet: bool,
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let (first, end) = text.split_once("..").ok_or("must be FIRST..END")?;
    let number = |text: &str| {
        text.parse()
            .map_err(|_| format!("{text:?} is not a number"))
    };
    Ok((number(first)?, number(end)?))
}

fn main() -> ExitCode {
    let args = Args::parse();
    match args.seed {
        Some(seed) => run_seed(seed, &args),
        None => run_seeds(&args),
    }
}

fn run_seed(seed: u64, args: &Args) -> ExitCode {
    corndogs_clock::simulation::enable();
    corndogs_net::net::install_simulated_network(network::TurmoilNetwork);
    match args.quiet {
        true => start_watchdog(),
        false => with_world(|world| world.is_told = true),
    }
    if let Ok(filter) = std::env::var("RUST_LOG") {
        let told = tracing_subscriber::fmt::layer().without_time();
        let filter: Targets = filter.parse().unwrap_or_default();
        let told = told.with_ansi(false).with_filter(filter);
        tracing_subscriber::registry().with(told).init();
    }
    if let Err(error) = run::run(seed, args.restores) {
        eprintln!("seed {seed}: {error}");
        return ExitCode::FAILURE;
    }
    with_world(|world| {
        println!("trace {:016x}", world.trace_hash());
        for (what, count) in &world.counts {
            println!("count {count} {what}");
        }
        for violation in &world.violations {
            println!("violation {violation}");
        }
        ExitCode::from(u8::from(!world.violations.is_empty()))
    })
}

/// An endless loop or a deadlock stops the simulated time, so only another thread can notice it. On a busy machine, a
/// process of low priority may wait minutes for a processor, which is neither.
fn start_watchdog() {
    std::thread::spawn(|| {
        let (mut blocked_seconds, mut simulated_ns) = (0, libc_overrides::now_ns());
        let fault = loop {
            std::thread::sleep(Duration::from_secs(1));
            // Only simulated time shows progress: a thread that polls is active now and then.
            let before_ns = std::mem::replace(&mut simulated_ns, libc_overrides::now_ns());
            blocked_seconds = match simulated_ns == before_ns {
                true => blocked_seconds + u64::from(!threads::is_another_active()),
                false => 0,
            };
            if blocked_seconds > HANG_TIMEOUT.as_secs() {
                break "all threads were blocked";
            }
            if libc_overrides::cpu_time() > HANG_TIMEOUT {
                break "it used a processor";
            }
        };
        eprintln!("the seed did not finish: {fault} for {HANG_TIMEOUT:?}");
        std::process::abort();
    });
}

/// The output of a process.
struct SeedOutput {
    text: String,
    trace: String,
    failed: bool,
}

fn run_seed_process(seed: u64, args: &Args) -> std::io::Result<SeedOutput> {
    let program = std::env::current_exe()?;
    let mut command = Command::new(&program);
    command.args(["--quiet", "--seed", &seed.to_string()]);
    command.args(args.restores.then_some("--restores"));
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        // A new build may have replaced this program's file.
        let what = format!("cannot start {}: {error}", program.display());
        std::io::Error::new(error.kind(), what)
    })?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    let trace = text.lines().find_map(|line| line.strip_prefix("trace "));
    let trace = trace.unwrap_or_default().to_owned();
    let failed = !output.status.success();
    if failed && !text.contains("\nviolation ") {
        let error = String::from_utf8_lossy(&output.stderr);
        text += &format!(
            "violation the process exited with {}: {error}\n",
            output.status
        );
    }
    Ok(SeedOutput {
        text,
        trace,
        failed,
    })
}

fn run_seeds(args: &Args) -> ExitCode {
    let next = AtomicU64::new(args.seeds.0);
    let counts: Mutex<BTreeMap<String, u64>> = Mutex::default();
    let bad = AtomicU64::new(0);
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..args.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= args.seeds.1 {
                        return;
                    }
                    let is_good = check_seed(seed, args, &counts);
                    bad.fetch_add(u64::from(!is_good), Ordering::Relaxed);
                }
            });
        }
    });
    let bad = bad.into_inner();
    let seeds = args.seeds.1.saturating_sub(args.seeds.0);
    println!(
        "{seeds} seeds in {} s, {bad} failed",
        began.elapsed().as_secs()
    );
    if let Ok(counts) = counts.into_inner() {
        for (what, count) in counts {
            println!("{count:>12} {what}");
        }
    }
    ExitCode::from(u8::from(bad > 0))
}

/// Runs a seed, some twice; returns false and prints why if something is wrong.
fn check_seed(seed: u64, args: &Args, counts: &Mutex<BTreeMap<String, u64>>) -> bool {
    let said = match run_seed_process(seed, args) {
        Ok(said) => said,
        Err(error) => {
            println!("seed {seed}: {error}");
            return false;
        }
    };
    if let Ok(mut counts) = counts.lock() {
        for line in said.text.lines() {
            let count = line
                .strip_prefix("count ")
                .and_then(|rest| rest.split_once(' '));
            if let Some((count, what)) = count {
                let count: u64 = count.parse().unwrap_or(0);
                *counts.entry(what.to_owned()).or_default() += count;
            }
        }
    }
    let again = seed
        .is_multiple_of(args.twice.max(1))
        .then(|| run_seed_process(seed, args));
    let differs = again.is_some_and(|again| again.map_or(true, |again| again.trace != said.trace));
    if !said.failed && !differs {
        return true;
    }
    let why = said
        .text
        .lines()
        .filter_map(|line| line.strip_prefix("violation "));
    for why in why {
        println!("seed {seed}: {why}");
    }
    if differs {
        println!("seed {seed}: two runs produced different histories");
    }
    let profile = if cfg!(debug_assertions) {
        ""
    } else {
        " --release"
    };
    let mode = if args.restores { " --restores" } else { "" };
    println!("    reproduce with: cargo run{profile} -p simulation -- --seed {seed}{mode}");
    false
}
