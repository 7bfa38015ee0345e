//! One run, from the start of the first node to the verdict.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::check::{self, Verdict};
use crate::cluster::{Cluster, ClusterOptions};
use crate::history::Operation;
use crate::nemesis::{self, Environment, Nemesis, Planner, Selection, run_faults};
use crate::online_checks::OnlineViolation;
use crate::progress::{self, Stage};
use crate::random::Random;
use crate::recorder::Recorder;
use crate::report::Report;
use crate::round::{ROUND_DURATION, Rounds};
use crate::settings::RunSettings;
use crate::timeline::Timeline;
use crate::{RunError, leader_watch};

/// The stream of random numbers for faults.
const FAULT_STREAM: u64 = 0;

/// Stops a background task when it is dropped.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs it, and writes `history.jsonl` (of the last round), `report.json` and `report.html`. After an error, there is no
/// verdict.
///
/// # Errors
/// If the cluster can't be started, broken or repaired, or doesn't answer although it should.
pub async fn run(settings: &RunSettings) -> Result<Report, RunError> {
    fs::create_dir_all(&settings.out)?;
    let machine = Environment {
        nodes: settings.nodes,
        has_old_binary: settings.old_binary.is_some(),
        time_s: settings.time_s,
    };
    let chosen = nemesis::select_supported(&settings.nemeses, machine).await?;
    let mut planner = Planner::new(Random::new(settings.seed, FAULT_STREAM), &chosen.nemeses);
    let mixes = chosen.nemeses.contains(&Nemesis::Versions);
    let setup = ClusterOptions {
        binary: &settings.binary,
        old_binary: settings.old_binary.as_deref().filter(|_| mixes),
        nodes: settings.nodes,
        io_threads: settings.io_threads(),
        gear: nemesis::required_features(&chosen.nemeses),
        out: &settings.out,
    };
    let mut cluster = Cluster::start(&setup).await?;
    let began = Instant::now();
    let record = Arc::new(Recorder::create(settings.out.join("history.jsonl"), began)?);
    let timeline = Arc::new(Mutex::new(initial_timeline(&planner, settings, chosen)));
    progress::print_plan(&timeline.lock());
    let watch = leader_watch::watch(cluster.client_addresses(), record.clone(), timeline.clone());
    let _watch = AbortOnDrop(tokio::spawn(watch).abort_handle());
    let stage = Stage::default();
    let show = progress::display(record.clone(), timeline.clone(), stage.clone());
    let show = AbortOnDrop(tokio::spawn(show).abort_handle());

    let mut report = Report::new(settings);
    let mut rounds = Rounds::new(settings, record.clone());
    let mut left = Duration::from_secs(settings.time_s);
    let rounds_planned = settings.time_s.div_ceil(ROUND_DURATION.as_secs());
    for number in 0.. {
        let time = left.min(ROUND_DURATION);
        left -= time;
        let until = Instant::now() + time;
        let round = number + 1;
        let at = |what: &str| *stage.lock() = format!("round {round} of {rounds_planned}, {what}");
        at("running workloads");
        let workers = rounds.begin(&cluster.client_addresses(), until).await?;
        let clients = workers
            .iter()
            .map(|worker| AbortOnDrop(worker.abort_handle()));
        let clients: Vec<AbortOnDrop> = clients.collect();
        let round = async {
            run_faults(&mut cluster, &mut planner, until, &record, &timeline).await?;
            for ended in join_all(workers).await {
                ended?;
            }
            at("draining the queues");
            end_round(&mut cluster, &mut rounds).await
        };
        let outcome = round.await;
        drop(clients);
        at("checking");
        let online = std::mem::take(&mut cluster.verdict);
        let (operations, verdict) = round_verdict(outcome, record.take_round()?, online).await?;
        report.add_round(&operations, verdict);
        report.timeline = timeline.lock().clone();
        if left.is_zero() || !report.is_valid {
            break;
        }
        record.begin_round(rounds.carry_over(operations))?;
    }
    drop(show);
    report.write(&settings.out)?;
    Ok(report)
}

/// The timeline before the first fault.
fn initial_timeline(planner: &Planner, settings: &RunSettings, chosen: Selection) -> Timeline {
    let plan = planner.preview(settings.time_s);
    Timeline {
        plan: plan.iter().map(ToString::to_string).collect(),
        left_out: chosen.left_out,
        ..Timeline::default()
    }
}

/// Drains and reads the queues, with a liveness check before and after.
async fn end_round(cluster: &mut Cluster, rounds: &mut Rounds) -> Result<(), RunError> {
    cluster.wait_for_catch_up().await?;
    let drained = rounds.end(&cluster.client_addresses()).await;
    // If a stalled node made the drain fail, the stall is the more useful result.
    cluster.wait_for_catch_up().await?;
    drained?;
    cluster.check_all_running().await
}

/// The verdict of a round. The checkers need a complete round, so they skip one that an online violation has ended.
async fn round_verdict(
    outcome: Result<(), RunError>,
    operations: Vec<Operation>,
    mut online: Verdict,
) -> Result<(Vec<Operation>, Verdict), RunError> {
    if let Err(error) = outcome {
        error.downcast::<OnlineViolation>()?.add_to(&mut online);
        return Ok((operations, online));
    }
    let (operations, mut verdict) = check_in_background(operations).await?;
    verdict.merge(online);
    Ok((operations, verdict))
}

/// Runs the checkers on another thread, so that the cluster's watchers go on.
async fn check_in_background(
    operations: Vec<Operation>,
) -> Result<(Vec<Operation>, Verdict), RunError> {
    let check = move || {
        let verdict = check::check(&operations);
        (operations, verdict)
    };
    Ok(tokio::task::spawn_blocking(check).await?)
}
