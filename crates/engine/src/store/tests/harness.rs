//! A store, the log that it applies, and the state that it must have at each position of the log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use prost::Message;
use tempfile::TempDir;
use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::QueueSettings;
use crate::store::options::CheckpointHook;
use crate::store::reserved::SETTINGS;
use crate::store::rows::DocumentKey;
use crate::store::rows::MIN_BLOB_BYTES;
use crate::store::rows::{
    BucketKey, Costs, Direction, ExpiringRow, Extras, HashedBytes, Label, Link, LinkDirection,
    LinkKey, Name, Position, SharedExtras, StageWait, Task, TaskList, Timer, Transition,
    TransitionKind,
};
use crate::store::{Change, MemoryStore, Store, StoreOptions, TimerRange, View, ViewMut};

const QUEUES: [&str; 3] = ["a", "a b", "b"];
const KEYS: [&str; 5] = ["", "a", "a b", "b", "c"];
/// The groups that tasks belong to; empty means none.
const GROUPS: [&str; 4] = ["", "g", "g g", "h"];
/// The runs that tasks belong to; empty means none.
const RUNS: [&str; 3] = ["", "r", "r r"];
const STATES: [&str; 3] = ["new", "new-working", "dead"];
/// Unique keys.
const UNIQUE_KEYS: [&str; 3] = ["k", "k k", "l"];

/// A log entry.
#[derive(Clone, Debug)]
pub struct Entry {
    pub now_ns: i64,
    pub changes: Vec<Change>,
    pub position: Position,
}

impl Entry {
    pub fn apply(&self, store: &mut impl ViewMut) {
        store.begin_entry(Now::from_ns(self.now_ns));
        for change in &self.changes {
            store.record(change.clone()).unwrap();
        }
        store.end_entry(self.position.clone()).unwrap();
    }
}

/// A log, and the state at its end.
#[derive(Clone, Default)]
pub struct Log {
    pub entries: Vec<Entry>,
    pub model: MemoryStore,
    uuids: Vec<Uuid>,
}

impl Log {
    /// Generates an entry from random numbers, applies it to the model and returns it.
    pub fn append_random(&mut self, numbers: &[u32]) -> Entry {
        let index = self.entries.len() as u64 + 1;
        let now_ns = 1_000_000_000 * index as i64;
        let mut entry = Entry {
            now_ns,
            changes: Vec::new(),
            position: Position {
                index,
                log_id: Bytes::from(format!("log {index}")),
                membership: Bytes::from_static(b"members"),
            },
        };
        self.model.begin_entry(Now::from_ns(now_ns));
        for number in numbers {
            if let Some(change) = self.make_up(*number, now_ns) {
                self.model.record(change.clone()).unwrap();
                entry.changes.push(change);
            }
        }
        self.model.end_entry(entry.position.clone()).unwrap();
        self.entries.push(entry.clone());
        entry
    }

    /// Generates random entries of four changes each.
    pub fn append_many_random(&mut self, seed: u32, entries: usize) {
        for numbers in random_numbers(seed, entries * 4).chunks(4) {
            self.append_random(numbers);
        }
    }

