//! Steps end early when their tasks have large payloads, and later steps finish the work.

use bytes::Bytes;

use super::two_stores::{TwoStores, apply_one};
use super::{assert_consistent, bytes_of, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{self, Submit, Target, command::Kind};
use crate::queue::{Outcome, cascade};
use crate::store::{MemoryStore, View};

const S: i64 = 1_000_000_000;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Two of these tasks fill a step.
fn large(name: &str) -> Submit {
    Submit {
        payload: vec![7; 4 << 20].into(),
        ..submit(name)
    }
}

fn target(name: &str) -> Target {
    Target {
        uuid: submit(name).uuid,
        ..Target::default()
    }
}

fn new_stores() -> TwoStores {
    TwoStores::new(Now::from_ns(S))
}

/// Unlike [`TwoStores::apply`], this doesn't format the command, which is slow for megabytes.
fn apply_large(stores: &mut TwoStores, kind: Kind) {
    apply_one(&mut stores.memory, stores.now, Some(kind.clone()));
    apply_one(&mut *stores.store().lock(), stores.now, Some(kind));
}

fn with_large_tasks(mut stores: TwoStores, edit: impl Fn(&mut Submit)) -> TwoStores {
    for mut task in NAMES.map(large) {
        edit(&mut task);
        apply_large(&mut stores, Kind::Submit(task));
    }
    stores
}

/// Asserts that the last step left one task, and that the next log entry handles it.
fn assert_continues(mut stores: TwoStores, left: impl Fn(&MemoryStore) -> u64) {
    assert_eq!(left(&stores.memory), 1);
    stores.pass_time();
    assert_eq!(left(&stores.memory), 0);
    assert!(!cascade::has_pending(&stores.memory));
    assert_consistent(&stores.memory);
}

#[test]
fn bulk_operation_takes_several_steps_from_version_6_on() {
    for (version, steps) in [(5, &[(3, true)][..]), (6, &[(2, false), (1, true)])] {
        let mut stores = with_large_tasks(TwoStores::at_version(Now::from_ns(S), version), |_| {});
        stores.restart();
        let mut bulk = durable::Bulk {
            act: Some(durable::bulk::Act::Cancel(durable::CancelAll::default())),
            ..Default::default()
        };
        for step in steps {
            let Outcome::Bulk {
                changed,
                is_done,
                after,
                ..
            } = stores.apply(Kind::Bulk(bulk.clone()))
            else {
                panic!()
            };
            assert_eq!((changed, is_done), *step);
            bulk.after = after.map(|after| durable::BulkCursor {
                uuid: bytes_of(after.uuid),
                before_seq: after.before_seq,
            });
        }
    }
}

#[test]
fn delays_and_start_deadlines_continue_in_the_next_entry() {
    for (not_before_ns, expires_s) in [(2 * S, 0), (0, 1)] {
        let mut stores = with_large_tasks(new_stores(), |task| {
            (task.not_before_ns, task.expires_s) = (not_before_ns, expires_s);
        });
        stores.now = Now::from_ns(9 * S);
        stores.pass_time();
        assert_continues(stores, |store| match expires_s {
            0 => store.counts().lane("default", "submitted").delayed,
            _ => store.counts().total(),
        });
    }
}

#[test]
fn timeouts_report_that_more_are_due() {
    let mut stores = with_large_tasks(new_stores(), |_| {});
    for name in NAMES {
        assert_eq!(stores.claim("default"), Some(uuid_of(name)));
    }
    stores.now = Now::from_ns(9 * S);
    let sweep = durable::TimeOut {
        queue: "other".into(),
        ..Default::default()
    };
    let Outcome::TimedOut { resume, .. } = stores.apply(Kind::TimeOut(sweep)) else {
        panic!()
    };
    let second = stores.memory.live(uuid_of("b")).unwrap().unwrap();
    assert_eq!(resume.unwrap().seq, second.seq);
    for (tasks, more) in [(2, true), (1, false)] {
        let run = durable::RunTimers {
            queues: vec!["default".into()],
            timeouts: true,
            ..Default::default()
        };
        assert_eq!(
            stores.apply(Kind::RunTimers(run)),
            Outcome::Ripened { tasks, more }
        );
    }
}

#[test]
fn regrouping_and_run_cancellation_continue_at_their_cursors() {
    let mut stores = with_large_tasks(new_stores(), |task| task.run = "run".into());
    stores.apply(Kind::SetQueue(durable::SetQueue {
        queue: "default".into(),
        group_by: Some("run".into()),
        is_fair: Some(true),
        ..Default::default()
    }));
    for (tasks, more) in [(2, true), (1, false)] {
        let regroup = Kind::Regroup(stores.next_regroup(0).unwrap());
        assert_eq!(stores.apply(regroup), Outcome::Regrouped { tasks, more });
    }
    stores.apply(super::joins::cancel_run("run", false));
    stores.pass_time();
    assert_continues(stores, |store| store.counts().total());
}

#[test]
fn joins_of_one_part_or_one_batch_are_unblocked_in_steps() {
    for parts in [["x", "x", "x"], ["x", "y", "z"]] {
        let mut stores = new_stores();
        stores.submit_all(["x", "y", "z"].map(submit));
        for (mut join, part) in NAMES.map(large).into_iter().zip(parts) {
            join.after = vec![submit(part).uuid];
            apply_large(&mut stores, Kind::Submit(join));
        }
        let tasks = ["x", "y", "z"].map(|part| durable::Complete {
            target: Some(target(part)),
            ..Default::default()
        });
        stores.apply(Kind::CompleteTasks(durable::CompleteTasks {
            tasks: tasks.into(),
        }));
        stores.restart();
        assert_continues(stores, |store| store.counts().blocked("default"));
    }
}

#[test]
fn children_of_a_canceled_parent_are_canceled_in_steps() {
    let mut stores = new_stores();
    stores.submit_all([submit("parent")]);
    stores.claim("default").unwrap();
    let waits = NAMES.map(|name| durable::Wait {
        name: name.into(),
        child: Some(large(name)),
        ..Default::default()
    });
    let suspend = durable::Suspend {
        target: Some(Target {
            attempt: 1,
            ..target("parent")
        }),
        waits: waits.into(),
        ..Default::default()
    };
    apply_large(&mut stores, Kind::Suspend(suspend));
    stores.apply(Kind::Cancel(durable::Cancel {
        target: Some(target("parent")),
        ..Default::default()
    }));
    assert_continues(stores, |store| store.counts().total());
}

#[test]
fn task_does_not_keep_its_log_entry_in_memory() {
    let (mut store, entry) = (MemoryStore::new(), Bytes::from(vec![7; 4096]));
    let task = Submit {
        payload: entry.slice(..128),
        ..submit("a")
    };
    apply_one(&mut store, Now::from_ns(S), Some(Kind::Submit(task)));
    assert_eq!(
        store.live(uuid_of("a")).unwrap().unwrap().payload.len(),
        128
    );
    assert!(entry.is_unique());
}
