//! Invariants that must always hold, checked across all nodes at the same instant.

use std::collections::{BTreeMap, BTreeSet};

use corndogs_cluster::node::Node;
use corndogs_cluster::raft::Leadership;
use corndogs_cluster::raft::install_marker::installed_index;
use corndogs_cluster::raft::member_id::MemberId;
use corndogs_engine::store::View;
use corndogs_protocol::now::Now;
use uuid::Uuid;

use crate::node::{NODES, host_name};
use crate::world::{World, with_world};

/// The newest snapshot is read only at every so many checks, since that reads a directory.
const SNAPSHOT_CHECK_INTERVAL: u64 = 64;

/// The observations so far.
#[derive(Default)]
pub struct Invariants {
    /// The state hash and the clock at each index, and the node that had them first.
    states: BTreeMap<u64, (u64, Now, u64)>,
    /// The leader of each term. openraft may elect a second leader in a term, with a higher id than the first.
    leaders: BTreeSet<(u64, u64)>,
    /// The applied index of each node, by its start.
    seen: BTreeMap<(u64, u64), (u64, Now)>,
    /// The highest index that any node has applied.
    applied: u64,
    /// The cluster id of the first node that had one.
    cluster_id: Option<Uuid>,
    /// For each incarnation, how often its node had been wiped when it first had log entries.
    incarnations: BTreeMap<MemberId, u64>,
    /// The nodes that are reloading their states because of a damaged value.
    suspended: BTreeSet<u64>,
    looks: u64,
    /// The last role of each node, for the printed story.
    roles: BTreeMap<u64, String>,
}

impl Invariants {
    /// Checks all running nodes.
    pub fn check(&mut self) {
        self.looks += 1;
        with_world(|world| {
            for id in 1..=NODES {
                self.check_node(world, id);
                self.check_identity(world, id);
            }
            self.check_quorum(world);
            check_readiness(world);
        });
    }

    fn check_node(&mut self, world: &mut World, id: u64) {
        let Some(slot) = world.nodes.get_mut(&id) else {
            return;
        };
        let Some(node) = slot.node.clone() else {
            return;
        };
        let starts = slot.starts;
        let log = node.raft().log();
        let durable = *log.durable_index().borrow();
        // Entries on a lost volume counted for a quorum, and those on the right volume do.
        slot.durable = match slot.is_outdated {
            true => slot.durable.max(durable),
            false => durable,
        };
        self.print_role_change(world, id, &node);
        if let Leadership::Mine { term } = node.raft().leadership()
            && self.leaders.insert((term, id))
        {
            world.record_event("leader", &format!("{} in term {term}", host_name(id)));
        }
        // Such a state is not served. It must satisfy the following checks again as soon as it is.
        if self.track_suspension(world, id, node.store().is_suspended()) {
            return;
        }
        let (index, hash, clock) = {
            let state = node.store().lock();
            let header = state.header();
            (header.position.index, header.state_hash, header.now)
        };
        let before = self.seen.insert((id, starts), (index, clock));
        if before == Some((index, clock)) && !self.looks.is_multiple_of(SNAPSHOT_CHECK_INTERVAL) {
            return;
        }
        if before.is_some_and(|before| before.0 > index || clock.at_least(before.1) != clock) {
            let what = format!(
                "{} went from {before:?} back to {index}, {clock:?}",
                host_name(id)
            );
            world.record_violation(what);
        }
        self.applied = self.applied.max(index);
        let (known_hash, known_clock, who) = *self.states.entry(index).or_insert((hash, clock, id));
        if (known_hash, known_clock) != (hash, clock) {
            let what = format!(
                "state at {index} is {hash:x}, {clock:?} on {} and was {known_hash:x}, {known_clock:?} on {}",
                host_name(id),
                host_name(who)
            );
            world.record_violation(what);
        }
        let checkpoint = node.store().checkpoint_index();
        if checkpoint > index {
            world.record_violation(format!(
                "{}: checkpoint {checkpoint} > applied {index}",
                host_name(id)
            ));
        }
        if self.looks.is_multiple_of(SNAPSHOT_CHECK_INTERVAL) {
            // During an install, the state is still the old one.
            let installed = installed_index(&world.nodes[&id].dir.join("group-0/log")).unwrap_or(0);
            let newest = node.store().newest_snapshot().ok().flatten();
            let snapshot = newest.map_or(0, |snapshot| snapshot.index);
            let purged = log.first_index().saturating_sub(1);
            if purged > snapshot || snapshot > index.max(installed) {
                let what = format!(
                    "{}: purged {purged}, snapshot {snapshot}, applied {index}",
                    host_name(id)
                );
                world.record_violation(what);
            }
        }
    }

