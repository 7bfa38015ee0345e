//! The estimate of the memory for names, and which commands would raise it.

use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::{
    Cancel, Complete, OrderBy, SetLimit, SetQueue, Submit, Target, Update, command::Kind,
};
use crate::queue::limits::memory_growth::{oversized_setting, task_adds_names, work_adds_names};
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::tests::{bytes_of, submit};
use crate::store::View;
use crate::store::name_memory::NameMemory;

fn order(queue: &str, number: usize) -> Submit {
    let metadata = [("order", number), ("tenant", number % 3)];
    Submit {
        queue: queue.into(),
        metadata: metadata
            .map(|(key, value)| (key.to_owned(), value.to_string()))
            .into(),
        ..submit(&format!("{queue}{number}"))
    }
}

fn order_by(queue: &str, keys: &[&str]) -> Kind {
    let keys = keys.iter().map(ToString::to_string).collect();
    Kind::SetQueue(SetQueue {
        queue: queue.into(),
        order_by: Some(OrderBy { keys }),
        ..SetQueue::default()
    })
}

/// A hundred tasks in the queue `q`, which is ordered by these keys.
fn backlog(keys: &[&str]) -> TwoStores {
    let mut both = TwoStores::new(Now {
        wall_ns: 1_700_000_000_000_000_000,
        steady_ns: 1_000_000_000,
    });
    both.apply(order_by("q", keys));
    both.submit_all((0..100).map(|number| order("q", number)));
    both
}

fn names(both: &TwoStores) -> NameMemory {
    both.store().lock().ledger().name_memory()
}

fn target(uuid: Uuid) -> Target {
    Target {
        uuid: bytes_of(uuid),
        ..Target::default()
    }
}

#[test]
fn estimate_follows_the_names_and_is_the_same_after_a_restart() {
    let mut both = backlog(&[]);
    let plain = names(&both);
    both.submit_all((100..200).map(|number| order("q", number)));
    assert_eq!(names(&both), plain);

    both.apply(order_by("q", &["order"]));
    both.prepare();
    both.submit_all((0..3).map(|number| Submit {
        run: "import".into(),
        ..order("other", number)
    }));
    both.claim("q").unwrap();
    both.claim("other").unwrap();
    let keyed = names(&both);
    let live = keyed.live;
    assert_eq!((keyed.queues, live.states), (2, 4));
    assert_eq!((live.keys, live.runs), (200, 1));
    both.restart();
    assert_eq!(names(&both), keyed);

    both.apply(order_by("q", &[]));
    both.prepare();
    assert_eq!(names(&both).live.keys, 0);
    assert!(names(&both).bytes < keyed.bytes / 10);
}

#[test]
fn only_a_new_name_among_many_counts_as_growth() {
    let mut both = backlog(&["order"]);
    let adds = |both: &TwoStores, submit| work_adds_names(&both.memory, &Kind::Submit(submit));
    assert!(adds(&both, order("q", 100)));
    assert!(!adds(&both, order("q", 99)));
    assert!(!adds(&both, order("empty", 100)));

    let edits: [fn(&mut Submit, String); 3] = [
        |submit, name| submit.current_state = name,
        |submit, name| submit.run = name,
        |submit, name| submit.queue = name,
    ];
    for (kind, edit) in edits.into_iter().enumerate() {
        let named = |number: usize| {
            let mut submit = order(&format!("kind{kind}-"), number);
            edit(&mut submit, format!("name{number}"));
            submit
        };
        both.submit_all((0..10).map(named));
        assert!(!adds(&both, named(5000)), "{kind}");
        both.submit_all((10..1100).map(named));
        assert!(adds(&both, named(5000)), "{kind}");
        assert!(!adds(&both, named(5)), "{kind}");
    }
}

