//! Eviction and rejection at the size limit.

use crate::now::Now;
use crate::proto::durable::{
    ForgetEarly, LogEntry, RaiseVersion, RecordWrite, WriteRecords, command::Kind,
};
use crate::queue::record_limit::candidates::{Candidates, Scan};
use crate::queue::record_limit::{evictions, shares};
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::{apply, records};
use crate::store::View;
use crate::store::rows::ExpiringKey;
use crate::version;

const S: i64 = 1_000_000_000;

fn value(key: &str, bytes: usize) -> RecordWrite {
    RecordWrite {
        key: key.into(),
        value: vec![7; bytes].into(),
        ttl_s: 86_400,
        ..RecordWrite::default()
    }
}

fn entry(key: &str, name: &str) -> RecordWrite {
    RecordWrite {
        entry: name.into(),
        ..value(key, 10_000)
    }
}

fn with_ttl(ttl_s: u32, write: RecordWrite) -> RecordWrite {
    RecordWrite { ttl_s, ..write }
}

fn command(namespace: &str, write: RecordWrite) -> WriteRecords {
    let (namespace, writes) = (namespace.into(), vec![write]);
    WriteRecords { namespace, writes }
}

fn advance(stores: &mut TwoStores, seconds: i64) {
    stores.now = Now::from_ns(stores.now.wall_ns + seconds * S);
}

fn write(stores: &mut TwoStores, namespace: &str, write: RecordWrite) {
    advance(stores, 1);
    stores.apply(Kind::WriteRecords(command(namespace, write)));
}

/// Scans `n` as if it had this size. Also returns the number of steps.
fn scan(stores: &TwoStores, bytes: u64, previous: Candidates) -> (Candidates, usize) {
    let mut scan = Scan::new("n".into(), bytes, stores.now.wall_ns, previous);
    let step = |steps| Some((scan.step(&*stores.store().lock()).unwrap()?, steps));
    (1..1000).find_map(step).unwrap()
}

/// Returns the keys of the selected rows.
fn delete(stores: &mut TwoStores, candidates: &mut Candidates, mut excess: u64) -> Vec<String> {
    let rows = candidates.take(&stores.memory, &mut excess, 1000).unwrap();
    let keys = rows.iter().map(|row| match ExpiringKey::parse(&row.key) {
        Some(ExpiringKey::Record("n", key, _)) => key.to_owned(),
        other => panic!("{other:?}"),
    });
    let keys = keys.collect();
    stores.apply(Kind::ForgetEarly(ForgetEarly { rows }));
    keys
}

/// Evicts all that may go, with a list that holds one candidate.
fn evict_all(stores: &mut TwoStores) -> Vec<String> {
    let (mut keys, mut candidates) = (Vec::new(), Candidates::default());
    for _ in 0..10 {
        candidates = scan(stores, 0, candidates).0;
        keys.extend(delete(stores, &mut candidates, u64::MAX));
    }
    keys
}

#[test]
fn oldest_writes_go_first_whatever_their_ttl_and_recent_ones_stay() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    for neighbor in ["m", "n2"] {
        write(&mut stores, neighbor, value("older", 1));
    }
    for (key, ttl_s) in [("b", 900), ("c", 9000), ("a", 500), ("b", 100)] {
        write(&mut stores, "n", with_ttl(ttl_s, value(key, 1)));
    }
    write(&mut stores, "n", with_ttl(60, value("recent", 1)));
    advance(&mut stores, 29);
    assert_eq!(evict_all(&mut stores), ["c", "a", "b"]);
}

#[test]
fn chords_of_version_6_stay_until_they_are_deleted() {
    let mut stores = TwoStores::at_version(Now::from_ns(S), 6);
    let [header, part, flat_part, group] = [
        "p_celery-taskset-meta-nested",
        "p_celery-task-meta-1",
        "p_celery-task-meta-2",
        "p_celery-taskset-meta-saved",
    ];
    for key in [header, part, flat_part, group] {
        write(&mut stores, "n", value(key, 1));
    }
    let chord = "p_chord-unlock-nested";
    write(&mut stores, "n", entry(chord, "part/1"));
    write(&mut stores, "n", entry("p_chord-unlock-flat", "part/2"));
    stores.restart();
    stores.apply(Kind::RaiseVersion(RaiseVersion {
        version: version::RECORD_EVICTION.since,
        ..RaiseVersion::default()
    }));
    advance(&mut stores, 60);
    assert_eq!(evict_all(&mut stores), [flat_part, group]);

    write(&mut stores, "n", with_ttl(0, value(chord, 0)));
    assert_eq!(evict_all(&mut stores), [chord, header, part]);
}

