//! A large payload is stored once, and its space returns when no row needs it.

mod repair;

use std::fs;
use std::path::PathBuf;

use bytes::Bytes;

use super::two_stores::{TwoStores, claim};
use super::{bytes_of, command, request_key, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{self, Command, LogEntry, Submit, Target, command::Kind};
use crate::queue::{Outcome, apply};
use crate::store::rows::encoding::encode;
use crate::store::rows::{Direction, Position};
use crate::store::verify::{check_backup, check_snapshot};
use crate::store::{SnapshotExport, Store, StoreError, StoreOptions, View};

const BYTES: usize = 10_000;
const WINDOW_NS: i64 = 1000;

fn task(number: u8) -> Submit {
    Submit {
        payload: Bytes::from(vec![number; BYTES]),
        ..submit(&number.to_string())
    }
}

fn with_tasks(version: u32, count: u8) -> TwoStores {
    let mut stores = TwoStores::at_version(Now::from_ns(1), version);
    stores.submit_all((0..count).map(task));
    stores.restart();
    stores
}

fn cancel(stores: &mut TwoStores, numbers: impl IntoIterator<Item = u8>) {
    for number in numbers {
        let uuid = bytes_of(uuid_of(&number.to_string()));
        stores.apply(Kind::Cancel(durable::Cancel {
            target: Some(Target {
                uuid,
                ..Target::default()
            }),
            ..Default::default()
        }));
    }
}

/// Returns the encoded outcome, which omits the histories that no response includes.
fn apply_keyed(stores: &mut TwoStores, key: &str, kind: Kind) -> Vec<u8> {
    let key = Some(request_key(key, 1, WINDOW_NS));
    let entry = LogEntry {
        now: Some(stores.now),
        commands: vec![Command {
            key,
            ..command(kind)
        }],
        ..LogEntry::default()
    };
    let index = stores.memory.header().position.index + 1;
    let position = Position {
        index,
        ..Position::default()
    };
    apply(&mut stores.memory, entry.clone(), position.clone()).unwrap();
    let outcomes: Vec<Outcome> = apply(&mut *stores.store().lock(), entry, position).unwrap();
    encode(&outcomes).unwrap()
}

fn segments(store: &Store) -> Vec<PathBuf> {
    let files = fs::read_dir(store.directory().join("payloads")).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

/// Takes a snapshot, and counts the payloads that fit in it and in the segments.
fn copies(store: &Store) -> u64 {
    let snapshot = store.write_snapshot(true).unwrap();
    check_snapshot(&snapshot.path, snapshot.index).unwrap();
    let sizes = segments(store)
        .into_iter()
        .map(|path| fs::metadata(path).unwrap().len());
    (snapshot.bytes + sizes.sum::<u64>()) / BYTES as u64
}

fn read(export: &SnapshotExport, offset: u64) -> Vec<u8> {
    export
        .chunks(offset)
        .map(Result::unwrap)
        .collect::<Vec<_>>()
        .concat()
}

#[test]
fn retried_submit_gets_its_payload_back_although_none_is_stored() {
    let mut stores = with_tasks(6, 0);
    let tasks = vec![task(0), submit("small"), task(1)];
    let batch = Kind::SubmitTasks(durable::SubmitTasks { tasks });
    let first = apply_keyed(&mut stores, "key", batch.clone());
    cancel(&mut stores, 0..2);
    assert_eq!(copies(stores.store()), 0);
    stores.restart();
    assert!(first.len() > 2 * BYTES && apply_keyed(&mut stores, "key", batch) == first);
}

#[test]
fn stored_claim_shares_the_payload_and_keeps_it_until_it_expires() {
    let mut stores = with_tasks(6, 1);
    stores.apply(Kind::Submit(task(1)));
    let claims = |stores: &mut TwoStores| {
        ["on disk", "in memory"].map(|key| apply_keyed(stores, key, claim("default")))
    };
    let first = claims(&mut stores);
    assert_eq!(copies(stores.store()), 2);
    cancel(&mut stores, 0..2);
    assert_eq!(copies(stores.store()), 2);
    stores.restart();
    assert!(claims(&mut stores) == first);
    stores.now = Now::from_ns(2 * WINDOW_NS);
    stores.apply(Kind::Forget(durable::Forget::default()));
    assert_eq!(copies(stores.store()), 0);
}

#[test]
fn surviving_task_does_not_retain_its_segment() {
    let mut stores = with_tasks(6, 30);
    cancel(&mut stores, (0..30).filter(|number| *number != 7));
    assert!(stores.store().estimate_space().garbage >= 29 * BYTES as u64);
    assert_eq!(copies(stores.store()), 1);
    assert_eq!(stores.store().estimate_space().garbage, 0);
    // Rebuilding the checkpoint adds no copy either.
    fs::write(stores.store().directory().join("checkpoint.damaged"), "").unwrap();
    stores.restart();
    assert_eq!(
        (segments(stores.store()).len(), copies(stores.store())),
        (1, 1)
    );
    assert_eq!(stores.claim("default"), Some(uuid_of("7")));
}

#[test]
fn export_is_self_contained_resumable_and_outlives_its_tasks() {
    let mut stores = with_tasks(6, 30);
    let (export, header) = (
        stores.store().export_state().unwrap(),
        stores.memory.header().clone(),
    );
    cancel(&mut stores, 0..30);
    assert_eq!(copies(stores.store()), 30);
    let backup = read(&export, 0);
    assert_eq!(export.bytes().unwrap(), backup.len() as u64);
    for offset in [1, 12, 70_000, 290_000, backup.len()] {
        assert!(read(&export, offset as u64) == backup[offset..], "{offset}");
    }
    drop(export);
    assert!(stores.store().estimate_space().garbage > 0);
    assert_eq!(copies(stores.store()), 0);

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    fs::write(&path, &backup).unwrap();
    assert_eq!(check_backup(&path).unwrap().live, 30);
    let other = Store::open(dir.path(), StoreOptions::default()).unwrap();
    other.install_snapshot(&path).unwrap();
    assert_eq!((copies(&other), path.exists()), (30, false));
    assert_eq!(other.lock().header(), &header);
    assert!(read(&other.export_state().unwrap(), 0) == backup);
}

#[test]
fn backup_has_a_payload_once_for_all_responses_that_return_it() {
    for (version, expected) in [(6, 13), (7, 2)] {
        let mut stores = with_tasks(version, 1);
        let target = Some(Target {
            uuid: task(0).uuid,
            ..Target::default()
        });
        let extend = Kind::Extend(durable::Extend {
            target,
            ..Default::default()
        });
        for key in 0..12 {
            apply_keyed(&mut stores, &key.to_string(), extend.clone());
        }
        let export = stores.store().export_state().unwrap();
        let backup = read(&export, 0);
        assert_eq!(backup.len() / BYTES, expected);
        assert!(read(&export, backup.len() as u64 - 900) == backup[backup.len() - 900..]);

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        fs::write(&path, &backup).unwrap();
        check_backup(&path).unwrap();
        let other = Store::open(dir.path(), StoreOptions::default()).unwrap();
        other.install_snapshot(&path).unwrap();
        assert_eq!(copies(&other), 1);
        assert!(read(&other.export_state().unwrap(), 0) == backup);
    }
}

#[test]
fn local_snapshot_is_self_contained_only_while_a_rollback_is_possible() {
    let check = |version| {
        let stores = with_tasks(version, 1);
        check_backup(&stores.store().write_snapshot(true).unwrap().path)
    };
    assert_eq!(check(5).unwrap().live, 1);
    assert!(
        check(6)
            .unwrap_err()
            .to_string()
            .contains("corndogs backup")
    );
}

#[test]
fn every_reader_reports_a_corrupt_payload_without_stopping_the_store() {
    type Reader = fn(&Store) -> Result<(), StoreError>;
    let readers: [Reader; 3] = [
        |store| {
            store
                .lock()
                .live(uuid_of("1"))?
                .map_or(Ok(()), |task| task.payload.load().map(drop))
        },
        |store| store.scrubber().run().map(drop),
        |store| {
            store
                .export_state()?
                .chunks(0)
                .try_for_each(|chunk| chunk.map(drop))
        },
    ];
    for (reader, is_live) in readers
        .into_iter()
        .flat_map(|reader| [(reader, true), (reader, false)])
    {
        let mut stores = with_tasks(6, 3);
        let earlier = stores.store().export_state().unwrap();
        cancel(&mut stores, (!is_live).then_some(1));
        let store = stores.store();
        store.write_snapshot(true).unwrap();
        let path = segments(store).remove(0);
        let mut bytes = fs::read(&path).unwrap();
        bytes[BYTES * 3 / 2] ^= 1;
        fs::write(path, bytes).unwrap();
        drop(reader(store));
        assert_eq!(store.has_damage(), is_live);
        assert!(earlier.chunks(0).any(|chunk| chunk.is_err()));
        assert_eq!(store.survey(0).unwrap().damaged.len(), usize::from(is_live));
        assert_eq!(store.has_damage(), is_live);
        assert!(store.corruption().is_none());
    }
}

fn join(name: &str, parts: u8) -> Submit {
    let uuid = |number: u8| bytes_of(uuid_of(&number.to_string()));
    Submit {
        after: (0..parts).map(uuid).collect(),
        ..submit(name)
    }
}

fn assert_same_tasks(stores: &TwoStores) {
    let list = |view: &dyn View, direction| {
        let (mut tasks, mut after) = (Vec::new(), None);
        loop {
            let page = view.live_after(after, direction, 1000).unwrap();
            tasks.extend(page.tasks);
            after = page.resume;
            if after.is_none() {
                return tasks;
            }
        }
    };
    for direction in [Direction::Forward, Direction::Backward] {
        assert!(list(&*stores.store().lock(), direction) == list(&stores.memory, direction));
    }
}

#[test]
fn join_keeps_no_payloads_of_its_parts_in_memory() {
    let mut stores = with_tasks(6, 0);
    stores.submit_all((0..10).map(|number| Submit {
        payload: vec![number; 1 << 20].into(),
        ..task(number)
    }));
    stores.restart();
    for name in ["first", "second"] {
        stores.apply(Kind::Submit(join(name, 10)));
    }
    assert!(stores.store().lock().active_bytes() < 1 << 20);
    assert_same_tasks(&stores);
    assert!(stores.claim("default").is_some());
    cancel(&mut stores, [5]);
    stores.restart();
    assert_same_tasks(&stores);
}

#[test]
fn batch_returns_the_payloads_of_parts_that_it_has_changed() {
    let unique = |number: u8| Submit {
        unique_key: number.to_string(),
        ..task(number)
    };
    let duplicate = |number: u8| Submit {
        unique_key: number.to_string(),
        ..task(10 + number)
    };
    let mut stores = with_tasks(6, 0);
    stores.submit_all([unique(0)]);
    stores.restart();
    let tasks = vec![
        unique(1),
        join("first", 2),
        join("second", 2),
        duplicate(0),
        duplicate(1),
    ];
    let Outcome::Tasks(rows) = stores.apply(Kind::SubmitTasks(durable::SubmitTasks { tasks }))
    else {
        panic!("the batch was rejected");
    };
    assert!(
        rows[3].payload.load().unwrap() == task(0).payload
            && rows[4].payload.load().unwrap() == task(1).payload
    );
    stores.restart();
    assert_same_tasks(&stores);
}

#[test]
fn part_keeps_a_payload_that_is_newer_than_the_checkpoint() {
    let mut stores = with_tasks(6, 1);
    stores.apply(Kind::Submit(join("first", 1)));
    stores.apply(Kind::Update(durable::Update {
        target: Some(Target {
            uuid: task(0).uuid,
            ..Target::default()
        }),
        new_state: "next".into(),
        auto_target_state: "next-working".into(),
        payload: task(9).payload,
        ..Default::default()
    }));
    stores.apply(Kind::Submit(join("second", 1)));
    stores.restart();
    let part = stores.store().lock().live(uuid_of("0")).unwrap().unwrap();
    assert!(part.payload.load().unwrap() == task(9).payload && part.extras.joins == 2);
}

#[test]
fn kept_payload_needs_no_second_copy_and_is_freed_by_a_purge() {
    let mut stores = with_tasks(6, 3);
    let written = segments(stores.store());
    stores.apply(Kind::SetPayloadRetention(durable::PayloadRetention {
        kept_ns: 9,
    }));
    cancel(&mut stores, 0..3);
    assert_eq!(
        (copies(stores.store()), segments(stores.store())),
        (3, written)
    );
    stores.apply(Kind::PurgePayloads(durable::PurgePayloads {
        queue: "default".into(),
        before_ns: 2,
        limit: 0,
    }));
    assert_eq!(copies(stores.store()), 0);
}
