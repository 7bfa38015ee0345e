//! Measures the memory that a backlog needs for each of its keys, after a restart has rebuilt it.

use std::sync::Arc;

use prost::Message;

use crate::now::Now;
use crate::proto::durable::{Limit, QueueSettings};
use crate::store::ledger::counts::Counts;
use crate::store::ledger::usage::Usage;
use crate::store::memtable::offers::{EvalContext, Offers};
use crate::store::reserved::{LIMITS, SETTINGS};
use crate::store::rows::{Costs, DocumentKey, Extras, Position, Task};
use crate::store::{Change, Store, StoreOptions, View, ViewMut};
use crate::testing::task;

const TASKS: u64 = 4000;

fn settings(settings: QueueSettings) -> Change {
    Change::Document {
        key: DocumentKey {
            kind: SETTINGS,
            name: "queue".into(),
        },
        before: None,
        after: Some(settings.encode_to_vec().into()),
    }
}

fn ordering() -> Change {
    settings(QueueSettings {
        order_by: vec!["order".into()],
        ..QueueSettings::default()
    })
}

fn keyed_limit(unit: &str) -> Change {
    let limit = Limit {
        number: 1,
        by: vec!["order".into()],
        unit: unit.into(),
        amount: 5000,
        per_s: 60,
        ..Limit::default()
    };
    Change::Document {
        key: DocumentKey {
            kind: LIMITS,
            name: "limit".into(),
        },
        before: None,
        after: Some(limit.encode_to_vec().into()),
    }
}

/// A task with its own key. The keys arrive in no particular order.
fn with_key(seq: u64) -> Task {
    let costs = Costs {
        most: [("tokens".into(), 1000 + seq)].into(),
        ..Costs::default()
    };
    let extras = Extras {
        group: format!("{:08}", seq * 7919 % TASKS).into(),
        costs: Some(costs.into()),
        ..Extras::default()
    };
    Task {
        timeout_s: 0,
        request_digest: 0,
        extras: extras.into(),
        ..task(seq)
    }
}

/// The peak memory of the counts, usage and offers of a backlog, divided by its tasks.
fn bytes_per_task(document: Change, task: impl Fn(u64) -> Task) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
    let mut state = store.lock();
    state.begin_entry(Now::from_ns(1));
    state.record(document).unwrap();
    for seq in 0..TASKS {
        state.record(Change::Submit(Arc::new(task(seq)))).unwrap();
    }
    state.end_entry(Position::default()).unwrap();
    let first = task(0);
    let allocations = allocation_counter::measure(|| {
        let mut counts = Counts::default();
        (0..TASKS).for_each(|seq| counts.add_task(&task(seq)));
        let usage = Usage::new(state.controls(), &counts);
        let mut offers = Offers::default();
        offers.build(&mut EvalContext::new(&*state)).unwrap();
        assert_eq!(&usage, state.ledger().usage());
        let offered = offers.first(&first.queue, &first.current_state);
        assert_eq!(offered.map(|(_, uuid)| uuid), Some(first.uuid));
    });
    allocations.bytes_max / TASKS
}

#[test]
fn key_with_one_task_needs_little_memory() {
    let fair = settings(QueueSettings {
        group_by: "order".into(),
        is_fair: true,
        ..QueueSettings::default()
    });
    for (what, document, most) in [
        ("ordering", ordering(), 260),
        ("fair scheduling", fair, 260),
        ("rate limit", keyed_limit(""), 260),
        ("quota", keyed_limit("tokens"), 350),
    ] {
        let bytes = bytes_per_task(document, with_key);
        println!("{what}: {bytes} bytes per key");
        assert!(bytes <= most, "{what}: {bytes} bytes per key");
    }
}

#[test]
fn state_or_queue_with_one_keyed_task_needs_little_memory() {
    let per_state = bytes_per_task(ordering(), |seq| Task {
        current_state: format!("state {seq}").into(),
        ..with_key(seq)
    });
    let per_queue = bytes_per_task(keyed_limit(""), |seq| Task {
        queue: format!("queue {seq}").into(),
        ..with_key(seq)
    });
    println!("{per_state} bytes per state, {per_queue} per queue");
    assert!(per_state <= 1000, "{per_state} bytes per state");
    assert!(per_queue <= 1800, "{per_queue} bytes per queue");
}
