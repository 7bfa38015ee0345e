//! Retries that a worker requests, strict queue order, and the index of frameworks' ids.

use super::S;
use crate::now::Now;
use crate::proto::durable::{
    Bulk, Claim, ClaimTasks, Complete, Fail, Requeue, Submit, Target, bulk::Act, command::Kind,
};
use crate::queue::tests::submit;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::{Outcome, TaskRow};
use crate::read::indexed;
use crate::store::rows::{Direction, Label, Status, Task};

fn default_claim() -> Claim {
    let Submit {
        queue,
        current_state,
        ..
    } = submit("any");
    Claim {
        queue,
        current_state,
        ..Claim::default()
    }
}

fn task_of(outcome: Outcome) -> Option<TaskRow> {
    match outcome {
        Outcome::Task(task) => task,
        other => panic!("{other:?}"),
    }
}

pub(super) fn claim(stores: &mut TwoStores) -> Option<TaskRow> {
    task_of(stores.apply(Kind::Claim(default_claim())))
}

pub(super) fn target(task: &Task) -> Option<Target> {
    Some(Target {
        uuid: task.uuid.as_bytes().to_vec().into(),
        attempt: task.attempt,
        ..Target::default()
    })
}

fn claim_and_fail(stores: &mut TwoStores, fail: Fail) -> TaskRow {
    let target = target(&claim(stores).unwrap());
    task_of(stores.apply(Kind::Fail(Fail { target, ..fail }))).unwrap()
}

#[test]
fn requested_retries_leave_the_attempts_for_other_failures() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    stores.submit_all([Submit {
        max_attempts: 2,
        ..submit("a")
    }]);
    for second in 2..6 {
        let retry = Fail {
            retry_at_ns: second * S,
            payload: vec![0; second as usize].into(),
            ..Fail::default()
        };
        assert_eq!(
            claim_and_fail(&mut stores, retry).status(false),
            Status::Retrying
        );
        stores.restart();
        assert!(claim(&mut stores).is_none());
        stores.now = Now::from_ns(second * S);
    }
    assert!(!claim_and_fail(&mut stores, Fail::default()).is_dead());
    let dead = claim_and_fail(&mut stores, Fail::default());
    assert_eq!(
        (dead.is_dead(), dead.extras.failures, dead.payload.len()),
        (true, 6, 5)
    );

    stores.apply(Kind::Bulk(Bulk {
        act: Some(Act::Requeue(Requeue::default())),
        ..Bulk::default()
    }));
    let task = claim(&mut stores).unwrap();
    assert_eq!(
        (
            task.max_attempts,
            task.extras.requested_retries,
            task.extras.requeued_ns
        ),
        (2, 0, 5 * S)
    );
}

#[test]
fn strict_order_overrides_priorities_from_version_7() {
    for (version, expected) in [(7, "zzam"), (6, "mzaz")] {
        let mut stores = TwoStores::at_version(Now::from_ns(S), version);
        stores.submit_all(
            (0..)
                .zip(["z", "a", "z", "m"])
                .map(|(priority, queue)| Submit {
                    queue: queue.into(),
                    priority,
                    ..submit(&format!("t{priority}"))
                }),
        );
        let next = Some(Claim {
            queues: ["z", "a", "m", "z"].map(Into::into).into(),
            strict_order: true,
            ..default_claim()
        });
        let batch = ClaimTasks {
            next,
            max_tasks: 9,
            max_bytes: 9999,
            ..ClaimTasks::default()
        };
        let Outcome::Tasks(tasks) = stores.apply(Kind::ClaimTasks(batch)) else {
            panic!("no tasks")
        };
        assert_eq!(
            tasks.iter().map(|task| &*task.queue).collect::<String>(),
            expected
        );
    }
}

#[test]
fn id_finds_live_tasks_and_finished_ones_without_a_unique_key() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    stores.submit_all([("a", ""), ("b", "id")].map(|(name, key)| Submit {
        unique_key: key.into(),
        metadata: [("celery_id".into(), "id".into())].into(),
        ..submit(name)
    }));
    for expected in [2, 1] {
        let target = target(&claim(&mut stores).unwrap());
        stores.apply(Kind::Complete(Complete {
            target,
            ..Complete::default()
        }));
        stores.restart();
        let page = indexed::read_page(
            &*stores.store().lock(),
            Label::Id("id"),
            None,
            Direction::Forward,
            9,
        );
        assert_eq!(page.unwrap().rows.len(), expected);
    }
}
