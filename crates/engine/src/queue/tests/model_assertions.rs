//! Compares the state with that of the model.

use std::collections::BTreeMap;

use super::model::{HistoryItem, Model};
use super::model_types::Row;
use super::random_log::{QUEUES, STATES};
use crate::now::Now;
use crate::proto::durable::{Filter, Schedule};
use crate::queue::base::lookup;
use crate::queue::schedule;
use crate::queue::workflows::{results, runs};
use crate::read::list::{Order, Scope, Search};
use crate::read::{list, task_history};
use crate::store::rows::Direction;
use crate::store::{MemoryStore, View, reserved};

pub fn assert_same_state(store: &MemoryStore, model: &Model) {
    for queue in QUEUES {
        assert_eq!(store.waiting(queue), model.waiting(queue), "waiting");
        let control = store.controls().get(queue);
        let found = control.into_iter().flat_map(|it| &it.settings.stages);
        let modeled = model.limits.get(queue).into_iter();
        assert!(found.eq(modeled.flat_map(|it| &it.stages)), "stages");
        for state in STATES {
            let order = model.order(queue, state);
            let expected: Vec<Row> = order
                .iter()
                .map(|at| model.tasks[*at].row.clone())
                .collect();
            let tasks = store.ready_tasks(queue, state);
            let found: Vec<Row> = tasks.map(|task| Row::from(&**task)).collect();
            assert_eq!(found, expected, "order of {queue} {state}");
            assert_eq!(store.claimable(queue, state), expected.len() as u64);
            let live = model.live(queue, state) as u64;
            assert_eq!(store.counts().live(queue, state), live);
        }
    }
    let delayed = crate::testing::delay_timers(store).into_iter();
    let delayed: Vec<_> = delayed.map(|(due, uuid)| (due.at_ns, uuid)).collect();
    assert_eq!(delayed, model.delayed(), "delayed");
    let mut expected: Vec<Row> = Vec::new();
    for entry in model.tasks.iter().filter(|entry| entry.archived.is_some()) {
        expected.push(entry.row.clone());
    }
    expected.sort_by_key(|row| row.uuid);
    let found: Vec<Row> = store
        .archived_tasks()
        .map(|task| Row::from(&**task))
        .collect();
    assert_eq!(found, expected, "archive");
    assert_same_idempotency_records(store, model);
    let schedules = store.documents().of_kind(reserved::SCHEDULES);
    let schedules = schedules.map(|(name, value)| (name.to_string(), schedule::decode(value)));
    let found: BTreeMap<String, Schedule> = schedules
        .map(|(name, value)| (name, value.unwrap()))
        .collect();
    assert_eq!(found, model.schedules, "schedules");
    let totals = store.header().totals;
    let found = (
        totals.submitted,
        totals.completed,
        totals.canceled,
        totals.timed_out,
        totals.failed,
    );
    let expected = (
        model.submitted,
        model.completed,
        model.canceled,
        model.timed_out,
        model.failed,
    );
    assert_eq!(found, expected, "totals");
    let clock = Now {
        wall_ns: model.clock,
        steady_ns: model.steady,
    };
    assert_eq!(store.header().now, clock, "clock");
}

/// Stored responses, results and runs must match the model. No request key begins with two control characters.
pub fn assert_same_idempotency_records(store: &MemoryStore, model: &Model) {
    let caller = match model.version >= 2 {
        true => "\u{1f}",
        false => "",
    };
    let remembered = model.remembered.iter();
    let mut expected: Vec<(String, i64)> = remembered
        .map(|one| (format!("{caller}{}", one.key), one.expires))
        .collect();
    expected.sort();
    let is_request = |key: &str| !key.chars().nth(1).is_some_and(char::is_control);
    let found = store
        .expiring_rows()
        .filter(|(key, _)| is_request(key))
        .map(|(key, answer)| (key.to_string(), answer.expires_ns));
    assert_eq!(found.collect::<Vec<_>>(), expected, "idempotency records");
    let now = store.header().now;
    for task in store.archived_tasks() {
        let kept = model.results.iter().find(|(of, ..)| *of == task.uuid);
        let kept =
            kept.filter(|(_, expires, _)| *expires > now.steady_ns && task.extras.keeps_result);
        let found = results::get(store, now, task).unwrap();
        assert_eq!(found, kept.map(|(_, _, found)| found.clone()), "result");
    }
    for (run, sums) in &model.runs {
        let found = runs::get(store, run).unwrap().unwrap();
        let found = [
            found.submitted,
            found.completed,
            found.canceled,
            found.expired,
        ];
        assert_eq!(found, *sums, "{run}");
    }
}

/// Each task's history must be what the model recorded.
pub fn assert_same_histories(store: &MemoryStore, model: &Model) {
    for entry in &model.tasks {
        let task = lookup::find_by_uuid(store, entry.row.uuid)
            .unwrap()
            .unwrap();
        let (told, dropped) = task_history::entries(&task);
        let told: Vec<HistoryItem> = told
            .into_iter()
            .map(|one| {
                let [from, to, worker] =
                    [one.from, one.to, one.worker].map(|name| name.to_string());
                (one.at_ns, one.kind, from, to, worker, one.attempt)
            })
            .collect();
        assert_eq!((told, dropped), (entry.history.clone(), 0));
    }
}

/// Lists must match a full scan and contain each task once, for any page size.
pub fn assert_same_lists(store: &MemoryStore, model: &Model, filter: &Filter, limit: usize) {
    let uuids = |archived| {
        let fitting = model.fitting(filter, archived).into_iter();
        fitting.map(|at| model.tasks[at].row.uuid)
    };
    for scope in [Scope::Live, Scope::Archived, Scope::Both] {
        let mut expected: Vec<_> = match scope {
            Scope::Live => uuids(false).collect(),
            Scope::Archived => uuids(true).collect(),
            Scope::Both => uuids(false).chain(uuids(true)).collect(),
        };
        expected.sort();
        for direction in [Direction::Forward, Direction::Backward] {
            let search = Search {
                filter,
                scope,
                order: Order::Uuid,
                direction,
            };
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let piece = list::read_page(store, search, after, limit).unwrap();
                found.extend(piece.rows.iter().map(|row| row.uuid));
                after = piece.resume;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found, expected, "{search:?}");
            expected.reverse();
        }
    }
}
