//! Random joins: each must become claimable exactly when all its parts have finished.

use std::collections::BTreeSet;

use proptest::prelude::*;
use uuid::Uuid;

use super::{bytes_of, command, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{
    self, Bulk, Cancel, Claim, Complete, Fail, Found, LogEntry, RaiseVersion, Requeue, Submit,
    SubmitTasks, Target, TimeOut, bulk, command::Kind,
};
use crate::queue::base::{interned_names, lookup};
use crate::queue::workflows::runs;
use crate::queue::{Outcome, TaskRow, apply, cascade};
use crate::read::{claims, joins};
use crate::store::rows::{IfPartFails, LinkDirection, Position, Task};
use crate::store::{MemoryStore, View};
use crate::version;

/// Indexes of earlier tasks, counted from the newest.
type Earlier = Vec<usize>;

#[derive(Clone, Debug)]
struct Draft {
    after: Earlier,
    before: Earlier,
    if_part_fails: i32,
    max_attempts: i64,
    keeps_result: bool,
    run: usize,
}

const RUNS: [&str; 3] = ["", "r", "s"];

#[derive(Clone, Debug)]
enum Act {
    Submit(Vec<Draft>),
    Claim,
    /// Completes the live task at this index, and submits the given tasks.
    Complete(usize, Vec<Draft>),
    Fail(usize),
    Cancel(usize),
    CancelAll,
    CancelRun(usize),
    Requeue,
    TimeOut,
    Forget,
    Purge,
    Trim,
}

fn draft() -> impl Strategy<Value = Draft> {
    let earlier = |most| prop::collection::vec(0..8usize, 0..most);
    let draft = (earlier(4), earlier(2), 0..3i32, 0..3i64, any::<bool>());
    (draft, 0..RUNS.len()).prop_map(
        |((after, before, if_part_fails, max_attempts, keeps_result), run)| Draft {
            after,
            before,
            if_part_fails,
            max_attempts,
            keeps_result,
            run,
        },
    )
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let place = || 0..6usize;
    prop::collection::vec(
        prop_oneof![
            6 => prop::collection::vec(draft(), 1..4).prop_map(Act::Submit),
            4 => Just(Act::Claim),
            4 => (place(), prop::collection::vec(draft(), 0..4)).prop_map(|(at, next)| Act::Complete(at, next)),
            2 => place().prop_map(Act::Fail),
            1 => place().prop_map(Act::Cancel),
            1 => Just(Act::CancelAll),
            1 => (1..RUNS.len()).prop_map(Act::CancelRun),
            2 => Just(Act::Requeue),
            1 => Just(Act::TimeOut),
            1 => Just(Act::Forget),
            1 => Just(Act::Purge),
            1 => Just(Act::Trim),
        ],
        1..60,
    )
}

/// Applies to the run's tasks in all queues.
pub fn cancel_run(run: &str, undo: bool) -> Kind {
    let all = durable::Queues {
        names: vec!["*".into()],
        ..durable::Queues::default()
    };
    Kind::CancelRun(durable::CancelRun {
        run: run.into(),
        queues: vec![all],
        undo,
        ..durable::CancelRun::default()
    })
}

fn purge_all() -> Kind {
    Kind::PurgeArchive(durable::PurgeArchive {
        queue: "default".into(),
        before_ns: i64::MAX,
        limit: 0,
    })
}

fn trim_all() -> Kind {
    Kind::TrimArchive(durable::TrimArchive {
        queues: vec!["default".into()],
        before_ns: i64::MAX,
        ..durable::TrimArchive::default()
    })
}

#[derive(Default)]
struct Run {
    store: MemoryStore,
    now_s: i64,
    made: Vec<Uuid>,
    released: BTreeSet<Uuid>,
}

impl Run {
    fn new() -> Self {
        let mut run = Self::default();
        run.raise_version(version::NEWEST);
        run
    }

    fn raise_version(&mut self, version: u32) {
        self.apply(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        }));
    }

    fn apply(&mut self, kind: Kind) -> Outcome {
        let entry = LogEntry {
            now: Some(Now::from_ns(self.now_s * 1_000_000_000)),
            commands: vec![command(kind)],
            ..LogEntry::default()
        };
        let position = Position {
            index: self.store.header().position.index + 1,
            ..Position::default()
        };
        let mut outcomes = apply(&mut self.store, entry, position).unwrap();
        outcomes.pop().unwrap()
    }

    fn submit(&mut self, draft: &Draft) -> Submit {
        let named = |earlier: &Earlier| {
            let places = earlier.iter();
            let uuids = places.filter_map(|place| self.made.iter().rev().nth(*place));
            uuids.map(|uuid| bytes_of(*uuid)).collect()
        };
        let submit = Submit {
            after: named(&draft.after),
            before: named(&draft.before),
            if_part_fails: draft.if_part_fails,
            max_attempts: draft.max_attempts,
            keeps_result: draft.keeps_result,
            run: RUNS[draft.run].into(),
            ..submit(&format!("t{}", self.made.len()))
        };
        self.made.push(Uuid::from_slice(&submit.uuid).unwrap());
        submit
    }

    fn target(&self, place: usize) -> Option<Target> {
        let tasks: Vec<_> = self.store.live_tasks().collect();
        let task = tasks.get(place.checked_rem(tasks.len())?)?;
        Some(Target {
            uuid: bytes_of(task.uuid),
            attempt: task.attempt,
            ..Target::default()
        })
    }

    fn perform(&mut self, act: &Act) {
        self.now_s += 1;
        let all = Some(durable::Filter::default());
        let kind = match act {
            Act::Submit(drafts) => {
                let tasks = drafts.iter().map(|draft| self.submit(draft)).collect();
                Kind::SubmitTasks(SubmitTasks { tasks })
            }
            Act::Claim => Kind::Claim(Claim {
                queue: "default".into(),
                current_state: "submitted".into(),
                override_timeout_s: 10,
                ..Claim::default()
            }),
            Act::Complete(place, next) => {
                let target = self.target(*place);
                let mut next: Vec<_> = next.iter().map(|next| self.submit(next)).collect();
                Kind::Complete(Complete {
                    target,
                    next_task: next.pop(),
                    further_tasks: next,
                    found: Some(Found::default()),
                    kept_ns: 5_000_000_000,
                    most_bytes: u64::MAX,
                    ..Complete::default()
                })
            }
            Act::Fail(place) => Kind::Fail(Fail {
                target: self.target(*place),
                ..Fail::default()
            }),
            Act::Cancel(place) => Kind::Cancel(Cancel {
                target: self.target(*place),
                ..Cancel::default()
            }),
            Act::CancelAll => Kind::Bulk(Bulk {
                filter: all,
                include_in_flight: true,
                act: Some(bulk::Act::Cancel(durable::CancelAll::default())),
                ..Bulk::default()
            }),
            Act::CancelRun(run) => cancel_run(RUNS[*run], false),
            Act::Requeue => Kind::Bulk(Bulk {
                filter: all,
                act: Some(bulk::Act::Requeue(Requeue::default())),
                ..Bulk::default()
            }),
            Act::TimeOut => {
                self.now_s += 20;
                Kind::TimeOut(TimeOut::default())
            }
            Act::Purge => purge_all(),
            Act::Trim => trim_all(),
            Act::Forget => {
                self.now_s += 5000;
                Kind::Forget(durable::Forget::default())
            }
        };
        self.apply(kind);
    }

    /// The parts of a join, and whether each counts as finished.
    fn parts(&self, join: &Task) -> Vec<(Uuid, bool)> {
        let waits = join.extras.join.as_ref().unwrap().if_part_fails == IfPartFails::Wait;
        let mut parts = Vec::new();
        joins::for_each_part(&self.store, join, 0, |part| {
            let is_over = match lookup::find_by_uuid(&self.store, part.uuid).unwrap() {
                Some(TaskRow::Live(task)) => {
                    let is_dead =
                        task.current_state == interned_names::dead() && !task.is_in_flight();
                    is_dead && !waits
                }
                Some(TaskRow::Archived(_)) => true,
                None => panic!("{part:?} of {join:?} was deleted"),
            };
            parts.push((part.uuid, is_over));
            true
        })
        .unwrap();
        parts
    }

    fn check(&mut self) {
        let tasks: Vec<_> = self.store.live_tasks().cloned().collect();
        for task in &tasks {
            let Some(join) = &task.extras.join else {
                continue;
            };
            let parts = self.parts(task);
            assert_eq!(parts.len() as u64, join.parts, "{task:?}");
            let left = parts.iter().filter(|(_, is_over)| !is_over).count() as u64;
            if join.is_held {
                assert!(task.is_delayed && task.attempt == 0, "{task:?}");
                assert_eq!(join.left, left, "{parts:?} of {task:?}");
                assert!(left > 0, "blocked without dependencies: {task:?}");
            } else if self.released.insert(task.uuid) && !has_died(task) {
                assert_eq!(left, 0, "too early: {parts:?} of {task:?}");
            }
        }
        for run in RUNS {
            let known = runs::get(&self.store, run).unwrap();
            let live = self
                .store
                .counts()
                .runs()
                .get(run)
                .map_or(0, |run| run.live);
            if let Some(known) = known {
                let ended = known.completed + known.canceled + known.expired;
                assert_eq!(known.submitted, ended + live, "{known:?}");
                let queues = runs::by_queue(&self.store, run, "", usize::MAX).unwrap();
                let submitted = queues.iter().map(|(_, known)| known.submitted);
                assert_eq!(submitted.sum::<u64>(), known.submitted, "{queues:?}");
                let goes_on = known.is_canceled && live > 0;
                assert!(!goes_on || cascade::has_pending(&self.store), "{known:?}");
            }
        }
        for (key, link) in self.store.links() {
            let is_live = self.store.live(key.from).unwrap().is_some();
            let ends = match key.leads {
                LinkDirection::ToParts => is_live,
                // The result of a part that has ended may still be needed.
                LinkDirection::ToJoin => {
                    is_live
                        || lookup::find_by_uuid(&self.store, key.from)
                            .unwrap()
                            .is_some()
                }
            };
            assert!(ends, "{key:?} {link:?}");
        }
    }
}

