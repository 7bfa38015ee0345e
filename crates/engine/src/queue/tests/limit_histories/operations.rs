//! Generates the operations of random limit histories.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::rng::SeededRng;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Bulk, Cancel, CancelAll, Claim, ClaimTasks, Complete, CompleteTasks, DiscardValues, Extend,
    Fail, Filter, Forget, LostValue, OrderBy, PauseLimit, Release, ReleaseCause, Requeue, SetLimit,
    SetQueue, Submit, Target, TimeOut, UniqueMode, Update, bulk,
};
use crate::queue::tests::{bytes_of, submit};
use crate::store::rows::Task;
use crate::store::{MemoryStore, View};

pub const QUEUES: [&str; 3] = ["a", "b", "c"];
const STATES: [&str; 4] = ["submitted", "submitted", "later", "dead"];
const LONG: &str = "0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 a value that is so long that a digest stands for it in the names of groups: \
    0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 \
    0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789";

/// Up to two metadata keys that partition a limit, the outermost first.
type By = &'static [&'static str];

/// A limit that histories set: its name, queues, keys, unit and seconds.
const LIMITS: [(&str, &[&str], By, &str, i64); 9] = [
    ("all", &["a", "b"], &[], "", 0),
    ("all-gb", &["a"], &[], "gb", 0),
    ("org", &[], &["org"], "", 0),
    ("org-minute", &["b", "c"], &["org"], "", 60),
    ("org-tokens", &[], &["org"], "tokens", 120),
    ("user-tokens", &["a"], &["org", "run"], "tokens", 60),
    ("gb", &["a", "b"], &["org", "run"], "gb", 0),
    ("second", &["c"], &[], "", 1),
    ("provider", &[], &["org"], "", 0),
];

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// A client's submit, with all fields that affect limits.
fn draft(chance: &mut SeededRng, store: &MemoryStore, name: &str) -> Submit {
    let mut metadata = BTreeMap::new();
    let orgs = ["o1", "o1", "o2", "o/3%", LONG, ""];
    metadata.insert("org".to_owned(), chance.pick(&orgs).to_owned());
    if chance.one_in(4) {
        metadata.insert("run".to_owned(), "other".to_owned());
    }
    let mut costs = BTreeMap::new();
    for (unit, most) in [("tokens", 8), ("gb", 5)] {
        if chance.one_in(2) {
            costs.insert(unit.to_owned(), chance.below(most));
        }
    }
    let now_ns = store.header().now.wall_ns;
    let (is_delayed, expires) = (chance.one_in(8), chance.one_in(12));
    let mut task = Submit {
        queue: chance.pick(&QUEUES).into(),
        current_state: chance.pick(&STATES).into(),
        priority: chance.pick(&[0, 0, 0, 1]),
        run: chance.pick(&["", "r1", "r2"]).into(),
        timeout_s: chance.pick(&[0, 20]),
        max_attempts: chance.pick(&[0, 0, 2]),
        not_before_ns: if is_delayed {
            now_ns + 5_000_000_000
        } else {
            0
        },
        expires_s: if expires { 30 } else { 0 },
        metadata,
        costs,
        ..submit(name)
    };
    if chance.one_in(6) {
        task.unique_key = chance.pick(&["k", "l"]).into();
        task.set_unique_mode(UniqueMode::Replace);
    } else if chance.one_in(8)
        && let Some(part) = some(chance, store, |_| true)
    {
        task.after = vec![bytes_of(part.uuid)];
    }
    task
}

/// A random live task that satisfies a predicate.
fn some(chance: &mut SeededRng, store: &MemoryStore, fits: fn(&Task) -> bool) -> Option<Arc<Task>> {
    let tasks: Vec<_> = store.live_tasks().filter(|task| fits(task)).collect();
    let at = chance.below(tasks.len().max(1) as u64);
    tasks.get(at as usize).map(|task| Arc::clone(task))
}

fn target(task: &Task) -> Option<Target> {
    Some(Target {
        uuid: bytes_of(task.uuid),
        attempt: task.attempt,
        ..Target::default()
    })
}

pub fn claim(queues: Vec<String>, state: &str) -> Claim {
    Claim {
        queues,
        current_state: state.into(),
        default_timeout_s: 50,
        ..Claim::default()
    }
}

fn some_claim(chance: &mut SeededRng) -> Claim {
    let queues = match chance.below(3) {
        0 => texts(&QUEUES),
        1 => texts(&["b", "a"]),
        _ => texts(&[chance.pick(&QUEUES)]),
    };
    let state = chance.pick(&["submitted", "submitted", "submitted", "later", "dead"]);
    claim(queues, state)
}

fn used(chance: &mut SeededRng) -> BTreeMap<String, u64> {
    match chance.below(3) {
        0 => [("tokens".to_owned(), chance.below(12))].into(),
        _ => BTreeMap::new(),
    }
}

