//! One simulated run, from its seed to its verdict.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;
use turmoil::{Builder, Sim};

use crate::client::{Caller, Explainer, Streamer, told};
use crate::invariants::Invariants;
use crate::liveness::Liveness;
use crate::nemesis::Nemesis;
use crate::node::{self, NODES, name};
use crate::tail_loss::{self, TailLoss};
use crate::world::{Slot, world};
use crate::{disk, system, volumes};

const TICK: Duration = Duration::from_millis(1);
const CLIENTS: u64 = 4;
/// Workers on streams.
const STREAMERS: u64 = 2;
/// How long random faults happen.
const TORMENT_MS: u64 = 12_000;
/// How long the cluster may take to recover from them.
const REST_MS: u64 = 40_000;

/// Runs a seed. The shared state then has the result.
pub fn run(seed: u64) -> std::io::Result<()> {
    let home = tempfile::Builder::new()
        .prefix("simulation")
        .tempdir_in(memory())?;
    system::enter(seed);
    system::set_now_ns(0);
    let mut chance = StdRng::seed_from_u64(seed);
    let tail_loss = TailLoss::new(seed);
    disk::begin(home.path());
    world(|world| world.home = home.path().display().to_string());
    std::panic::set_hook(Box::new(panicked));
    let mut sim = Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .simulation_duration(Duration::from_millis(TORMENT_MS + REST_MS))
        .min_message_latency(Duration::from_micros(100))
        .max_message_latency(Duration::from_millis(4))
        .tcp_capacity(65_536)
        .build();
    // Small enough that each run has snapshots, purges of the log, and nodes that need a snapshot.
    let snapshot_every = chance.random_range(20..130);
    world(|world| world.snapshot_every = snapshot_every);
    for id in 1..=NODES {
        let dir = home.path().join(format!("{}.0", name(id)));
        let slot = Slot::new(dir, chance.random_range(-50_000_000..50_000_000));
        world(|world| world.nodes.insert(id, slot));
        sim.host(name(id), move || node::run(id));
    }
    add_clients(&mut sim, &mut chance);
    let seed = chance.random();
    sim.client("operator", async move {
        volumes::operate(StdRng::seed_from_u64(seed)).await?;
        tail_loss::write_entries().await;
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
        last.use_up().await;
        let tasks = last.list().await;
        told(|told| told.check(&tasks));
        Ok(())
    });
    let nemesis = Nemesis::new(chance, home.path());
    steps(&mut sim, nemesis, tail_loss, &is_at_rest);
    world(|world| {
        world.counts.insert("snapshots installed", disk::installs());
        for slot in world.nodes.values_mut() {
            slot.node = None;
        }
    });
    disk::end();
    drop(sim);
    Ok(())
}

fn add_clients(sim: &mut Sim<'_>, chance: &mut StdRng) {
    for number in 0..CLIENTS {
        let (client, seed) = (format!("c{number}"), chance.random());
        sim.client(client.clone(), async move {
            Caller::new(&client, seed).work().await
        });
    }
    for number in 0..STREAMERS {
        let (client, seed) = (format!("s{number}"), chance.random());
        sim.client(client.clone(), async move {
            Streamer::new(&client, seed).work().await
        });
    }
    let seed = chance.random();
    sim.client("explainer", async move {
        Explainer::new("e", seed).work().await
    });
    let seed = chance.random();
    sim.client(
        "limiter",
        async move { Caller::new("l", seed).limit().await },
    );
    let seeds: [u64; NODES as usize] = chance.random();
    sim.client("watchers", async move {
        let mut watchers = JoinSet::new();
        for (node, seed) in (1..=NODES).zip(seeds) {
            let caller = Caller::new(&format!("w{node}"), seed);
            watchers.spawn_local(caller.watch(node));
        }
        while watchers.join_next().await.is_some() {}
        Ok(())
    });
}

fn steps(
    sim: &mut Sim<'_>,
    mut nemesis: Nemesis,
    mut tail_loss: TailLoss,
    is_at_rest: &Cell<bool>,
) {
    let mut invariants = Invariants::default();
    let mut liveness = Liveness::default();
    for now_ms in 0.. {
        system::set_now_ns(now_ms as i64 * 1_000_000);
        world(|world| world.now_ms = now_ms);
        match now_ms {
            0..TORMENT_MS => nemesis.act(sim, now_ms),
            TORMENT_MS => {
                world(|world| world.is_over = true);
                nemesis.rest(sim, now_ms);
            }
            _ => {
                tail_loss.advance(sim, &mut nemesis, now_ms);
                if !tail_loss.keeps_node_down() {
                    nemesis.mend(sim, now_ms, true);
                }
                nemesis.look_after_volumes(sim, now_ms);
                is_at_rest.set(is_at_rest.get() || tail_loss.is_finished() && agree());
            }
        }
        match sim.step() {
            Ok(false) => {
                invariants.look();
                liveness.check(nemesis.is_fault_free());
            }
            Ok(true) => return,
            Err(error) => {
                world(|world| world.violation(format!("it comes to no rest: {error}")));
                return;
            }
        }
        if world(|world| !world.violations.is_empty()) {
            return;
        }
    }
}

/// Whether all clients have ended, and all nodes are ready and at the same index.
pub fn agree() -> bool {
    world(|world| {
        let mut indexes = world.nodes.values().map(|slot| {
            let node = slot.node.as_ref()?;
            node.health()
                .is_ready()
                .then(|| node.status().applied_index)
        });
        let first = indexes.next().flatten();
        world.working == 0
            && world.to_replace.is_none()
            && first.is_some()
            && indexes.all(|index| index == first)
    })
}

/// sled panics when a disk fails, and the store turns that into an error. No other panic is allowed.
fn panicked(panic: &std::panic::PanicHookInfo<'_>) {
    let is_sled = panic
        .location()
        .is_some_and(|at| at.file().contains("/sled-"));
    if !is_sled {
        eprintln!("{panic}");
        std::process::abort();
    }
}

/// A directory in memory, if the machine has one.
fn memory() -> std::path::PathBuf {
    let memory = std::path::PathBuf::from("/dev/shm");
    match memory.is_dir() {
        true => memory,
        false => std::env::temp_dir(),
    }
}
