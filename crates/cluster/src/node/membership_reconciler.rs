//! Completes membership changes, regardless of which leader began them.
//!
//! A new node starts as a learner, and is promoted to voter once it has caught up. If it is a new incarnation of a
//! member, the promotion also removes the old one. An earlier leader may have left such a change incomplete.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::{Node, versions};
use crate::raft::member_id::MemberId;
use crate::raft::network::handshake::MembershipStatus;
use crate::raft::{ChangeFailure, GroupStatus, Leadership, Member};

/// How often the leader checks the members.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);
/// A learner is promoted once it is at most this many entries behind.
const CAUGHT_UP_ENTRIES: u64 = 256;
/// While a node knows no leader, it checks once per this many intervals whether it was removed or replaced.
const REMOVAL_CHECK_TICKS: u32 = 16;
/// Once per this many intervals, the leader checks whether all members support a higher cluster version, and whether
/// members that have moved respond at their new address.
const SLOW_CHECK_TICKS: u32 = 8;

/// Runs until the node stops. The leader promotes learners that have caught up, and writes changed addresses from the
/// configuration to the log.
pub async fn run(node: Node) {
    let mut lonely = 0;
    let mut turn = 0u32;
    let (mut versions, mut changes, mut addresses) = <[LastWarning; 3]>::default().into();
    loop {
        tokio::time::sleep(RECONCILE_INTERVAL).await;
        turn = turn.wrapping_add(1);
        lonely = match node.raft.leadership() {
            Leadership::Nobody => lonely + 1,
            Leadership::Of { .. } => 0,
            Leadership::Mine { .. } => {
                node.peers.set_removed(false);
                0
            }
        };
        if lonely % REMOVAL_CHECK_TICKS == REMOVAL_CHECK_TICKS - 1 {
            node.peers.set_removed(is_removed(&node).await);
        }
        for member in node.raft.status().members {
            node.peers.record_address(member.id, &member.address);
        }
        if turn.is_multiple_of(SLOW_CHECK_TICKS) {
            node.record_lag();
        }
        if !node.raft.is_leader() {
            continue;
        }
        if turn.is_multiple_of(SLOW_CHECK_TICKS) && node.health.accepts_all_writes() {
            let raised = versions::advance(&node).await;
            versions.warn_if_changed("cannot raise the cluster version", raised);
        }
        if turn.is_multiple_of(SLOW_CHECK_TICKS) {
            let moved = update_addresses(&node).await;
            addresses.warn_if_changed("cannot update member addresses", moved);
        }
        let changed = advance_change(&node).await;
        changes.warn_if_changed("cannot change the membership", changed);
    }
}

/// The last logged failure reason. Failed operations are retried continually, but each reason is logged only once.
#[derive(Default)]
struct LastWarning(Option<String>);

impl LastWarning {
    fn warn_if_changed(&mut self, what: &str, result: Result<(), impl ToString>) {
        let why = result.err().map(|why| why.to_string());
        if let Some(why) = why.as_ref().filter(|_| why != self.0) {
            tracing::warn!("{what}: {why}; will retry");
        }
        self.0 = why;
    }
}

/// Performs the next step of the membership change in progress, if any.
async fn advance_change(node: &Node) -> Result<(), ChangeFailure> {
    let status = node.raft.status();
    if status.is_half_changed {
        return node.raft.finish_change().await;
    }
    match caught_up_learner(node, &status) {
        Some(id) if !status.is_changing => node.raft.promote(id).await,
        _ => Ok(()),
    }
}

/// Whether any member reports that this node was removed. Also records if one reports that it was replaced. The node
/// has to ask, since it is never notified.
async fn is_removed(node: &Node) -> bool {
    let me = node.peers.me();
    let members = node.raft.status().members;
    let others = members.iter().filter(|member| member.id != me);
    let greetings = others.map(async |member| {
        let address = node.peers.address(member.id)?;
        node.peers.greet(&address).await.ok()?.standing
    });
    let standings = join_all(greetings).await;
    if standings
        .iter()
        .flatten()
        .any(|standing| *standing > MembershipStatus::Member(me))
    {
        node.peers.mark_replaced();
    }
    standings.contains(&Some(MembershipStatus::NoMember))
}

/// A learner that is responsive and almost up to date.
fn caught_up_learner(node: &Node, status: &GroupStatus) -> Option<MemberId> {
    // Of two incarnations of a node, only the newer one may vote.
    let is_newest = |member: &&Member| status.member(member.id.id()) == Some(member);
    let members = status.members.iter().filter(is_newest);
    let mut learners = members.filter(|member| !member.is_voter);
    let learner = learners.find(|member| {
        let matched = member.matched_index.unwrap_or(0);
        let is_close = matched > 0 && matched + CAUGHT_UP_ENTRIES >= status.last_log_index;
        is_close && node.raft.is_responsive(member.id)
    });
    learner.map(|learner| learner.id)
}

/// Writes the members' addresses from this node's configuration to the log, if the members respond there. Nodes whose
/// configuration lacks a member use the address in the log, so a wrong one would disconnect them from a healthy member.
async fn update_addresses(node: &Node) -> Result<(), ChangeFailure> {
    let configured = node.peers.configured();
    let status = node.raft.status();
    if status.is_changing {
        return Ok(());
    }
    let moved = status.members.iter().filter_map(|member| {
        let address = configured.get(&member.id.id())?;
        (*address != member.address).then_some((member, address))
    });
    let greetings = join_all(moved.map(async |(member, address)| {
        let is_there = match node.peers.greet(address).await {
            Ok(greeted) if greeted.member == member.id => Ok(()),
            Ok(greeted) => Err(format!("that address belongs to node {}", greeted.member)),
            Err(why) => Err(why),
        };
        let (id, known) = (member.id, &member.address);
        is_there.map(|()| (id, address.clone())).map_err(|why| {
            format!("--members lists node {id} at {address}, where it does not respond, but the other nodes know it at {known}: {why}")
        })
    }));
    let (found, missing): (Vec<_>, Vec<_>) = greetings.await.into_iter().partition(Result::is_ok);
    let found: BTreeMap<MemberId, String> = found.into_iter().flatten().collect();
    if !found.is_empty() {
        node.raft.set_addresses(found).await?;
    }
    match missing.into_iter().find_map(Result::err) {
        Some(why) => Err(ChangeFailure::Refused(why)),
        None => Ok(()),
    }
}

impl Node {
    /// Samples the replication lag of the other members, if this node is the leader.
    fn record_lag(&self) {
        let status = self.raft.status();
        let members = match self.raft.is_leader() {
            true => &status.members[..],
            false => &[],
        };
        let others = members.iter().filter(|member| member.id != self.peers.me());
        // A member that is being replaced no longer receives entries.
        let awaited = others.filter(|member| !status.is_replaced(member.id));
        let missing = awaited.filter_map(|member| {
            let bytes = self
                .raft
                .missing_bytes(member, self.peers.snapshot_progress(member.id))?;
            Some((member.id, bytes))
        });
        self.replication_lag.record(missing.collect());
    }
}
