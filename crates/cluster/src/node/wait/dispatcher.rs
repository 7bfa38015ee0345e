//! The leader's side: keeps the waiting claims of all nodes in wait lists, and wakes them when tasks are available.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::lane_capacity::LaneCapacity;
use super::notice::WaitNotice;
use super::rivals::{self, Rivals};
use super::wait_lists::{WaitLists, Wakeup};
use crate::background;
use crate::clock::{self, Clock};
use crate::proto::durable::{AwaitedStates, Command};
use crate::proto::peer::WaitWake;
use crate::raft::{Leadership, Raft};
use crate::read::forecast::Forecast;
use crate::store::claim_wakeups::{ClaimWakeups, Lane};
use crate::store::rows::Name;
use crate::store::{Store, View};

/// A wakeup that is neither used nor released within this time goes to another node's claim, since its own node is
/// presumed to hang.
const WAKEUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to check the wait lists while any node has a session.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Sends a node a wakeup, or a queue's awaited states.
pub type Wake = Box<dyn Fn(WaitWake) + Send>;

/// This node's wait lists, which are used while it is the leader; clones share them.
#[derive(Clone)]
pub struct Dispatcher {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    clock: Arc<Clock>,
    current: Mutex<TermState>,
    rivals: Rivals,
    /// Signals that a node has begun a session.
    joined: Notify,
    /// Signals that a queue will allow more claims earlier than the next check.
    sooner: Notify,
}

#[derive(Default)]
struct TermState {
    /// The term of the leadership to which these wait lists belong.
    term: u64,
    lines: WaitLists,
    wakes: BTreeMap<u64, Wake>,
    rivals: Rivals,
    /// The queues that will allow more claims merely because time passes, and when (steady time).
    paced: BTreeMap<Name, i64>,
}

impl Dispatcher {
    /// Starts watching for leader changes and for tasks that become claimable.
    pub fn start(raft: &Raft, store: Store, clock: Arc<Clock>) -> Self {
        let current = TermState::default();
        let leader = Self {
            inner: Arc::new(Inner {
                store,
                clock,
                rivals: current.rivals.clone(),
                current: Mutex::new(current),
                joined: Notify::new(),
                sooner: Notify::new(),
            }),
        };
        let told = leader.clone();
        raft.claimable_hook()
            .set(move |news| told.on_claimable(news));
        background::spawn(watch(leader.clone(), raft.clone()));
        leader
    }

    /// Begins a session for a node's waiting claims, which lasts while this node is the leader in `term`. `None` if
    /// that term has ended.
    pub fn begin_session(&self, term: u64, node: u64, wake: Wake) -> Option<NodeSession> {
        let mut current = self.inner.current.lock();
        if term < current.term {
            return None;
        }
        if term > current.term {
            current.clear();
            current.term = term;
        }
        let session = current.lines.begin_session(node);
        for (queue, states) in current.rivals.lock().iter() {
            wake(announcement(queue, states));
        }
        current.wakes.insert(node, wake);
        self.inner.joined.notify_one();
        Some(NodeSession {
            leader: self.clone(),
            node,
            session,
        })
    }

    /// The awaited states, which are known here only while this node is the leader.
    pub fn rivals(&self) -> &Rivals {
        &self.inner.rivals
    }

    /// Wakes claims for the tasks that the next entry's commands will make claimable. Returns whether there were any.
    pub fn wake_ahead(&self, commands: &mut dyn Iterator<Item = Command>) -> bool {
        let mut current = self.inner.current.lock();
        if !current.lines.has_claims() {
            return false;
        }
        let lanes = {
            let state = self.inner.store.lock();
            let awaited = current.rivals.lock();
            let mut forecast = Forecast::new(&*state, self.inner.clock.now(), &awaited);
            let mut kinds = commands.filter_map(|command| command.kind);
            // The entry encounters a store error itself.
            let _ = kinds.try_for_each(|kind| forecast.add(&kind));
            forecast.lanes
        };
        let (now, mut has_woken) = (clock::monotonic(), false);
        for (lane, tasks) in lanes {
            let wakeups = (0..tasks).map_while(|_| current.lines.issue_early_wakeup(&lane, now));
            let wakeups: Vec<Wakeup> = wakeups.collect();
            for (earlier, wakeup) in (0u64..).zip(&wakeups) {
                let share = (tasks - earlier).div_ceil(wakeups.len() as u64);
                current.wake(*wakeup, share as u32);
                has_woken = true;
            }
        }
        has_woken
    }

    /// Called when tasks were added to lanes, or queues allow more claims.
    fn on_claimable(&self, news: ClaimWakeups) {
        let mut current = self.inner.current.lock();
        for lane in news.lanes {
            current.lines.mark_lane_due(lane);
        }
        for queue in &news.queues {
            current.lines.mark_queue_due(queue);
        }
        for limit in &news.limits {
            current.lines.mark_limit_due(&limit.kept.queues);
        }
        if news.everywhere {
            current.lines.mark_all_due();
        }
        self.dispatch(&mut current);
    }

