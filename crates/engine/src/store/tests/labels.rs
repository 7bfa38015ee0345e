//! The index of labels, with enough tasks to fill its nodes.

use std::sync::Arc;

use super::harness::{Entry, Harness, compare_label};
use crate::store::rows::{Label, Position, Table};
use crate::store::{Change, View};

/// Applies changes, and compares lookups before, during and after their checkpoint.
fn apply(harness: &mut Harness, changes: Vec<Change>) {
    let index = harness.log.model.header().position.index + 1;
    let entry = Entry {
        now_ns: 1,
        changes,
        position: Position {
            index,
            ..Position::default()
        },
    };
    entry.apply(&mut harness.log.model);
    entry.apply(&mut *harness.store().lock());
    let stages: [fn(&Harness); 3] = [|_| {}, Harness::freeze, Harness::checkpoint];
    for stage in stages {
        stage(harness);
        for key in ["frequent", "1", "703", "1401", "unknown"] {
            compare_label(
                &*harness.store().lock(),
                &harness.log.model,
                Label::Key(key),
                150,
            );
        }
    }
}

fn finished(seq: u64) -> [Change; 2] {
    let mut task = crate::testing::task(seq);
    task.submit_time_ns += seq as i64 / 8 * 1000;
    let key = if seq.is_multiple_of(2) {
        "frequent".to_owned()
    } else {
        seq.to_string()
    };
    task.extras = task.extras.with(|extras| extras.unique_key = key.into());
    let task = Arc::new(task);
    [
        Change::Submit(task.clone()),
        Change::Cancel {
            before: task.clone(),
            after: task,
        },
    ]
}

#[test]
fn amended_archived_tasks_keep_their_labels_and_leave_no_entry_after_their_purge() {
    let mut harness = Harness::new();
    for tasks in [0..40, 40..80] {
        apply(&mut harness, tasks.flat_map(finished).collect());
    }
    for is_purged_in_same_entry in [true, false] {
        let (key, mut bucket) = harness.log.model.next_bucket(None).unwrap().unwrap();
        let before = harness.log.model.archived(bucket.uuids[1]).unwrap();
        let before = before.unwrap();
        let mut after = (*before).clone();
        after.extras.edit(|extras| extras.last_error = "new".into());
        let difference = after.hash().wrapping_sub(before.hash());
        bucket.hash_sum = bucket.hash_sum.wrapping_add(difference);
        let mut changes = vec![Change::AmendArchived {
            key: key.clone(),
            bucket: bucket.clone(),
            before,
            after: Arc::new(after),
        }];
        if !is_purged_in_same_entry {
            apply(&mut harness, std::mem::take(&mut changes));
            harness.reopen();
        }
        changes.push(Change::PurgeArchive { key, bucket });
        apply(&mut harness, changes);
        harness.reopen();
        assert_eq!(harness.store().lock().header(), harness.log.model.header());
    }
    let store = harness.store().lock();
    for table in [Table::Labels, Table::Listed] {
        assert_eq!(store.disk().unwrap().row_count(table).unwrap(), 0);
    }
}

#[test]
fn index_follows_the_archive_and_is_empty_after_its_purge() {
    let mut harness = Harness::new();
    for tasks in [0..40, 40..700, 700..800, 800..1400, 1400..1450] {
        apply(&mut harness, tasks.flat_map(finished).collect());
    }
    let nodes = |harness: &Harness| {
        harness
            .store()
            .lock()
            .disk()
            .unwrap()
            .row_count(Table::Labels)
            .unwrap()
    };
    assert!(nodes(&harness) > 32);
    while let Some((key, bucket)) = harness.log.model.next_bucket(None).unwrap() {
        let retained = bucket.uuids.iter().skip(650);
        let retained = retained.map(|uuid| harness.log.model.archived(*uuid).unwrap().unwrap());
        let mut changes: Vec<_> = retained.map(Change::Rearchive).collect();
        changes.insert(0, Change::PurgeArchive { key, bucket });
        apply(&mut harness, changes);
        // An index that doesn't match the rows would be discarded here.
        harness.reopen();
        assert_eq!(harness.store().lock().header(), harness.log.model.header());
    }
    assert_eq!(nodes(&harness), 0);
}