    fn make_up(&mut self, number: u32, now_ns: i64) -> Option<Change> {
        let [op, a, b, c] = number.to_be_bytes();
        let queue = QUEUES[usize::from(a) % 3];
        let state = STATES[usize::from(b) % 3];
        match op % 16 {
            0..=3 => Some(self.submit(queue, state, c, now_ns)),
            4..=6 => {
                let before = self.model.first_ready(queue, state).unwrap()?;
                let after = swapped(&before, now_ns);
                Some(Change::Replace { before, after })
            }
            7 => {
                let before = self.some_live(number)?;
                let mut after = Task::clone(&before);
                after.priority = i64::from(c % 5) - 2;
                after.timeout_s = i64::from(b % 2) * 30;
                after.current_state = state.into();
                let large = usize::from(c % 2 * (b % 8)) * MIN_BLOB_BYTES;
                after.payload = Bytes::from(vec![c; usize::from(c) + large]).into();
                if after.extras != SharedExtras::default() && c.is_multiple_of(3) {
                    let group = GROUPS[usize::from(a) % 4].into();
                    after.extras = after.extras.with(|extras| extras.group = group);
                }
                let after = Arc::new(after);
                Some(Change::Replace { before, after })
            }
            8 => {
                let (_, uuid) = self.model.next_timer(Timer::Timeout, None).unwrap()?;
                let before = self.model.live(uuid).unwrap().unwrap();
                let mut after = Task::clone(&swapped(&before, now_ns));
                after.timeout_s = 0;
                let after = Arc::new(after);
                Some(match c % 2 {
                    0 => Change::TimeOut { before, after },
                    _ => Change::Fail { before, after },
                })
            }
            9 | 10 => {
                let before = self.some_live(number)?;
                let after = ended(&before);
                Some(match op % 2 {
                    0 => completed(before, after),
                    _ => Change::Cancel { before, after },
                })
            }
            11 => {
                let (_, uuid) = *crate::testing::delay_timers(&self.model).first()?;
                let before = self.model.live(uuid).unwrap().unwrap();
                let mut after = Task::clone(&before);
                after.is_delayed = false;
                let after = Arc::new(after);
                Some(Change::Replace { before, after })
            }
            12 | 13 => self.remember(KEYS[usize::from(a) % 5], b, c, now_ns),
            14 if b % 4 == 0 => Some(self.document(a, c)),
            14 if b % 4 == 1 => Some(self.link(a, b, c)),
            14 => {
                let (expiry, footprint) = self.model.next_expiry(None).unwrap()?;
                Some(Change::Forget { expiry, footprint })
            }
            _ => {
                // The first bucket from this queue on, or the first of all.
                let queue = BucketKey {
                    queue: queue.into(),
                    index: 0,
                };
                let after = c.is_multiple_of(2).then_some(&queue);
                let (key, bucket) = self.model.next_bucket(after).unwrap()?;
                Some(Change::PurgeArchive { key, bucket })
            }
        }
    }

    /// Adds, changes or removes a document.
    fn document(&self, name: u8, value: u8) -> Change {
        let kind = if name > 100 { SETTINGS } else { 100 + name % 2 };
        let key = DocumentKey {
            kind,
            name: QUEUES[usize::from(name) % 3].into(),
        };
        let before = self.model.documents().get(key.kind, &key.name).cloned();
        let settings = QueueSettings {
            group_by: "key".into(),
            max_in_flight_per_group: u64::from(value % 4),
            retention_s: i64::from(value & 16),
            ..QueueSettings::default()
        };
        let after = match kind {
            SETTINGS => settings.encode_to_vec().into(),
            _ => Bytes::from(vec![value; 3]),
        };
        let after = (!value.is_multiple_of(4)).then_some(after);
        Change::Document { key, before, after }
    }

    /// Adds, changes or removes a link.
    fn link(&self, from: u8, number: u8, value: u8) -> Change {
        let key = LinkKey {
            leads: if value & 64 > 0 {
                LinkDirection::ToParts
            } else {
                LinkDirection::ToJoin
            },
            from: Uuid::from_u128(u128::from(from % 4)),
            number: u64::from(number / 4 % 4),
        };
        let after = Link {
            to: vec![Uuid::from_u128(value.into()); usize::from(value) + 1],
            is_over: value & 32 > 0,
        };
        Change::Link {
            key,
            before: self.model.link(&key).unwrap(),
            after: (!value.is_multiple_of(4)).then_some(after),
        }
    }