#[test]
fn a_task_may_pass_on_its_key_but_not_add_one() {
    let mut both = backlog(&["order"]);
    both.submit_all([order("plain", 0)]);
    let (keyed, plain) = (both.claim("q").unwrap(), both.claim("plain").unwrap());
    let adds = |kind: Kind| {
        work_adds_names(&both.memory, &kind) || task_adds_names(&both.memory, &kind, None)
    };
    let complete = |uuid, next: &[usize]| {
        Kind::Complete(Complete {
            target: Some(target(uuid)),
            further_tasks: next.iter().map(|number| order("q", *number)).collect(),
            ..Complete::default()
        })
    };
    assert!(!adds(complete(keyed, &[])));
    assert!(!adds(complete(keyed, &[200])));
    assert!(adds(complete(keyed, &[200, 201])));
    assert!(adds(complete(plain, &[200])));
    assert!(!adds(Kind::Cancel(Cancel {
        target: Some(target(keyed)),
        ..Cancel::default()
    })));
    assert!(!adds(Kind::Update(Update {
        target: Some(target(keyed)),
        new_state: "paid".into(),
        ..Update::default()
    })));
}

#[test]
fn a_move_to_another_of_many_states_counts_as_growth() {
    let mut both = backlog(&[]);
    both.submit_all((100..200).map(|number| Submit {
        current_state: format!("awaiting-{number}"),
        ..order("q", number)
    }));
    let claimed = both.claim("q").unwrap();
    let adds = |state: &str| {
        let update = Update {
            target: Some(target(claimed)),
            new_state: state.into(),
            ..Update::default()
        };
        task_adds_names(&both.memory, &Kind::Update(update), None)
    };
    assert!(adds("awaiting-200"));
    assert!(!adds("awaiting-199"));
}

#[test]
fn only_a_setting_with_a_key_for_each_task_is_oversized() {
    let mut both = backlog(&[]);
    let is_oversized = |both: &TwoStores, kind: &Kind, free_bytes| {
        oversized_setting(&*both.store().lock(), kind, free_bytes).is_some()
    };
    let by_order = order_by("q", &["order"]);
    assert!(is_oversized(&both, &by_order, 1000));
    assert!(!is_oversized(&both, &by_order, 1 << 20));
    for keys in [&["tenant"][..], &["absent"], &[]] {
        assert!(!is_oversized(&both, &order_by("q", keys), 0), "{keys:?}");
    }

    both.apply(by_order.clone());
    both.prepare();
    assert!(!is_oversized(&both, &by_order, 0));
    let limit = |remove, queues: &[&str]| {
        Kind::SetLimit(SetLimit {
            name: "orders".into(),
            by: vec!["order".into()],
            queues: queues.iter().map(ToString::to_string).collect(),
            remove,
            ..SetLimit::default()
        })
    };
    assert!(is_oversized(&both, &limit(false, &[]), 1000));
    assert!(is_oversized(&both, &limit(false, &["q"]), 1000));
    assert!(!is_oversized(&both, &limit(false, &["other"]), 0));
    assert!(!is_oversized(&both, &limit(true, &[]), 0));
}

#[test]
fn a_queue_with_many_states_is_sampled_too() {
    let mut both = backlog(&[]);
    both.submit_all((100..200).map(|number| Submit {
        current_state: format!("awaiting-{number}"),
        ..order("q", number)
    }));
    both.submit_all((0..10).map(|number| order("other", number)));
    for (key, expected) in [("order", true), ("tenant", false)] {
        let needed = oversized_setting(&*both.store().lock(), &order_by("q", &[key]), 1000);
        assert_eq!(needed.is_some(), expected, "{key}");
    }
}

#[test]
fn regrouping_counts_as_growth_only_if_it_adds_to_many_keys() {
    let mut both = backlog(&[]);
    let adds = |both: &TwoStores| {
        work_adds_names(&both.memory, &Kind::Regroup(both.next_regroup(10).unwrap()))
    };
    both.apply(order_by("q", &["order"]));
    assert!(!adds(&both), "the queue has few keys");
    let step = both.next_regroup(70).unwrap();
    both.apply(Kind::Regroup(step));
    assert!(adds(&both));
    both.prepare();

    for keys in [&["tenant", "order"][..], &["order"], &["tenant"], &[]] {
        both.apply(order_by("q", keys));
        assert!(!adds(&both), "{keys:?}");
        both.prepare();
    }
}
