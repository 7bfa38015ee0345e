//! Random histories of durable steps, compared with an independent model that keeps one list per task and re-evaluates
//! everything after each command.

mod families;

use std::collections::BTreeMap;

use proptest::prelude::*;
use uuid::Uuid;

use super::two_stores::TwoStores;
use super::{assert_consistent, bytes_of, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{self, Target, command::Kind};
use crate::queue::steps::rows;
use crate::queue::{Outcome, cascade};
use crate::store::View;
use crate::store::rows::ExpiringKey;

const S: i64 = 1_000_000_000;

#[derive(Clone, Debug)]
enum Action {
    Save(u8),
    Signal(u8),
    /// By name: the timeout, and whether there is a child. The flag is `wait_for_all`.
    Suspend(BTreeMap<u8, (i64, bool)>, bool),
    EndChild(u8),
    Claim,
    Fail,
    PassSecond,
    Restart,
    /// Moves the parent, unless it is running.
    Move(&'static str),
}

fn action() -> impl Strategy<Value = Action> {
    let name = || 0..12u8;
    let waits = prop::collection::btree_map(name(), (0..4i64, any::<bool>()), 1..4);
    prop_oneof![
        2 => name().prop_map(Action::Save),
        6 => name().prop_map(Action::Signal),
        16 => (waits, any::<bool>()).prop_map(|(waits, all)| Action::Suspend(waits, all)),
        12 => name().prop_map(Action::EndChild),
        12 => Just(Action::Claim),
        2 => Just(Action::Fail),
        8 => Just(Action::PassSecond),
        1 => Just(Action::Restart),
        4 => prop::sample::select(&["default", "other"][..]).prop_map(Action::Move),
    ]
}

#[derive(Default)]
struct Model {
    now_s: i64,
    is_held: bool,
    sources: BTreeMap<u8, &'static str>,
    /// By name: the deadline, and whether there is a live child.
    waits: BTreeMap<u8, (i64, bool)>,
    suspension: Option<(Vec<u8>, bool)>,
}

impl Model {
    fn time_out(&mut self) {
        for (name, _) in self.waits.iter().filter(|(_, wait)| wait.0 <= self.now_s) {
            self.sources.entry(*name).or_insert("timeout");
        }
    }

    fn write(&mut self, name: u8, source: &'static str) {
        self.sources.entry(name).or_insert(source);
    }

    fn missing(&self, names: &[u8]) -> usize {
        names
            .iter()
            .filter(|name| !self.sources.contains_key(name))
            .count()
    }

    fn is_satisfied(&self, (names, all): &(Vec<u8>, bool)) -> bool {
        self.missing(names) < if *all { 1 } else { names.len() }
    }

    fn has_child(&self, name: u8) -> bool {
        self.waits.get(&name).is_some_and(|wait| wait.1)
    }

    fn apply(&mut self, action: &Action) {
        match *action {
            Action::Save(name) => self.write(name, "worker"),
            Action::Signal(name) if self.has_child(name) => {}
            Action::Signal(name) => self.write(name, "signal"),
            Action::Suspend(ref waits, all) if self.is_held => {
                let suspension = (waits.keys().copied().collect(), all);
                if !self.is_satisfied(&suspension) {
                    for (name, (timeout_s, child)) in waits
                        .iter()
                        .filter(|wait| !self.sources.contains_key(wait.0))
                    {
                        let deadline_s = if *timeout_s == 0 {
                            i64::MAX
                        } else {
                            self.now_s + timeout_s
                        };
                        let wait = self.waits.entry(*name).or_insert((deadline_s, *child));
                        if *wait == (i64::MAX, false) {
                            wait.0 = deadline_s;
                        }
                    }
                    (self.is_held, self.suspension) = (false, Some(suspension));
                }
            }
            Action::EndChild(name) if self.has_child(name) => {
                self.write(name, "child");
                self.waits.remove(&name);
            }
            Action::Claim => self.is_held = self.suspension.is_none(),
            Action::Fail => self.is_held = false,
            Action::PassSecond => self.now_s += 1,
            _ => {}
        }
        self.time_out();
        self.suspension = self
            .suspension
            .take()
            .filter(|suspension| !self.is_satisfied(suspension));
    }
}

fn target(name: &str) -> Option<Target> {
    Some(Target {
        uuid: bytes_of(uuid_of(name)),
        ..Target::default()
    })
}

fn wait(name: String, timeout_s: i64, has_child: bool) -> durable::Wait {
    let child = has_child.then(|| durable::Submit {
        queue: "children".into(),
        ..submit(&name)
    });
    durable::Wait {
        name,
        timeout_s,
        child,
        is_sleep: false,
        ..Default::default()
    }
}

fn perform(stores: &mut TwoStores, action: &Action) {
    let parent = target("parent");
    let queue = stores
        .memory
        .live(uuid_of("parent"))
        .unwrap()
        .unwrap()
        .queue
        .to_string();
    stores.apply(match action {
        Action::Save(name) => Kind::SaveStep(durable::SaveStep {
            target: parent,
            name: name.to_string(),
            value: "v".into(),
            ..Default::default()
        }),
        Action::Signal(name) => Kind::Signal(durable::Signal {
            target: parent,
            name: name.to_string(),
            ..Default::default()
        }),
        Action::Suspend(waits, all) => Kind::Suspend(durable::Suspend {
            target: parent,
            waits: waits
                .iter()
                .map(|(name, (timeout_s, child))| wait(name.to_string(), *timeout_s, *child))
                .collect(),
            used: Default::default(),
            wait_for_all: *all,
            ..Default::default()
        }),
        Action::EndChild(name) => Kind::Complete(durable::Complete {
            target: target(&name.to_string()),
            ..Default::default()
        }),
        Action::Claim => super::two_stores::claim(&queue),
        Action::Move(target) => Kind::Bulk(durable::Bulk {
            filter: Some(durable::Filter {
                queue,
                ..Default::default()
            }),
            act: Some(durable::bulk::Act::Change(durable::Change {
                new_queue: (*target).into(),
                ..Default::default()
            })),
            ..Default::default()
        }),
        Action::Fail => Kind::Fail(durable::Fail {
            target: parent,
            ..Default::default()
        }),
        Action::PassSecond => {
            stores.now = Now::from_ns(stores.now.wall_ns + S);
            return stores.pass_time();
        }
        Action::Restart => return stores.restart(),
    });
}

fn cancel(stores: &mut TwoStores, name: &str) {
    stores.apply(Kind::Cancel(durable::Cancel {
        target: target(name),
        ..Default::default()
    }));
}

fn assert_nothing_remains(stores: &TwoStores) {
    assert_eq!(stores.memory.counts().total(), 0);
    assert!(!stores.memory.expiring_rows().any(|(key, _)| matches!(
        ExpiringKey::parse(key),
        Some(ExpiringKey::Step(..) | ExpiringKey::Message(..))
    )));
    assert_consistent(&stores.memory);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn steps_follow_the_model(actions in prop::collection::vec(action(), 20..60)) {
        let (mut stores, mut model) = (TwoStores::new(Now::from_ns(S)), Model::default());
        stores.submit_all([submit("parent")]);
        for action in [Action::Claim].iter().chain(&actions) {
            perform(&mut stores, action);
            model.apply(action);
            let state = stores.store().lock();
            let task = state.live(uuid_of("parent")).unwrap().unwrap();
            let (values, waits) = rows::list(&*state, &task).unwrap();
            // The model applies a deadline immediately, and the state machine before the next value.
            let overdue = || waits.iter().filter(|wait| wait.is_due(stores.now));
            let times = values.iter().map(|step| step.details.overdue_since_ns.unwrap_or(step.at_ns));
            prop_assert!(times.chain(overdue().filter_map(|wait| Some(wait.deadline?.wall_ns)).min()).is_sorted());
            let sources = values.iter().map(|step| (&step.name, step.source.name())).chain(overdue().map(|wait| (&wait.name, "timeout")));
            let sources: BTreeMap<u8, _> = sources.map(|(name, source)| (name.parse().unwrap(), source)).collect();
            prop_assert_eq!(&sources, &model.sources);
            prop_assert_eq!((task.is_in_flight(), task.is_suspended()), (model.is_held, model.suspension.is_some()));
            prop_assert_eq!(state.counts().suspended(&task.queue), u64::from(task.is_suspended()));
            let children = model.waits.values().filter(|wait| wait.1).count();
            prop_assert_eq!(state.counts().total(), 1 + children as u64);
        }
        cancel(&mut stores, "parent");
        assert_nothing_remains(&stores);
    }
}

#[test]
fn large_tree_is_canceled_over_several_log_entries_and_a_restart() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let spawn = |stores: &mut TwoStores, parent: Uuid, prefix: usize, children: usize| {
        let outcome = stores.apply(Kind::Suspend(durable::Suspend {
            target: Some(Target {
                uuid: bytes_of(parent),
                ..Target::default()
            }),
            waits: (0..children)
                .map(|number| wait(format!("{prefix}-{number}"), 0, true))
                .collect(),
            used: Default::default(),
            wait_for_all: true,
            ..Default::default()
        }));
        assert!(matches!(outcome, Outcome::Suspension { .. }), "{outcome:?}");
    };
    stores.submit_all([submit("parent")]);
    let parent = stores.claim("default").unwrap();
    spawn(&mut stores, parent, 0, 4);
    for number in 1..=4 {
        let child = stores.claim("children").unwrap();
        spawn(&mut stores, child, number, 260);
    }
    cancel(&mut stores, "parent");
    assert!(cascade::has_pending(&stores.memory));
    stores.restart();
    stores.pass_time();
    assert!(!cascade::has_pending(&stores.memory));
    assert_nothing_remains(&stores);
}