#[test]
fn records_that_change_after_the_scan_stay() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let keys = ["rewritten", "extended", "old", "beyond the excess"];
    for key in keys {
        write(&mut stores, "n", value(key, 1000));
    }
    advance(&mut stores, 60);
    let (mut candidates, _) = scan(&stores, u64::MAX, Candidates::default());
    write(&mut stores, "n", value("rewritten", 1000));
    write(&mut stores, "n", with_ttl(9, entry("extended", "e")));
    delete(&mut stores, &mut candidates, 1000);
    let get = |key| records::get(&stores.memory, &records::row_key("n", key)).unwrap();
    assert_eq!(
        keys.map(|key| get(key).is_some()),
        [true, true, false, true]
    );
}

#[test]
fn records_from_before_a_clock_reset_are_the_oldest() {
    let mut stores = TwoStores::new(Now::from_ns(9000 * S));
    write(&mut stores, "n", value("before", 1));
    stores.now.wall_ns = S;
    let reset = LogEntry {
        now: Some(stores.now),
        era: 1,
        ..LogEntry::default()
    };
    let position = stores.memory.header().position.clone();
    apply(&mut stores.memory, reset.clone(), position.clone()).unwrap();
    apply(&mut *stores.store().lock(), reset, position).unwrap();
    write(&mut stores, "n", value("after", 1));
    advance(&mut stores, 60);
    assert_eq!(evict_all(&mut stores), ["before", "after"]);
}

#[test]
fn scan_steps_are_bounded_by_rows_and_bytes() {
    for (rows, bytes) in [(300, 1), (5, 600_000)] {
        let mut stores = TwoStores::new(Now::from_ns(S));
        for number in 0..rows {
            write(&mut stores, "n", value(&number.to_string(), bytes));
        }
        assert_eq!(scan(&stores, 0, Candidates::default()).1, 3);
    }
}

#[test]
fn only_the_largest_namespaces_lose_records_or_reject_writes() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    for (namespace, bytes) in [("a", 10_000), ("b", 50_000), ("c", 90_000)] {
        write(&mut stores, namespace, value("k", bytes));
    }
    stores.restart();
    let view = &stores.memory;
    for (max_bytes, expected) in [
        (160_000, vec![]),
        (140_000, vec![("c", 79, false)]),
        (100_000, vec![("c", 44, true), ("b", 44, false)]),
        (0, vec![("c", 0, true), ("b", 0, true), ("a", 0, true)]),
    ] {
        let found = shares::oversized(view.ledger().history().records(), max_bytes);
        let found = found
            .iter()
            .map(|it| (&*it.namespace, it.share_bytes / 1000, it.is_full()));
        assert_eq!(found.collect::<Vec<_>>(), expected);
        for namespace in ["a", "b", "c"] {
            let is_full = expected.iter().any(|it| it.0 == namespace && it.2);
            let new = command(namespace, value("new", 1));
            assert_eq!(shares::admits(view, &new, max_bytes).unwrap(), !is_full);
        }
    }
    let first_write = |bytes| shares::admits(view, &command("d", value("k", bytes)), 100_000);
    assert!(first_write(30_000).unwrap());
    assert!(!first_write(40_000).unwrap());
}

#[test]
fn full_namespace_accepts_writes_that_add_no_data() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    write(&mut stores, "n", entry("k", "a"));
    let (mut seal, mut append) = (value("k", 0), value("k", 0));
    (seal.is_final, append.append) = (true, true);
    for (write, expected) in [
        (entry("k", "a"), true),
        (seal, true),
        (with_ttl(0, value("missing", 0)), true),
        (entry("k", "b"), false),
        (value("k", 1), false),
        (append, false),
    ] {
        let command = command("n", write);
        let is_admitted = shares::admits(&stores.memory, &command, 100).unwrap();
        assert_eq!(is_admitted, expected, "{command:?}");
    }
}

#[test]
fn evictions_are_counted_by_period_from_version_7_on() {
    for (version, expected) in [(6, [None; 3]), (7, [Some(1), Some(2), Some(1)])] {
        let mut stores = TwoStores::at_version(Now::from_ns(S), version);
        let counts = [60, 60, 600].map(|pause_s| {
            write(&mut stores, "n", value("k", 1));
            advance(&mut stores, pause_s);
            assert_eq!(evict_all(&mut stores), ["k"]);
            stores.restart();
            let periods = evictions::read(&*stores.store().lock()).unwrap();
            periods.last().map(|period| period.records)
        });
        assert_eq!(counts, expected);
        assert!(
            stores
                .memory
                .ledger()
                .history()
                .records()
                .namespaces()
                .is_empty()
        );
    }
}
