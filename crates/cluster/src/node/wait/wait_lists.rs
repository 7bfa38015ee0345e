//! The leader's wait lists: which claims wait for which tasks, and which to wake next.
//!
//! Each lane (a queue and a state) has a wait list. A claim is in the list of every lane that it searches, in arrival
//! order.
//!
//! The rule: the first claim in a list gets a wakeup, and leaves all its lists, as long as the lane has more claimable
//! tasks than pending wakeups, and the queue allows more claims than it has pending wakeups. The rule depends on the
//! current state, not on past events, so no wakeup is lost. A list is checked whenever the rule may have become true
//! for it. Queues that share a limit also share its wakeups, so one released unit wakes one claim. A lane that must
//! yield to another stage counts as empty (`rivals`). This module uses no clock and no IO.
//!
//! A lane that was found empty is not checked again when capacity is released. That loses no wakeup, because the store
//! reports every task that becomes claimable.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::lane_capacity::LaneCapacity;
use crate::store::claim_wakeups::Lane;
use crate::store::rows::Name;

/// A claim's position in arrival order: when it started waiting (steady time), and its ticket.
type ArrivalOrder = (i64, u64);

/// A wakeup for a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wakeup {
    /// The node where the claim waits.
    pub node: u64,
    /// That node's number for the claim.
    pub ticket: u64,
}

/// All wait lists, and the nodes whose claims are in them.
#[derive(Debug, Default)]
pub struct WaitLists {
    lines: BTreeMap<Lane, WaitList>,
    nodes: BTreeMap<u64, NodeClaims>,
    /// The lanes to check, because a wakeup may be due there.
    due: BTreeSet<Lane>,
    /// The states in `lines` that had tasks at their last check, by queue. No set is empty.
    backlogged: BTreeMap<Name, BTreeSet<Name>>,
    /// The number of pending wakeups of each queue that has any.
    queue_turns: HashMap<Name, u64>,
    /// The queues whose rivals may have changed, in addition to those in `due`.
    changed: BTreeSet<Name>,
    /// The limits that several queues share, by number, while wakeups are pending for their tasks.
    shared: HashMap<u64, SharedLimit>,
    last_session: u64,
}

/// The pending wakeups for the tasks of a shared limit.
#[derive(Debug, Default)]
struct SharedLimit {
    turns: u64,
    /// The lanes that got no wakeup because of those pending wakeups.
    held_up: BTreeSet<Lane>,
}

/// The claims in one wait list. They are grouped by node, so that an unresponsive node's claims are skipped at no cost.
#[derive(Debug, Default)]
struct WaitList {
    places: BTreeMap<u64, BTreeSet<ArrivalOrder>>,
    /// The number of pending wakeups for this list.
    turns: u64,
}

/// One node's claims.
#[derive(Debug, Default)]
struct NodeClaims {
    session: u64,
    standing: HashMap<u64, QueuedClaim>,
    turns: BTreeMap<u64, PendingWakeup>,
    /// The node has left a wakeup unused, and gets no more until it sends a message.
    is_silent: bool,
}

#[derive(Debug)]
struct QueuedClaim {
    since_ns: i64,
    lanes: Arc<[Lane]>,
}

#[derive(Debug)]
struct PendingWakeup {
    lane: Lane,
    since: Duration,
    /// The shared limits of its queue.
    limits: Vec<u64>,
}

impl WaitLists {
    /// Begins a session in which a node's claims can enter the wait lists, and returns its number. Removes the claims
    /// of the node's earlier sessions.
    pub fn begin_session(&mut self, node: u64) -> u64 {
        self.remove_node(node);
        self.last_session += 1;
        let joined = NodeClaims {
            session: self.last_session,
            ..NodeClaims::default()
        };
        self.nodes.insert(node, joined);
        self.last_session
    }

    /// Ends a node's session and removes its claims. Returns false if that session had already ended.
    pub fn end_session(&mut self, node: u64, session: u64) -> bool {
        let is_current = self.is_current(node, session);
        if is_current {
            self.remove_node(node);
        }
        is_current
    }

    /// Removes all claims, and ends all sessions.
    pub fn clear(&mut self) {
        *self = Self {
            last_session: self.last_session,
            ..Self::default()
        };
    }

