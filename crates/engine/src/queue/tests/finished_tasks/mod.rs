//! Lookups by key and kept payloads in random histories, compared with a list of tasks.

use std::fs;

use bytes::Bytes;
use proptest::prelude::*;

use super::two_stores::TwoStores;
use super::{bytes_of, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{self, Target, command::Kind};
use crate::queue::rules::kept_payloads;
use crate::queue::steps::rows;
use crate::queue::{Outcome, TaskRow, cascade};
use crate::read::indexed;
use crate::store::View;
use crate::store::rows::{Direction, Label};

const S: i64 = 1_000_000_000;
const QUEUES: [&str; 2] = ["a", "a b"];
const KEYS: [&str; 3] = ["k", "k k", "l"];

struct ModelTask {
    name: String,
    queue: usize,
    key: &'static str,
    payload: Bytes,
    finished_s: Option<i64>,
    is_kept: bool,
}

#[derive(Default)]
struct Model {
    tasks: Vec<ModelTask>,
    default_s: i64,
    own_s: [i64; 2],
}

fn target(name: &str) -> Option<Target> {
    Some(Target {
        uuid: bytes_of(uuid_of(name)),
        ..Target::default()
    })
}

fn signal(task: &str, name: String, value: Bytes) -> Kind {
    Kind::Signal(durable::Signal {
        target: target(task),
        name,
        value,
        ..Default::default()
    })
}

fn cancel(task: &str) -> Kind {
    Kind::Cancel(durable::Cancel {
        target: target(task),
        ..Default::default()
    })
}

impl Model {
    fn retention_s(&self, queue: usize) -> i64 {
        match self.own_s[queue] {
            0 => self.default_s,
            own_s => own_s,
        }
    }

    /// The uuids of purged tasks are used again, and dead tasks lose their keys.
    fn submit(&mut self, stores: &mut TwoStores, queue: usize, number: usize) {
        let is_free = |name: &String| self.tasks.iter().all(|task| task.name != *name);
        let name = (0..1000)
            .map(|name| name.to_string())
            .find(is_free)
            .unwrap();
        let (key, payload) = (KEYS[number % 3], Bytes::from(name.repeat(number % 4 * 500)));
        let outcome = stores.apply(Kind::Submit(durable::Submit {
            queue: QUEUES[queue].into(),
            unique_key: key.into(),
            payload: payload.clone(),
            current_state: if number < 4 { "dead" } else { "submitted" }.into(),
            ..submit(&name)
        }));
        if matches!(outcome, Outcome::Task(_)) {
            stores.apply(signal(&name, "step".into(), payload.clone()));
            self.tasks.push(ModelTask {
                name,
                queue,
                key,
                payload,
                finished_s: None,
                is_kept: false,
            });
        }
    }

    fn apply(&mut self, stores: &mut TwoStores, (action, queue, number): (u8, usize, usize)) {
        let (now_s, seconds) = (stores.now.steady_ns / S, number as i64);
        let (name, before_ns) = (QUEUES[queue].to_owned(), (now_s - seconds) * S);
        let is_due = |task: &ModelTask| {
            task.queue == queue && task.finished_s.is_some_and(|at| at * S < before_ns)
        };
        let is_kept = self.retention_s(queue) > 0;
        let command = match action {
            0..8 => return self.submit(stores, queue, number),
            8..14 => {
                let is_live =
                    |task: &&mut ModelTask| task.queue == queue && task.finished_s.is_none();
                let Some(task) = self.tasks.iter_mut().find(is_live) else {
                    return;
                };
                (task.finished_s, task.is_kept) = (Some(now_s), is_kept);
                cancel(&task.name)
            }
            14..16 => {
                self.default_s = seconds * 3;
                Kind::SetPayloadRetention(durable::PayloadRetention {
                    kept_ns: self.default_s * S,
                })
            }
            16..18 => {
                self.own_s[queue] = seconds - 1;
                Kind::SetQueue(durable::SetQueue {
                    queue: name,
                    payload_retention_s: Some(seconds - 1),
                    ..Default::default()
                })
            }
            18..20 => {
                self.tasks
                    .iter_mut()
                    .for_each(|task| task.is_kept &= !is_due(task));
                Kind::PurgePayloads(durable::PurgePayloads {
                    queue: name,
                    before_ns,
                    limit: 0,
                })
            }
            20..22 => {
                self.tasks.retain(|task| !is_due(task));
                Kind::PurgeArchive(durable::PurgeArchive {
                    queue: name,
                    before_ns,
                    limit: 0,
                })
            }
            _ => {
                if number < 4 {
                    stores.store().write_snapshot(true).unwrap();
                    fs::write(stores.store().directory().join("checkpoint.damaged"), "").unwrap();
                }
                return stores.restart();
            }
        };
        stores.apply(command);
    }

    fn assert_matches(&self, view: &impl View, now: Now, key: &str) {
        let found =
            indexed::read_page(view, Label::Key(key), None, Direction::Forward, 1000).unwrap();
        let expected: Vec<_> = self.tasks.iter().filter(|task| task.key == key).collect();
        assert_eq!(found.rows.len(), expected.len());
        for (row, task) in found.rows.into_iter().zip(expected) {
            assert_eq!(row.uuid, uuid_of(&task.name));
            assert_eq!(
                matches!(row, TaskRow::Archived(_)),
                task.finished_s.is_some()
            );
            let Some(finished_s) = task.finished_s else {
                continue;
            };
            let is_kept =
                task.is_kept && now.steady_ns / S - finished_s < self.retention_s(task.queue);
            let payload = if is_kept { &task.payload[..] } else { &[] };
            assert_eq!(kept_payloads::is_kept(view, now, &row).unwrap(), is_kept);
            assert_eq!(
                rows::list_archived(view, now, &row).unwrap()[0].value,
                payload
            );
            assert_eq!(
                kept_payloads::attach(view, now, row)
                    .unwrap()
                    .payload
                    .load()
                    .unwrap(),
                payload
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn keys_and_kept_payloads_follow_the_model(actions in prop::collection::vec((0..23u8, 0..2usize, 0..12usize), 1..150)) {
        let (mut stores, mut model) = (TwoStores::new(Now::from_ns(S)), Model::default());
        for action in actions {
            stores.now = Now::from_ns(stores.now.steady_ns + S);
            model.apply(&mut stores, action);
            for key in KEYS {
                model.assert_matches(&*stores.store().lock(), stores.now, key);
            }
        }
        for queue in QUEUES.map(String::from) {
            stores.apply(Kind::PurgePayloads(durable::PurgePayloads { queue, before_ns: i64::MAX, limit: 0 }));
        }
        prop_assert_eq!(stores.memory.ledger().history().kept_bytes(), 0);
    }
}

#[test]
fn values_are_readable_while_their_move_is_deferred() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    stores.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: S,
    }));
    for (task, steps) in [("a", 501), ("b", 2)] {
        stores.submit_all([submit(task)]);
        for step in 0..steps {
            stores.apply(signal(task, step.to_string(), "v".into()));
        }
    }
    stores.apply(Kind::Bulk(durable::Bulk {
        filter: Some(Default::default()),
        act: Some(durable::bulk::Act::Cancel(Default::default())),
        ..Default::default()
    }));
    for is_deferred in [true, false] {
        assert_eq!(cascade::has_pending(&stores.memory), is_deferred);
        for (task, steps) in [("a", 501), ("b", 2)] {
            let task = stores.memory.archived(uuid_of(task)).unwrap().unwrap();
            let values = rows::list_archived(&stores.memory, stores.now, &task).unwrap();
            assert_eq!(
                values.iter().filter(|step| step.value == "v").count(),
                steps
            );
        }
        stores.pass_time();
    }
}
