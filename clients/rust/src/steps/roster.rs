//! The operations in progress, and which of their futures the handler still polls.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::Error;
use crate::proto::Wait;

/// How long a branch may take from one operation to its next, or to respond to a ping.
const TURN: Duration = Duration::from_millis(5);
/// How long a branch waits for another one, which may never continue.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// The number at which an operation returns, and that of its value. They differ only for a cancellation.
pub type Position = (i64, i64);

/// Where a future is polled.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Poller {
    Task(tokio::task::Id),
    Thread(ThreadId),
}

impl Poller {
    pub fn current() -> Self {
        tokio::task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// In every other phase, the operation waits for the scheduler.
    #[default]
    Working,
    Loading,
    /// Its function runs once the other branches have replayed what they can.
    Starting,
    Blocked,
    /// It saves its final failure once no other operation is working.
    Failing,
    /// It returns its error once no other operation is working.
    Settling,
    /// It has its value, and waits for its turn.
    Ready,
}

#[derive(Default)]
pub struct Entry {
    pub name: String,
    /// The names whose values determine its position. Without any, it precedes all others.
    pub names: Vec<String>,
    pub is_race: bool,
    pub is_unordered: bool,
    /// Its key in the roster's queue.
    pub queued_at: Option<Position>,
    pub phase: Phase,
    pub resumer: Option<oneshot::Sender<Result<(), Error>>>,
    pub waits: Vec<Wait>,
    pub has_opened_waits: bool,
    /// The errors that preceded the waits. Later ones belong to other branches, which may not catch them.
    pub caught: Vec<String>,
    pub pings: Arc<Notify>,
    pub poller: Option<Poller>,
    /// The first ping since its future was last polled.
    pub pinged_at: Option<Instant>,
    /// When its latest response to a ping began, and the roster's version then.
    pub response: Option<(Instant, u64)>,
    /// Whether the handler has stopped polling it, so that the others must not wait for it.
    pub is_parked: bool,
    /// Whether it only waits for the end of the previous turn.
    pub is_next: bool,
}

impl Entry {
    pub fn resume(&mut self, result: Result<(), Error>) {
        self.phase = Phase::Working;
        if let Some(resumer) = self.resumer.take() {
            _ = resumer.send(result);
        }
    }

    fn ping(&mut self) {
        self.pinged_at.get_or_insert_with(Instant::now);
        self.pings.notify_one();
    }
}

#[derive(Default)]
pub struct Roster {
    pub entries: BTreeMap<u64, Entry>,
    pub version: u64,
    last_change: Option<(Instant, Poller)>,
    last_return: Option<(Instant, Poller)>,
    /// Whether the next operation only waits for the end of another branch's turn.
    pub awaits_turn: bool,
    /// The operations whose position or condition may have changed.
    pub stale: BTreeSet<u64>,
    by_name: HashMap<String, Vec<u64>>,
    queue: BTreeSet<(Position, u64)>,
}

fn has_had_turn(event: Option<(Instant, Poller)>, next: Option<Poller>) -> bool {
    event.is_none_or(|(at, poller)| next == Some(poller) || at.elapsed() >= TURN)
}

impl Roster {
    pub fn insert(&mut self, id: u64, entry: Entry) {
        for name in &entry.names {
            let ids = self.by_name.entry(name.clone()).or_default();
            ids.retain(|id| self.entries.contains_key(id));
            ids.push(id);
        }
        self.entries.insert(id, entry);
        self.stale.insert(id);
    }

    pub fn remove(&mut self, id: u64) {
        self.place(id, None);
        self.entries.remove(&id);
        self.stale.remove(&id);
    }

    pub fn invalidate(&mut self, name: &str) {
        self.stale
            .extend(self.by_name.get(name).into_iter().flatten());
    }

    pub fn invalidate_all(&mut self) {
        self.stale.extend(self.entries.keys());
    }

    pub fn place(&mut self, id: u64, position: Option<Position>) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(&id)?;
        if let Some(old) = std::mem::replace(&mut entry.queued_at, position) {
            self.queue.remove(&(old, id));
        }
        self.queue.extend(position.map(|at| (at, id)));
        Some(entry)
    }

    /// The active operation with the earliest position.
    pub fn head(&self) -> Option<(Position, u64)> {
        let mut queue = self.queue.iter().copied();
        queue.find(|(_, id)| !self.entries[id].is_parked)
    }

    pub fn begin_turn(&mut self) {
        self.last_return = Some((Instant::now(), Poller::current()));
    }

    pub fn may_begin_turn(&self) -> bool {
        has_had_turn(self.last_return, Some(Poller::current()))
    }

    /// Records that the calling branch has made progress.
    pub fn touch(&mut self) -> u64 {
        self.last_change = Some((Instant::now(), Poller::current()));
        self.version += 1;
        self.version
    }

    pub fn quiet_time(&self) -> Duration {
        self.last_change
            .map_or(Duration::MAX, |(at, _)| at.elapsed())
    }

    pub fn active(&self) -> impl Iterator<Item = (u64, &Entry)> {
        let all = self.entries.iter().map(|(id, entry)| (*id, entry));
        all.filter(|(_, entry)| !entry.is_parked)
    }

    pub fn find(&self, phase: Phase) -> Option<u64> {
        self.active()
            .find_map(|(id, entry)| (entry.phase == phase).then_some(id))
    }

    pub fn resume_all(&mut self, is_due: impl Fn(&Entry) -> bool) {
        let due = self.entries.values_mut().filter(|entry| is_due(entry));
        due.for_each(|entry| entry.resume(Ok(())));
    }

    /// Returns an operation once the branches beside it have had their turn since the last change.
    pub fn settled(&mut self, id: u64) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(&id)?;
        if entry
            .response
            .is_none_or(|(_, version)| version != self.version)
        {
            entry.ping();
            return None;
        }
        self.awaits_turn = !has_had_turn(self.last_change, entry.poller)
            || !has_had_turn(self.last_return, entry.poller);
        (!self.awaits_turn).then_some(entry)
    }

    /// Parks the operations that ignore pings while others respond. If none responds, their thread is merely busy.
    pub fn ping_all(&mut self, is_running: impl Fn(&str) -> bool) {
        let mut responses = HashMap::new();
        for entry in self.entries.values() {
            let latest = responses.entry(entry.poller).or_default();
            *latest = entry.response.map(|(at, _)| at).max(*latest);
        }
        let anywhere = responses.values().copied().max().flatten();
        for entry in self.entries.values_mut() {
            let beside = responses[&entry.poller];
            entry.is_parked |= entry
                .pinged_at
                .is_some_and(|at| match is_running(&entry.name) {
                    true => beside > Some(at + PATIENCE),
                    false => beside > Some(at + TURN) || anywhere > Some(at + PATIENCE),
                });
            entry.ping();
        }
    }
}
