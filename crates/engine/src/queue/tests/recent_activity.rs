//! Tests what metrics and the overview report about queues: events of the last minutes, and how long tasks have waited.

use uuid::Uuid;

use super::{command, submit};
use crate::now::Now;
use crate::proto::durable::{Claim, Fail, LogEntry, SetQueue, Submit, Target, command::Kind};
use crate::queue::apply;
use crate::read::autoscaling::WorkerPool;
use crate::read::intended_waits::IntendedWaits;
use crate::read::lane_heads::MAX_STATES;
use crate::read::overview::{Overview, OverviewSnapshot, QueueSelection, QueueSummary};
use crate::store::rows::{Direction, Position};
use crate::store::stats::Event;
use crate::store::{MemoryStore, View};

const MINUTE_NS: i64 = 60_000_000_000;
const START_NS: i64 = 1000 * MINUTE_NS;

fn run(store: &mut MemoryStore, wall_ns: i64, kinds: Vec<Kind>) {
    let entry = LogEntry {
        now: Some(Now::from_ns(wall_ns)),
        commands: kinds.into_iter().map(command).collect(),
        ..LogEntry::default()
    };
    let position = Position {
        index: store.header().position.index + 1,
        ..store.header().position.clone()
    };
    apply(store, entry, position).unwrap();
}

fn largest(looked: OverviewSnapshot) -> Overview {
    let choice = QueueSelection {
        search: String::new(),
        limit: 1,
        after: None,
    };
    looked.select(&choice, |_| true)
}

fn only_queue(store: &MemoryStore, now_ns: i64) -> QueueSummary {
    let overview = largest(OverviewSnapshot::last_minutes(store, now_ns));
    assert!(overview.has_all_events && !overview.has_more);
    overview.queues.into_iter().next().unwrap()
}

#[test]
fn events_count_for_five_minutes_once_their_minute_is_over() {
    let mut store = MemoryStore::new();
    let claim = Kind::Claim(Claim {
        queue: "default".into(),
        current_state: "submitted".into(),
        ..Claim::default()
    });
    let tasks = ["a", "b"].map(|name| Kind::Submit(submit(name)));
    run(&mut store, START_NS + 1, tasks.to_vec());
    run(&mut store, START_NS + 2, vec![claim]);
    for (minute, claimed) in [(0, 0), (1, 1), (5, 1), (6, 0)] {
        let begins_ns = START_NS + minute * MINUTE_NS;
        for now_ns in [begins_ns + 3, begins_ns + MINUTE_NS - 1] {
            let queue = only_queue(&store, now_ns);
            assert_eq!(
                queue.activity.cell.count(Event::Claimed),
                claimed,
                "{minute}"
            );
            assert_eq!((queue.tasks.waiting, queue.tasks.in_flight), (1, 1));
        }
    }
    let queue = only_queue(&store, START_NS + MINUTE_NS);
    assert_eq!(queue.activity.cell.count(Event::Submitted), 2);
}

#[test]
fn the_first_of_each_priority_tells_how_long_tasks_wait() {
    let mut store = MemoryStore::new();
    let waits = |store: &MemoryStore| {
        let chosen = largest(OverviewSnapshot::last_hour(store, START_NS, None));
        let overview = chosen.with_details(store, START_NS).unwrap();
        overview.queues.first()?.waiting_since_ns
    };
    assert_eq!(waits(&store), None);
    let delayed = Submit {
        not_before_ns: START_NS + 50,
        ..submit("delayed")
    };
    run(&mut store, START_NS, vec![Kind::Submit(delayed)]);
    assert_eq!(waits(&store), None);
    run(&mut store, START_NS + 60, Vec::new());
    assert_eq!(waits(&store), Some(START_NS + 50));
    let urgent = |name| Submit {
        priority: 5,
        ..submit(name)
    };
    run(
        &mut store,
        START_NS + 70,
        vec![Kind::Submit(urgent("urgent"))],
    );
    assert_eq!(waits(&store), Some(START_NS + 50));
}