/// An operator may requeue a join that died because a part did, regardless of its other parts.
fn has_died(join: &Task) -> bool {
    join.extras.errors.iter().any(|(attempt, _)| *attempt == 0)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn none_is_early_or_late(acts in acts()) {
        let mut run = Run::new();
        for act in &acts {
            run.perform(act);
            run.check();
        }
        super::assert_consistent(&run.store);
        // Cleanup must eventually remove all data of the joins.
        run.perform(&Act::CancelAll);
        for _ in 0..3 {
            run.perform(&Act::Forget);
        }
        prop_assert_eq!(run.store.links().count(), 0);
    }
}

#[test]
fn a_run_that_is_not_to_be_canceled_after_all_keeps_what_is_left() {
    let mut run = Run::new();
    for number in 0..250 {
        run.apply(Kind::Submit(Submit {
            run: "r".into(),
            ..submit(&format!("{number}"))
        }));
    }
    run.apply(cancel_run("r", false));
    // Each log entry cancels a hundred tasks before it applies its own commands.
    run.apply(cancel_run("r", true));
    for _ in 0..3 {
        run.apply(Kind::Ripen(durable::Ripen::default()));
    }
    assert_eq!(run.store.live_tasks().count(), 150);
    assert!(!cascade::has_pending(&run.store));
}

