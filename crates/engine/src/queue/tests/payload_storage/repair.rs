//! Damaged and missing blobs: repair, loss, and snapshots that fetch only what a node lacks.

use std::path::Path;

use proptest::prelude::*;

use super::*;
use crate::queue::tests::two_stores::apply_one;
use crate::store::damage::{BlobId, Copies};
use crate::store::rows::{Status, Task};
use crate::version::NEWEST;

fn target(number: u8) -> Option<Target> {
    Some(Target {
        uuid: task(number).uuid,
        ..Target::default()
    })
}

fn live(stores: &TwoStores, number: u8) -> Task {
    let found = stores.store().lock().live(uuid_of(&number.to_string()));
    Task::clone(&found.unwrap().unwrap())
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Flips a bit in the value that repeats a byte, and discards it.
fn lose(stores: &mut TwoStores, byte: u8) {
    stores.restart();
    for path in segments(stores.store()) {
        edit(&path, |bytes| {
            if let Some(at) = bytes.windows(100).position(|found| found == [byte; 100]) {
                bytes[at + 50] ^= 1;
            }
        });
    }
    let survey = stores.store().repair_all(|_| Copies::new()).unwrap();
    let values = stores.store().losses(&survey).unwrap();
    assert!(!values.is_empty());
    stores.apply(Kind::DiscardValues(durable::DiscardValues { values }));
    stores.restart();
    stores.store().lock().check().unwrap();
    read(&stores.store().export_state().unwrap(), 0);
}

fn copies_from(peer: &Store, wanted: &[BlobId]) -> Copies {
    let copy = |id: &BlobId| Some((id.blob.fingerprint(), peer.find_copy(id).unwrap()?));
    wanted.iter().filter_map(copy).collect()
}

fn bulk(act: durable::bulk::Act) -> Kind {
    Kind::Bulk(durable::Bulk {
        filter: Some(durable::Filter {
            current_state: "dead".into(),
            ..Default::default()
        }),
        act: Some(act),
        limit: 100,
        ..Default::default()
    })
}

fn requeue() -> Kind {
    bulk(durable::bulk::Act::Requeue(durable::Requeue::default()))
}

fn save_step(stores: &mut TwoStores, number: u8, name: &str, value: bytes::Bytes) {
    stores.apply(Kind::SaveStep(durable::SaveStep {
        target: target(number).map(|target| Target {
            attempt: 1,
            ..target
        }),
        name: name.into(),
        value,
        ..Default::default()
    }));
}

#[test]
fn entry_that_finishes_many_tasks_leaves_some_of_their_steps_to_later_entries() {
    let mut stores = with_tasks(NEWEST, 8);
    stores.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: 9,
    }));
    for number in 0..8 {
        stores.claim("default");
        for step in 0..16 {
            save_step(
                &mut stores,
                number,
                &step.to_string(),
                vec![step; 250_000].into(),
            );
        }
    }
    stores.restart();
    let complete = |number| durable::Command {
        kind: Some(Kind::Complete(durable::Complete {
            target: target(number),
            ..Default::default()
        })),
        ..Default::default()
    };
    let entry = durable::LogEntry {
        commands: (0..8).map(complete).collect(),
        ..Default::default()
    };
    let mut state = stores.store().lock();
    let mut position = state.header().position.clone();
    position.index += 1;
    crate::queue::apply(&mut *state, entry, position).unwrap();
    assert!(state.active_bytes() < 22 << 20, "{}", state.active_bytes());

    for _ in 0..3 {
        let last = state.archived(uuid_of("7")).unwrap().unwrap();
        let steps = crate::queue::steps::rows::list_archived(&*state, stores.now, &last).unwrap();
        assert_eq!(
            steps.iter().map(|step| step.value.len()).sum::<usize>(),
            4_000_000
        );
        apply_one(&mut *state, stores.now, None);
    }
    assert!(!crate::queue::cascade::has_pending(&*state));
}

#[test]
fn entries_neither_read_nor_hold_stored_payloads() {
    let mut stores = with_tasks(NEWEST, 0);
    stores.submit_all((0..5).map(|number| Submit {
        payload: vec![number; 200_000].into(),
        ..task(number)
    }));
    stores.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: 9,
    }));
    stores.restart();
    fs::remove_file(&segments(stores.store())[0]).unwrap();
    for _ in 0..5 {
        stores.claim("default").unwrap();
    }
    for number in 0..5 {
        stores.apply(Kind::Fail(durable::Fail {
            target: target(number),
            ..Default::default()
        }));
    }
    cancel(&mut stores, 0..3);
    assert!(stores.store().lock().active_bytes() < 100_000);
    stores.store().write_snapshot(true).unwrap();
    assert!(!stores.store().has_damage());
}