fn complete(chance: &mut SeededRng, task: &Task) -> Complete {
    Complete {
        target: target(task),
        used: used(chance),
        ..Complete::default()
    }
}

pub fn decline(task: &Task, worker_id: u64, cause: ReleaseCause, message: &str) -> Kind {
    Kind::Release(Release {
        target: target(task),
        cause: cause.into(),
        message: message.into(),
        worker_id,
        ..Release::default()
    })
}

/// Gives up the payload of a random task, whose worker then sends a heartbeat.
pub fn lose_payload(chance: &mut SeededRng, store: &MemoryStore) -> Vec<Kind> {
    let Some(task) = some(chance, store, |_| true) else {
        return Vec::new();
    };
    let values = vec![LostValue {
        task: bytes_of(task.uuid),
        hash: task.payload.hash(),
        ..LostValue::default()
    }];
    let extend = Extend {
        target: target(&task),
        timeout_s: 1,
        ..Extend::default()
    };
    vec![
        Kind::DiscardValues(DiscardValues { values }),
        Kind::Extend(extend),
    ]
}

/// Cancels the tasks that no claim can take.
pub fn cancel_lost_tasks(store: &MemoryStore) -> Vec<Kind> {
    let lost = store
        .live_tasks()
        .filter(|task| task.extras.has_lost_payload);
    lost.map(|task| {
        Kind::Cancel(Cancel {
            target: target(task),
            ..Cancel::default()
        })
    })
    .collect()
}

/// A random worker or client command.
pub fn random_task_command(chance: &mut SeededRng, store: &MemoryStore, name: &str) -> Kind {
    let mut kind = released_task_command(chance, store, name);
    if !store.has(crate::version::DECLINED_TASKS) {
        return kind;
    }
    if let Kind::Claim(claim)
    | Kind::ClaimTasks(ClaimTasks {
        next: Some(claim), ..
    }) = &mut kind
    {
        claim.worker_id = 1 + chance.below(6);
        if chance.one_in(3) {
            claim.queue_weights.insert("a".into(), 3);
        }
    }
    match some(chance, store, Task::is_in_flight).filter(|_| chance.one_in(6)) {
        Some(held) => decline(
            &held,
            1,
            ReleaseCause::UnknownFunction,
            chance.pick(&["f", "g"]),
        ),
        None => kind,
    }
}

fn released_task_command(chance: &mut SeededRng, store: &MemoryStore, name: &str) -> Kind {
    let held = some(chance, store, Task::is_in_flight);
    let any = some(chance, store, |_| true);
    match (chance.below(20), held, any) {
        (0..=5, ..) | (_, _, None) => Kind::Submit(draft(chance, store, name)),
        (6..=9, ..) => Kind::Claim(some_claim(chance)),
        (10, ..) => Kind::ClaimTasks(ClaimTasks {
            next: Some(some_claim(chance)),
            max_tasks: 5,
            max_bytes: u64::MAX,
            ..Default::default()
        }),
        (11 | 12, Some(held), _) => {
            let next = chance.one_in(3).then(|| draft(chance, store, name));
            Kind::Complete(Complete {
                next_task: next,
                ..complete(chance, &held)
            })
        }
        (13, Some(_), _) => {
            let held = store.live_tasks().filter(|task| task.is_in_flight());
            let tasks = held.take(3).map(|task| complete(chance, task)).collect();
            Kind::CompleteTasks(CompleteTasks { tasks })
        }
        (14 | 15, Some(held), _) => Kind::Fail(Fail {
            target: target(&held),
            retry_after_s: chance.pick(&[0, 0, 1, 30, -1]),
            not_tried: chance.one_in(3),
            used: used(chance),
            pause_limits: match chance.one_in(3) {
                true => texts(&["provider", "all"]),
                false => Vec::new(),
            },
            ..Fail::default()
        }),
        (16, _, Some(any)) => Kind::Update(Update {
            target: target(&any),
            new_state: chance.pick(&STATES).into(),
            auto_target_state: "submitted-working".into(),
            priority: chance.pick(&[0, 1]),
            ..Update::default()
        }),
        (17, _, Some(any)) => Kind::Cancel(Cancel {
            target: target(&any),
            ..Cancel::default()
        }),
        (18, ..) => Kind::TimeOut(TimeOut::default()),
        _ => Kind::Bulk(bulk(chance)),
    }
}

fn bulk(chance: &mut SeededRng) -> Bulk {
    let act = match chance.below(4) {
        0 => bulk::Act::Cancel(CancelAll::default()),
        1 => bulk::Act::Change(crate::proto::durable::Change {
            new_state: "later".into(),
            auto_target_state: "submitted-working".into(),
            ..Default::default()
        }),
        _ => bulk::Act::Requeue(Requeue::default()),
    };
    Bulk {
        filter: Some(Filter {
            queue: chance.pick(&QUEUES).into(),
            current_state: chance.pick(&["dead", "later", "submitted-working"]).into(),
            ..Filter::default()
        }),
        include_in_flight: chance.one_in(2),
        act: Some(act),
        limit: 4,
        ..Bulk::default()
    }
}

