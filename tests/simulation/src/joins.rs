//! Nodes join and replace themselves (`--auto-join`, `--auto-replace`), while faults interrupt each step of the protocol.
//!
//! Only one node joins at a time, so that every committed entry survives. The operator only removes a node, and allows it to return.

use std::time::Duration;

use corndogs_cluster::node::Node;
use corndogs_cluster::raft::GroupStatus;
use corndogs_protocol::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs_protocol::proto::cluster::{ChangeRequest, change_request::Change};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use crate::client::channel;
use crate::empty_majority::EmptyMajority;
use crate::join_faults::{JoinFault, Joiner};
use crate::nemesis::{Nemesis, is_ready};
use crate::node::{NODES, host_name};
use crate::volumes::{check_io, dir, set_outdated, wipe};
use crate::world::{ready_leader, running_nodes, with_world};

/// The planted bugs are searched for with the seeds below this one, which therefore have no automatic joins.
const FIRST_SEED: u64 = 60;
/// One seed in this many has automatic joins. These seeds never have a tail loss.
const SEED_INTERVAL: u64 = 3;
/// How long a join may take while no fault is active. This allows for a request that times out, an election and a snapshot transfer.
const BOUND_MS: u64 = 15_000;
/// The chance per millisecond of an untargeted fault during a join. At the usual rate, all other voters would rarely be healthy.
const RANDOM_FAULT_PROBABILITY: f64 = 1.0 / 4000.0;
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

enum Stage {
    /// The other nodes bootstrap a cluster whose `--members` lacks the last node, which starts at this time or later.
    Founding { until_ms: u64 },
    /// All nodes are voters. The next scenario begins at this time, or once the cluster is healthy.
    Idle { until_ms: u64 },
    /// The operator removes this node.
    Removing(u64),
    /// A node must become a voter without a command.
    Joining(Joiner, Option<JoinFault>),
    /// Two nodes are empty, and nothing may happen.
    Outage(EmptyMajority),
}

/// Runs one join scenario after the other, until the faults end.
pub struct Joins {
    /// Separate from the run's random numbers, so that the other seeds don't depend on this module.
    chance: StdRng,
    stage: Stage,
    is_empty_majority_planned: bool,
    /// Since when the current stage has run without a fault.
    fault_free_since_ms: u64,
}

impl Joins {
    /// Plans the joins if this seed has them. No node may have started yet.
    pub fn new(seed: u64) -> Option<Self> {
        if seed < FIRST_SEED || seed % SEED_INTERVAL != 1 {
            return None;
        }
        let variant = seed / SEED_INTERVAL % 6;
        let is_last_node_new = variant % 2 == 1;
        with_world(|world| {
            world.is_automatic = true;
            world.is_last_node_unlisted = is_last_node_new;
            // Two members could raise the cluster version beyond that of a node that is yet to join.
            world.is_upgraded = true;
        });
        set_outdated(NODES, is_last_node_new);
        let mut chance = StdRng::seed_from_u64(!seed);
        let until_ms = chance.random_range(1500..2500);
        Some(Self {
            chance,
            stage: match is_last_node_new {
                true => Stage::Founding { until_ms },
                false => Stage::Idle { until_ms },
            },
            is_empty_majority_planned: variant == 2,
            fault_free_since_ms: 0,
        })
    }

    /// Whether the cluster is meant to have no quorum now.
    pub fn is_majority_empty(&self) -> bool {
        matches!(self.stage, Stage::Outage(_))
    }

    /// Injects the faults that are due, and moves to the next stage if its condition holds.
    pub fn advance(&mut self, sim: &mut Sim<'_>, nemesis: &mut Nemesis, now_ms: u64) {
        let is_over = with_world(|world| world.is_over);
        let next = match &mut self.stage {
            Stage::Founding { until_ms } => {
                let is_due = now_ms >= *until_ms && (1..NODES).all(is_ready);
                is_due.then(|| self.start_new_node(sim))
            }
            Stage::Idle { until_ms } => {
                let is_due = now_ms >= *until_ms && !is_over && nemesis.is_idle();
                let leader = is_due.then(ready_leader).flatten();
                leader.map(|leader| self.begin_scenario(sim, nemesis, &leader, now_ms))
            }
            Stage::Removing(id) => {
                let id = *id;
                is_removed(id).then(|| {
                    let keeps_volume = self.chance.random_bool(0.6);
                    self.restart(sim, nemesis, Joiner { id, keeps_volume }, now_ms)
                })
            }
            Stage::Joining(joiner, _) if has_joined(joiner.id) => {
                set_outdated(joiner.id, false);
                with_world(|world| world.record_event("join completed", &host_name(joiner.id)));
                Some(self.idle(now_ms))
            }
            Stage::Joining(..) if is_over => None,
            Stage::Joining(joiner, fault) => {
                let chance = &mut self.chance;
                *fault = fault
                    .take()
                    .and_then(|fault| fault.advance(sim, nemesis, chance, joiner, now_ms));
                if chance.random_bool(RANDOM_FAULT_PROBABILITY) {
                    nemesis.inject_random_fault(sim, now_ms);
                }
                None
            }
            Stage::Outage(outage) => {
                let has_ended = outage.advance(sim, nemesis, now_ms);
                has_ended.then(|| self.idle(now_ms))
            }
        };
        if next.is_some() || !nemesis.is_fault_free() {
            self.fault_free_since_ms = now_ms;
        }
        if let Some(next) = next {
            self.stage = next;
        }
        with_world(|world| world.is_join_pending = !matches!(self.stage, Stage::Idle { .. }));
        self.check_progress(now_ms);
    }