#[test]
fn bad_first_sector_costs_only_the_payload_in_it() {
    let mut stores = with_tasks(NEWEST, 31);
    // No row needs this payload, but a snapshot could.
    cancel(&mut stores, [30]);
    stores.restart();
    edit(&segments(stores.store())[0], |bytes| {
        bytes[..512].fill(0xff)
    });
    let left = stores.store().repair_all(|_| Copies::new()).unwrap();
    assert_eq!(left.damaged.len(), 1);
    let is_intact = |number: &u8| {
        live(&stores, *number)
            .payload
            .load()
            .is_ok_and(|payload| payload == task(*number).payload)
    };
    assert_eq!((0..30).filter(is_intact).count(), 29);
    let file = fs::read(&segments(stores.store())[0]).unwrap();
    assert!(file.windows(BYTES).any(|found| found == [30; BYTES]));
}

#[test]
fn damage_is_found_if_all_segments_are_empty() {
    let mut stores = with_tasks(NEWEST, 5);
    for path in segments(stores.store()) {
        fs::write(path, []).unwrap();
    }
    stores.restart();
    let survey = stores.store().repair_all(|_| Default::default()).unwrap();
    assert_eq!(survey.damaged.len(), 5);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn any_damage_to_a_segment_is_repaired_from_a_peer(kind in 0..4, at in prop_oneof![0..50usize, 0..5 * BYTES]) {
        // The peer has some payloads in memory, and the others at other locations.
        let (mut stores, mut peer) = (with_tasks(NEWEST, 5), with_tasks(NEWEST, 0));
        peer.submit_all([task(4), task(1)]);
        peer.restart();
        peer.submit_all([0, 2, 3].map(task));
        let path = segments(stores.store()).remove(0);
        match kind {
            0 => edit(&path, |bytes| bytes[at] ^= 1 << (at % 8)),
            1 => edit(&path, |bytes| bytes.truncate(at)),
            2 => edit(&path, |bytes| bytes.iter_mut().skip(at).take(4096).for_each(|byte| *byte = 0)),
            _ => fs::remove_file(&path).unwrap(),
        }
        stores.restart();
        // A new segment must not take the number of a missing one.
        stores.submit_all([task(5)]);
        stores.restart();

        let left = stores.store().repair_all(|wanted| copies_from(peer.store(), wanted)).unwrap();
        prop_assert!(left.damaged.is_empty() && !stores.store().has_damage());
        for number in 0..6 {
            prop_assert!(live(&stores, number).payload.load().unwrap() == task(number).payload);
        }
    }
}

#[test]
fn task_without_its_payload_is_dead_and_unclaimable_until_it_gets_a_new_one() {
    for is_in_flight in [false, true] {
        let mut stores = with_tasks(NEWEST, 0);
        stores.submit_all([task(7)]);
        if is_in_flight {
            apply_keyed(&mut stores, "key", claim("default"));
        }
        lose(&mut stores, 7);
        let change = |new_state: &str, payload| {
            let new_state = new_state.into();
            bulk(durable::bulk::Act::Change(durable::Change {
                new_state,
                payload,
                ..Default::default()
            }))
        };
        stores.apply(requeue());
        stores.apply(change("submitted", None));
        stores.now = Now::from_ns(1 << 50);
        assert_eq!(stores.claim("default"), None);
        assert_eq!(stores.memory.claimable("default", "dead"), 0);
        assert_eq!(stores.memory.waiting("default"), 0);
        assert_eq!(stores.memory.counts().queue("default").unwrap().dead(), 1);
        let dead = live(&stores, 7);
        assert_eq!(dead.status(false), Status::Dead);
        assert!(dead.extras.last_error.starts_with("the payload was lost"));

        stores.apply(change("", Some("new".into())));
        stores.apply(requeue());
        assert_eq!(stores.claim("default"), Some(dead.uuid));
    }
}

#[test]
fn loss_of_a_part_releases_its_join_and_loss_of_a_join_spares_its_parts() {
    for (lost, claimed) in [(0, "9"), (9, "0")] {
        let mut stores = with_tasks(NEWEST, 1);
        stores.submit_all([Submit {
            payload: task(9).payload,
            if_part_fails: durable::IfPartFails::Run.into(),
            ..join("9", 1)
        }]);
        lose(&mut stores, lost);
        assert_eq!(stores.claim("default"), Some(uuid_of(claimed)));
        cancel(&mut stores, [9 - lost]);
        assert_eq!(stores.claim("default"), None);
    }
}