    /// Wakes the claims that can now be served.
    fn dispatch(&self, current: &mut TermState) {
        let turns = {
            let mut state = self.inner.store.lock();
            // This must come before the counts are read: from here on, new tasks are reported.
            state.watch_wakeups(!current.lines.is_empty());
            if !current.lines.is_due() {
                return;
            }
            let now = self.inner.clock.now();
            current.update_rivals(&*state);
            let awaited = self.inner.rivals.lock();
            let TermState { lines, paced, .. } = current;
            let before = paced.values().min().copied();
            let room = |lane: &Lane| {
                let rivals = awaited.get(&lane.0).map_or(&[][..], Vec::as_slice);
                LaneCapacity::compute(&*state, lane, rivals, now, paced)
            };
            let turns = lines.issue_wakeups(clock::monotonic(), room);
            let soonest = paced.values().min();
            if soonest.is_some_and(|soonest| before.is_none_or(|before| *soonest < before)) {
                self.inner.sooner.notify_one();
            }
            turns
        };
        for turn in turns {
            current.wake(turn, 1);
        }
    }

    /// Expires unused wakeups, and rechecks limits whose capacity has recovered over time. Returns false once no node
    /// has a session.
    fn run_maintenance(&self, leadership: Leadership) -> bool {
        let mut current = self.inner.current.lock();
        if leadership != (Leadership::Mine { term: current.term }) {
            current.clear();
        }
        let before = clock::monotonic().saturating_sub(WAKEUP_TIMEOUT);
        current.lines.expire_wakeups(before);
        let now_ns = self.inner.clock.now().steady_ns;
        let TermState { lines, paced, .. } = &mut *current;
        paced.retain(|queue, next_ns| {
            let is_over = *next_ns <= now_ns;
            if is_over {
                lines.mark_queue_due(queue);
            }
            !is_over
        });
        self.dispatch(&mut current);
        !current.wakes.is_empty()
    }

    /// How long to wait before the next check.
    fn next_check_delay(&self) -> Duration {
        let current = self.inner.current.lock();
        let Some(next_ns) = current.paced.values().min() else {
            return CHECK_INTERVAL;
        };
        let now_ns = self.inner.clock.now().steady_ns;
        let pause_ns = next_ns.saturating_sub(now_ns).max(0);
        Duration::from_nanos(pause_ns.unsigned_abs()).min(CHECK_INTERVAL)
    }
}

impl TermState {
    fn wake(&self, turn: Wakeup, tasks: u32) {
        if let Some(wake) = self.wakes.get(&turn.node) {
            wake(WaitWake {
                ticket: turn.ticket,
                tasks,
                ..WaitWake::default()
            });
        }
    }

    fn update_rivals(&mut self, view: &impl View) {
        for queue in self.lines.take_changed_queues() {
            let states = rivals::awaited_states(view, &self.lines, &queue);
            if self.rivals.set(&queue, &states) {
                self.lines.mark_backlog_due(&queue);
                for wake in self.wakes.values() {
                    wake(announcement(&queue, &states));
                }
            }
        }
    }

    /// Called when this leadership has ended. Closes the followers' streams, so that they look for the next leader.
    fn clear(&mut self) {
        self.lines.clear();
        self.wakes.clear();
        self.paced.clear();
        self.rivals.lock().clear();
    }
}

fn announcement(queue: &Name, states: &[String]) -> WaitWake {
    let (queue, states) = (queue.to_string(), states.to_vec());
    WaitWake {
        awaited: Some(AwaitedStates { queue, states }),
        ..WaitWake::default()
    }
}

/// Checks the wait lists periodically while any node has a session, and costs nothing otherwise.
async fn watch(leader: Dispatcher, raft: Raft) {
    loop {
        leader.inner.joined.notified().await;
        while leader.run_maintenance(raft.leadership()) {
            tokio::select! {
                () = raft.leadership_changed(leader.next_check_delay()) => {}
                () = leader.inner.sooner.notified() => {}
            }
        }
    }
}

/// A session during which one node's claims are in the wait lists. Dropping it removes those claims.
pub struct NodeSession {
    leader: Dispatcher,
    node: u64,
    session: u64,
}

impl NodeSession {
    /// Handles a notice that a claim starts or stops waiting.
    pub fn handle_notice(&self, step: WaitNotice) {
        let mut current = self.leader.inner.current.lock();
        match step {
            WaitNotice::Enter {
                ticket,
                since_ns,
                lanes,
                ..
            } => {
                let (node, session) = (self.node, self.session);
                current.lines.enter(node, session, ticket, since_ns, lanes);
            }
            WaitNotice::Accept { .. } => return,
            WaitNotice::Leave { ticket } => current.lines.leave(self.node, self.session, ticket),
        }
        self.leader.dispatch(&mut current);
    }

    /// Whether this session is still valid: its leadership continues, and the node has no later session.
    pub fn is_current(&self) -> bool {
        let current = self.leader.inner.current.lock();
        current.lines.is_current(self.node, self.session)
    }
}

impl Drop for NodeSession {
    fn drop(&mut self) {
        let mut current = self.leader.inner.current.lock();
        if current.lines.end_session(self.node, self.session) {
            current.wakes.remove(&self.node);
            self.leader.dispatch(&mut current);
        }
    }
}
