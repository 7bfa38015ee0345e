//! The state machine of `--restore-from`, as a pure function of a node's state and its peers' responses.
//!
//! ```text
//!        option        all members        all members        a majority        files
//!        is set        requested it       staged it          promised          moved
//! Idle ─────▶ Requested ────────▶ Staged ────────▶ Promised ───────▶ Committed ────▶ Idle
//!              │  │  ▲              │                 │
//!              │  │  └──────────────┴─────────────────┘ withdrawn: the option was removed, or the vote failed
//!              │  └──▶ Abandoned    the option was removed
//!              └─────▶ Declined     the cluster is running
//! ```
//!
//! The earlier data is untouched until `Committed`. A promise is a vote for the attempt and a withdrawal is a vote
//! against it; neither is revoked while it could change the result. All members are voters of the restored cluster from
//! its first entry, so Raft itself acknowledges nothing without a majority.

use std::collections::BTreeMap;

use uuid::Builder;
use xxhash_rust::xxh3::xxh3_128;

use crate::proto::durable::restore_state::Phase;
use crate::proto::durable::{Ancestry, RestorePlan, RestoreState};
use crate::queue::admin::lineage;
use crate::raft::network::handshake::PeerInfo;
use crate::server::membership::discovery::{Discovery, successor};
use corndogs_protocol::version;

/// What a node does next.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// No restore is in progress: start with the data that is in place, or join a cluster.
    Proceed,
    /// Begin a new attempt at this restore, which withdraws from any earlier attempt.
    Request(u64),
    /// Restore the backup beside the earlier data.
    Stage(RestorePlan),
    /// Record a phase that needs no other work.
    Enter(Phase),
    /// Move the earlier data aside, and the staged data, if any, into its place.
    Switch,
    /// Withdraw from the attempt, and exit.
    Fail(String),
    Wait(String),
}

/// Everything that the next step depends on.
pub struct Situation<'a> {
    pub id: u64,
    pub members: &'a BTreeMap<u64, String>,
    /// The restore that the node was started with.
    pub requested: Option<u64>,
    pub has_data: bool,
    pub state: &'a RestoreState,
}

#[derive(PartialEq)]
enum Vote {
    For,
    Undecided,
    Against,
}

/// Whether a node in this state has begun a restore, and may still complete it.
pub fn is_in_progress(state: &RestoreState) -> bool {
    !matches!(
        state.phase(),
        Phase::Idle | Phase::Declined | Phase::Abandoned
    )
}

/// Whether this restore led to the node's cluster.
pub fn has_completed(state: &RestoreState, restore: u64) -> bool {
    state
        .ancestry
        .as_ref()
        .is_some_and(|known| known.restores.contains(&restore))
}

fn vote(peer: &PeerInfo, plan: &RestorePlan) -> Vote {
    let has_staged = peer
        .restore
        .plan
        .as_ref()
        .is_some_and(|theirs| theirs.cluster_id == plan.cluster_id);
    match peer.restore.phase() {
        _ if peer.restore.cluster_id == plan.cluster_id => Vote::For,
        Phase::Promised | Phase::Committed if has_staged => Vote::For,
        Phase::Staged if has_staged => Vote::Undecided,
        _ => Vote::Against,
    }
}