#[test]
fn task_that_loses_a_step_or_message_is_dead_and_can_be_retried() {
    for (lost, steps, messages) in [(8, 1, 1), (9, 2, 0)] {
        let mut stores = with_tasks(NEWEST, 1);
        stores.claim("default");
        save_step(&mut stores, 0, "a", task(8).payload);
        save_step(&mut stores, 0, "later", "1".into());
        stores.apply(Kind::SendMessage(durable::SendMessage {
            target: target(0),
            topic: "t".into(),
            value: task(9).payload,
            id: task(9).uuid,
            ..Default::default()
        }));
        lose(&mut stores, lost);
        assert!(live(&stores, 0).is_dead());

        stores.apply(requeue());
        stores.claim("default").unwrap();
        let retried = live(&stores, 0);
        let unread = retried
            .extras
            .step_state
            .as_ref()
            .map_or(0, |state| state.inbox.count());
        assert_eq!((retried.step_count(), unread), (steps, messages));
        cancel(&mut stores, [0]);
        assert_eq!(copies(stores.store()), 0);
    }
}

#[test]
fn missing_volume_is_not_mistaken_for_lost_values() {
    let stores = with_tasks(NEWEST, 30);
    let (store, path) = (stores.store(), &segments(stores.store())[0]);
    let is_widespread =
        || store.is_damage_widespread(&store.repair_all(|_| Copies::new()).unwrap());
    let intact = fs::read(path).unwrap();
    edit(path, |bytes| bytes.truncate(25 * BYTES));
    assert!(!is_widespread());
    edit(path, |bytes| bytes.fill(0xff));
    assert!(is_widespread());
    fs::remove_file(path).unwrap();
    assert!(is_widespread());

    let survey = store.survey(0).unwrap();
    fs::write(path, intact).unwrap();
    assert_eq!(store.losses(&survey).unwrap(), []);
}

#[test]
fn snapshot_with_references_fetches_only_the_missing_payloads() {
    let (mut leader, follower) = (with_tasks(NEWEST, 20), with_tasks(NEWEST, 20));
    leader.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: 9,
    }));
    cancel(&mut leader, 0..5);
    apply_keyed(&mut leader, "key", claim("default"));
    leader.submit_all((20..23).map(task));
    let (export, store) = (leader.store().export_state().unwrap(), follower.store());
    let path = store.incoming_snapshot_path(0);
    fs::write(&path, read(&export.clone().with_references(), 0)).unwrap();
    assert!(fs::metadata(&path).unwrap().len() < BYTES as u64);

    let mut staging = store
        .begin_staging(&path, leader.memory.header().position.index)
        .unwrap();
    assert_eq!(staging.missing_bytes(), 3 * BYTES as u64);
    let (mut fetched, mut count) = (Vec::new(), 0);
    while let Some(wanted) = staging.advance(fetched).unwrap() {
        count += wanted.len();
        fetched = wanted
            .iter()
            .map(|id| leader.store().find_copy(id).unwrap().unwrap())
            .collect();
    }
    let staged = staging.finish().unwrap();
    // The follower's own snapshot must not reclaim what the staged one needs.
    apply_one(
        &mut *store.lock(),
        follower.now,
        Some(Kind::Cancel(durable::Cancel {
            target: target(9),
            ..Default::default()
        })),
    );
    store.write_snapshot(true).unwrap();
    store.install_staged(&staged.path).unwrap();
    assert_eq!(count, 3);
    assert!(read(&store.export_state().unwrap(), 0) == read(&export, 0));
}

#[test]
fn lost_payload_is_not_kept_as_an_empty_one() {
    let mut stores = with_tasks(NEWEST, 2);
    stores.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: 9,
    }));
    lose(&mut stores, 1);
    cancel(&mut stores, 0..2);
    let kept = ["0", "1"].map(|name| {
        stores
            .memory
            .archived(uuid_of(name))
            .unwrap()
            .unwrap()
            .extras
            .kept_since_ns
            .is_some()
    });
    assert_eq!(kept, [true, false]);
}

#[test]
fn payload_that_no_reachable_peer_has_is_repaired_after_the_snapshot() {
    let (leader, follower) = (with_tasks(NEWEST, 1), with_tasks(NEWEST, 0));
    let (export, store) = (leader.store().export_state().unwrap(), follower.store());
    let path = store.incoming_snapshot_path(0);
    fs::write(&path, read(&export.with_references(), 0)).unwrap();
    let mut staging = store
        .begin_staging(&path, leader.memory.header().position.index)
        .unwrap();
    while staging.advance(vec![Bytes::new()]).unwrap().is_some() {}
    store
        .install_staged(&staging.finish().unwrap().path)
        .unwrap();
    assert!(store.has_damage());
    store
        .repair_all(|wanted| copies_from(leader.store(), wanted))
        .unwrap();
    assert!(live(&follower, 0).payload.load().unwrap() == task(0).payload);
}