    fn submit(&mut self, queue: &str, state: &str, kind: u8, now_ns: i64) -> Change {
        let seq = self.model.header().next_seq;
        let mut task = crate::testing::task(seq);
        task.queue = Name::from(queue);
        task.current_state = Name::from(state);
        task.priority = i64::from(kind % 3);
        task.timeout_s = seq as i64 % 3 * 100;
        task.submit_time_ns = now_ns;
        task.update_time_ns = now_ns;
        task.timed_from = Now::from_ns(now_ns);
        if kind & 8 > 0 {
            task.is_delayed = true;
            task.attempt = i64::from(kind % 2);
            task.not_before_ns = now_ns + i64::from(kind >> 5) * 1_000_000_000;
            task.timed_from = Now::from_ns(task.not_before_ns);
        }
        if kind & 16 > 0 {
            let key = UNIQUE_KEYS[usize::from(kind >> 5) % 3];
            let is_free = self.model.unique_key_holder(queue, key).unwrap().is_none();
            let key = if is_free { key } else { "" };
            let metadata = [("key".to_owned(), "v".repeat(usize::from(kind)))].into();
            let extras = Extras {
                unique_key: key.into(),
                metadata,
                group: GROUPS[usize::from(kind) % 4].into(),
                run: RUNS[usize::from(kind / 4) % 3].into(),
                is_in_order: !kind.is_multiple_of(4) && kind & 64 > 0,
                costs: (kind & 32 > 0).then(|| Box::new(costs(kind))),
                stage_wait: (kind & 2 > 0).then(|| {
                    let (since, max_s) = (Now::from_ns(now_ns), 1 + i64::from(kind % 7));
                    Box::new(StageWait { since, max_s })
                }),
                ..Extras::default()
            };
            task.extras = extras.into();
            task.max_attempts = 3;
        }
        self.uuids.push(task.uuid);
        Change::Submit(Arc::new(task))
    }

    /// Stores an idempotency response; `None` if the key already has one.
    fn remember(&self, key: &str, b: u8, c: u8, now_ns: i64) -> Option<Change> {
        if self.model.expiring_row(key).unwrap().is_some() {
            return None;
        }
        let answer = ExpiringRow {
            request_digest: u128::from(c) << 100,
            expires_ns: now_ns + i64::from(b % 3) * 2_000_000_000,
            value: Bytes::from(vec![b; usize::from(c) * usize::from(b % 2)]),
            payloads: Vec::new(),
        };
        Some(Change::insert_expiring(key.into(), answer))
    }

    fn some_live(&self, number: u32) -> Option<Arc<Task>> {
        let mut tasks = self.model.live_tasks();
        let (count, _) = tasks.size_hint();
        tasks.nth(number as usize % count.max(1)).cloned()
    }

    /// The state after an entry.
    pub fn model_at(&self, index: u64) -> MemoryStore {
        let mut model = MemoryStore::new();
        for entry in &self.entries[..index as usize] {
            entry.apply(&mut model);
        }
        model
    }

    /// Compares everything that two views return.
    pub fn compare(&self, found: &impl View, wanted: &impl View) {
        assert_eq!(found.header(), wanted.header());
        assert_eq!(found.counts(), wanted.counts());
        assert_eq!(found.documents(), wanted.documents());
        assert_eq!(found.stats(), wanted.stats());
        assert_eq!(found.controls(), wanted.controls());
        for uuid in &self.uuids {
            assert_eq!(found.live(*uuid).unwrap(), wanted.live(*uuid).unwrap());
            assert_eq!(
                found.archived(*uuid).unwrap(),
                wanted.archived(*uuid).unwrap()
            );
        }
        compare_lanes(found, wanted);
        self.compare_answers(found, wanted);
        compare_links(found, wanted);
        compare_scans(found, wanted);
        compare_lists(found, wanted);
        for key in UNIQUE_KEYS {
            compare_label(found, wanted, Label::Key(key), 3);
        }
        for (queue, is_archived) in [("", false), ("", true), ("a", false), ("b", true)] {
            compare_label(found, wanted, Label::Unordered { queue, is_archived }, 40);
        }
        compare_timers(found, wanted);
        assert_eq!(found.ledger().history(), wanted.ledger().history());
        for queue in QUEUES {
            for key in UNIQUE_KEYS {
                let holder = |view: &dyn View| view.unique_key_holder(queue, key).unwrap();
                assert_eq!(holder(found), holder(wanted), "{queue}, {key}");
            }
        }
        let mut after = None;
        loop {
            let next = wanted.next_bucket(after.as_ref()).unwrap();
            assert_eq!(found.next_bucket(after.as_ref()).unwrap(), next);
            after = next.map(|(key, _)| key);
            if after.is_none() {
                break;
            }
        }
    }

