//! An estimate of the memory that grows with the distinct names in the state: queues, states, keys and runs.
//!
//! Unlike the size of the process, it is the same on every node and after a restart, excludes buffers and caches, and
//! falls as soon as tasks finish. It is never stored, and no command reads it.

use super::counts::Counts;
use super::history_size::HistorySize;
use super::usage::Usage;
use crate::store::rows::{Task, lane_name};

/// The bytes of memory for each item, in all of a node's structures. The text of states, keys and runs is counted
/// separately.
pub mod cost {
    /// A queue with live tasks.
    pub const QUEUE: u64 = 600;
    /// A queue with archived tasks, with a name of the maximum length.
    pub const ARCHIVED_QUEUE: u64 = 700;
    /// A state of a queue with live tasks.
    pub const STATE: u64 = 600;
    /// A key in one state of a queue.
    pub const KEY: u64 = 400;
    /// A key's usage of one limit, ordering or grouping.
    pub const KEY_USAGE: u64 = 200;
    /// A run with live tasks.
    pub const RUN: u64 = 300;
    /// A run in one state of a queue.
    pub const RUN_LANE: u64 = 150;
    /// A byte of a name. After a restart, the counts, the lanes and the usage may each have their own copy.
    pub const TEXT_BYTE: u64 = 3;
}

/// The names that live tasks use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveNames {
    /// States, counted once for each queue.
    pub states: u64,
    /// Keys, counted once for each queue and state.
    pub keys: u64,
    /// Runs.
    pub runs: u64,
    bytes: u64,
}

impl LiveNames {
    pub(super) fn new(counts: &Counts) -> Self {
        let mut names = Self::default();
        for (queue, of_queue) in counts.queues().iter() {
            for (state, _) in of_queue.states.iter() {
                names.add_state(queue, state);
            }
        }
        for (_, groups) in counts.groups().queues() {
            for (_, key, _) in groups.lanes() {
                names.add_key(key);
            }
        }
        for (run, of_run) in counts.runs().iter() {
            names.add_run(run);
            for (queue, state, _) in of_run.lanes() {
                names.add_run_lane(queue, state);
            }
        }
        names
    }

    /// The names that no task uses except this one, which `counts` includes.
    pub(super) fn only_of(task: &Task, counts: &Counts) -> Self {
        let (queue, state, run) = (&task.queue, &task.current_state, &task.extras.run);
        let mut names = Self::default();
        if counts.live(queue, state) == 1 {
            names.add_state(queue, state);
        }
        if let Some(key) = task.group()
            && counts.groups().lane(queue, state, key).live == 1
        {
            names.add_key(key);
        }
        if let Some(of_run) = counts.runs().get(run) {
            if of_run.live == 1 {
                names.add_run(run);
            }
            if of_run.live == 1 || counts.runs().lane(run, &lane_name(queue, state)).live == 1 {
                names.add_run_lane(queue, state);
            }
        }
        names
    }

    pub(super) fn increase(&mut self, more: Self) {
        self.states += more.states;
        self.keys += more.keys;
        self.runs += more.runs;
        self.bytes += more.bytes;
    }

    pub(super) fn decrease(&mut self, less: Self) {
        self.states = self.states.saturating_sub(less.states);
        self.keys = self.keys.saturating_sub(less.keys);
        self.runs = self.runs.saturating_sub(less.runs);
        self.bytes = self.bytes.saturating_sub(less.bytes);
    }

    fn add_state(&mut self, queue: &str, state: &str) {
        self.states += 1;
        self.bytes += cost::STATE + (queue.len() + state.len()) as u64 * cost::TEXT_BYTE;
    }

    fn add_key(&mut self, key: &str) {
        self.keys += 1;
        self.bytes += cost::KEY + key.len() as u64 * cost::TEXT_BYTE;
    }

    fn add_run(&mut self, run: &str) {
        self.runs += 1;
        self.bytes += cost::RUN + run.len() as u64 * cost::TEXT_BYTE;
    }

    fn add_run_lane(&mut self, queue: &str, state: &str) {
        self.bytes += cost::RUN_LANE + (queue.len() + state.len()) as u64;
    }
}

/// The names in the state, and their memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameMemory {
    /// The names of live tasks.
    pub live: LiveNames,
    /// The queues with live tasks, or those with archived tasks if they are more.
    pub queues: u64,
    /// The estimated memory of all names.
    pub bytes: u64,
}

impl NameMemory {
    pub(super) fn new(
        live: LiveNames,
        counts: &Counts,
        usage: &Usage,
        history: &HistorySize,
    ) -> Self {
        let (queues, archived) = (counts.queues().len() as u64, history.archive().len() as u64);
        let bytes = queues * cost::QUEUE
            + archived * cost::ARCHIVED_QUEUE
            + usage.key_count() as u64 * cost::KEY_USAGE
            + live.bytes;
        Self {
            live,
            queues: queues.max(archived),
            bytes,
        }
    }
}
