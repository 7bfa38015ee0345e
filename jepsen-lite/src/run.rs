//! One run, from the start of the first node to the verdict.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::check::{self, Verdict};
use crate::cluster::{Cluster, Setup};
use crate::history::Operation;
use crate::nemesis::{self, Chosen, Machine, Nemesis, Planner, torment};
use crate::online::OnlineViolation;
use crate::progress::{self, Stage};
use crate::random::Random;
use crate::record::Record;
use crate::report::Report;
use crate::round::{ROUND, Rounds};
use crate::settings::RunSettings;
use crate::timeline::Timeline;
use crate::{Failed, leaders};

/// The stream of random numbers for faults.
const FAULTS: u64 = 0;

/// Stops a background task when it is dropped.
struct Aside(tokio::task::AbortHandle);

impl Drop for Aside {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs it, and writes `history.jsonl` (of the last round), `report.json` and `report.html`. After an error, there is no
/// verdict.
///
/// # Errors
/// If the cluster can't be started, broken or repaired, or doesn't answer although it should.
pub async fn run(settings: &RunSettings) -> Result<Report, Failed> {
    fs::create_dir_all(&settings.out)?;
    let machine = Machine {
        nodes: settings.nodes,
        has_old_binary: settings.old_binary.is_some(),
    };
    let chosen = nemesis::choose(&settings.nemeses, machine).await?;
    let mut planner = Planner::new(Random::new(settings.seed, FAULTS), &chosen.nemeses);
    let mixes = chosen.nemeses.contains(&Nemesis::Versions);
    let setup = Setup {
        binary: &settings.binary,
        old_binary: settings.old_binary.as_deref().filter(|_| mixes),
        nodes: settings.nodes,
        gear: nemesis::gear(&chosen.nemeses),
        out: &settings.out,
    };
    let mut cluster = Cluster::start(&setup).await?;
    let began = Instant::now();
    let record = Arc::new(Record::create(settings.out.join("history.jsonl"), began)?);
    let timeline = Arc::new(Mutex::new(planned(&planner, settings, chosen)));
    progress::announce(&timeline.lock());
    let watch = leaders::watch(cluster.places(), record.clone(), timeline.clone());
    let _watch = Aside(tokio::spawn(watch).abort_handle());
    let stage = Stage::default();
    let show = progress::show(record.clone(), timeline.clone(), stage.clone());
    let show = Aside(tokio::spawn(show).abort_handle());

    let mut report = Report::new(settings);
    let mut rounds = Rounds::new(settings, record.clone());
    let mut left = Duration::from_secs(settings.time_s);
    let rounds_planned = settings.time_s.div_ceil(ROUND.as_secs());
    for number in 0.. {
        let time = left.min(ROUND);
        left -= time;
        let until = Instant::now() + time;
        let round = number + 1;
        let at = |what: &str| *stage.lock() = format!("round {round} of {rounds_planned}, {what}");
        at("clients work");
        let workers = rounds.begin(&cluster.places(), until).await?;
        let clients = workers.iter().map(|worker| Aside(worker.abort_handle()));
        let clients: Vec<Aside> = clients.collect();
        let round = async {
            torment(&mut cluster, &mut planner, until, &record, &timeline).await?;
            for ended in join_all(workers).await {
                ended?;
            }
            at("all is taken out and looked at");
            end_round(&mut cluster, &mut rounds).await
        };
        let outcome = round.await;
        drop(clients);
        at("checking");
        let online = std::mem::take(&mut cluster.verdict);
        let (operations, verdict) = judge(outcome, record.take()?, online).await?;
        report.add(&operations, verdict);
        report.timeline = timeline.lock().clone();
        if left.is_zero() || !report.is_valid {
            break;
        }
        record.begin(rounds.carry(operations))?;
    }
    drop(show);
    report.write(&settings.out)?;
    Ok(report)
}

/// The timeline before the first fault.
fn planned(planner: &Planner, settings: &RunSettings, chosen: Chosen) -> Timeline {
    let plan = planner.preview(settings.time_s);
    Timeline {
        plan: plan.iter().map(ToString::to_string).collect(),
        left_out: chosen.left_out,
        ..Timeline::default()
    }
}

/// Drains and reads the queues, with a liveness check before and after.
async fn end_round(cluster: &mut Cluster, rounds: &mut Rounds) -> Result<(), Failed> {
    cluster.catch_up().await?;
    let drained = rounds.end(&cluster.places()).await;
    // If a stalled node made the drain fail, the stall is the more useful result.
    cluster.catch_up().await?;
    drained?;
    cluster.all_run().await
}

/// The verdict of a round. The checkers need a complete round, so they skip one that an online violation has ended.
async fn judge(
    outcome: Result<(), Failed>,
    operations: Vec<Operation>,
    mut online: Verdict,
) -> Result<(Vec<Operation>, Verdict), Failed> {
    if let Err(error) = outcome {
        error.downcast::<OnlineViolation>()?.add_to(&mut online);
        return Ok((operations, online));
    }
    let (operations, mut verdict) = checked(operations).await?;
    verdict.add(online);
    Ok((operations, verdict))
}

/// Runs the checkers on another thread, so that the cluster's watchers go on.
async fn checked(operations: Vec<Operation>) -> Result<(Vec<Operation>, Verdict), Failed> {
    let check = move || {
        let verdict = check::check(&operations);
        (operations, verdict)
    };
    Ok(tokio::task::spawn_blocking(check).await?)
}