    /// Compares stored idempotency responses.
    fn compare_answers(&self, found: &impl View, wanted: &impl View) {
        for key in KEYS {
            let answer = |view: &dyn View| view.expiring_row(key).unwrap();
            assert_eq!(answer(found), answer(wanted), "{key:?}");
        }
        let mut after = None;
        loop {
            let next = wanted.next_expiry(after.as_ref()).unwrap();
            assert_eq!(found.next_expiry(after.as_ref()).unwrap(), next);
            after = next.map(|(expiry, _)| expiry);
            if after.is_none() {
                break;
            }
        }
    }

    /// Applies the log entries that a store lacks.
    pub fn replay(&self, store: &Store) {
        self.replay_until(store, self.entries.len());
    }

    /// Applies the log entries that a store lacks, up to and including this index.
    pub fn replay_until(&self, store: &Store, index: usize) {
        let mut state = store.lock();
        let from = state.header().position.index as usize;
        for entry in &self.entries[from..index] {
            entry.apply(&mut *state);
        }
    }

    /// Checks the store at its position, applies the rest of the log, and checks the store again.
    pub fn check(&self, store: &Store) {
        let index = store.lock().header().position.index;
        assert_eq!(store.applied_index(), index);
        if index != self.entries.len() as u64 {
            let state = store.lock();
            self.compare(&*state, &self.model_at(index));
            state.check().unwrap();
        }
        self.replay(store);
        let state = store.lock();
        self.compare(&*state, &self.model);
        state.check().unwrap();
    }
}

pub fn compare_label(found: &dyn View, wanted: &dyn View, label: Label<'_>, limit: usize) {
    for direction in [Direction::Forward, Direction::Backward] {
        let mut all = found.labeled(label, None, direction, limit).unwrap();
        while all.resume.is_some() {
            let page = found.labeled(label, all.resume, direction, limit).unwrap();
            all.tasks.extend(page.tasks);
            all.resume = page.resume;
        }
        let row = |uuid| {
            wanted
                .live(uuid)
                .unwrap()
                .or(wanted.archived(uuid).unwrap())
        };
        all.tasks.retain(|(_, uuid)| row(*uuid).is_some());
        assert_eq!(
            all,
            wanted.labeled(label, None, direction, usize::MAX).unwrap()
        );
    }
}

fn compare_links(found: &impl View, wanted: &impl View) {
    let mut after = LinkKey {
        leads: LinkDirection::ToParts,
        from: Uuid::nil(),
        number: 0,
    };
    assert_eq!(found.link(&after).unwrap(), wanted.link(&after).unwrap());
    while let Some((key, link)) = wanted.next_link(&after).unwrap() {
        assert_eq!(found.link(&key).unwrap().as_ref(), Some(&link));
        assert_eq!(found.next_link(&after).unwrap(), Some((key, link)));
        after = key;
    }
    assert_eq!(found.next_link(&after).unwrap(), None);
}

/// Scans must find the same tasks for any page size, in both directions.
fn compare_scans(found: &impl View, wanted: &impl View) {
    for limit in [1, 3, 100] {
        for archived in [false, true] {
            for direction in [Direction::Forward, Direction::Backward] {
                let all = |view| scanned(view, archived, direction, limit);
                assert_eq!(
                    all(found),
                    all(wanted),
                    "{limit}, {archived}, {direction:?}"
                );
            }
        }
    }
}

fn scanned(view: &dyn View, archived: bool, direction: Direction, limit: usize) -> Vec<Arc<Task>> {
    let (mut tasks, mut after): (Vec<Arc<Task>>, _) = (Vec::new(), None);
    loop {
        let page = match archived {
            false => view.live_after(after, direction, limit).unwrap(),
            true => view.archived_after(after, direction, limit).unwrap(),
        };
        assert!(page.tasks.len() <= 3 * limit);
        for task in page.tasks {
            let last = tasks.last().map(|last| last.uuid);
            assert!(last.is_none_or(|last| direction.is_after(&task.uuid, &last)));
            tasks.push(task);
        }
        let Some(resume) = page.resume else {
            return tasks;
        };
        assert!(after.is_none_or(|after| direction.is_after(&resume, &after)));
        after = Some(resume);
    }
}

