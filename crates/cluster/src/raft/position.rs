//! The log position of a stored state: read from a backup or a data directory, or created for a restore.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use openraft::impls::BasicNode;

use super::codec;
use super::log::LogStore;
use super::member_id::MemberId;
use super::quorum::Voters;
use super::types::{Membership, StoredMembership};
use crate::store::rows::Position;

/// The position for a backup that is restored as a single node.
///
/// # Errors
/// If the position is malformed.
pub fn single_node_position(node_id: u64, position: &Position) -> Result<Position, io::Error> {
    let member = members_at(position)?
        .into_iter()
        .find(|(id, _)| id.id() == node_id);
    let address = member.map_or_else(|| "127.0.0.1:5080".to_owned(), |(_, address)| address);
    restored_position(&BTreeMap::from([(node_id, address)]), position)
}

/// The position of a restored cluster. It is one entry past the backup's position: that entry makes `members` the
/// voters, and starts a new cluster.
///
/// # Errors
/// If the position is malformed.
pub fn restored_position(
    members: &BTreeMap<u64, String>,
    position: &Position,
) -> Result<Position, io::Error> {
    let log_id = codec::log_id_from_bytes(&position.log_id)?;
    let Some(mut log_id) = log_id else {
        return Ok(position.clone());
    };
    let behind_all = || io::Error::other("the position is already at the highest possible index");
    log_id.index = log_id.index.checked_add(1).ok_or_else(behind_all)?;
    let nodes: BTreeMap<_, _> = members
        .iter()
        .map(|(id, address)| (MemberId::founder(*id), BasicNode::new(address)))
        .collect();
    let voters = Membership::new(vec![nodes.keys().copied().collect()], nodes);
    let voters = voters.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Position {
        index: log_id.index,
        log_id: codec::log_id_to_bytes(Some(log_id)),
        membership: codec::membership_to_bytes(&StoredMembership::new(Some(log_id), voters)),
    })
}

/// The group's members at `position`, with their addresses.
///
/// # Errors
/// If the position is malformed.
pub fn members_at(position: &Position) -> Result<BTreeMap<MemberId, String>, io::Error> {
    let membership = codec::membership_from_bytes(&position.membership)?;
    let members = membership
        .nodes()
        .map(|(id, node)| (*id, node.addr.clone()));
    Ok(members.collect())
}

/// The last entry of a log. To find which of two nodes has more of the acknowledged writes, compare their terms, then
/// their leaders (a term may have two), then their indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastEntry {
    /// The leader's term.
    pub term: u64,
    /// The leader's id and incarnation, as one number.
    pub leader: u64,
    /// The voters. During a membership change, this includes both the old and the new ones.
    pub voters: Voters,
}

/// The entry at `position`; none if nothing was ever applied.
///
/// # Errors
/// If the position is malformed.
pub fn last_entry_at(position: &Position) -> Result<Option<LastEntry>, io::Error> {
    let membership = codec::membership_from_bytes(&position.membership)?;
    let log_id = codec::log_id_from_bytes(&position.log_id)?;
    Ok(log_id.map(|log_id| LastEntry {
        term: log_id.leader_id.term,
        leader: log_id.leader_id.node_id.as_u64(),
        voters: membership.voter_ids().collect(),
    }))
}

/// Creates the log for a state that was installed at `position`, for example by a restore.
///
/// The vote is set to the position's term, because a leader elected in a lower term could not append.
///
/// # Errors
/// If the log can't be written.
pub fn begin_log_at(dir: &Path, position: &Position) -> Result<(), io::Error> {
    let Some(log_id) = codec::log_id_from_bytes(&position.log_id)? else {
        return Ok(());
    };
    LogStore::open(dir)?.begin_at(log_id)
}