/// Makes all queues fair, with a quota that they share.
pub fn contested_setup(chance: &mut SeededRng) -> Vec<Kind> {
    let queues = QUEUES.map(|queue| {
        Kind::SetQueue(SetQueue {
            queue: queue.into(),
            group_by: Some("org".into()),
            is_fair: Some(true),
            ..SetQueue::default()
        })
    });
    let shared = Kind::SetLimit(SetLimit {
        name: "shared".into(),
        unit: chance.pick(&["", "tokens"]).into(),
        amount: Some(8),
        per_s: 10,
        is_smooth: Some(chance.one_in(2)),
        ..SetLimit::default()
    });
    queues.into_iter().chain([shared]).collect()
}

/// Gives a limit that names its queues the stage that it has throughout a history. The stages share one working state.
pub fn assign_stage(kind: &mut Kind, seed: u64) {
    let Kind::SetLimit(set) = kind else {
        return;
    };
    if set.name == "shared" {
        set.queues = texts(&QUEUES);
    }
    if !set.queues.is_empty() {
        let stages = ["submitted", "later", "submitted", ""];
        set.stage = stages[(seed as usize / 2 + set.name.len()) % stages.len()].into();
    }
}

/// A random operator command.
pub fn random_limit_command(chance: &mut SeededRng, store: &MemoryStore) -> Kind {
    let mut kind = released_limit_command(chance, store);
    match &mut kind {
        _ if store.header().version < 5 => {}
        Kind::SetLimit(set) => {
            set.is_smooth = Some(set.per_s > 0 && chance.one_in(2));
            set.counts_from_end = Some(set.name == "second");
            if set.by.len() == 2 {
                set.tiers.insert(
                    chance.pick(&["*/r1", "o1/*"]).into(),
                    chance.pick(&[-1, 1, 9]),
                );
            }
            if !set.unit.is_empty() && chance.one_in(3) {
                set.amount = Some(2);
            }
        }
        Kind::PauseLimit(pause) => pause.all_keys = chance.one_in(2),
        Kind::SetQueue(set) if set.is_fair == Some(true) => {
            set.max_waiting_per_group = Some(chance.pick(&[0, 4]))
        }
        _ => {}
    }
    kind
}

fn released_limit_command(chance: &mut SeededRng, store: &MemoryStore) -> Kind {
    let (name, queues, by, unit, per_s) = chance.pick(&LIMITS);
    let checked_number = store
        .controls()
        .limits()
        .get(name)
        .map_or(0, |limit| limit.kept.number);
    match chance.below(10) {
        0..=4 => {
            let mut amounts = BTreeMap::new();
            if chance.one_in(3) && !by.is_empty() {
                let org = chance.pick(&["o1", "o%2F3%25"]);
                let key = texts(&[org, "r1"])[..by.len()].join("/");
                amounts.insert(key, chance.pick(&[-1, 0, 7]));
            }
            Kind::SetLimit(SetLimit {
                name: name.into(),
                queues: texts(queues),
                by: texts(by),
                unit: unit.into(),
                amount: Some(match unit {
                    _ if name == "provider" => 0,
                    "" => chance.pick(&[1, 2, 3]),
                    _ => chance.pick(&[4, 6, 10]),
                }),
                per_s,
                amounts,
                ..SetLimit::default()
            })
        }
        5 => Kind::SetLimit(SetLimit {
            name: name.into(),
            remove: true,
            checked_number,
            ..SetLimit::default()
        }),
        6 | 7 => Kind::PauseLimit(PauseLimit {
            name: name.into(),
            key: if by.len() == 1 {
                chance.pick(&["", "o1", "o%2F3%25"])
            } else {
                ""
            }
            .into(),
            pause_s: chance.pick(&[0, 1, 15]),
            checked_number,
            ..PauseLimit::default()
        }),
        8 => Kind::Forget(Forget { limit: 0 }),
        _ => Kind::SetQueue(settings(chance)),
    }
}

fn settings(chance: &mut SeededRng) -> SetQueue {
    let is_fair = chance.one_in(2);
    let order: &[&[&str]] = &[&[], &[], &["org"], &["org", "run"]];
    SetQueue {
        queue: chance.pick(&QUEUES).into(),
        group_by: Some(
            if is_fair {
                "org"
            } else {
                chance.pick(&["", "org"])
            }
            .into(),
        ),
        is_fair: Some(is_fair),
        weights: [("o1".to_owned(), chance.pick(&[0, 1, 3]))].into(),
        order_by: Some(OrderBy {
            keys: texts(chance.pick(order)),
        }),
        dead_stops_order: Some(chance.one_in(4)),
        has_due_order: Some(is_fair),
        max_in_flight_per_group: Some(chance.pick(&[0, 0, 2])),
        is_paused: chance.one_in(8).then_some(true),
        pause_s: 10,
        ..SetQueue::default()
    }
}
