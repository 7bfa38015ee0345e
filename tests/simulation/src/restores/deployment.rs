//! Nodes whose options an operator changes between restarts, and one writing client for each of them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use corndogs_cluster::node::Node;
use corndogs_protocol::proto::durable::RestoreState;
use corndogs_protocol::proto::v1alpha1::SubmitTaskRequest;
use corndogs_protocol::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs_server::config::Config;
use corndogs_server::server::data_dir::RestoreFiles;
use corndogs_server::server::{ReconcileOptions, reconcile};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::{Builder, Sim};
use uuid::Uuid;

use crate::client::channel;
use crate::disk::{self, CrashPlan};
use crate::libc_overrides;
use crate::node::{self, NODES, host_name};
use crate::payload;
use crate::volumes::{check_io, dir};
use crate::world::{NodeSlot, with_world};

const TICK_MS: u64 = 2;
const SUBMIT_INTERVAL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long any step of the operator may take once the faults have ended.
const BOUND_MS: u64 = 30_000;

/// The error is a violation.
pub type Verdict = Result<(), String>;

/// The options of the nodes that start from now on.
#[derive(Clone)]
pub struct Values {
    pub replicas: u64,
    pub restore_from: Option<String>,
}

pub struct Deployment {
    pub sim: Sim<'static>,
    pub chance: StdRng,
    pub values: Rc<RefCell<Values>>,
    /// Every acknowledged submit, in order: the cluster's id and the task's.
    pub acknowledged: Rc<RefCell<Vec<(Uuid, Uuid)>>>,
    /// When each node that has crashed starts again.
    restarts_ms: BTreeMap<u64, u64>,
    now_ms: u64,
}

impl Values {
    fn config(&self, id: u64) -> Config {
        Config {
            auto_join: true,
            auto_replace: true,
            restore_from: self.restore_from.clone(),
            // The default is the path, which differs in each run.
            restore_id: Some("backup".into()),
            ..node::base_config(id, self.replicas)
        }
    }
}

pub fn running(id: u64) -> Option<Node> {
    with_world(|world| world.nodes[&id].node.clone())
}

pub fn ready(id: u64) -> Option<Node> {
    running(id).filter(|node| node.health().is_ready())
}

pub fn stored_state(id: u64) -> RestoreState {
    RestoreFiles::new(&dir(id)).read_state().unwrap_or_default()
}

pub fn record(kind: &'static str, what: &str) {
    with_world(|world| world.record_event(kind, what));
}

fn next_dir(id: u64) -> PathBuf {
    let starts = with_world(|world| world.nodes[&id].starts);
    dir(id).with_extension((starts + 1).to_string())
}