#[test]
fn coarse_queue_keeps_exact_counts_and_the_waits_of_its_default_and_largest_states() {
    for (states, is_coarse) in [(MAX_STATES - 2, false), (MAX_STATES - 1, true)] {
        let mut store = MemoryStore::new();
        let task = |name: &str, state: &str| {
            Kind::Submit(Submit {
                current_state: state.into(),
                ..submit(name)
            })
        };
        run(
            &mut store,
            START_NS,
            vec![task("a", "ship"), task("b", "ship")],
        );
        run(&mut store, START_NS + 1, vec![task("c", "submitted")]);
        let names = (0..states).map(|number| format!("awaiting-{number}"));
        run(
            &mut store,
            START_NS + 2,
            names.map(|name| task(&name, &name)).collect(),
        );
        let queue = shown(&store, START_NS + 3);
        assert_eq!(queue.tasks.waiting, states as u64 + 3);
        assert_eq!(queue.waiting_since_ns, Some(START_NS));
        assert!(queue.waiting_states.contains(&"submitted".into()));
        assert_eq!(queue.waiting_states.len() < states, is_coarse);
    }
}

#[test]
fn latency_is_a_lower_bound_once_a_queue_has_unexamined_states() {
    for (states, is_coarse) in [(MAX_STATES, false), (MAX_STATES + 1, true)] {
        let mut store = MemoryStore::new();
        let others = (1..states).map(|number| {
            Kind::Submit(Submit {
                current_state: format!("awaiting-{number}"),
                ..submit(&format!("task-{number}"))
            })
        });
        let tasks = others.chain([Kind::Submit(submit("waiting"))]);
        run(&mut store, START_NS, tasks.collect());
        assert_eq!(shown(&store, START_NS + 1).may_be_older, is_coarse);
    }
}

#[test]
fn latency_is_a_lower_bound_beyond_ten_further_priorities() {
    for (priorities, may_be_older) in [(11, false), (12, true)] {
        let mut store = MemoryStore::new();
        let tasks = (0..priorities).map(|priority| {
            Kind::Submit(Submit {
                priority,
                ..submit(&format!("task-{priority}"))
            })
        });
        run(&mut store, START_NS, tasks.collect());
        assert_eq!(shown(&store, START_NS + 1).may_be_older, may_be_older);
    }
}

/// The only queue, as the overview shows it.
fn shown(store: &MemoryStore, now_ns: i64) -> QueueSummary {
    let chosen = largest(OverviewSnapshot::last_hour(store, now_ns, None));
    let overview = chosen.with_details(store, now_ns).unwrap();
    overview.queues.into_iter().next().unwrap()
}

#[test]
fn the_oldest_task_may_have_a_low_priority() {
    let mut store = MemoryStore::new();
    run(&mut store, START_NS, vec![Kind::Submit(submit("old"))]);
    let urgent = Submit {
        priority: 5,
        ..submit("urgent")
    };
    run(&mut store, START_NS + 70, vec![Kind::Submit(urgent)]);
    let queue = shown(&store, START_NS + 80);
    assert_eq!(queue.oldest_submit_ns, Some(START_NS));
}

#[test]
fn tasks_that_have_just_come_need_nobody() {
    let mut store = MemoryStore::new();
    run(&mut store, START_NS, vec![Kind::Submit(submit("new"))]);
    assert_eq!(shown(&store, START_NS + MINUTE_NS - 1).needs, [""; 0]);
    assert_eq!(shown(&store, START_NS + MINUTE_NS).needs, ["unclaimed"]);
}

#[test]
fn queue_exceeds_its_acceptable_wait_only_after_it() {
    let mut store = MemoryStore::new();
    run(&mut store, START_NS, vec![Kind::Submit(submit("new"))]);
    let exceeds = |store: &MemoryStore, minutes: i64| {
        let now_ns = START_NS + minutes * MINUTE_NS;
        shown(store, now_ns).exceeds_acceptable_wait(now_ns)
    };
    assert_eq!(exceeds(&store, 61), None);
    let set = SetQueue {
        queue: "default".into(),
        acceptable_wait_s: Some(3600),
        ..SetQueue::default()
    };
    let raise = crate::proto::durable::RaiseVersion {
        version: crate::version::NEWEST,
        ..Default::default()
    };
    run(&mut store, START_NS, vec![Kind::RaiseVersion(raise)]);
    run(&mut store, START_NS, vec![Kind::SetQueue(set)]);
    assert_eq!(exceeds(&store, 59), Some(false));
    assert_eq!(exceeds(&store, 61), Some(true));
}

