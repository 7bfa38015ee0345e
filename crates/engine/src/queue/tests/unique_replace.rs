//! Random submits with unique keys, where the newest may replace earlier ones. At most one task per key is claimable or held, and
//! the last submit is processed last.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{command, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{
    self, Bulk, Cancel, Claim, Complete, Fail, LogEntry, RaiseVersion, Requeue, Target, UniqueMode,
    bulk, command::Kind,
};
use crate::queue::apply;
use crate::queue::base::interned_names;
use crate::store::rows::{Position, Task};
use crate::store::{MemoryStore, View};
use crate::version;

const KEYS: [&str; 2] = ["k", "l"];

#[derive(Clone, Debug)]
enum Act {
    Submit {
        key: usize,
        mode: i32,
        delay_s: i64,
        max_attempts: i64,
    },
    Claim,
    /// Completes the live task at this index, optionally with a next task for the given key.
    Complete(usize, Option<(usize, i32)>),
    Fail(usize),
    Cancel(usize),
    Requeue,
    CancelAll,
    TimeOut,
    Wait,
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let key = || 0..KEYS.len();
    let submit = (key(), 0..3i32, 0..4i64, 0..3i64);
    let submit = submit.prop_map(|(key, mode, delay_s, max_attempts)| Act::Submit {
        key,
        mode,
        delay_s,
        max_attempts,
    });
    let place = || 0..6usize;
    prop::collection::vec(
        prop_oneof![
            5 => submit,
            4 => Just(Act::Claim),
            2 => (place(), prop::option::of((key(), 0..3i32))).prop_map(|(at, next)| Act::Complete(at, next)),
            1 => place().prop_map(Act::Fail),
            1 => place().prop_map(Act::Cancel),
            1 => Just(Act::Requeue),
            1 => Just(Act::CancelAll),
            1 => Just(Act::TimeOut),
            2 => Just(Act::Wait),
        ],
        1..60,
    )
}

#[derive(Default)]
struct Run {
    store: MemoryStore,
    now_s: i64,
    made: usize,
    /// The most recently submitted payload of each key.
    last: BTreeMap<String, Vec<u8>>,
}

