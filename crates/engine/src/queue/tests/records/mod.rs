//! Keyed records, and the other support for task frameworks.

mod effects;
mod framework_tasks;
mod lost_attempts;
mod size_limit;

use super::two_stores::TwoStores;
use crate::now::Now;
use crate::proto::durable::{Forget, RecordWrite, WriteRecords, command::Kind};
use crate::queue::maintenance::purge_expired;
use crate::queue::{Outcome, records};
use crate::store::View;
use crate::store::rows::ExpiringKind;

const S: i64 = 1_000_000_000;

fn entry(name: &str, amount: i64, ttl_s: u32) -> RecordWrite {
    RecordWrite {
        key: "k".into(),
        entry: name.into(),
        amount,
        ttl_s,
        ..RecordWrite::default()
    }
}

fn write(stores: &mut TwoStores, writes: &[RecordWrite]) -> Outcome {
    let (namespace, writes) = ("n".into(), writes.to_vec());
    stores.apply(Kind::WriteRecords(WriteRecords { namespace, writes }))
}

fn entries(stores: &TwoStores) -> Vec<String> {
    let key = records::row_key("n", "k");
    let record = records::get(&stores.memory, &key).unwrap().unwrap();
    let next = |after: &String| {
        let entry = records::next_entry(&*stores.store().lock(), &key, record.generation, after);
        Some(entry.unwrap()?.0)
    };
    std::iter::successors(next(&String::new()), next).collect()
}

#[test]
fn repeated_entry_counts_once_across_a_restart() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let mut neighbor = entry("c", 7, 9);
    neighbor.key = "k2".into();
    write(&mut stores, &[entry("b", 1, 9), neighbor]);
    stores.restart();
    let writes = [entry("b", 1, 9), entry("a", 5, 9), entry("a", 2, 9)];
    let totals = vec![Some(1), Some(6), Some(3)];
    assert_eq!(write(&mut stores, &writes), Outcome::Records(totals));
    assert_eq!(entries(&stores), ["a", "b"]);
}

#[test]
fn deleted_record_starts_again_without_its_entries() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let mut last = entry("a", 5, 9);
    last.is_final = true;
    write(&mut stores, &[last, entry("b", 1, 9)]);
    // The clock stands still, so revisions repeat.
    for name in ["a", "b", "a"] {
        let outcome = write(&mut stores, &[entry("", 0, 0), entry(name, 2, 9)]);
        assert_eq!(outcome, Outcome::Records(vec![Some(0), Some(2)]));
        assert_eq!(entries(&stores), [name]);
        stores.restart();
    }
}

#[test]
fn expired_record_starts_again_without_its_entries() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    write(&mut stores, &[entry("a", 1, 9), entry("", 0, 1)]);
    stores.now = Now::from_ns(2 * S);
    stores.apply(Kind::Forget(Forget { limit: 9 }));
    write(&mut stores, &[entry("b", 1, 9)]);
    assert_eq!(entries(&stores), ["b"]);
}

#[test]
fn final_record_ignores_writes_until_it_is_deleted() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let (mut last, delete) = (entry("", 0, 9), entry("", 0, 0));
    last.is_final = true;
    let part = || entry("a", 1, 9);
    let writes = [last, entry("", 0, 9), part(), delete, part()];
    let totals = vec![Some(0), None, None, Some(0), Some(1)];
    assert_eq!(write(&mut stores, &writes), Outcome::Records(totals));
}

#[test]
fn appended_entries_expire_in_steps_and_later_ones_sort_after_them() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let append = |ttl_s| RecordWrite {
        append: true,
        ..entry("", 0, ttl_s)
    };
    write(&mut stores, &[append(5), append(1)]);
    let earlier = entries(&stores);
    assert!(!purge_expired::is_due(&stores.memory, 2 * S - 1).unwrap());
    for (second, more) in [(2, false), (6, true), (6, false)] {
        stores.now = Now::from_ns(second * S);
        assert!(purge_expired::is_due(&stores.memory, second * S).unwrap());
        let outcome = stores.apply(Kind::Forget(Forget { limit: 1 }));
        assert_eq!(outcome, Outcome::Forgotten { answers: 1, more });
    }
    let history = stores.memory.ledger().history();
    assert_eq!(history.bytes_of(ExpiringKind::Record), 0);
    write(&mut stores, &[append(1)]);
    assert!(entries(&stores)[0] > earlier[1]);
}