#[test]
fn stage_needs_workers_only_for_its_own_running_tasks() {
    for working_state in ["", "shared"] {
        let mut store = MemoryStore::new();
        for (name, state) in [("a", "scan"), ("b", "scan"), ("c", "index")] {
            let task = Submit {
                current_state: state.into(),
                auto_target_state: format!("{state}-working"),
                ..submit(name)
            };
            let claim = Claim {
                queue: "default".into(),
                current_state: state.into(),
                override_current_state: working_state.into(),
                ..Claim::default()
            };
            let commands = vec![Kind::Submit(task), Kind::Claim(claim)];
            run(&mut store, START_NS, commands);
        }
        let workers = ["scan", "index", "review", "submitted"].map(|state| {
            let pool = WorkerPool {
                queues: vec!["default".into()],
                state: state.into(),
                jobs: 1,
                tasks_per_worker: 1,
                ..WorkerPool::default()
            };
            let now = Now::from_ns(START_NS);
            pool.desired_workers(&store, now, None).unwrap()
        });
        assert_eq!(workers, [2, 1, 0, 0], "{working_state}");
    }
}

#[test]
fn states_without_workers_do_not_displace_a_late_stage() {
    let mut store = MemoryStore::new();
    let task = |name: &str, state: &str| {
        Kind::Submit(Submit {
            current_state: state.into(),
            ..submit(name)
        })
    };
    let claim = Kind::Claim(Claim {
        queue: "default".into(),
        current_state: "paid".into(),
        ..Claim::default()
    });
    run(
        &mut store,
        START_NS,
        vec![task("a", "paid"), task("b", "paid"), claim],
    );
    let others = (0..MAX_STATES).map(|it| task(&it.to_string(), &format!("awaiting-{it}")));
    let now_ns = START_NS + MINUTE_NS;
    run(&mut store, now_ns, others.collect());
    let mut overview = largest(OverviewSnapshot::last_hour(&store, now_ns, None));
    overview.queues[0].add_claimed_states(&IntendedWaits::new(&store));
    let overview = overview.with_details(&store, now_ns).unwrap();
    assert_eq!(overview.queues[0].waiting_since_ns, Some(START_NS));
    assert!(overview.queues[0].late.is_some());
}

#[test]
fn dead_tasks_are_no_growth() {
    let mut store = MemoryStore::new();
    for number in 0..20 {
        let once = Submit {
            max_attempts: 1,
            ..submit(&number.to_string())
        };
        let claim = Claim {
            queue: "default".into(),
            current_state: "submitted".into(),
            ..Claim::default()
        };
        run(
            &mut store,
            START_NS,
            vec![Kind::Submit(once), Kind::Claim(claim)],
        );
    }
    let tasks = store
        .live_after(None, Direction::Forward, 100)
        .unwrap()
        .tasks;
    let fail = |uuid: Uuid| {
        Kind::Fail(Fail {
            target: Some(Target {
                uuid: uuid.as_bytes().to_vec().into(),
                ..Target::default()
            }),
            ..Fail::default()
        })
    };
    let fails = tasks.iter().map(|task| fail(task.uuid)).collect();
    run(&mut store, START_NS + 1, fails);
    let queue = shown(&store, START_NS + MINUTE_NS);
    assert_eq!((queue.tasks.waiting, queue.tasks.dead), (0, 20));
    assert!(!queue.needs.contains(&"growing"), "{:?}", queue.needs);
    let (came, gone) = queue
        .activity
        .minutes
        .iter()
        .fold((0, 0), |sum, minute| (sum.0 + minute.0, sum.1 + minute.1));
    assert_eq!((came, gone), (20, 20));
}
