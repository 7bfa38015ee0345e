//! Tests the encoding of rows.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::encoding::encode;
use super::key::testing::check_keys;
use super::schema::{
    Archive, Buckets, Counts, Documents, Expiries, Expiring, Figures, Header, Links, Live,
};
use super::*;
use crate::now::Now;
use crate::store::stats::{Resolution, SlotKey, StatsCell, StatsKey, Subject, SubjectKind};
use crate::testing::{expiring_row, task, task_with_all_fields, task_with_extras};

/// Checks that a value can be decoded, and that truncated or extended encodings are rejected.
fn check_value<R: TableSchema<Value: PartialEq>>(key: &R::Key, value: &R::Value) {
    let bytes = R::encode(value).unwrap();
    assert!(R::decode(key, &bytes).unwrap() == *value, "{value:?}");
    for cut in 0..bytes.len() {
        assert!(R::decode(key, &bytes[..cut]).is_err(), "cut at {cut}");
    }
    assert!(R::decode(key, &[&bytes[..], &[0]].concat()).is_err());
}

fn figure() -> (StatsKey, StatsCell) {
    let subject = Subject {
        kind: SubjectKind::Worker,
        queue: "queue".into(),
        state: "state".into(),
        worker: "worker".into(),
    };
    let slot = SlotKey {
        resolution: Resolution::Hour,
        number: 300,
    };
    let mut cell = StatsCell {
        counts: [1, 2, 300, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        last_seen_ns: 1_700_000_000_000_000_000,
        ..StatsCell::default()
    };
    for us in [1, 1, 20, 1_000_000] {
        cell.waited.record(us);
    }
    cell.flows.add(&"queue".into(), &"completed".into(), 2);
    (StatsKey { slot, subject }, cell)
}

fn bucket() -> (BucketKey, Bucket) {
    let key = BucketKey {
        queue: "queue".into(),
        index: 258,
    };
    let bucket = Bucket {
        archived_ns: 1_000_000_001,
        hash_sum: u64::MAX - 1,
        uuids: vec![Uuid::from_u128(1), Uuid::from_u128(u128::MAX)],
        extra_bytes: 0,
    };
    (key, bucket)
}

fn header() -> StoredHeader {
    StoredHeader {
        header: super::Header {
            version: 2,
            position: Position {
                index: 1000,
                log_id: Bytes::from_static(b"log"),
                membership: Bytes::from_static(b"members"),
            },
            now: Now {
                wall_ns: -5,
                steady_ns: 8,
            },
            next_seq: 6,
            totals: Totals {
                submitted: 1,
                completed: 2,
                canceled: 3,
                timed_out: 4,
                failed: 5,
            },
            state_hash: u64::MAX,
        },
        held_bytes: 7,
    }
}

#[test]
fn values_come_back() {
    for task in [task(7), task_with_extras(7), task_with_all_fields(7)].map(Arc::new) {
        check_value::<Live>(&task.uuid, &task);
        check_value::<Archive>(&task.uuid, &task);
    }
    let (key, row) = figure();
    check_value::<Figures>(&key, &row);
    check_value::<Figures>(&key, &StatsCell::default());
    let (key, row) = bucket();
    check_value::<Buckets>(&key, &row);
    check_value::<Header>(&schema::HEADER, &header());
    let name = Name::from("key");
    check_value::<Expiring>(&name, &expiring_row(7));
    check_value::<Expiries>(
        &expiring_row(7).expiry(&name),
        &expiring_row(7).footprint(&name),
    );
    let key = LinkKey {
        leads: LinkDirection::ToJoin,
        from: Uuid::from_u128(7),
        number: 9,
    };
    for is_over in [false, true] {
        let to = vec![Uuid::from_u128(3); 2];
        check_value::<Links>(&key, &Link { to, is_over });
    }
    let (kind, name) = (1, name);
    check_value::<Documents>(&DocumentKey { kind, name }, &Bytes::from_static(b"value"));
    let count = LaneCount {
        live: 300,
        delayed: 7,
        in_flight: 9,
    };
    check_value::<Counts>(&("queue".into(), "state".into()), &count);
}

#[test]
fn counts_of_unknown_events_are_refused() {
    let (key, cell) = figure();
    let many = (vec![1u64; 100], 0i64, &cell.waited, &cell.worked);
    assert!(Figures::decode(&key, &encode(&many).unwrap()).is_err());
}

#[test]
fn keys_have_their_order() {
    let numbers = [i64::MIN, -1, 0, 1, 256, i64::MAX];
    let mut places = Vec::new();
    let mut deadlines = Vec::new();
    for at_ns in numbers {
        for seq in [0, 1, 256, u64::MAX] {
            deadlines.push(Deadline { at_ns, seq });
            places.extend(numbers.map(|inverted_priority| ClaimOrder {
                inverted_priority,
                queued_ns: at_ns,
                seq,
                expires_ns: inverted_priority,
            }));
        }
    }
    check_keys(&places);
    check_keys(&deadlines);
    let links = [LinkDirection::ToParts, LinkDirection::ToJoin]
        .into_iter()
        .flat_map(|leads| {
            [(0, 0), (0, 256), (1, 0), (u128::MAX, u64::MAX)].map(|(from, number)| LinkKey {
                leads,
                from: Uuid::from_u128(from),
                number,
            })
        });
    check_keys(&links.collect::<Vec<_>>());
    let names = ["", "a", "a b", "aa", "b"];
    let buckets = names.iter().flat_map(|queue| {
        [0, 1, 256, u64::MAX].map(|index| BucketKey {
            queue: (*queue).into(),
            index,
        })
    });
    check_keys(&buckets.collect::<Vec<_>>());
    let documents = names.iter().flat_map(|name| {
        [0, 1, 255].map(|kind| DocumentKey {
            kind,
            name: (*name).into(),
        })
    });
    check_keys(&documents.collect::<Vec<_>>());
    let expiries = names.iter().flat_map(|key| {
        numbers.map(|expires_ns| Expiry {
            expires_ns,
            key: (*key).into(),
        })
    });
    check_keys(&expiries.collect::<Vec<_>>());
    let figures = Resolution::ALL.into_iter().flat_map(|resolution| {
        let kinds = [SubjectKind::Lane, SubjectKind::Worker, SubjectKind::Dropped];
        kinds.into_iter().flat_map(move |kind| {
            [("", ""), ("a", "b"), ("a b", "")].map(|(queue, state)| StatsKey {
                slot: SlotKey {
                    resolution,
                    number: 256,
                },
                subject: Subject {
                    kind,
                    queue: queue.into(),
                    state: state.into(),
                    worker: "w".into(),
                },
            })
        })
    });
    check_keys(&figures.collect::<Vec<_>>());
}

/// Each field changes the hash, and is encoded.
#[test]
fn no_field_of_a_task_is_left_out() {
    let extras =
        |change: fn(&mut Extras)| move |task: &mut Task| task.extras = task.extras.with(change);
    type Changed = Box<dyn Fn(&mut Task)>;
    let changes: Vec<Changed> = vec![
        Box::new(|task| task.uuid = Uuid::max()),
        Box::new(|task| task.seq += 1),
        Box::new(|task| task.queue = "q".into()),
        Box::new(|task| task.current_state = "s".into()),
        Box::new(|task| task.auto_target_state = "s".into()),
        Box::new(|task| task.submit_time_ns += 1),
        Box::new(|task| task.update_time_ns += 1),
        Box::new(|task| task.timeout_s += 1),
        Box::new(|task| task.timed_from.wall_ns += 1),
        Box::new(|task| task.timed_from.steady_ns += 1),
        Box::new(|task| task.given_timeout_s += 1),
        Box::new(|task| task.priority += 1),
        Box::new(|task| task.payload = Bytes::from_static(b"p").into()),
        Box::new(|task| task.attempt += 1),
        Box::new(|task| task.worker = "w".into()),
        Box::new(|task| task.claim_timeout_s += 1),
        Box::new(|task| task.request_digest += 1),
        Box::new(|task| task.not_before_ns += 1),
        Box::new(|task| task.max_attempts += 1),
        Box::new(|task| task.is_delayed = !task.is_delayed),
        Box::new(|task| task.claimed_ns += 1),
        Box::new(|task| task.history = task_with_all_fields(7).history),
        Box::new(extras(|extras| extras.unique_key = "u".into())),
        Box::new(extras(|extras| {
            drop(extras.metadata.insert("k".into(), "v".into()))
        })),
        Box::new(extras(|extras| extras.group = "g".into())),
        Box::new(extras(|extras| extras.backoff = Some(Backoff::default()))),
        Box::new(extras(|extras| extras.failures += 1)),
        Box::new(extras(|extras| extras.last_error = "e".into())),
        Box::new(extras(|extras| extras.next_task = Some(Uuid::nil()))),
    ];
    let mut hashes = vec![task(7).hash()];
    for change in changes {
        let mut changed = task(7);
        change(&mut changed);
        assert!(!hashes.contains(&changed.hash()), "{changed:?}");
        hashes.push(changed.hash());
        check_value::<Live>(&changed.uuid.clone(), &Arc::new(changed));
    }
}

/// Archived tasks take most of the space on disk, and have histories.
#[test]
fn a_history_takes_little_room() {
    let ended = Task {
        current_state: "completed".into(),
        auto_target_state: "completed".into(),
        attempt: 1,
        ..task(7)
    };
    let transition = |kind, later_ns, from: &str| Transition {
        at_ns: ended.submit_time_ns + later_ns,
        kind,
        from: from.into(),
        worker: "worker".into(),
        attempt: 1,
    };
    let transitions = [
        transition(TransitionKind::Claimed, 3_600_000_000_000, "submitted"),
        transition(
            TransitionKind::Completed,
            3_700_000_000_000,
            "submitted-working",
        ),
    ];
    let told = Task {
        history: History::from_oldest(0, transitions),
        ..ended.clone()
    };
    let more = told.encode().unwrap().len() - ended.encode().unwrap().len();
    assert!(more <= 70, "{more}");
    assert!(told.memory_bytes() <= ended.memory_bytes() + 200);
}

#[test]
fn a_history_that_names_what_is_not_there_is_damage() {
    let task = task_with_all_fields(7);
    let bytes = task.encode().unwrap();
    let transitions = bytes.len() - 22;
    // The kind of the first transition, and the indexes of its two names.
    for at in [transitions, transitions + 1, transitions + 2] {
        let mut damaged = bytes.clone();
        assert!(damaged[at] < 9, "{damaged:?}");
        damaged[at] = 99;
        assert!(Task::decode("test", task.uuid, &damaged).is_err(), "{at}");
    }
}