    /// Records the start of a suspension, and returns `is_suspended`.
    fn track_suspension(&mut self, world: &mut World, id: u64, is_suspended: bool) -> bool {
        if !is_suspended {
            self.suspended.remove(&id);
        } else if self.suspended.insert(id) {
            world.record_event("state suspended", &host_name(id));
        }
        is_suspended
    }

    /// Some node always has data, so the cluster id never changes. An incarnation that has lost its data never votes again.
    fn check_identity(&mut self, world: &mut World, id: u64) {
        let slot = &world.nodes[&id];
        let (Some(node), wipes) = (slot.node.clone(), slot.wipes) else {
            return;
        };
        let cluster_id = node.peers().cluster_id();
        self.cluster_id = self.cluster_id.or(cluster_id);
        if cluster_id != self.cluster_id {
            world.record_violation(format!("{} has another cluster id", host_name(id)));
        }
        let me = node.raft().me();
        if node.raft().log().last_index() > 0
            && *self.incarnations.entry(me).or_insert(wipes) != wipes
        {
            let members = node.status().members;
            if members
                .iter()
                .any(|member| member.id == me && member.is_voter)
            {
                world.record_violation(format!("{me:?} is a voter again after its data was wiped"));
            }
        }
    }

    /// Prints a node's role whenever it changes.
    fn print_role_change(&mut self, world: &World, id: u64, node: &Node) {
        if !world.is_told {
            return;
        }
        let status = node.status();
        let role = format!(
            "{} is {:?} in term {}, leader {:?}, log {}",
            host_name(id),
            status.role,
            status.term,
            status.leader,
            status.last_log_index
        );
        if self.roles.insert(id, role.clone()).as_ref() != Some(&role) {
            println!("{:>7} ms  {role}", world.now_ms);
        }
    }

    /// Every applied entry must be in the synced logs of a quorum.
    fn check_quorum(&self, world: &mut World) {
        let synced = world.nodes.values();
        let synced = synced.filter(|slot| slot.durable >= self.applied).count() as u64;
        if synced * 2 <= NODES {
            let what = format!(
                "{} is applied, but synced on only {synced} nodes",
                self.applied
            );
            world.record_violation(what);
        }
    }
}

/// Kubernetes evicts a pod whenever all are ready, so each set of voters must then survive the loss of any one node.
fn check_readiness(world: &mut World) {
    let running = world.nodes.values().filter_map(|slot| slot.node.as_ref());
    let ready: Vec<&Node> = running.filter(|node| node.health().is_ready()).collect();
    if ready.len() as u64 != NODES {
        return;
    }
    let statuses = ready.iter().map(|node| node.status());
    let Some(newest) = statuses.max_by_key(|status| status.applied_index) else {
        return;
    };
    // A removed node is not notified, and stays ready for a moment.
    let is_complete = (1..=NODES).all(|id| newest.member(id).is_some());
    let ready: BTreeSet<MemberId> = ready.iter().map(|node| node.raft().me()).collect();
    if is_complete && newest.voters.iter().any(|voters| *voters != ready) {
        let voters = &newest.voters;
        world.record_violation(format!(
            "{ready:?} are ready, but the voters are {voters:?}"
        ));
    }
}