fn chained(run: &mut Run, length: usize, if_part_fails: durable::IfPartFails) -> Vec<Uuid> {
    let mut chain = vec![uuid_of("first")];
    run.apply(Kind::Submit(submit("first")));
    for number in 0..length {
        let mut next = submit(&format!("{number}"));
        next.after = vec![bytes_of(*chain.last().unwrap())];
        next.set_if_part_fails(if_part_fails);
        chain.push(uuid_of(&format!("{number}")));
        run.apply(Kind::Submit(next));
    }
    chain
}

#[test]
fn what_one_step_cannot_do_is_done_by_later_ones() {
    let mut run = Run::new();
    let chain = chained(&mut run, 5000, durable::IfPartFails::Cancel);
    let target = Some(Target {
        uuid: bytes_of(chain[0]),
        ..Target::default()
    });
    run.apply(Kind::Cancel(Cancel {
        target,
        ..Cancel::default()
    }));
    let mut steps = 0;
    while cascade::has_pending(&run.store) {
        let left = run.store.live_tasks().count();
        let now = run.store.header().now;
        assert_eq!(claims::next_due_in_ns(&run.store, now).unwrap(), Some(0));
        run.apply(Kind::Ripen(durable::Ripen::default()));
        let done = left - run.store.live_tasks().count();
        assert!((1..=1000).contains(&done), "{done}");
        steps += 1;
    }
    assert!(steps >= 5, "{steps}");
    assert_eq!(run.store.live_tasks().count(), 0);
    assert_eq!(run.store.links().count(), 0);
    super::assert_consistent(&run.store);
}

