//! Random histories of ordered queues whose stages start and stop releasing their keys, and examples from before an upgrade.

use super::operations::{self, QUEUES};
use super::scenario::names;
use super::{History, S, operator_actions};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{OrderBy, RaiseVersion, SetQueue, SetStage, Submit, Target, Update};
use crate::queue::Outcome;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::tests::{bytes_of, submit, uuid_of};
use crate::read::held_keys::StalledKeySearch;
use crate::read::wait_reasons;
use crate::store::rows::TaskCondition;
use crate::store::{MemoryStore, View};
use crate::version::NEWEST;

pub fn order(queue: &str, keys: &str, dead_stops_order: bool) -> Kind {
    Kind::SetQueue(SetQueue {
        queue: queue.into(),
        order_by: Some(OrderBy { keys: names(keys) }),
        dead_stops_order: Some(dead_stops_order),
        ..SetQueue::default()
    })
}

fn release(queue: &str, stage: &str, releases_key: bool) -> Kind {
    let stage = SetStage {
        stage: stage.into(),
        releases_key: Some(releases_key),
        ..SetStage::default()
    };
    Kind::SetQueue(SetQueue {
        queue: queue.into(),
        stage: Some(stage),
        ..SetQueue::default()
    })
}

pub(super) fn step(history: &mut History, number: usize) {
    let History { both, chance, .. } = history;
    let queue = chance.pick(&QUEUES);
    let kinds = match chance.below(40) {
        0 => {
            let keys = chance.pick(&["org", "org", "org run"]);
            vec![order(queue, keys, chance.one_in(3))]
        }
        1 | 2 => {
            let stage = chance.pick(&["later", "later", "dead", "submitted"]);
            vec![release(queue, stage, chance.one_in(2))]
        }
        3..=7 => Vec::from_iter(both.next_regroup(20).map(Kind::Regroup)),
        8..=10 => {
            both.now = Now::from_ns(both.now.wall_ns + chance.pick(&[S, 20 * S]));
            Vec::new()
        }
        11 if chance.one_in(4) => {
            both.restart();
            history.idle.forget();
            Vec::new()
        }
        12 if chance.one_in(4) => operations::lose_payload(chance, &both.memory),
        13 => vec![operator_actions::random_command(chance, &both.memory)],
        _ => {
            let name = format!("t{number}");
            vec![operations::random_task_command(chance, &both.memory, &name)]
        }
    };
    for kind in kinds {
        history.apply(kind);
    }
}

/// No task holds a key in a stage that releases it, and a task that waits for its key can name the cause.
fn assert_keys_are_explained(store: &MemoryStore) {
    for task in store.live_tasks().filter(|task| !task.is_in_flight()) {
        let settings = &store.controls().get(&task.queue).unwrap().settings;
        if settings.regrouping.is_some() {
            continue;
        }
        let stage = settings.stages.get(&*task.current_state);
        if stage.is_some_and(|stage| stage.releases_key) {
            assert!(!task.is_in_holder_lane(), "{task:?}");
            assert!(!task.waits_for_retry(), "{task:?}");
        }
        if task.condition() != TaskCondition::Claimable {
            continue;
        }
        let reasons = wait_reasons::explain(store, task, store.header().now).unwrap();
        if reasons.limits.contains(&"order_by") && reasons.hung_handler.is_none() {
            let holder = wait_reasons::find_order_holder(store, task).unwrap();
            let holder = holder.unwrap_or_else(|| panic!("nothing blocks {task:?}"));
            let [ours, theirs] = [task, &holder].map(|it| wait_reasons::ordering_key(store, it));
            assert_eq!(ours, theirs);
            assert_ne!(holder.uuid, task.uuid);
        }
    }
}

#[test]
fn held_keys_exclude_other_tasks_and_never_deadlock() {
    for seed in 0..corndogs_fuzzing::case_count(6, 20) {
        let mut history = History::new(u64::from(seed), NEWEST);
        for queue in QUEUES {
            history.apply(order(queue, "org", false));
        }
        for number in 0..300 {
            step(&mut history, number);
            assert_keys_are_explained(&history.both.memory);
        }
        history.both.store().lock().check().unwrap();
        for cancel in operations::cancel_lost_tasks(&history.both.memory) {
            history.apply(cancel);
        }
        history.both.prepare();
        // The queues are still ordered.
        history.drain();
    }
}

/// An ordered queue with three tasks of one key, of which the first has been claimed and moved.
fn with_moved_task(version: u32, state: &str) -> TwoStores {
    let mut both = TwoStores::at_version(Now::from_ns(S), version);
    both.apply(order("a", "org", false));
    for name in ["first", "second", "third"] {
        both.apply(Kind::Submit(Submit {
            queue: "a".into(),
            metadata: [("org".into(), "x".into())].into(),
            ..submit(name)
        }));
    }
    assert_eq!(both.claim("a"), Some(uuid_of("first")));
    let outcome = both.apply(Kind::Update(Update {
        target: Some(Target {
            uuid: bytes_of(uuid_of("first")),
            attempt: 1,
            ..Target::default()
        }),
        new_state: state.into(),
        auto_target_state: "working".into(),
        ..Update::default()
    }));
    assert!(matches!(outcome, Outcome::Task(Some(_))), "{outcome:?}");
    both
}

#[test]
fn task_that_rested_or_died_before_the_upgrade_holds_no_key() {
    for state in ["done", "dead"] {
        let mut both = with_moved_task(10, state);
        both.apply(Kind::RaiseVersion(RaiseVersion {
            version: NEWEST,
            ..RaiseVersion::default()
        }));
        assert_eq!(both.memory.header().version, NEWEST);
        for releases_key in [true, false] {
            both.apply(release("a", state, releases_key));
            both.prepare();
        }
        assert_eq!(both.claim("a"), Some(uuid_of("second")));
    }
}

#[test]
fn search_reports_keys_behind_a_dead_or_resting_task_after_a_restart() {
    for state in ["done", "dead"] {
        let mut both = with_moved_task(NEWEST, state);
        both.restart();
        assert_eq!(both.claim("a"), None);
        let store = both.store().lock();
        let mut search = StalledKeySearch::of_all_queues(&*store).remove(0);
        while search.step(&*store, S).unwrap() {}
        let found = &search.by_state[state];
        assert_eq!((found.keys, found.tasks), (1, 2));
        assert_eq!(found.oldest.as_ref().unwrap().0.uuid, uuid_of("first"));
    }
}
