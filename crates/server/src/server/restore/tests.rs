//! The decisions of the restore protocol. `simulation --restores` runs it with faults.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::protocol::{Situation, Step};
use crate::proto::durable::restore_state::Phase::{self, *};
use crate::proto::durable::{Ancestry, RestorePlan, RestoreState};
use crate::raft::network::handshake::{MembershipStatus, PeerInfo};
use crate::server::membership::discovery::Discovery;

const RESTORE: u64 = 7;
const OLD: Uuid = Uuid::from_u128(1);
const WITHDRAW: Step = Step::Request(RESTORE);

fn members() -> BTreeMap<u64, String> {
    [1, 2, 3].map(|id| (id, format!("host{id}:5090"))).into()
}

fn node(phase: Phase) -> PeerInfo {
    let restore = RestoreState {
        cluster_id: OLD.to_string(),
        phase: phase.into(),
        restore: if phase == Idle { 0 } else { RESTORE },
        plan: matches!(phase, Staged | Promised).then(plan),
        staged_hash: Some(1),
        ..RestoreState::default()
    };
    PeerInfo {
        members: members(),
        restore,
        ..PeerInfo::default()
    }
}

fn running(phase: Phase) -> PeerInfo {
    PeerInfo {
        cluster_id: Some(OLD),
        founded: true,
        ..node(phase)
    }
}

fn wiped() -> PeerInfo {
    let mut peer = node(Requested);
    (peer.restore.cluster_id, peer.restore.nonce) = (String::new(), 9);
    peer
}

/// The step of node 1. The nodes that follow the given ones are silent.
fn step(has_option: bool, nodes: &[PeerInfo]) -> Step {
    let (members, state) = (members(), &nodes[0].restore);
    let situation = Situation {
        id: 1,
        members: &members,
        requested: has_option.then_some(RESTORE),
        has_data: true,
        state,
    };
    let response = |id: u64| {
        (
            id,
            nodes
                .get(id as usize - 1)
                .cloned()
                .ok_or("silent".to_owned()),
        )
    };
    let peers = Discovery {
        id: 1,
        own: state.clone(),
        responses: [1, 2, 3].map(response).into(),
    };
    situation
        .local_step()
        .unwrap_or_else(|| situation.shared_step(&peers))
}

fn plan() -> RestorePlan {
    match step(true, &[Requested; 3].map(node)) {
        Step::Stage(plan) => plan,
        other => panic!("{other:?}"),
    }
}

fn waits(has_option: bool, nodes: &[PeerInfo]) -> bool {
    matches!(step(has_option, nodes), Step::Wait(_))
}

#[test]
fn restore_needs_all_members_to_stage_and_a_majority_to_commit() {
    assert!(waits(true, &[Requested, Requested].map(node)));
    assert!(waits(true, &[Staged, Staged, Requested].map(node)));
    assert_eq!(step(true, &[Staged; 3].map(node)), Step::Enter(Promised));
    assert!(waits(true, &[Promised, Staged, Staged].map(node)));
    assert_eq!(step(true, &[Promised; 2].map(node)), Step::Enter(Committed));
}

#[test]
fn rollback_withdraws_unless_the_restore_may_be_committed() {
    assert_eq!(step(false, &[node(Requested)]), Step::Enter(Abandoned));
    assert!(waits(false, &[node(Staged)]));
    assert!(waits(false, &[node(Staged), wiped()]));
    assert_eq!(step(false, &[Staged; 2].map(node)), WITHDRAW);
    assert_eq!(
        step(false, &[Staged, Promised].map(node)),
        Step::Enter(Promised)
    );
    assert_eq!(
        step(false, &[Staged, Promised, Abandoned].map(node)),
        WITHDRAW
    );
    assert!(waits(false, &[Promised, Abandoned].map(node)));
    assert_eq!(
        step(false, &[Promised, Abandoned, Abandoned].map(node)),
        WITHDRAW
    );
}

#[test]
fn lost_volume_changes_the_cluster_id_until_a_member_has_promised() {
    let again = step(true, &[node(Staged), node(Staged), wiped()]);
    assert!(matches!(again, Step::Stage(new) if new.cluster_id != plan().cluster_id));
    assert_eq!(
        step(true, &[node(Staged), node(Promised), wiped()]),
        Step::Enter(Promised)
    );
}

#[test]
fn different_backups_fail_the_restore() {
    let mut nodes = [Staged; 3].map(node);
    nodes[2].restore.staged_hash = Some(2);
    assert!(matches!(step(true, &nodes), Step::Fail(why) if why.contains("node 3")));
}

#[test]
fn restore_is_declined_only_beside_a_cluster_that_continues() {
    let led = PeerInfo {
        standing: Some(MembershipStatus::NoMember),
        ..running(Idle)
    };
    assert!(waits(true, &[node(Requested), running(Idle)]));
    for peer in [led, running(Abandoned)] {
        assert_eq!(step(true, &[node(Requested), peer]), Step::Enter(Declined));
    }
    assert_eq!(step(true, &[node(Declined)]), Step::Proceed);
    assert_eq!(step(true, &[node(Abandoned)]), Step::Request(RESTORE));
}

#[test]
fn restored_cluster_inherits_the_ancestry_of_every_member() {
    let mut nodes = [Requested; 3].map(node);
    nodes[1].restore.ancestry = Some(Ancestry {
        restores: vec![3],
        superseded: vec!["older".into()],
    });
    let Step::Stage(RestorePlan {
        ancestry: Some(ancestry),
        ..
    }) = step(true, &nodes)
    else {
        panic!("no plan");
    };
    assert_eq!(ancestry.restores, [3, RESTORE]);
    assert_eq!(ancestry.superseded, [OLD.to_string(), "older".into()]);

    let mut restored = node(Idle);
    restored.restore.ancestry = Some(ancestry);
    assert_eq!(step(true, &[restored]), Step::Proceed);
}

#[test]
fn data_is_moved_aside_only_for_the_cluster_that_superseded_it() {
    let mut other = running(Idle);
    (other.cluster_id, other.standing) = (Some(Uuid::max()), Some(MembershipStatus::NoMember));
    other.restore.cluster_id = Uuid::max().to_string();
    assert!(waits(true, &[node(Requested), other.clone()]));
    other.restore.ancestry = plan().ancestry;
    assert_eq!(
        step(true, &[node(Requested), other]),
        Step::Enter(Committed)
    );
}
