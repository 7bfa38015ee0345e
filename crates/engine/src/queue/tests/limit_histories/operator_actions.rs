//! Moves, due times and paused functions: their random commands, and examples with large backlogs.

use super::operations::{self, QUEUES};
use super::rng::SeededRng;
use super::scenario::{Scenario, names, quota};
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Bulk, Change, Filter, LogEntry, PauseFunction, PauseState, SetQueue, bulk,
};
use crate::queue::limits::paused_functions;
use crate::queue::tests::command;
use crate::queue::{Outcome, Rejection, apply};
use crate::read::autoscaling::WorkerPool;
use crate::read::backlog;
use crate::store::rows::{Direction, Label, Position};
use crate::store::{MemoryStore, View};

pub const FUNCTIONS: [&str; 2] = ["f", "g"];

pub fn pause(queue: &str, function: &str, is_paused: bool, pause_s: i64) -> Kind {
    Kind::SetQueue(SetQueue {
        queue: queue.into(),
        pause_function: Some(PauseFunction {
            function: function.into(),
            is_paused,
            pause_s,
            reason: String::new(),
        }),
        ..SetQueue::default()
    })
}

fn update(queue: &str, change: Change) -> Kind {
    Kind::Bulk(Bulk {
        filter: Some(Filter {
            queue: queue.into(),
            ..Filter::default()
        }),
        act: Some(bulk::Act::Change(change)),
        ..Bulk::default()
    })
}

pub fn random_command(chance: &mut SeededRng, store: &MemoryStore) -> Kind {
    if chance.one_in(2) {
        let (queue, function) = (chance.pick(&QUEUES), chance.pick(&FUNCTIONS));
        return pause(queue, function, !chance.one_in(3), chance.pick(&[0, 5]));
    }
    let due_ns = store.header().now.wall_ns + chance.pick(&[-1, 2_000_000_000]);
    let change = Change {
        new_queue: chance.pick(&["", "a", "b", "c"]).into(),
        new_state: chance.pick(&["", "", "", "", "submitted"]).into(),
        due_ns: chance.one_in(3).then_some(due_ns),
        ..Change::default()
    };
    update(chance.pick(&["", "a", "b", "c"]), change)
}

fn submit(scenario: &mut Scenario, count: usize, function: &str, org: &str, tokens: u64) {
    let mut tasks: Vec<_> = (0..count)
        .map(|_| scenario.task("a", org, tokens))
        .collect();
    for task in &mut tasks {
        task.metadata.insert("function".into(), function.into());
    }
    scenario.both.submit_all(tasks);
}

#[test]
fn log_entry_sets_aside_a_bounded_part_of_a_paused_backlog() {
    let mut scenario = Scenario::new("");
    submit(&mut scenario, 1100, "f", "", 0);
    submit(&mut scenario, 1, "g", "", 0);
    scenario.both.apply(pause("a", "f", true, 0));
    let mut state = scenario.both.store().lock();
    for (set_aside, found) in [(1002, 0), (1100, 1)] {
        let entry = LogEntry {
            now: Some(scenario.both.now),
            commands: vec![command(Kind::Claim(operations::claim(names("a"), "submitted"))); 3],
            ..LogEntry::default()
        };
        let position = Position {
            index: state.header().position.index + 1,
            ..Position::default()
        };
        let outcomes = apply(&mut *state, entry, position).unwrap();
        assert_eq!(outcomes.iter().filter(|it| !it.is_empty()).count(), found);
        assert_eq!(
            paused_functions::waiting(&*state, "a").unwrap()["f"],
            set_aside
        );
    }
    assert_eq!(state.admissible("a", "submitted").0.now, 0);
}

#[test]
fn resumed_backlog_without_a_group_alternates_with_other_groups() {
    let mut scenario = Scenario::new("a");
    scenario.both.apply(pause("a", "f", true, 0));
    submit(&mut scenario, 6, "f", "", 0);
    submit(&mut scenario, 6, "g", "x", 0);
    scenario.both.apply(pause("a", "f", false, 0));
    assert_eq!(scenario.work("a", 6), "xxx");
}

