//! One simulated run, from its seed to its verdict.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use turmoil::{Builder, Sim};

use crate::client::{
    Backlog, Caller, ExplainClient, SingleAttempts, StreamWorker, run_handlers, with_history,
};
use crate::invariants::Invariants;
use crate::joins::{self, Joins};
use crate::lasting_fault::LastingFault;
use crate::leader_clock::LeaderClocks;
use crate::liveness::Liveness;
use crate::nemesis::Nemesis;
use crate::node::{self, NODES, host_name};
use crate::tail_loss::{self, TailLoss};
use crate::world::{NodeSlot, has_converged, with_world};
use crate::{disk, libc_overrides, restores, volumes};

const TICK: Duration = Duration::from_millis(1);
const CLIENTS: u64 = 4;
/// Workers on streams.
const STREAM_WORKERS: u64 = 2;
/// How long random faults happen.
const FAULT_PHASE_MS: u64 = 12_000;
/// How long the cluster may take to recover from them, including ten seconds for a lasting fault.
const RECOVERY_PHASE_MS: u64 = 50_000;
/// The planted bugs rely on the random faults of the lower seeds.
const FIRST_SEED_WITH_HUNG_DISKS: u64 = 61;

/// Runs a seed. The shared state then has the result.
pub fn run(seed: u64, has_restores: bool) -> std::io::Result<()> {
    let home = tempfile::Builder::new()
        .prefix("simulation")
        .tempdir_in(tmpfs_dir())?;
    libc_overrides::seed_thread(seed);
    libc_overrides::set_now_ns(0);
    disk::init(home.path());
    with_world(|world| world.home = home.path().display().to_string());
    std::panic::set_hook(Box::new(panic_hook));
    match has_restores {
        true => restores::run(seed, home.path()),
        false => run_workload(seed, home.path()),
    }
    Ok(())
}

fn run_workload(seed: u64, home: &Path) {
    let mut chance = StdRng::seed_from_u64(seed);
    let tail_loss = TailLoss::new(seed);
    let lasting = LastingFault::new(seed);
    let may_hang_disks = seed >= FIRST_SEED_WITH_HUNG_DISKS && !lasting.is_finished();
    let mut sim = Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .simulation_duration(Duration::from_millis(FAULT_PHASE_MS + RECOVERY_PHASE_MS))
        .min_message_latency(Duration::from_micros(100))
        .max_message_latency(Duration::from_millis(4))
        .tcp_capacity(65_536)
        .build();
    // Small enough that each run has snapshots, purges of the log, and nodes that need a snapshot.
    let snapshot_every = chance.random_range(20..130);
    with_world(|world| world.snapshot_every = snapshot_every);
    for id in 1..=NODES {
        let dir = home.join(format!("{}.0", host_name(id)));
        let slot = NodeSlot::new(dir, chance.random_range(-50_000_000..50_000_000));
        with_world(|world| world.nodes.insert(id, slot));
        sim.host(host_name(id), move || node::run(id));
    }
    let joins = Joins::new(seed);
    add_clients(&mut sim, &mut chance);
    add_chat_and_saga_clients(&mut sim, seed);
    sim.client("reruns", async move {
        Caller::new("f", !seed >> 3).rerun_tasks().await
    });
    sim.client("records", async move {
        Caller::new("r", !seed >> 2).work_on_record().await
    });
    let seed = chance.random();
    let writer = lasting.clone();
    sim.client("operator", async move {
        joins::remove_nodes().await;
        volumes::run_operator(StdRng::seed_from_u64(seed)).await?;
        tail_loss::write_entries().await;
        writer.write().await;
        Ok(())
    });
    let is_at_rest = Rc::new(Cell::new(false));
    let rest = is_at_rest.clone();
    let seed = chance.random();
    sim.client("last", async move {
        while !rest.get() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let mut last = Caller::new("last", seed);
        let resumed = Caller::new("resumer", !seed).resume_workflows();
        let drained = Caller::new("drainer", seed ^ 1).drain_chat_and_sagas();
        let (quiet_since_ms, (), ()) = tokio::join!(resumed, drained, last.check_limits_released());
        let tasks = last.list_all().await;
        with_history(|told| told.check_final_state(&tasks));
        last.check_final_steps(&tasks, quiet_since_ms).await;
        let entries = last.read_effects().await;
        with_history(|told| told.check_effects(&tasks, &entries));
        Ok(())
    });
    let nemesis = Nemesis::new(chance, home, may_hang_disks);
    run_steps(&mut sim, nemesis, tail_loss, &lasting, joins, &is_at_rest);
    with_world(|world| {
        world
            .counts
            .insert("snapshots installed", disk::install_count());
        for slot in world.nodes.values_mut() {
            slot.node = None;
        }
    });
    disk::shut_down();
    drop(sim);
}

