//! Random failures, cancellations, requeues and messages in trees of tasks, with invariants after each command.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use proptest::prelude::*;

use super::{S, assert_nothing_remains};
use crate::now::Now;
use crate::proto::durable::{self, Target, bulk::Act, command::Kind};
use crate::queue::steps::{inbox, rows};
use crate::queue::tests::two_stores::{TwoStores, claim};
use crate::queue::tests::{bytes_of, submit};
use crate::store::View;
use crate::store::rows::{StepSource, Task};

/// The kind of command, its task, two names, and options.
type Choice = (u8, usize, u8, u8, u8);

fn new_task(name: &str, unique_key: &str) -> durable::Submit {
    durable::Submit {
        unique_key: unique_key.into(),
        max_attempts: 2,
        run: "run".into(),
        ..submit(name)
    }
}

/// The name determines the kind of wait.
fn wait(id: &str, name: u8, on_cancel: i32) -> durable::Wait {
    let mut wait = durable::Wait {
        name: name.to_string(),
        timeout_s: i64::from(name % 3),
        on_cancel,
        ..Default::default()
    };
    match name {
        0..4 => {
            wait.child = Some(new_task(
                &format!("{id}-{name}"),
                if name == 3 { "shared" } else { "" },
            ))
        }
        4..8 => wait.topic = "topic".into(),
        8..10 => wait.cancel_child = (name - 8).to_string(),
        _ => {}
    }
    wait
}

fn bulk(task: Option<&Task>, act: Act) -> Kind {
    let uuids = task.iter().map(|task| bytes_of(task.uuid)).collect();
    Kind::Bulk(durable::Bulk {
        filter: Some(durable::Filter {
            uuids,
            ..Default::default()
        }),
        include_in_flight: true,
        act: Some(act),
        ..Default::default()
    })
}

fn target_of(task: &Task) -> Option<Target> {
    Some(Target {
        uuid: bytes_of(task.uuid),
        ..Target::default()
    })
}

fn worker_command(id: &str, task: &Task, (kind, _, one, other, options): Choice) -> Kind {
    let (target, name) = (target_of(task), (10 + one % 3).to_string());
    let on_cancel = [3, 1, 0, 2, 4][task.seq as usize % 5];
    let failure = (options & 1 > 0).then(durable::StepFailure::default);
    let caught = Vec::from_iter((options < 40).then(|| durable::CaughtError {
        name: other.to_string(),
        failure: failure.clone().filter(|_| other >= 10),
        ..Default::default()
    }));
    match kind {
        0..6 => Kind::Suspend(durable::Suspend {
            target,
            waits: vec![wait(id, one, on_cancel), wait(id, other, on_cancel)],
            wait_for_all: options & 2 > 0,
            keeps_lease: kind == 0,
            order: (on_cancel >= 3).into(),
            poll_from: (kind == 0 && options & 12 == 4).then_some(one.into()),
            race: if kind == 0 && options & 12 == 8 {
                format!("race-{one}")
            } else {
                String::new()
            },
            caught,
            ..Default::default()
        }),
        6 => Kind::BeginStep(durable::BeginStep {
            target,
            name,
            on_cancel,
            caught,
        }),
        7 => Kind::SaveStep(durable::SaveStep {
            target,
            name,
            failure,
            max_attempts: 2,
            ..Default::default()
        }),
        10 if options < 128 => Kind::Release(durable::Release {
            target,
            ..Default::default()
        }),
        8..11 => Kind::Fail(durable::Fail {
            target,
            retry_after_s: i64::from(kind / 10) - 1,
            failed_step: one.to_string(),
            ..Default::default()
        }),
        _ => Kind::Complete(durable::Complete {
            target,
            next_task: failure.map(|_| new_task(id, &task.extras.unique_key)),
            ..Default::default()
        }),
    }
}

fn client_command(id: &str, task: &Task, (kind, _, one, _, options): Choice) -> Kind {
    let (target, name) = (target_of(task), one.to_string());
    let selected = (options > 60).then_some(task);
    match kind {
        12 if options < 30 => Kind::CancelRun(durable::CancelRun {
            run: "run".into(),
            queues: vec![durable::Queues {
                names: vec!["*".into()],
                except: Vec::new(),
            }],
            undo: options > 8,
            ..Default::default()
        }),
        13 if options < 80 => Kind::DiscardValues(durable::DiscardValues {
            values: vec![durable::LostValue {
                task: bytes_of(task.uuid),
                hash: task.payload.hash(),
                ..Default::default()
            }],
        }),
        14 if options < 128 => Kind::Submit(new_task(id, &task.extras.unique_key)),
        12..14 => bulk(selected, Act::Cancel(durable::CancelAll::default())),
        14..16 => bulk(None, Act::Requeue(durable::Requeue::default())),
        16 => bulk(
            selected,
            Act::Requeue(durable::Requeue {
                from_step: name,
                ..Default::default()
            }),
        ),
        17 => Kind::Signal(durable::Signal {
            target,
            name,
            ends_wait: options & 1 > 0,
            ..Default::default()
        }),
        _ => Kind::SendMessage(durable::SendMessage {
            target,
            topic: "topic".into(),
            value: id.to_owned().into(),
            id: submit(id).uuid,
            ..Default::default()
        }),
    }
}