impl Run {
    fn new() -> Self {
        let mut run = Self::default();
        let version = version::NEWEST;
        run.apply(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        }));
        run
    }

    fn apply(&mut self, kind: Kind) {
        let entry = LogEntry {
            now: Some(Now::from_ns(self.now_s * 1_000_000_000)),
            commands: vec![command(kind)],
            ..LogEntry::default()
        };
        let position = Position {
            index: self.store.header().position.index + 1,
            ..Position::default()
        };
        apply(&mut self.store, entry, position).unwrap();
    }

    fn draft(&mut self, key: usize, mode: i32) -> durable::Submit {
        self.made += 1;
        let payload = self.made.to_string().into_bytes();
        let mut draft = submit(&format!("t{}", self.made));
        draft.unique_key = KEYS[key].into();
        draft.payload = payload.into();
        draft.unique_mode = mode;
        draft
    }

    fn at(&self, place: usize) -> Option<Task> {
        let tasks: Vec<_> = self.store.live_tasks().collect();
        let at = place.checked_rem(tasks.len())?;
        Some(Task::clone(tasks[at]))
    }

    fn target(&self, place: usize) -> Option<Target> {
        let task = self.at(place)?;
        Some(Target {
            uuid: super::bytes_of(task.uuid),
            attempt: task.attempt,
            ..Target::default()
        })
    }

    fn perform(&mut self, act: Act) {
        let kind = match act {
            Act::Wait => {
                self.now_s += 1;
                Kind::Ripen(durable::Ripen::default())
            }
            Act::Submit {
                key,
                mode,
                delay_s,
                max_attempts,
            } => {
                let mut draft = self.draft(key, mode);
                draft.max_attempts = max_attempts;
                draft.times_out_waiting = delay_s == 3;
                draft.timeout_s = delay_s;
                if delay_s > 0 {
                    draft.not_before_ns = (self.now_s + delay_s) * 1_000_000_000;
                }
                Kind::Submit(draft)
            }
            Act::Claim => Kind::Claim(Claim {
                queue: "default".into(),
                current_state: "submitted".into(),
                override_timeout_s: 10,
                ..Claim::default()
            }),
            Act::Complete(place, next) => Kind::Complete(Complete {
                target: self.target(place),
                next_task: next.map(|(key, mode)| self.draft(key, mode)),
                ..Complete::default()
            }),
            Act::Fail(place) => Kind::Fail(Fail {
                target: self.target(place),
                ..Fail::default()
            }),
            Act::Cancel(place) => Kind::Cancel(Cancel {
                target: self.target(place),
                ..Cancel::default()
            }),
            Act::CancelAll => Kind::Bulk(Bulk {
                filter: Some(durable::Filter::default()),
                include_in_flight: true,
                act: Some(bulk::Act::Cancel(durable::CancelAll::default())),
                ..Bulk::default()
            }),
            Act::TimeOut => {
                self.now_s += 20;
                Kind::TimeOut(durable::TimeOut::default())
            }
            Act::Requeue => Kind::Bulk(Bulk {
                filter: Some(durable::Filter {
                    queue: "default".into(),
                    ..durable::Filter::default()
                }),
                act: Some(bulk::Act::Requeue(Requeue::default())),
                ..Bulk::default()
            }),
        };
        let newest = match &kind {
            Kind::Submit(draft) => Some(draft.clone()),
            Kind::Complete(complete) if complete.target.is_some() => complete.next_task.clone(),
            _ => None,
        };
        self.apply(kind);
        if let Some(draft) = newest
            && draft.unique_mode() != UniqueMode::Keep
        {
            self.last.insert(draft.unique_key, draft.payload.to_vec());
        }
    }

    /// Live tasks that were submitted with a key, and are not dead.
    fn of(&self, key: &str) -> Vec<Task> {
        let has_key = |task: &&std::sync::Arc<Task>| {
            let extras = &task.extras;
            let has_key =
                *extras.unique_key == *key || extras.behind.is_some() && *extras.lost_key == *key;
            has_key && (task.current_state != interned_names::dead() || task.is_in_flight())
        };
        let tasks = self.store.live_tasks().filter(has_key);
        tasks.map(|task| Task::clone(task)).collect()
    }

    fn check(&self) {
        for key in KEYS {
            let (behind, ahead): (Vec<_>, Vec<_>) = self
                .of(key)
                .into_iter()
                .partition(|task| task.extras.behind.is_some());
            assert!(ahead.len() <= 1, "{key}: {ahead:?}");
            assert!(behind.len() <= 1, "{key}: {behind:?}");
            let Some(behind) = behind.first() else {
                continue;
            };
            assert!(behind.is_delayed, "{behind:?}");
            let ahead = ahead.first().expect("it has no predecessor");
            assert_eq!(ahead.extras.follower, Some(behind.uuid));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_newest_is_done_last(acts in acts()) {
        let mut run = Run::new();
        for act in acts {
            run.perform(act);
            run.check();
        }
        super::assert_consistent(&run.store);
    }
}

#[test]
fn what_came_last_is_done_last() {
    let mut run = Run::new();
    for mode in [0, 1, 1, 2, 1] {
        run.perform(Act::Submit {
            key: 0,
            mode,
            delay_s: 0,
            max_attempts: 0,
        });
        run.perform(Act::Claim);
    }
    run.perform(Act::Complete(0, None));
    run.perform(Act::Claim);
    let left = run.of("k");
    assert_eq!(left.len(), 1);
    assert_eq!(left[0].payload.load().unwrap(), run.last["k"]);
    assert_ne!(left[0].uuid, uuid_of("t1"));
}