fn listed(view: &dyn View, list: TaskList<'_>, direction: Direction, limit: usize) -> Vec<Uuid> {
    let (mut uuids, mut after) = (Vec::new(), None);
    loop {
        let page = view.list_page(list, after, direction, limit).unwrap();
        assert!(page.uuids.len() <= limit);
        uuids.extend(page.uuids);
        after = page.resume;
        if after.is_none() {
            return uuids;
        }
    }
}

/// Compares all lists, read in pages of any size.
fn compare_lists(found: &impl View, wanted: &impl View) {
    let of_queue = |queue| {
        let states = STATES.into_iter();
        let states = states.map(move |state| TaskList::State { queue, state });
        states.chain([TaskList::Queue { queue }, TaskList::Archived { queue }])
    };
    let runs = RUNS.into_iter().skip(1).map(|run| TaskList::Run { run });
    let of_all = runs.chain([TaskList::Dead]);
    for list in QUEUES.into_iter().flat_map(of_queue).chain(of_all) {
        for direction in [Direction::Forward, Direction::Backward] {
            for limit in [3, 100] {
                let all = |view| listed(view, list, direction, limit);
                assert_eq!(all(found), all(wanted), "{list:?}, {direction:?}, {limit}");
            }
        }
    }
}

/// Compares the tasks in all lanes, and which of them can be claimed.
fn compare_timers(found: &impl View, wanted: &impl View) {
    for timer in Timer::ALL {
        let all = wanted.timers(timer, TimerRange::ALL).unwrap();
        let middle = all.get(all.len() / 2).map(|(due, _)| *due);
        let now_ns = timer.now_ns(wanted.header().now);
        for (after, until_ns, limit) in [
            (None, now_ns, 3),
            (middle, i64::MAX, 5),
            (None, i64::MAX, usize::MAX),
        ] {
            for queue in QUEUES.map(Some).into_iter().chain([None]) {
                let range = TimerRange {
                    queue,
                    after,
                    until_ns,
                    limit,
                };
                let timers = |view: &dyn View| view.timers(timer, range).unwrap();
                assert_eq!(timers(found), timers(wanted), "{timer:?}, {range:?}");
            }
            let queues = |view: &dyn View| view.due_queues(timer, until_ns).unwrap();
            assert_eq!(queues(found), queues(wanted), "{timer:?}");
        }
    }
}

fn compare_lanes(found: &impl View, wanted: &impl View) {
    for queue in QUEUES {
        for state in STATES {
            let first = |view: &dyn View| view.first_ready(queue, state).unwrap();
            let next = first(wanted);
            assert_eq!(first(found), next, "{queue}, {state}");
            let open = |view: &dyn View| view.admissible(queue, state).0.now;
            assert!(open(found) >= open(wanted), "{queue}, {state}");
            assert_eq!(open(found) > 0, next.is_some(), "{queue}, {state}");
            let standing = |view: &dyn View, after: Option<&Arc<Task>>| {
                let after = after.map(|task| task.claim_order());
                view.next_waiting(queue, state, after).unwrap()
            };
            let mut stands = standing(wanted, None);
            assert_eq!(standing(found, None), stands, "{queue}, {state}");
            while let Some(task) = stands {
                stands = standing(wanted, Some(&task));
                assert_eq!(standing(found, Some(&task)), stands, "{queue}, {state}");
            }
        }
    }
}

fn costs(kind: u8) -> Costs {
    Costs {
        most: [("gb".to_owned(), kind.into())].into(),
        used: BTreeMap::new(),
    }
}

fn completed(before: Arc<Task>, after: Arc<Task>) -> Change {
    Change::Complete {
        before,
        after,
        next: None,
    }
}

