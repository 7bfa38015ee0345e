//! The tasks and records that are committed with the end of an attempt.

use super::framework_tasks::{claim, target};
use super::{S, entries, entry, write};
use crate::now::Now;
use crate::proto::durable::{
    Cancel, Complete, Effects, Fail, RecordWrite, SetQueue, Submit, Target, WriteRecords,
    command::Kind,
};
use crate::queue::tests::submit;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::{Outcome, Rejection};
use crate::store::View;

const ENDINGS: [fn(Option<Target>, Effects) -> Kind; 3] = [
    |target, mut effects| {
        Kind::Complete(Complete {
            target,
            further_tasks: std::mem::take(&mut effects.tasks),
            effects: Some(effects.into()),
            ..Complete::default()
        })
    },
    |target, effects| {
        Kind::Fail(Fail {
            target,
            effects: Some(effects.into()),
            ..Fail::default()
        })
    },
    |target, effects| {
        Kind::Cancel(Cancel {
            target,
            effects: Some(effects.into()),
            ..Cancel::default()
        })
    },
];

fn successor(name: &str) -> Submit {
    Submit {
        queue: "next".into(),
        ..submit(name)
    }
}

/// For each name, a successor and an entry that counts one.
fn effects(names: &[&str], unless_total: i64) -> Effects {
    let writes = names.iter().map(|name| RecordWrite {
        unless_total,
        ..entry(name, 1, 9)
    });
    Effects {
        tasks: names.iter().copied().map(successor).collect(),
        records: vec![WriteRecords {
            namespace: "n".into(),
            writes: writes.collect(),
        }],
        ..Effects::default()
    }
}

/// A task in its second attempt, and a record whose total is 1.
fn running() -> (TwoStores, Option<Target>) {
    let mut stores = TwoStores::new(Now::from_ns(S));
    write(&mut stores, &[entry("a", 1, 9)]);
    stores.submit_all([submit("task")]);
    let first = target(&claim(&mut stores).unwrap());
    stores.apply(Kind::Fail(Fail {
        target: first,
        ..Fail::default()
    }));
    let second = target(&claim(&mut stores).unwrap());
    (stores, second)
}

#[test]
fn only_the_command_that_ends_the_attempt_has_effects() {
    for end in ENDINGS {
        let (mut stores, target) = running();
        let stale = target.clone().map(|target| Target {
            attempt: 1,
            ..target
        });
        stores.apply(end(stale, effects(&["stale"], 0)));
        stores.apply(end(target.clone(), effects(&["b"], 0)));
        stores.restart();
        for other in ENDINGS {
            stores.apply(other(target.clone(), effects(&["repeated"], 0)));
        }
        assert_eq!(entries(&stores), ["a", "b"]);
        assert_eq!(stores.memory.waiting("next"), 1);
    }
}

#[test]
fn reaching_a_guarded_total_changes_nothing() {
    for end in ENDINGS {
        let (mut stores, target) = running();
        let outcome = stores.apply(end(target.clone(), effects(&["b", "c"], 3)));
        assert_eq!(
            outcome,
            Outcome::Refused(Rejection::RecordTotal { key: "k".into() })
        );
        assert_eq!(stores.memory.waiting("next"), 0);
        // The repeated entry counts once.
        stores.apply(end(target, effects(&["a", "d"], 3)));
        assert_eq!(entries(&stores), ["a", "d"]);
    }
}

#[test]
fn full_queue_rejects_everything_unless_the_worker_insists() {
    for end in ENDINGS {
        let (mut stores, target) = running();
        stores.apply(Kind::SetQueue(SetQueue {
            queue: "next".into(),
            max_waiting: Some(1),
            ..SetQueue::default()
        }));
        stores.submit_all([successor("earlier")]);
        let outcome = stores.apply(end(target.clone(), effects(&["b"], 0)));
        assert!(matches!(
            outcome,
            Outcome::Refused(Rejection::QueueFull { .. })
        ));
        stores.apply(end(
            target,
            Effects {
                exceeds_max_waiting: true,
                ..effects(&["c"], 0)
            },
        ));
        assert_eq!(entries(&stores), ["a", "c"]);
        assert_eq!(stores.memory.waiting("next"), 2);
    }
}