    /// Adds a claim that starts waiting, or that found no task and waits again. This ends its pending wakeup.
    pub fn enter(
        &mut self,
        node: u64,
        session: u64,
        ticket: u64,
        since_ns: i64,
        lanes: Arc<[Lane]>,
    ) {
        if !self.mark_active(node, session) {
            return;
        }
        self.remove(node, ticket);
        for lane in lanes.iter() {
            let waiting = self.lines.entry(lane.clone()).or_default();
            let places = waiting.places.entry(node).or_default();
            places.insert((since_ns, ticket));
            self.due.insert(lane.clone());
        }
        if let Some(node) = self.nodes.get_mut(&node) {
            node.standing
                .insert(ticket, QueuedClaim { since_ns, lanes });
        }
    }

    /// Removes a claim that stops waiting, and ends its pending wakeup, if any.
    pub fn leave(&mut self, node: u64, session: u64, ticket: u64) {
        if self.mark_active(node, session) {
            self.remove(node, ticket);
        }
    }

    /// Marks a lane for checking, because a task was added to it.
    pub fn mark_lane_due(&mut self, lane: Lane) {
        if self.lines.contains_key(&lane) {
            self.due.insert(lane);
        } else {
            self.mark_rivals_due(&lane.0);
        }
    }

    /// Marks a queue's lanes for checking, because its settings or its remaining capacity have changed.
    pub fn mark_queue_due(&mut self, queue: &Name) {
        self.mark_rivals_due(queue);
        self.mark_backlog_due(queue);
    }

    fn mark_rivals_due(&mut self, queue: &Name) {
        if self.lists_of_queue(queue).next().is_some() {
            self.changed.insert(queue.clone());
        }
    }

    /// Marks a queue's lanes for checking, if they have tasks.
    pub fn mark_backlog_due(&mut self, queue: &str) {
        if let Some(backlog) = self.backlogged.get_key_value(queue) {
            self.due.extend(lanes_in(backlog));
        }
    }

    /// Marks the lanes with tasks for checking, because a limit on these queues may now allow more claims. A limit that
    /// names no queue covers all.
    pub fn mark_limit_due(&mut self, queues: &[String]) {
        if queues.is_empty() {
            self.due.extend(self.backlogged.iter().flat_map(lanes_in));
        }
        for queue in queues {
            self.mark_backlog_due(queue);
        }
    }

    /// Marks all lanes for checking, including those that were found empty.
    pub fn mark_all_due(&mut self) {
        self.due.extend(self.lines.keys().cloned());
    }