#[test]
fn a_task_has_a_limit_of_links() {
    let mut run = Run::new();
    run.apply(Kind::Submit(submit("part")));
    let mut refused = 0;
    for number in 0..1010 {
        let mut join = submit(&format!("{number}"));
        join.after = vec![bytes_of(uuid_of("part"))];
        refused += u32::from(matches!(run.apply(Kind::Submit(join)), Outcome::Refused(_)));
    }
    assert_eq!(refused, 10);
}

/// Submits the task `join`, whose parts have ended before.
fn join_canceled_parts(run: &mut Run, count: usize) {
    let parts: Vec<_> = (0..count).map(|part| submit(&format!("{part}"))).collect();
    let after = parts.iter().map(|part| part.uuid.clone()).collect();
    for part in parts {
        run.apply(Kind::Submit(part));
        run.perform(&Act::Cancel(0));
    }
    run.apply(Kind::Submit(Submit {
        after,
        ..submit("join")
    }));
}

#[test]
fn version_5_still_deletes_the_parts_of_a_live_join() {
    for delete in [purge_all(), trim_all()] {
        let mut run = Run::default();
        run.raise_version(5);
        join_canceled_parts(&mut run, 2);
        run.apply(delete);
        run.raise_version(version::NEWEST);
        run.perform(&Act::Forget);
        assert_eq!(run.store.archived_tasks().count(), 0);
        assert_eq!(run.store.links().count(), 1);
    }
}

#[test]
fn parts_of_a_large_join_are_retained_across_an_upgrade_until_it_ends() {
    const PARTS: usize = 3100;
    for (version, delete) in [(5, purge_all()), (5, trim_all()), (6, purge_all())] {
        let mut run = Run::default();
        run.raise_version(version);
        join_canceled_parts(&mut run, PARTS);
        run.raise_version(version::NEWEST);
        let remaining = |run: &mut Run| {
            for _ in 0..10 {
                run.apply(delete.clone());
            }
            assert!(!cascade::has_pending(&run.store));
            run.store.archived_tasks().count()
        };
        assert_eq!(remaining(&mut run), PARTS);
        run.perform(&Act::Cancel(0));
        assert_eq!(run.store.links().count(), PARTS - 1000);
        assert_eq!((remaining(&mut run), run.store.links().count()), (0, 0));
        super::assert_consistent(&run.store);
    }
}

#[test]
fn join_that_ends_while_its_links_are_rebuilt_leaves_none() {
    let mut run = Run::default();
    run.raise_version(5);
    join_canceled_parts(&mut run, 1500);
    run.raise_version(version::NEWEST);
    run.perform(&Act::Cancel(0));
    run.perform(&Act::Forget);
    assert!(!cascade::has_pending(&run.store));
    assert_eq!(run.store.links().count(), 0);
}
