//! Tests which outcomes are stored for idempotency, and how they are read back.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::proto::durable;
use crate::queue::{BulkProgress, Completion, Outcome, Rejection, TaskRow};
use crate::store::rows::encoding::{decode, encode};
use crate::store::rows::{Deadline, HashedBytes};
use crate::testing::task;

fn archived() -> TaskRow {
    let mut task = task(8);
    task.payload = HashedBytes::default();
    task.request_digest = 0;
    TaskRow::Archived(Arc::new(task))
}

/// Outcomes of bulk operations, schedules and queue settings.
fn remembered_acts() -> Vec<Outcome> {
    let uuid = Uuid::from_u128(5);
    vec![
        Outcome::Bulk {
            matched: 3,
            changed: 2,
            after: None,
            is_done: true,
        },
        Outcome::Bulk {
            matched: 3,
            changed: 2,
            after: Some(BulkProgress {
                uuid,
                before_seq: 7,
            }),
            is_done: true,
        },
        Outcome::Schedule(None),
        Outcome::Schedule(Some(Bytes::from_static(b"schedule"))),
        Outcome::Queue(Box::new(durable::QueueSettings {
            max_in_flight: 3,
            ..Default::default()
        })),
    ]
}

fn remembered() -> Vec<Outcome> {
    let live = || TaskRow::Live(Arc::new(task(7)));
    let uuid = Uuid::from_u128(5);
    let mut outcomes = remembered_acts();
    outcomes.extend([
        Outcome::Task(None),
        Outcome::Task(Some(live())),
        Outcome::Task(Some(archived())),
        Outcome::Completed {
            task: None,
            next_task: None,
        },
        Outcome::Completed {
            task: Some(archived()),
            next_task: None,
        },
        Outcome::Completed {
            task: Some(archived()),
            next_task: Some(live()),
        },
        Outcome::TimedOut {
            tasks: 0,
            resume: None,
        },
        Outcome::TimedOut {
            tasks: u64::MAX,
            resume: None,
        },
        Outcome::Tasks(Vec::new()),
        Outcome::Tasks(vec![live(), archived()]),
        Outcome::Completions(vec![
            Ok(Completion {
                task: Some(archived()),
                next_task: Some(live()),
            }),
            Ok(Completion::default()),
            Err(Rejection::QueueFull {
                queue: "q".into(),
                max_waiting: 1,
            }),
        ]),
        Outcome::Refused(Rejection::UuidTaken { uuid }),
        Outcome::Refused(Rejection::KeyTaken {
            uuid,
            unique_key: "k".into(),
            holder: Uuid::from_u128(6),
        }),
        Outcome::Refused(Rejection::StaleAttempt {
            uuid,
            attempt: 3,
            worker: "w".into(),
        }),
    ]);
    outcomes
}

#[test]
fn what_is_remembered_comes_back() {
    for outcome in remembered() {
        assert!(outcome.needs_idempotency_record(), "{outcome:?}");
        let bytes = encode(&outcome).unwrap();
        assert_eq!(decode::<Outcome>("test", &bytes).unwrap(), outcome);
        for cut in 0..bytes.len() {
            assert!(decode::<Outcome>("test", &bytes[..cut]).is_err());
        }
    }
}

#[test]
fn the_rest_is_not_remembered() {
    let others = [
        Outcome::TimedOut {
            tasks: 1,
            resume: Some(Deadline { at_ns: 1, seq: 1 }),
        },
        Outcome::Purged {
            kept: 0,
            tasks: 1,
            more: false,
        },
        Outcome::Ripened {
            tasks: 1,
            more: false,
        },
        Outcome::Regrouped {
            tasks: 1,
            more: false,
        },
        Outcome::Forgotten {
            answers: 1,
            more: false,
        },
        Outcome::Bulk {
            matched: 1,
            changed: 1,
            after: Some(BulkProgress {
                uuid: Uuid::max(),
                before_seq: 1,
            }),
            is_done: false,
        },
        Outcome::Refused(Rejection::KeyReused),
        Outcome::Refused(Rejection::QueueFull {
            queue: "q".into(),
            max_waiting: 1,
        }),
        Outcome::Refused(Rejection::TooManyQueues { limit: 1 }),
        Outcome::Refused(Rejection::TooManySchedules { limit: 1 }),
        Outcome::Refused(Rejection::Malformed { reason: "" }),
    ];
    for outcome in others {
        assert!(!outcome.needs_idempotency_record(), "{outcome:?}");
    }
}