/// The archived row of a task.
fn ended(before: &Task) -> Arc<Task> {
    Arc::new(Task {
        payload: HashedBytes::default(),
        current_state: "ended".into(),
        is_delayed: false,
        claimed_ns: 0,
        ..before.clone()
    })
}

/// Swaps the current and target states, as a claim does.
fn swapped(before: &Task, now_ns: i64) -> Arc<Task> {
    let mut after = before.clone();
    // No worker holds a delayed task.
    let is_claimed = before.claimed_ns == 0 && !before.is_delayed;
    after.claimed_ns = if is_claimed { now_ns } else { 0 };
    after.history = before.history.with(Transition {
        at_ns: now_ns,
        kind: TransitionKind::Claimed,
        from: before.current_state.clone(),
        worker: before.worker.clone(),
        attempt: before.attempt + 1,
    });
    after.current_state = before.auto_target_state.clone();
    after.auto_target_state = before.current_state.clone();
    after.update_time_ns = now_ns;
    after.timed_from = Now::from_ns(now_ns);
    after.attempt += 1;
    Arc::new(after)
}

/// Deterministic random numbers.
pub fn random_numbers(seed: u32, count: usize) -> Vec<u32> {
    let mut state = u64::from(seed) * 2 + 1;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 32) as u32
    };
    std::iter::repeat_with(next).take(count).collect()
}

/// A store with a log in a directory.
pub struct Harness {
    pub dir: TempDir,
    pub options: StoreOptions,
    pub log: Log,
    store: Option<Store>,
}

impl Harness {
    pub fn new() -> Self {
        let mut harness = Self {
            dir: tempfile::tempdir().unwrap(),
            options: StoreOptions::default(),
            log: Log::default(),
            store: None,
        };
        harness.reopen();
        harness
    }

    /// Opens a copy of a closed store, which is much faster than applying its log again.
    pub fn open_copy(&self) -> Self {
        assert!(self.store.is_none(), "the store is open");
        let mut copy = Self {
            dir: tempfile::tempdir().unwrap(),
            options: self.options.clone(),
            log: self.log.clone(),
            store: None,
        };
        copy_dir(&self.path(), &copy.path());
        copy.reopen();
        copy
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("group-0")
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    /// Leaves the store as a crash would, except for what sled writes when it is dropped.
    pub fn close(&mut self) {
        self.store = None;
    }

    pub fn reopen(&mut self) {
        self.store = None;
        self.store = Some(Store::open(&self.path(), self.options.clone()).unwrap());
    }

    pub fn apply_random(&mut self, numbers: &[u32]) {
        let entry = self.log.append_random(numbers);
        entry.apply(&mut *self.store().lock());
    }

    /// Applies random entries of four changes each.
    pub fn apply_many_random(&mut self, seed: u32, entries: usize) {
        for numbers in random_numbers(seed, entries * 4).chunks(4) {
            self.apply_random(numbers);
        }
    }

    pub fn freeze(&self) {
        self.store().inner.freeze();
    }

    pub fn checkpoint(&self) {
        futures::executor::block_on(self.store().checkpoint_now()).unwrap();
    }

    pub fn index(&self) -> u64 {
        self.store().lock().header().position.index
    }

    /// Makes the store fail once, after the given step.
    pub fn fail_once_after(&mut self, step: usize) -> Arc<AtomicUsize> {
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = steps.clone();
        self.options.hook = CheckpointHook {
            step: Some(Arc::new(move |_| {
                counter.fetch_add(1, Ordering::SeqCst) != step
            })),
        };
        steps
    }

    /// Copies the directory as it is when the given step is done, and stops there.
    pub fn crash_after(&mut self, step: usize) -> (TempDir, Arc<AtomicUsize>) {
        let copy = tempfile::tempdir().unwrap();
        let (from, to) = (self.path(), copy.path().to_owned());
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = steps.clone();
        self.options.hook = CheckpointHook {
            step: Some(Arc::new(move |_| {
                let now = counter.fetch_add(1, Ordering::SeqCst);
                if now == step {
                    copy_dir(&from, &to);
                }
                now < step
            })),
        };
        (copy, steps)
    }
}

pub fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}