/// The totals match the rows, and a suspended task waits only for things that can still happen.
fn check_task(view: &impl View, task: &Task) {
    assert!(!task.extras.has_lost_payload || task.is_dead() && !task.is_claimable());
    let totals = task.extras.steps.clone().unwrap_or_default();
    let (values, _) = rows::list(view, task).unwrap();
    assert_eq!(totals.values as usize, values.len());
    assert_eq!(
        totals.bytes,
        values
            .iter()
            .map(|step| step.value.len() as u64)
            .sum::<u64>()
    );
    assert!(values.is_sorted_by(|one, next| one.number < next.number));
    let is_delivered = values
        .iter()
        .any(|step| step.source == StepSource::Canceled);
    assert_eq!(task.extras.cancellation.is_delivered, is_delivered);

    let awaited = rows::awaited(view, task).unwrap();
    assert!(!task.is_suspended() || (1..=awaited.len()).contains(&(totals.missing as usize)));
    for wait in awaited {
        let child = wait.child.map(|child| view.live(child.uuid).unwrap());
        assert!(
            child.is_none_or(|child| child.is_some_and(|child| !child.is_dead())),
            "{wait:?}"
        );
        assert!(wait.details.topic.is_empty() || inbox::unread(task, false).is_empty());
    }
}

/// The messages that each task has yet to receive, and the number of the last one that it has received.
#[derive(Default)]
struct Inboxes(BTreeMap<uuid::Uuid, (VecDeque<String>, Option<u32>)>);

impl Inboxes {
    /// Moves the messages of a task that has just lost its key.
    fn follow_key(&mut self, view: &impl View, before: &Task) {
        let holder = view.unique_key_holder(&before.queue, &before.extras.unique_key);
        if let Some(heir) = holder.unwrap().filter(|uuid| *uuid != before.uuid)
            && (before.is_dead()
                || view
                    .live(before.uuid)
                    .unwrap()
                    .is_some_and(|it| it.is_dead()))
        {
            let mut unread = std::mem::take(&mut self.0.entry(before.uuid).or_default().0);
            let own = &mut self.0.entry(heir).or_default().0;
            unread.append(own);
            *own = unread;
        }
    }

    fn check(&mut self, view: &impl View, task: &Task) {
        let previous = task
            .extras
            .previous_task
            .filter(|_| task.unique_key().is_some());
        let inherited = previous.and_then(|previous| self.0.remove(&previous));
        let (unread, last) = self
            .0
            .entry(task.uuid)
            .or_insert((inherited.unwrap_or_default().0, None));
        for step in rows::list(view, task).unwrap().0 {
            if matches!(step.source, StepSource::Message { .. }) && Some(step.number) > *last {
                assert_eq!(step.value, unread.pop_front().unwrap());
                *last = Some(step.number);
            }
        }
        let count = task
            .extras
            .step_state
            .as_ref()
            .map_or(0, |state| state.inbox.count());
        assert_eq!(count as usize, unread.len(), "{task:?}");
    }
}

fn run(choices: Vec<Choice>) {
    let (mut stores, mut inboxes) = (TwoStores::new(Now::from_ns(S)), Inboxes::default());
    for (number, choice) in choices.into_iter().enumerate() {
        let id = number.to_string();
        while !stores.apply(claim("default")).is_empty() {}
        let mut tasks: Vec<Arc<Task>> = stores.memory.live_tasks().cloned().collect();
        let before = tasks.clone();
        tasks.retain(|task| choice.0 >= 12 || task.is_in_flight());
        match (tasks.get(choice.1 % tasks.len().max(1)), choice.0) {
            (None, _) => stores.submit_all([new_task(&id, &id)]),
            (Some(task), 0..12) => drop(stores.apply(worker_command(&id, task, choice))),
            (Some(task), kind @ 12..21) => {
                stores.apply(client_command(&id, task, choice));
                inboxes
                    .0
                    .entry(task.uuid)
                    .or_default()
                    .0
                    .extend((kind >= 18).then_some(id));
            }
            _ => {
                stores.now = Now::from_ns(stores.now.wall_ns + S);
                stores.pass_time();
            }
        }
        for task in &before {
            inboxes.follow_key(&stores.memory, task);
        }
        for task in stores.memory.live_tasks() {
            check_task(&stores.memory, task);
            inboxes.check(&stores.memory, task);
        }
    }
    stores.restart();
    stores.apply(bulk(
        None,
        Act::Cancel(durable::CancelAll {
            force: true,
            notices: None,
        }),
    ));
    assert_nothing_remains(&stores);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    fn no_task_is_stuck_and_no_message_is_lost(
        choices in prop::collection::vec((0..22u8, 0..60usize, 0..13u8, 0..13u8, any::<u8>()), 1..150)
    ) {
        run(choices);
    }
}
