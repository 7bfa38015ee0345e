//! When an operator sets the clock back, records whose timestamps are now in the future move to the time they were actually made.

use super::{assert_consistent, submit};
use crate::now::Now;
use crate::proto::durable::{
    Audit, AuditRecord, BackupAttempt, Command, LogEntry, NoteBackup, RaiseVersion, SetQueue,
    command::Kind,
};
use crate::queue::admin::{audit, backup_status, clock_epoch};
use crate::queue::apply;
use crate::store::rows::Position;
use crate::store::{MemoryStore, View};
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

fn entry(store: &mut MemoryStore, at_s: [i64; 2], era: u64, kinds: impl IntoIterator<Item = Kind>) {
    let [wall_ns, steady_ns] = at_s.map(|at_s| at_s * NS_PER_S);
    let commands = kinds.into_iter().map(|kind| Command {
        kind: Some(kind),
        key: None,
        audit_record: None,
    });
    let entry = LogEntry {
        now: Some(Now { wall_ns, steady_ns }),
        commands: commands.collect(),
        era,
        ..LogEntry::default()
    };
    let position = Position {
        index: store.header().position.index + 1,
        ..Position::default()
    };
    apply(store, entry, position).unwrap();
}

fn act(call: &str, is_refusal: bool) -> Kind {
    let record = AuditRecord {
        call: call.into(),
        is_refusal,
        ..AuditRecord::default()
    };
    let records = vec![record];
    Kind::Audit(Audit { records })
}

fn backup(began_s: i64) -> Kind {
    let attempt = BackupAttempt {
        began_ns: began_s * NS_PER_S,
        ..BackupAttempt::default()
    };
    Kind::NoteBackup(NoteBackup {
        attempt: Some(attempt),
    })
}

#[test]
fn notes_of_the_future_move_to_when_they_were_made() {
    let mut store = MemoryStore::new();
    let raise = RaiseVersion {
        version: version::CLOCK_RESETS.since,
        ..RaiseVersion::default()
    };
    let raise = Kind::RaiseVersion(raise);
    entry(&mut store, [1000, 0], 0, [raise, act("before", false)]);
    // Then the clock is a day ahead.
    let ahead = 86_400;
    let pause = SetQueue {
        queue: "q".into(),
        is_paused: Some(true),
        ..SetQueue::default()
    };
    let late = [
        act("refused", true),
        act("late", false),
        act("later", false),
    ];
    entry(&mut store, [ahead + 1100, 100], 0, late);
    entry(
        &mut store,
        [ahead + 1200, 200],
        0,
        [Kind::SetQueue(pause), backup(ahead + 1190)],
    );
    entry(
        &mut store,
        [1300, 300],
        1,
        [act("after", false), backup(1290)],
    );
    assert_consistent(&store);
    let told = audit::records_before(&store, i64::MAX, 10).unwrap();
    let told: Vec<_> = told
        .iter()
        .map(|(at_ns, record)| (at_ns / NS_PER_S, &*record.call))
        .collect();
    let expected = [
        (1300, "after"),
        (1100, "later"),
        (1100, "late"),
        (1100, "refused"),
        (1000, "before"),
    ];
    assert_eq!(told, expected);
    let control = store.controls().get("q").unwrap();
    assert_eq!(control.settings.paused_since_ns, 1200 * NS_PER_S);
    // A later backup is the newest again.
    let newest = backup_status::read(&store).unwrap().stored.unwrap();
    assert_eq!(newest.began_ns, 1290 * NS_PER_S);
}

/// Earlier versions don't support clock epochs, and all nodes must behave identically.
#[test]
fn below_its_cluster_version_the_time_never_goes_back() {
    let mut store = MemoryStore::new();
    entry(&mut store, [1000, 10], 0, [Kind::Submit(submit("a"))]);
    entry(&mut store, [500, 20], 1, []);
    let reading = clock_epoch::read(&store).unwrap();
    assert_eq!((reading.now.wall_ns, reading.era), (1000 * NS_PER_S, 0));
}