impl Deployment {
    pub fn new(seed: u64, home: &Path) -> Self {
        let mut sim = Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(TICK_MS))
            .simulation_duration(Duration::from_secs(3600))
            .max_message_latency(Duration::from_millis(8))
            .tcp_capacity(65_536)
            .build();
        let values = Rc::new(RefCell::new(Values {
            replicas: NODES,
            restore_from: None,
        }));
        let acknowledged = Rc::default();
        for id in 1..=NODES {
            let slot = NodeSlot::new(home.join(format!("{}.0", host_name(id))), 0);
            with_world(|world| world.nodes.insert(id, slot));
            let values = values.clone();
            sim.host(host_name(id), move || {
                run_node(id, values.borrow().config(id))
            });
            sim.client(format!("c{id}"), write(id, Rc::clone(&acknowledged)));
        }
        Self {
            sim,
            chance: StdRng::seed_from_u64(seed),
            values,
            acknowledged,
            restarts_ms: BTreeMap::new(),
            now_ms: 0,
        }
    }

    pub fn replicas(&self) -> u64 {
        self.values.borrow().replicas
    }

    fn step(&mut self) -> Verdict {
        self.now_ms += TICK_MS;
        libc_overrides::set_now_ns(self.now_ms as i64 * 1_000_000);
        with_world(|world| world.now_ms = self.now_ms);
        for id in 1..=NODES {
            if disk::has_crashed(&dir(id)) {
                self.crash(id);
            }
            if self
                .restarts_ms
                .get(&id)
                .is_some_and(|at| *at <= self.now_ms)
            {
                self.restarts_ms.remove(&id);
                self.sim.bounce(host_name(id));
            }
        }
        self.sim.step().map(drop).map_err(|error| error.to_string())
    }

    /// Runs until the condition holds, for at most this long. Returns whether it holds.
    pub fn run_until(
        &mut self,
        limit_ms: u64,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Result<bool, String> {
        for _ in 0..limit_ms / TICK_MS {
            self.step()?;
            if is_done(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub fn run_for(&mut self, ms: std::ops::Range<u64>) -> Verdict {
        let ms = self.chance.random_range(ms);
        self.run_until(ms, |_| false).map(drop)
    }

    pub fn wait_for(&mut self, what: &str, is_done: impl FnMut(&mut Self) -> bool) -> Verdict {
        if self.run_until(BOUND_MS, is_done)? {
            return Ok(());
        }
        let describe = |id| {
            (
                stored_state(id).phase(),
                running(id).map(|node| node.health().get()),
            )
        };
        let nodes: Vec<_> = (1..=NODES).map(describe).collect();
        Err(format!(
            "liveness: waited {BOUND_MS} ms for {what}; the nodes are {nodes:?}"
        ))
    }

    /// Kills a node or cuts its power, and leaves it down.
    pub fn stop(&mut self, id: u64) {
        let (old, next) = (dir(id), next_dir(id));
        let (power, seed) = self.chance.random();
        match disk::take_crash(&old) {
            Some(crashed) => check_io(crashed.map(drop).map_err(std::io::Error::other)),
            None => check_io(disk::crash(&old, &next, power, seed).map(drop)),
        };
        with_world(|world| {
            let slot = world.nodes.get_mut(&id).expect("a known node");
            (slot.node, slot.dir) = (None, next);
            slot.starts += 1;
        });
        self.sim.crash(host_name(id));
        self.restarts_ms.remove(&id);
        _ = std::fs::remove_dir_all(old);
        let phase = stored_state(id).phase().as_str_name();
        record(format!("stop in phase {phase}").leak(), &host_name(id));
    }

    /// Stops a node, which starts again soon with the values of that time.
    pub fn crash(&mut self, id: u64) {
        self.stop(id);
        let down_ms = self.chance.random_range(0..800);
        self.restarts_ms.insert(id, self.now_ms + down_ms);
    }

    pub fn crash_after_syncs(&mut self, id: u64, syncs: u64) {
        let (power, seed) = self.chance.random();
        disk::crash_after(
            &dir(id),
            syncs,
            CrashPlan {
                next: next_dir(id),
                seed,
                power,
            },
        );
    }

    pub fn lose_volume(&mut self, id: u64) {
        self.crash(id);
        check_io(disk::restore_image(&dir(id), None));
        record("volume lost", &host_name(id));
    }

    /// Stops all nodes, and starts those of the new values.
    pub fn redeploy(&mut self, values: Values) {
        (1..=values.replicas).for_each(|id| self.crash(id));
        (values.replicas + 1..=NODES).for_each(|id| self.stop(id));
        self.values.replace(values);
    }

    /// Runs `corndogs cluster reconcile`, as the chart's hooks do.
    pub fn reconcile(&mut self, replicas: u64) -> Verdict {
        let config = Values {
            replicas,
            restore_from: None,
        }
        .config(1);
        let done = Rc::new(());
        let held = done.clone();
        self.sim.client(format!("hook{}", self.now_ms), async move {
            let options = ReconcileOptions {
                previous: None,
                only_domain: None,
                wait: Duration::from_millis(BOUND_MS),
                await_cluster: true,
            };
            reconcile(&config, &options).await?;
            drop(held);
            Ok(())
        });
        self.wait_for("the hook", |_| Rc::strong_count(&done) == 1)
    }
}

async fn run_node(id: u64, config: Config) -> turmoil::Result {
    let started = node::start(&config).await;
    match &started {
        Ok(server) => with_world(|world| {
            world.record_event("start", &host_name(id));
            world.nodes.get_mut(&id).expect("a known node").node = Some(server.node.clone());
        }),
        Err(_) if disk::has_crashed(&config.data_dir) => {}
        Err(why) => return Err(format!("{} failed to start: {why}", host_name(id)).into()),
    }
    std::future::pending().await
}

async fn write(id: u64, acknowledged: Rc<RefCell<Vec<(Uuid, Uuid)>>>) -> turmoil::Result {
    let cluster_id = || running(id)?.peers().cluster_id();
    let mut client = CorndogsServiceClient::new(channel(id));
    loop {
        tokio::time::sleep(SUBMIT_INTERVAL).await;
        let Some(cluster) = cluster_id() else {
            continue;
        };
        let uuid = Uuid::from_u64_pair(id, with_world(|world| world.now_ms)).to_string();
        let submit = client.submit_task(SubmitTaskRequest {
            payload: payload::expand(&uuid).into(),
            uuid,
            ..Default::default()
        });
        let Ok(Ok(response)) = tokio::time::timeout(CALL_TIMEOUT, submit).await else {
            client = CorndogsServiceClient::new(channel(id));
            continue;
        };
        // If the node has changed its cluster meanwhile, either one may have responded.
        if cluster_id().is_none_or(|now| now == cluster) {
            let task = response
                .into_inner()
                .task
                .ok_or("a submit returned no task")?;
            acknowledged
                .borrow_mut()
                .push((cluster, task.uuid.parse()?));
            record("submit", &host_name(id));
        }
    }
}