    fn idle(&mut self, now_ms: u64) -> Stage {
        let until_ms = now_ms + self.chance.random_range(600..900);
        Stage::Idle { until_ms }
    }

    fn start_new_node(&mut self, sim: &mut Sim<'_>) -> Stage {
        // A fault may strike before the node has created its directory.
        check_io(std::fs::create_dir_all(dir(NODES)));
        with_world(|world| {
            world.is_last_node_unlisted = false;
            world.record_event("join of a new node", &host_name(NODES));
        });
        sim.bounce(host_name(NODES));
        self.joining(Joiner {
            id: NODES,
            keeps_volume: false,
        })
    }

    fn begin_scenario(
        &mut self,
        sim: &mut Sim<'_>,
        nemesis: &mut Nemesis,
        leader: &Node,
        now_ms: u64,
    ) -> Stage {
        if std::mem::take(&mut self.is_empty_majority_planned) {
            return Stage::Outage(EmptyMajority::begin(sim, nemesis, &mut self.chance, now_ms));
        }
        let id = self.chance.random_range(1..=NODES);
        // A leader forwards its own removal, and a fault could delay that request until the node has rejoined.
        if id != leader.raft().me().id() && self.chance.random_bool(0.6) {
            set_outdated(id, true);
            with_world(|world| world.to_remove = Some(id));
            return Stage::Removing(id);
        }
        let keeps_volume = false;
        self.restart(sim, nemesis, Joiner { id, keeps_volume }, now_ms)
    }

    fn restart(
        &mut self,
        sim: &mut Sim<'_>,
        nemesis: &mut Nemesis,
        joiner: Joiner,
        now_ms: u64,
    ) -> Stage {
        let kind = match (&self.stage, joiner.keeps_volume) {
            (Stage::Removing(_), true) => "join of a removed node",
            (Stage::Removing(_), false) => "join of a removed, wiped node",
            _ => "join of a wiped member",
        };
        with_world(|world| world.record_event(kind, &host_name(joiner.id)));
        nemesis.crash(sim, joiner.id, self.chance.random_bool(0.5), now_ms);
        if !joiner.keeps_volume {
            wipe(joiner.id);
        }
        nemesis.restart_at(joiner.id, now_ms + self.chance.random_range(0..500));
        self.joining(joiner)
    }

    fn joining(&mut self, joiner: Joiner) -> Stage {
        Stage::Joining(joiner, Some(JoinFault::new(&mut self.chance)))
    }

    fn check_progress(&self, now_ms: u64) {
        if now_ms - self.fault_free_since_ms < BOUND_MS {
            return;
        }
        let what = match &self.stage {
            Stage::Founding { .. } => "the cluster was not bootstrapped".to_owned(),
            Stage::Removing(id) => format!("{} was not removed, or rejoined", host_name(*id)),
            Stage::Joining(joiner, _) => format!(
                "{} is not a ready voter (step: {:?})",
                host_name(joiner.id),
                joiner.step()
            ),
            Stage::Idle { .. } | Stage::Outage(_) => return,
        };
        let what = format!("liveness: after {BOUND_MS} ms without a fault, {what}");
        with_world(|world| world.record_violation(what));
    }
}

/// Whether the operator has finished, and both other nodes know that the removal is committed.
fn is_removed(id: u64) -> bool {
    let lacks_node = |node: &Node| {
        let status = node.status();
        status.id.id() == id || !status.is_changing && status.member(id).is_none()
    };
    let nodes = running_nodes();
    with_world(|world| world.to_remove.is_none())
        && nodes.len() as u64 == NODES
        && nodes.iter().all(lacks_node)
}

/// Whether the node is ready, and all nodes agree that exactly their current incarnations are the voters.
fn has_joined(id: u64) -> bool {
    let nodes = running_nodes();
    let is_complete = |status: GroupStatus| {
        let is_running = |member| nodes.iter().any(|node| node.raft().me() == member);
        let mut members = status.members.iter();
        !status.is_changing
            && status.members.len() == nodes.len()
            && members.all(|member| member.is_voter && is_running(member.id))
    };
    is_ready(id) && nodes.len() as u64 == NODES && nodes.iter().map(Node::status).all(is_complete)
}

/// Asks the leader to remove the nodes that are to rejoin. Returns immediately in seeds without automatic joins.
pub async fn remove_nodes() {
    while with_world(|world| world.is_automatic && (!world.is_over || world.to_remove.is_some())) {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let Some(id) = with_world(|world| world.to_remove) else {
            continue;
        };
        let Some(leader) = ready_leader().map(|node| node.raft().me().id()) else {
            continue;
        };
        let mut service = ClusterServiceClient::new(channel(leader));
        let change = Some(Change::Remove(id));
        let response = service.change(ChangeRequest { change });
        let is_removed = match tokio::time::timeout(CALL_TIMEOUT, response).await {
            Ok(Ok(_)) => true,
            // An earlier attempt may have succeeded without a response.
            Ok(Err(status)) => status.message().contains("is not a member"),
            Err(_) => false,
        };
        if is_removed && readmit(id).await {
            with_world(|world| {
                world.record_event("removed", &host_name(id));
                world.to_remove = None;
            });
        }
    }
}

/// Allows a removed node to add itself again, as `corndogs cluster reconcile` does before a scale-up.
async fn readmit(id: u64) -> bool {
    let Some(leader) = ready_leader() else {
        return false;
    };
    let peers = leader.peers();
    let address = peers.address(peers.me()).unwrap_or_default();
    let cluster_id = peers.cluster_id().unwrap_or_default();
    let outsider = peers.as_outsider();
    drop(leader);
    outsider
        .readmit(&address, cluster_id, vec![id])
        .await
        .is_ok()
}