    fn lists_of_queue<'a>(
        &'a self,
        queue: &'a Name,
    ) -> impl Iterator<Item = (&'a Lane, &'a WaitList)> {
        let from = (queue.clone(), Name::default());
        let lanes = self.lines.range(from..);
        lanes.take_while(move |(lane, _)| lane.0 == *queue)
    }

    /// Revokes the wakeups issued before `before`, and marks their nodes as unresponsive.
    pub fn expire_wakeups(&mut self, before: Duration) {
        let overdue: Vec<Wakeup> = self
            .nodes
            .iter()
            .flat_map(|(node, claims)| {
                let overdue = claims.turns.iter().filter(|(_, turn)| turn.since < before);
                overdue.map(|(ticket, _)| Wakeup {
                    node: *node,
                    ticket: *ticket,
                })
            })
            .collect();
        if !overdue.is_empty() {
            // Other stages may have yielded to the claims of those nodes.
            self.mark_all_due();
        }
        for Wakeup { node, ticket } in overdue {
            self.remove(node, ticket);
            if let Some(node) = self.nodes.get_mut(&node) {
                node.is_silent = true;
            }
        }
    }

    /// Whether no claim is waiting and no wakeup is pending.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Whether any claim without a wakeup is waiting.
    pub fn has_claims(&self) -> bool {
        self.nodes.values().any(|node| !node.standing.is_empty())
    }

    /// Whether a wakeup may be due.
    pub fn is_due(&self) -> bool {
        !self.due.is_empty() || !self.changed.is_empty()
    }

    /// The queues whose awaited states may have changed since the last call.
    pub fn take_changed_queues(&mut self) -> BTreeSet<Name> {
        let mut queues = std::mem::take(&mut self.changed);
        queues.extend(self.due.iter().map(|(queue, _)| queue.clone()));
        queues
    }

    /// The states of a queue that have a pending wakeup, or a claim that can get one.
    pub fn awaited_states<'a>(&'a self, queue: &'a Name) -> impl Iterator<Item = &'a Name> {
        let lists = self.lists_of_queue(queue);
        lists.filter_map(move |(lane, waiting)| self.is_served(waiting).then_some(&lane.1))
    }

    /// Those of the [`Self::awaited_states`] that may have tasks.
    pub fn backlogged_states(&self, queue: &Name) -> BTreeSet<Name> {
        let due = self.due.range((queue.clone(), Name::default())..);
        let due = due.take_while(|lane| lane.0 == *queue).cloned();
        let backlog = self.backlogged.get_key_value(queue).into_iter();
        let lanes = backlog.flat_map(lanes_in).chain(due);
        let served = lanes.filter(|lane| self.lines.get(lane).is_some_and(|it| self.is_served(it)));
        served.map(|(_, state)| state).collect()
    }

    fn is_served(&self, waiting: &WaitList) -> bool {
        waiting.turns > 0 || waiting.places.keys().any(|node| self.is_responsive(*node))
    }

    fn set_backlogged(&mut self, (queue, state): &Lane, has_tasks: bool) {
        if has_tasks {
            let states = self.backlogged.entry(queue.clone()).or_default();
            states.insert(state.clone());
        } else if let Some(states) = self.backlogged.get_mut(queue) {
            states.remove(state);
            if states.is_empty() {
                self.backlogged.remove(queue);
            }
        }
    }

    fn is_responsive(&self, node: u64) -> bool {
        self.nodes.get(&node).is_some_and(|node| !node.is_silent)
    }

    /// Issues the wakeups that are now due, in order. `room` returns how many tasks in a lane are claimable, and how
    /// many claims its queue allows.
    pub fn issue_wakeups(
        &mut self,
        now: Duration,
        mut room: impl FnMut(&Lane) -> LaneCapacity,
    ) -> Vec<Wakeup> {
        let mut turns = Vec::new();
        for lane in std::mem::take(&mut self.due) {
            if !self.lines.contains_key(&lane) {
                continue;
            }
            let room = room(&lane);
            self.set_backlogged(&lane, !room.is_empty);
            while let Some(turn) = self.next_wakeup(&lane, &room) {
                if self.defer_for_shared_limit(&lane, &room) {
                    break;
                }
                self.remove(turn.node, turn.ticket);
                self.record_wakeup(turn, lane.clone(), &room, now);
                turns.push(turn);
            }
        }
        turns
    }

    /// Issues a wakeup for a task that is about to become claimable. While the wakeup is pending, the
    /// rule issues no other one for that task.
    pub fn issue_early_wakeup(&mut self, lane: &Lane, now: Duration) -> Option<Wakeup> {
        let room = LaneCapacity {
            tasks: u64::MAX,
            ..LaneCapacity::default()
        };
        let turn = self.next_wakeup(lane, &room)?;
        self.remove(turn.node, turn.ticket);
        self.record_wakeup(turn, lane.clone(), &room, now);
        Some(turn)
    }

    fn next_wakeup(&self, lane: &Lane, room: &LaneCapacity) -> Option<Wakeup> {
        let waiting = self.lines.get(lane)?;
        if room.tasks <= waiting.turns {
            return None;
        }
        if let Some(claims) = room.claims
            && claims <= self.queue_turns.get(&lane.0).copied().unwrap_or(0)
        {
            return None;
        }
        let firsts = waiting.places.iter().filter_map(|(node, places)| {
            let (since_ns, ticket) = places.first()?;
            self.is_responsive(*node)
                .then_some((*since_ns, *node, *ticket))
        });
        let (_, node, ticket) = firsts.min()?;
        Some(Wakeup { node, ticket })
    }

    /// Whether pending wakeups in other queues may use up a shared limit's remaining capacity. If so, the lane is
    /// checked again when they end.
    fn defer_for_shared_limit(&mut self, lane: &Lane, room: &LaneCapacity) -> bool {
        for (limit, left) in &room.shared {
            if let Some(shared) = self.shared.get_mut(limit)
                && *left <= shared.turns
            {
                shared.held_up.insert(lane.clone());
                return true;
            }
        }
        false
    }

    fn record_wakeup(&mut self, turn: Wakeup, lane: Lane, room: &LaneCapacity, now: Duration) {
        // The list was dropped if this was its only claim.
        self.set_backlogged(&lane, true);
        self.lines.entry(lane.clone()).or_default().turns += 1;
        *self.queue_turns.entry(lane.0.clone()).or_default() += 1;
        if let Some(node) = self.nodes.get_mut(&turn.node) {
            let limits: Vec<u64> = room.shared.iter().map(|(limit, _)| *limit).collect();
            for limit in &limits {
                self.shared.entry(*limit).or_default().turns += 1;
            }
            let since = now;
            let out = PendingWakeup {
                lane,
                since,
                limits,
            };
            node.turns.insert(turn.ticket, out);
        }
    }

    /// Whether `session` is still the node's current session.
    pub fn is_current(&self, node: u64, session: u64) -> bool {
        let here = self.nodes.get(&node);
        here.is_some_and(|here| here.session == session)
    }

    /// Marks a node as responsive after it has sent a message. Returns false if the message is from an earlier session.
    fn mark_active(&mut self, node: u64, session: u64) -> bool {
        if !self.is_current(node, session) {
            return false;
        }
        let speaker = self.nodes.get_mut(&node);
        if speaker.is_some_and(|speaker| std::mem::take(&mut speaker.is_silent)) {
            let its = self.lines.iter();
            let its = its.filter(|(_, waiting)| waiting.places.contains_key(&node));
            self.due.extend(its.map(|(lane, _)| lane.clone()));
        }
        true
    }

    /// Removes a claim from its wait lists, or revokes its wakeup.
    fn remove(&mut self, node: u64, ticket: u64) {
        let Some(claims) = self.nodes.get_mut(&node) else {
            return;
        };
        let standing = claims.standing.remove(&ticket);
        let turn = claims.turns.remove(&ticket);
        if let Some(QueuedClaim { since_ns, lanes }) = standing {
            for lane in lanes.iter() {
                self.remove_from_list(lane, node, (since_ns, ticket));
            }
        }
        if let Some(turn) = turn {
            self.end_wakeup(turn);
        }
    }

    fn remove_from_list(&mut self, lane: &Lane, node: u64, place: ArrivalOrder) {
        let Some(waiting) = self.lines.get_mut(lane) else {
            return;
        };
        if let Some(places) = waiting.places.get_mut(&node) {
            places.remove(&place);
            if places.is_empty() {
                waiting.places.remove(&node);
            }
        }
        self.drop_if_unused(lane);
    }

    fn end_wakeup(&mut self, PendingWakeup { lane, limits, .. }: PendingWakeup) {
        for limit in limits {
            if let Some(shared) = self.shared.get_mut(&limit) {
                shared.turns = shared.turns.saturating_sub(1);
                self.due.append(&mut shared.held_up);
                if shared.turns == 0 {
                    self.shared.remove(&limit);
                }
            }
        }
        if let Some(waiting) = self.lines.get_mut(&lane) {
            waiting.turns = waiting.turns.saturating_sub(1);
        }
        match self.queue_turns.get_mut(&lane.0) {
            Some(turns) if *turns > 1 => *turns -= 1,
            _ => _ = self.queue_turns.remove(&lane.0),
        }
        self.drop_if_unused(&lane);
        // This wakeup may have blocked other wait lists of the queue.
        self.mark_backlog_due(&lane.0);
    }

    fn drop_if_unused(&mut self, lane: &Lane) {
        self.changed.insert(lane.0.clone());
        let unused = |waiting: &WaitList| waiting.places.is_empty() && waiting.turns == 0;
        if self.lines.get(lane).is_some_and(unused) {
            self.lines.remove(lane);
            self.set_backlogged(lane, false);
        }
    }

    fn remove_node(&mut self, node: u64) {
        let Some(claims) = self.nodes.get(&node) else {
            return;
        };
        let tickets = claims.standing.keys().chain(claims.turns.keys());
        let tickets: Vec<u64> = tickets.copied().collect();
        for ticket in tickets {
            self.remove(node, ticket);
        }
        self.nodes.remove(&node);
    }
}

fn lanes_in<'a>((queue, states): (&'a Name, &'a BTreeSet<Name>)) -> impl Iterator<Item = Lane> {
    states
        .iter()
        .map(move |state| (queue.clone(), state.clone()))
}
