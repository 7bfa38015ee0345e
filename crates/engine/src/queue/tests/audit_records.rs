//! An operator's command writes its audit record in the same log entry.

use super::{command, request_key, submit};
use crate::now::Now;
use crate::proto::durable::{
    Audit, AuditRecord, Bulk, CancelAll, Command, LogEntry, RaiseVersion, SetQueue, bulk::Act,
    command::Kind,
};
use crate::queue::admin::audit;
use crate::queue::apply;
use crate::store::rows::Position;
use crate::store::{MemoryStore, View};
use crate::version;

/// Applies commands, and returns each record's count and whether it is unfinished, the newest first.
fn trail(store: &mut MemoryStore, commands: Vec<Command>) -> Vec<(i64, bool)> {
    let entry = LogEntry {
        now: Some(Now::from_ns(5)),
        commands,
        ..LogEntry::default()
    };
    let position = Position {
        index: store.header().position.index + 1,
        ..Position::default()
    };
    apply(store, entry, position).unwrap();
    let records = audit::records_before(store, i64::MAX, 10)
        .unwrap()
        .into_iter();
    records
        .map(|(_, record)| (record.changed, record.is_unfinished))
        .collect()
}

fn with_tasks(tasks: usize) -> MemoryStore {
    let raise = Kind::RaiseVersion(RaiseVersion {
        version: version::NEWEST,
        ..RaiseVersion::default()
    });
    let submits = (0..tasks).map(|number| Kind::Submit(submit(&format!("task {number}"))));
    let mut store = MemoryStore::new();
    trail(
        &mut store,
        [raise].into_iter().chain(submits).map(command).collect(),
    );
    store
}

fn record(act: &str, call_id: &str) -> AuditRecord {
    AuditRecord {
        act: act.into(),
        call_id: call_id.into(),
        ..AuditRecord::default()
    }
}

fn audited(kind: Kind, record: AuditRecord) -> Command {
    Command {
        key: Some(request_key(&record.call_id, 1, 100)),
        audit_record: Some(record.into()),
        kind: Some(kind),
    }
}

fn end(record: AuditRecord, changed: i64) -> Command {
    let records = vec![AuditRecord { changed, ..record }];
    command(Kind::Audit(Audit { records }))
}

fn cancel(limit: u32, max_tasks: u64, already_changed: u64) -> Kind {
    Kind::Bulk(Bulk {
        act: Some(Act::Cancel(CancelAll::default())),
        limit,
        max_tasks,
        already_changed,
        ..Bulk::default()
    })
}

#[test]
fn each_step_of_a_call_is_counted_without_its_end() {
    let store = &mut with_tasks(5);
    let step = |already| audited(cancel(2, 0, already), record("", "call"));
    assert_eq!(trail(store, vec![step(0)]), [(2, true)]);
    assert_eq!(trail(store, vec![step(2), step(4)]), [(5, false)]);
    assert_eq!(trail(store, vec![end(record("", "call"), 5)]), [(5, false)]);
}

#[test]
fn operation_of_several_calls_is_unfinished_until_its_last_call_and_retries_count_once() {
    let store = &mut with_tasks(5);
    let call = |id, changed| {
        let continues = AuditRecord {
            is_unfinished: true,
            ..record("act", id)
        };
        vec![
            audited(cancel(0, 3, 0), continues),
            end(record("act", id), changed),
        ]
    };
    assert_eq!(trail(store, call("first", 3)), [(3, true)]);
    assert_eq!(trail(store, call("first", 3)), [(3, true)]);
    assert_eq!(trail(store, call("second", 2)), [(5, false)]);
}

#[test]
fn single_change_is_recorded_without_its_end() {
    let store = &mut with_tasks(0);
    let pause = Kind::SetQueue(SetQueue {
        queue: "q".into(),
        is_paused: Some(true),
        ..SetQueue::default()
    });
    assert_eq!(
        trail(store, vec![audited(pause.clone(), record("", "first"))]),
        [(1, false)]
    );
    let again = vec![
        audited(pause, record("", "second")),
        end(record("", "second"), 1),
    ];
    assert_eq!(trail(store, again), [(1, false), (1, false)]);
}