#[test]
fn paused_and_oversized_tasks_block_no_others_in_side_lanes() {
    let mut scenario = Scenario::new("");
    submit(&mut scenario, 1, "f", "x", 9);
    submit(&mut scenario, 1, "g", "y", 9);
    scenario.set(quota(5, 0));
    assert_eq!(scenario.work("a", 9), "");
    scenario.both.apply(pause("a", "f", true, 0));
    scenario.set(quota(9, 0));
    submit(&mut scenario, 1, "f", "z", 1);
    assert_eq!(scenario.work("a", 9), "y");
    scenario.set(quota(5, 0));
    scenario.both.apply(pause("a", "f", false, 0));
    assert_eq!(scenario.work("a", 9), "z");
}

#[test]
fn paused_tasks_need_no_workers_whatever_their_age() {
    let mut scenario = Scenario::new("");
    scenario.both.apply(pause("a", "f", true, 0));
    submit(&mut scenario, 10, "f", "", 0);
    scenario.pass_ms(60_000);
    submit(&mut scenario, 10, "g", "", 0);
    scenario.pass_ms(2000);
    let pool = WorkerPool {
        queues: names("a"),
        state: "submitted".into(),
        jobs: 1,
        tasks_per_worker: 10,
        max_age_ns: 1_000_000_000,
        ..WorkerPool::default()
    };
    let state = scenario.both.store().lock();
    let since_ns = pool.waiting_since_ns(&*state, "a").unwrap();
    let desired = pool.desired_workers(&*state, scenario.both.now, since_ns);
    assert_eq!(desired.unwrap(), 2);
}

#[test]
fn paused_state_needs_no_workers() {
    let mut scenario = Scenario::new("");
    submit(&mut scenario, 10, "f", "", 0);
    let pool = WorkerPool {
        queues: names("a"),
        state: "submitted".into(),
        jobs: 1,
        tasks_per_worker: 1,
        ..WorkerPool::default()
    };
    for (is_paused, workers) in [(true, 0), (false, 10)] {
        scenario.both.apply(Kind::SetQueue(SetQueue {
            queue: "a".into(),
            pause_state: Some(PauseState {
                state: "submitted".into(),
                is_paused,
                ..PauseState::default()
            }),
            ..SetQueue::default()
        }));
        let state = scenario.both.store().lock();
        let desired = pool.desired_workers(&*state, scenario.both.now, None);
        assert_eq!(desired.unwrap(), workers);
    }
}

#[test]
fn paused_functions_are_bounded() {
    let mut both = Scenario::new("").both;
    for (number, is_rejected) in (0..100)
        .map(|it| (it, false))
        .chain([(100, true), (7, false)])
    {
        let outcome = both.apply(pause("a", &number.to_string(), true, 0));
        assert_eq!(
            matches!(outcome, Outcome::Refused(Rejection::TooManyLimits { .. })),
            is_rejected
        );
    }
}

#[test]
fn move_updates_the_index_of_labels_and_preserves_past_backlogs() {
    let mut scenario = Scenario::new("");
    scenario.submit(3, "a", "x", 0);
    scenario.both.restart();
    scenario.pass_ms(60_000);
    let change = Change {
        new_queue: "b".into(),
        ..Change::default()
    };
    scenario.both.apply(update("a", change));
    scenario.both.restart();
    let (state, now_ns) = (scenario.both.store().lock(), scenario.both.now.wall_ns);
    for (queue, newest_first) in [("a", [0, 3]), ("b", [3, 0])] {
        let sizes = backlog::sizes(
            &*state,
            state.stats().window(0, now_ns, now_ns, None),
            queue,
        );
        assert_eq!(
            Vec::from_iter(sizes.iter().map(|(_, size)| *size)),
            newest_first
        );
        let label = Label::Unordered {
            queue,
            is_archived: false,
        };
        let page = state.labeled(label, None, Direction::Forward, 9).unwrap();
        assert_eq!(page.tasks.len() as u64, newest_first[0]);
    }
}
