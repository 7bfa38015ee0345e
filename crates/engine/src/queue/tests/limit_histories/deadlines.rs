//! Stage deadlines in random histories, across restarts and in a burst: no task leaves early, and none stays too long.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use uuid::Uuid;

use super::operations::{self, QUEUES};
use super::{History, S, held_keys};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{RaiseVersion, RunTimers, SetQueue, SetStage, Submit};
use crate::queue::tests::model::Model;
use crate::queue::tests::resolver::Resolver;
use crate::queue::tests::two_stores::{TwoStores, apply_one};
use crate::queue::tests::{assert_consistent, command, random_log, submit};
use crate::store::rows::{DEAD, Task, TaskCondition, Timer, TransitionKind};
use crate::store::{MemoryStore, View};
use crate::version::NEWEST;

fn deadline(queue: &str, stage: &str, max_wait_s: i64, target: &str) -> Kind {
    let stage = SetStage {
        stage: stage.into(),
        max_wait_s: Some(max_wait_s),
        after_max_wait: (max_wait_s > 0).then(|| target.to_owned()),
        ..SetStage::default()
    };
    Kind::SetQueue(SetQueue {
        queue: queue.into(),
        stage: Some(stage),
        ..SetQueue::default()
    })
}

fn is_waiting(task: &Task) -> bool {
    task.condition() == TaskCondition::Claimable
}

fn max_wait_ns(store: &MemoryStore, task: &Task) -> i64 {
    let stage = store.controls().stage(&task.queue, &task.current_state);
    stage.map_or(0, |stage| stage.max_wait_s * S)
}

fn is_same_wait(before: &Task, after: &Task) -> bool {
    let last = after.history.newest_first().next();
    let is_requeued = after.history != before.history
        && last.is_some_and(|last| last.kind == TransitionKind::Requeued);
    is_waiting(before)
        && before.queue == after.queue
        && before.current_state == after.current_state
        && !is_requeued
}

/// Times the wait of each task by observing the store after every log entry.
#[derive(Default)]
struct Stopwatch {
    /// Each live task, and the start of its wait if the stage has had a `max_wait` ever since.
    tasks: BTreeMap<Uuid, (Arc<Task>, Option<i64>)>,
    moves: usize,
}

impl Stopwatch {
    fn follow(&mut self, store: &MemoryStore) {
        let now_ns = store.header().now.steady_ns;
        let tasks = store.live_tasks().map(|task| {
            let since_ns = match self.tasks.get(&task.uuid) {
                _ if !is_waiting(task) || max_wait_ns(store, task) == 0 => None,
                Some((before, since_ns)) if is_same_wait(before, task) => *since_ns,
                _ => Some(now_ns),
            };
            (task.uuid, (task.clone(), since_ns))
        });
        self.tasks = tasks.collect();
    }

    /// Follows an entry without commands. Returns whether it has left overdue tasks to the next one.
    fn follow_timers(&mut self, store: &MemoryStore) -> bool {
        let now_ns = store.header().now.steady_ns;
        for after in store.live_tasks() {
            let Some((before, since_ns)) = self.tasks.get(&after.uuid) else {
                continue;
            };
            assert_eq!(after.is_in_flight(), before.is_in_flight(), "{after:?}");
            if !is_waiting(before) || after.current_state == before.current_state {
                continue;
            }
            let max_ns = max_wait_ns(store, before);
            let is_due = max_ns > 0 && since_ns.is_none_or(|it| now_ns - it >= max_ns);
            assert!(is_due, "left early: {before:?}");
            let stage = store.controls().stage(&before.queue, &before.current_state);
            let target = match stage.unwrap().after_max_wait.as_str() {
                "" => DEAD,
                target => target,
            };
            assert_eq!(&*after.current_state, target);
            self.moves += 1;
        }
        self.follow(store);
        let next = store.next_timer(Timer::MaxWait, None).unwrap();
        next.is_some_and(|(due, _)| due.at_ns <= now_ns)
    }

    fn assert_deadlines_lie_ahead(&self, store: &MemoryStore) {
        let now_ns = store.header().now.steady_ns;
        for (task, since_ns) in self.tasks.values() {
            let control = store.controls().get(&task.queue);
            if control.is_some_and(|control| control.settings.wait_review.is_some()) {
                continue;
            }
            let max_ns = max_wait_ns(store, task);
            let due_ns = task.wait_deadline().map(|due| due.steady_ns);
            assert_eq!(due_ns.is_some(), is_waiting(task) && max_ns > 0, "{task:?}");
            assert!(due_ns.is_none_or(|due_ns| due_ns > now_ns), "{task:?}");
            if let Some(since_ns) = since_ns {
                assert_eq!(due_ns, Some(since_ns + max_ns), "{task:?}");
            }
        }
    }

    /// Applies a command, if any, and then all deadlines that are due.
    fn apply(&mut self, store: &mut MemoryStore, now: Now, kind: Option<Kind>) {
        if kind.is_some() {
            apply_one(store, now, kind);
            self.follow(store);
        }
        apply_one(store, now, None);
        while self.follow_timers(store) {
            apply_one(store, now, None);
        }
        self.assert_deadlines_lie_ahead(store);
    }
}