impl Situation<'_> {
    /// The next step, unless that depends on the other members.
    pub fn local_step(&self) -> Option<Step> {
        let is_done = |restore: &u64| self.has_data && has_completed(self.state, *restore);
        let pending = self.requested.filter(|restore| !is_done(restore));
        let is_same = pending == Some(self.state.restore);
        match (self.state.phase(), pending) {
            (Phase::Committed, _) => Some(Step::Switch),
            (Phase::Staged | Phase::Promised, _) => None,
            (Phase::Requested, _) if is_same => None,
            (Phase::Declined, _) if is_same && self.has_data => Some(Step::Proceed),
            (_, Some(restore)) => Some(Step::Request(restore)),
            (Phase::Requested | Phase::Declined, None) => Some(Step::Enter(Phase::Abandoned)),
            (Phase::Idle | Phase::Abandoned, None) => Some(Step::Proceed),
        }
    }

    /// The next step, if there is no local one.
    pub fn shared_step(&self, peers: &Discovery) -> Step {
        match (self.state.phase(), &self.state.plan) {
            (Phase::Promised, Some(plan)) => self.count_votes(peers, plan),
            (Phase::Staged, Some(plan)) => self.decide_vote(peers, plan),
            _ => self
                .defer_to_running_cluster(peers)
                .unwrap_or_else(|| self.plan(peers).map_or_else(Step::Wait, Step::Stage)),
        }
    }

    fn withdraw(&self) -> Step {
        Step::Request(self.state.restore)
    }

    fn count_votes(&self, peers: &Discovery, plan: &RestorePlan) -> Step {
        let count = |wanted| voters(peers, plan, wanted).count();
        if 2 * (count(Vote::For) + 1) > plan.members.len() {
            Step::Enter(Phase::Committed)
        } else if 2 * count(Vote::Against) >= plan.members.len() {
            self.withdraw()
        } else {
            Step::Wait(undecided_message(plan))
        }
    }

    fn decide_vote(&self, peers: &Discovery, plan: &RestorePlan) -> Step {
        // A member that has lost its volume may have promised before.
        let has_data = |peer: &&PeerInfo| !peer.restore.cluster_id.is_empty();
        let withdrawn = voters(peers, plan, Vote::Against).filter(has_data).count();
        if voters(peers, plan, Vote::For).next().is_some() {
            // With the deciding vote, side with the members that have withdrawn, since they can't follow the others.
            let decides = withdrawn > 0 && 2 * (withdrawn + 1) >= plan.members.len();
            return if decides {
                self.withdraw()
            } else {
                Step::Enter(Phase::Promised)
            };
        }
        if self.requested != Some(self.state.restore) || plan.members != *self.members {
            // Unless a majority is known not to have promised, the restored cluster may already be serving.
            let witnesses = withdrawn + voters(peers, plan, Vote::Undecided).count() + 1;
            let is_open = 2 * witnesses <= plan.members.len()
                && peers.others().count() + 1 < self.members.len();
            return if is_open {
                Step::Wait(undecided_message(plan))
            } else {
                self.withdraw()
            };
        }
        if self.defer_to_running_cluster(peers).is_some() {
            return self.withdraw();
        }
        match self.plan(peers) {
            Err(why) => Step::Wait(why),
            Ok(current) if current.cluster_id != plan.cluster_id => Step::Stage(current),
            Ok(_) => self.open_vote(peers, plan),
        }
    }

    /// The node with the lowest id promises first, once all members have staged the same state.
    fn open_vote(&self, peers: &Discovery, plan: &RestorePlan) -> Step {
        for (id, peer) in peers.others() {
            if vote(peer, plan) != Vote::Undecided {
                return Step::Wait(format!("waiting for node {id} to restore the backup"));
            }
            if peer
                .restore
                .staged_hash
                .zip(self.state.staged_hash)
                .is_some_and(|(theirs, ours)| theirs != ours)
            {
                return Step::Fail(format!(
                    "node {id} has a different backup; name the same backup file on all nodes"
                ));
            }
        }
        match self.members.keys().next() == Some(&self.id) {
            true => Step::Enter(Phase::Promised),
            false => {
                Step::Wait("waiting for the node with the lowest id to commit the restore".into())
            }
        }
    }

    /// The step if other members run a cluster that is not about to stop for this restore.
    fn defer_to_running_cluster(&self, peers: &Discovery) -> Option<Step> {
        let restore = self.state.restore;
        let clusters = peers.running().filter_map(|(_, cluster_id, peer)| {
            let is_ours = cluster_id.to_string() == self.state.cluster_id;
            let is_done = has_completed(&peer.restore, restore);
            let has_given_up = peer.restore.restore == restore;
            let continues = is_done || has_given_up || peer.standing.is_some();
            // Data is never moved aside for an unrelated cluster.
            let may_join = is_ours
                || is_done
                || self.state.cluster_id.is_empty()
                || successor(&peer.restore, &self.state.cluster_id).is_some();
            (continues && may_join).then_some(is_ours)
        });
        Some(match clusters.max()? {
            _ if !self.has_data => Step::Proceed,
            true => Step::Enter(Phase::Declined),
            // Nothing is staged, so the node becomes empty, and then joins.
            false => Step::Enter(Phase::Committed),
        })
    }

    /// The cluster to create, if all members have requested the restore.
    fn plan(&self, peers: &Discovery) -> Result<RestorePlan, String> {
        peers
            .check_complete(self.members, "restore the backup")
            .map_err(|why| {
                format!("{why}; to cancel the restore, restart all nodes without --restore-from")
            })?;
        let mut states = BTreeMap::from([(self.id, self.state)]);
        for (id, peer) in peers.others() {
            let is_willing = matches!(peer.restore.phase(), Phase::Requested | Phase::Staged);
            if !is_willing || peer.restore.restore != self.state.restore {
                return Err(format!(
                    "node {id} has not requested this restore; start all nodes with the same --restore-from and --restore-id, or all without them"
                ));
            }
            states.insert(id, &peer.restore);
        }
        let nonces: Vec<u8> = states
            .values()
            .flat_map(|state| state.nonce.to_le_bytes())
            .collect();
        let cluster_id = Builder::from_random_bytes(xxh3_128(&nonces).to_le_bytes()).into_uuid();
        let earlier = states.values().map(|state| state.cluster_id.clone());
        let this = Ancestry {
            restores: vec![self.state.restore],
            superseded: earlier.filter(|id| !id.is_empty()).collect(),
        };
        let inherited = states.values().flat_map(|state| &state.ancestry);
        Ok(RestorePlan {
            cluster_id: cluster_id.to_string(),
            members: self.members.clone(),
            ancestry: Some(lineage::merge(inherited.chain([&this]))),
            version: states
                .values()
                .map(|state| state.version)
                .fold(version::NEWEST, u32::min),
        })
    }
}

/// The other members of a plan that have cast this vote.
fn voters<'a>(
    peers: &'a Discovery,
    plan: &'a RestorePlan,
    wanted: Vote,
) -> impl Iterator<Item = &'a PeerInfo> {
    let members = peers
        .others()
        .filter(|(id, _)| plan.members.contains_key(id));
    members
        .map(|(_, peer)| peer)
        .filter(move |peer| vote(peer, plan) == wanted)
}

fn undecided_message(plan: &RestorePlan) -> String {
    let count = plan.members.len();
    format!(
        "waiting for the other members to decide the restore; if this lasts, start all {count} nodes, with or without --restore-from"
    )
}
