//! Two stores that apply the same log: one evaluates the limit rules directly, and one uses its trees. Their results must match.

use tempfile::TempDir;
use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{Claim, LogEntry, RaiseVersion, Regroup, Submit, SubmitTasks};
use crate::queue::{Outcome, apply};
use crate::store::rows::Position;
use crate::store::{MemoryStore, Store, StoreOptions, View, ViewMut};

use super::command;

pub struct TwoStores {
    pub memory: MemoryStore,
    store: Option<Store>,
    dir: TempDir,
    pub now: Now,
}

/// A claim with a lease of one second.
pub fn claim(queue: &str) -> Kind {
    Kind::Claim(Claim {
        queue: queue.into(),
        current_state: "submitted".into(),
        override_timeout_s: 1,
        ..Claim::default()
    })
}

pub fn apply_one(store: &mut impl ViewMut, now: Now, kind: Option<Kind>) -> Option<Outcome> {
    let entry = LogEntry {
        now: Some(now),
        commands: kind.map(command).into_iter().collect(),
        ..LogEntry::default()
    };
    let position = Position {
        index: store.header().position.index + 1,
        ..Position::default()
    };
    apply(store, entry, position).unwrap().pop()
}

impl TwoStores {
    /// Creates both stores at the newest cluster version.
    pub fn new(now: Now) -> Self {
        Self::at_version(now, crate::version::NEWEST)
    }

    pub fn at_version(now: Now, version: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut both = Self {
            memory: MemoryStore::new(),
            store: None,
            dir,
            now,
        };
        both.reopen();
        both.apply(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        }));
        both
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    pub fn apply(&mut self, kind: Kind) -> Outcome {
        let expected = apply_one(&mut self.memory, self.now, Some(kind.clone()));
        let outcome = apply_one(&mut *self.store().lock(), self.now, Some(kind.clone()));
        assert_eq!(outcome, expected, "{kind:?}");
        self.assert_same(format_args!("{kind:?}"));
        outcome.unwrap()
    }

    /// Applies any number of submits.
    pub fn submit_all(&mut self, tasks: impl IntoIterator<Item = Submit>) {
        let tasks: Vec<Submit> = tasks.into_iter().collect();
        for tasks in tasks.chunks(1000).map(<[Submit]>::to_vec) {
            let outcome = self.apply(Kind::SubmitTasks(SubmitTasks { tasks }));
            assert!(matches!(outcome, Outcome::Tasks(_)), "{outcome:?}");
        }
    }

    /// Claims a task of a queue.
    pub fn claim(&mut self, queue: &str) -> Option<Uuid> {
        match self.apply(claim(queue)) {
            Outcome::Task(task) => task.map(|task| task.uuid),
            outcome => panic!("{outcome:?}"),
        }
    }

    /// A log entry without commands: only time passes.
    pub fn pass_time(&mut self) {
        apply_one(&mut self.memory, self.now, None);
        apply_one(&mut *self.store().lock(), self.now, None);
        self.assert_same(format_args!("an empty entry"));
    }

    fn assert_same(&self, after: std::fmt::Arguments<'_>) {
        let hash = |view: &dyn View| view.header().state_hash;
        assert_eq!(hash(&*self.store().lock()), hash(&self.memory), "{after}");
    }

    /// Writes the checkpoint, then closes and reopens the store. No information may have existed only in memory.
    pub fn restart(&mut self) {
        futures::executor::block_on(self.store().checkpoint_now()).unwrap();
        self.reopen();
        let state = self.store().lock();
        assert_eq!(state.header(), self.memory.header());
        assert_eq!(state.ledger().usage(), self.memory.ledger().usage());
        assert_eq!(state.ledger().history(), self.memory.ledger().history());
        assert_eq!(
            state.ledger().queue_sizes(),
            self.memory.ledger().queue_sizes()
        );
    }

    fn reopen(&mut self) {
        self.store = None;
        self.store = Some(Store::open(self.dir.path(), StoreOptions::default()).unwrap());
        self.store().lock().watch_wakeups(true);
    }

    /// Regroups tasks until all limits are enforced.
    pub fn prepare(&mut self) {
        while let Some(regroup) = self.next_regroup(3) {
            self.apply(Kind::Regroup(regroup));
        }
    }

    /// The next regrouping step, if one is needed.
    pub fn next_regroup(&self, limit: u32) -> Option<Regroup> {
        let controls = self.memory.controls();
        let queue = controls.regrouping().first().map(ToString::to_string);
        let limits = || controls.limits().iter().find(|limit| !limit.is_enforced());
        let prepared = match &queue {
            Some(_) => None,
            None => Some(limits()?.name.to_string()),
        };
        Some(Regroup {
            prepared: prepared.unwrap_or_default(),
            queue: queue.unwrap_or_default(),
            limit,
        })
    }
}