fn random_deadline() -> impl Strategy<Value = Kind> {
    let name = random_log::name;
    let (stage, target) = (name(&["a", "b", "c"]), name(&["", "b", "c", "dead"]));
    (name(&random_log::QUEUES), stage, 0..5i64, target)
        .prop_map(|(queue, stage, seconds, target)| deadline(&queue, &stage, seconds, &target))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn deadlines_are_exact_in_random_logs(
        log in random_log::log(),
        changes in prop::collection::vec(prop::option::weighted(0.3, random_deadline()), 40),
    ) {
        let (mut store, mut watch) = (MemoryStore::new(), Stopwatch::default());
        // The model has no deadlines, and only supplies the targets of commands.
        let (mut model, mut resolver) = (Model::default(), Resolver::default());
        let mut now = Now::from_ns(100 * S);
        let raise = Kind::RaiseVersion(RaiseVersion { version: NEWEST, ..RaiseVersion::default() });
        model.begin(now);
        model.apply(&command(raise.clone()));
        watch.apply(&mut store, now, Some(raise));
        for queue in random_log::QUEUES {
            watch.apply(&mut store, now, Some(deadline(queue, "a", 4, "b")));
        }
        for (([wall_s, steady_s], acts), change) in log.into_iter().zip(changes) {
            now.wall_ns += wall_s * S;
            now.steady_ns += steady_s * S;
            model.begin(now);
            watch.apply(&mut store, now, None);
            watch.apply(&mut store, now, change);
            for (act, _) in acts {
                let kind = resolver.resolve(&model, act);
                model.apply(&command(kind.clone()));
                watch.apply(&mut store, now, Some(kind));
            }
            assert_consistent(&store);
        }
    }
}

#[test]
fn deadlines_keep_ordered_queues_in_order_across_restarts() {
    let mut moves = 0;
    for seed in 0..corndogs_fuzzing::case_count(4, 20) {
        let mut history = History::new(u64::from(seed), NEWEST);
        let mut watch = Stopwatch::default();
        for queue in QUEUES {
            history.apply(held_keys::order(queue, "org", false));
            history.apply(deadline(queue, "submitted", 25, "later"));
        }
        for number in 0..300 {
            let chance = &mut history.chance;
            if chance.one_in(15) {
                let stages = [("submitted", "later"), ("submitted", ""), ("later", "")];
                let (queue, (stage, target)) = (chance.pick(&QUEUES), chance.pick(&stages));
                let change = deadline(queue, stage, chance.pick(&[0, 2, 25, 60]), target);
                history.apply(change);
            } else {
                held_keys::step(&mut history, number);
            }
            watch.follow(&history.both.memory);
            history.pass_time();
            while watch.follow_timers(&history.both.memory) {
                history.pass_time();
            }
            watch.assert_deadlines_lie_ahead(&history.both.memory);
        }
        moves += watch.moves;
        history.both.store().lock().check().unwrap();
        for cancel in operations::cancel_lost_tasks(&history.both.memory) {
            history.apply(cancel);
        }
        history.both.prepare();
        history.drain();
    }
    assert!(moves > 0);
}

#[test]
fn burst_of_deadlines_survives_restarts_and_holds_up_no_other_queue() {
    const BURST: u64 = 1300;
    let mut both = TwoStores::new(Now::from_ns(S));
    let task = |queue: &str, name: &str| Submit {
        queue: queue.into(),
        ..submit(name)
    };
    both.apply(deadline("quiet", "submitted", 5, "lapsed"));
    both.submit_all((0..BURST).map(|number| task("burst", &format!("task {number}"))));
    both.submit_all([task("quiet", "reminder")]);
    both.apply(deadline("burst", "submitted", 5, "lapsed"));
    while let Some(regroup) = both.next_regroup(500) {
        both.apply(Kind::Regroup(regroup));
        both.restart();
    }

    let lapsed = |both: &TwoStores, queue: &str| both.store().lock().claimable(queue, "lapsed");
    both.now = Now::from_ns(6 * S - 1);
    both.pass_time();
    assert_eq!(lapsed(&both, "burst"), 0);
    both.now = Now::from_ns(6 * S);
    let step = Kind::RunTimers(RunTimers {
        queues: vec!["burst".into(), "quiet".into()],
        limit: 16,
        ..RunTimers::default()
    });
    both.apply(step.clone());
    assert_eq!(lapsed(&both, "quiet"), 1);
    both.restart();
    let mut moved = 0;
    while moved < BURST {
        let before = std::mem::replace(&mut moved, lapsed(&both, "burst"));
        assert!((1..=32).contains(&(moved - before)), "{before} to {moved}");
        both.apply(step.clone());
    }
    both.store().lock().check().unwrap();
    assert_eq!(both.memory.next_timer(Timer::MaxWait, None).unwrap(), None);
}