/// Their seeds are derived separately, so that they don't change which faults a seed injects.
fn add_chat_and_saga_clients(sim: &mut Sim<'_>, seed: u64) {
    for (client, seed) in [("m0", !seed), ("m1", !seed >> 1)] {
        sim.client(client, async move {
            Caller::new(client, seed).work_on_chat_and_sagas().await
        });
    }
}

fn add_clients(sim: &mut Sim<'_>, chance: &mut StdRng) {
    for number in 0..CLIENTS {
        let (client, seed) = (format!("c{number}"), chance.random());
        sim.client(client.clone(), async move {
            Caller::new(&client, seed).work().await
        });
    }
    for number in 0..STREAM_WORKERS {
        let (client, seed) = (format!("s{number}"), chance.random());
        sim.client(client.clone(), async move {
            StreamWorker::new(&client, seed).work().await
        });
        let client = format!("h{number}");
        sim.client(client.clone(), run_handlers::<SingleAttempts>(client, seed));
        let client = format!("p{number}");
        sim.client(client.clone(), run_handlers::<Backlog>(client, !seed));
    }
    let seed = chance.random();
    sim.client("explainer", async move {
        ExplainClient::new("e", seed).work().await
    });
    let seed = chance.random();
    sim.client("limiter", async move {
        Caller::new("l", seed).vary_limits().await
    });
    let seeds: [u64; NODES as usize] = chance.random();
    sim.client("watchers", async move {
        let mut watchers = JoinSet::new();
        for (node, seed) in (1..=NODES).zip(seeds) {
            let caller = Caller::new(&format!("w{node}"), seed);
            watchers.spawn_local(caller.poll_node(node));
        }
        while watchers.join_next().await.is_some() {}
        Ok(())
    });
}

fn run_steps(
    sim: &mut Sim<'_>,
    mut nemesis: Nemesis,
    mut tail_loss: TailLoss,
    lasting: &LastingFault,
    mut joins: Option<Joins>,
    is_at_rest: &Cell<bool>,
) {
    let mut invariants = Invariants::default();
    let mut liveness = Liveness::default();
    let mut leader_clocks = LeaderClocks::default();
    for now_ms in 0.. {
        libc_overrides::set_now_ns(now_ms as i64 * 1_000_000);
        with_world(|world| world.now_ms = now_ms);
        match now_ms {
            0..FAULT_PHASE_MS => nemesis.step(sim, now_ms),
            FAULT_PHASE_MS => {
                with_world(|world| world.is_over = true);
                nemesis.stop_faults(sim, now_ms);
            }
            _ => {
                tail_loss.advance(sim, &mut nemesis, now_ms);
                lasting.advance(sim, &mut nemesis, now_ms);
                if !tail_loss.keeps_node_down() && !lasting.is_active() {
                    nemesis.repair(sim, now_ms, true);
                }
                nemesis.advance_volume_fault(sim, now_ms);
                let is_finished = tail_loss.is_finished() && lasting.is_finished();
                is_at_rest.set(is_at_rest.get() || is_finished && has_converged());
            }
        }
        if let Some(joins) = &mut joins {
            joins.advance(sim, &mut nemesis, now_ms);
        }
        let is_majority_empty = joins.as_ref().is_some_and(Joins::is_majority_empty);
        match sim.step() {
            Ok(false) => {
                invariants.check();
                leader_clocks.check(now_ms);
                liveness.check(nemesis.is_fault_free() && !is_majority_empty);
            }
            Ok(true) => return,
            Err(error) => {
                with_world(|world| {
                    world.record_violation(format!("the simulation did not settle: {error}"))
                });
                return;
            }
        }
        if with_world(|world| !world.violations.is_empty()) {
            return;
        }
    }
}

/// sled panics when a disk fails, and the store turns that into an error. No other panic is allowed.
fn panic_hook(panic: &std::panic::PanicHookInfo<'_>) {
    let is_sled = panic
        .location()
        .is_some_and(|at| at.file().contains("/sled-"));
    if !is_sled {
        eprintln!("{panic}");
        std::process::abort();
    }
}

/// A directory in memory, if the machine has one.
fn tmpfs_dir() -> std::path::PathBuf {
    let memory = std::path::PathBuf::from("/dev/shm");
    match memory.is_dir() {
        true => memory,
        false => std::env::temp_dir(),
    }
}
