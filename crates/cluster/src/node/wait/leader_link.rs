//! Keeps this node's waiting claims in the leader's wait lists, whichever node is the leader.
//!
//! After a leader change, all waiting claims enter the new leader's wait lists at their original positions.

use std::pin::pin;
use std::time::Duration;

use super::dispatcher::Dispatcher;
use super::tickets::Tickets;
use crate::raft::member_id::MemberId;
use crate::raft::network::peers::Peers;
use crate::raft::{Leadership, Raft};

/// How long to wait before looking for a leader again.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check whether the leader has changed, in case a change was not noticed immediately.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the node stops.
pub async fn run(tickets: Tickets, leader: Dispatcher, raft: Raft, peers: Peers) {
    loop {
        while !tickets.needs_session() {
            tickets.wait_for_notices().await;
        }
        tickets.resend_all();
        match raft.leadership() {
            Leadership::Mine { term } => {
                run_local_session(&tickets, &leader, &raft, &peers, term).await
            }
            there @ Leadership::Of { leader, .. } => {
                run_remote_session(&tickets, &raft, &peers, leader, there).await;
            }
            Leadership::Nobody => {}
        }
        tickets.forget_rivals();
        raft.leadership_changed(LEADER_POLL_INTERVAL).await;
    }
}

/// Runs a session with the local wait lists, while this node is the leader.
async fn run_local_session(
    tickets: &Tickets,
    leader: &Dispatcher,
    raft: &Raft,
    peers: &Peers,
    term: u64,
) {
    let called = tickets.clone();
    let wake = Box::new(move |wake| called.receive(&wake));
    let Some(session) = leader.begin_session(term, peers.me().id(), wake) else {
        return;
    };
    let mut changed = pin!(raft.leadership_changed(LEADER_CHECK_INTERVAL));
    loop {
        while let Some(step) = tickets.next_notice() {
            session.handle_notice(step);
        }
        tokio::select! {
            () = tickets.wait_for_notices() => {}
            () = &mut changed => {
                if raft.leadership() != (Leadership::Mine { term }) || !session.is_current() {
                    return;
                }
                changed.set(raft.leadership_changed(LEADER_CHECK_INTERVAL));
            }
        }
    }
}

/// Runs a session with another node's wait lists, while that node is the leader.
async fn run_remote_session(
    tickets: &Tickets,
    raft: &Raft,
    peers: &Peers,
    leader: MemberId,
    leadership: Leadership,
) {
    let mut link = match peers.open_wait_stream(leader).await {
        Ok(link) => link,
        Err(why) => {
            tracing::debug!(%leader, "cannot register waiting claims with the leader: {why}");
            return;
        }
    };
    let mut changed = pin!(raft.leadership_changed(LEADER_CHECK_INTERVAL));
    loop {
        tokio::select! {
            turn = link.turns.next() => match turn {
                Some(wake) => tickets.receive(&wake),
                None => return,
            },
            room = link.steps.reserve(), if tickets.has_notices() => match room {
                Ok(room) => if let Some(step) = tickets.next_notice() {
                    room.send(step.into_message());
                },
                Err(_) => return,
            },
            () = tickets.wait_for_notices() => {}
            () = &mut changed => {
                if raft.leadership() != leadership {
                    return;
                }
                changed.set(raft.leadership_changed(LEADER_CHECK_INTERVAL));
            }
        }
    }
}
