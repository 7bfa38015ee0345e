//! Fuzzes keys and values of the checkpoint's tables: they must be rejected, or round-trip.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::files::stats_row;
use super::tasks;
use crate::store::checkpoint::chunk;
use crate::store::checkpoint::label_trie;
use crate::store::ledger::controls::Controls;
use crate::store::ledger::documents::Documents;
use crate::store::reserved::{PACES, SETTINGS};
use crate::store::rows::key::RowKey;
use crate::store::rows::schema::{
    Archive, Buckets, Counts, Documents as DocumentRows, Expiries, Expiring, Figures, HEADER,
    Header, Leases, Links, Live, Unique,
};
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, Deadline, DocumentKey, IndexKey, LaneCount, Link, LinkDirection,
    LinkKey, StoredHeader, Table, TableSchema, Task,
};
use crate::store::stats;
use crate::testing::expiring_row;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};

fuzz_target!(
    /// A table, a key and a value.
    checkpoint_row,
    20_000,
    seeds,
    run
);
fuzz_target!(
    /// The documents that are read when a node starts.
    queue_documents,
    10_000,
    document_seeds,
    documents_run
);

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (table, key, value) = (input.byte(), input.chunk(), input.rest());
    match Table::from_number(table) {
        None | Some(Table::Delayed | Table::StartDeadlines | Table::ListedUpto) => {}
        Some(Table::Live) => check_task::<Live>(key, value),
        Some(Table::Archive) => check_task::<Archive>(key, value),
        Some(Table::Ready) => check_chunk::<ClaimOrder>(key, value),
        Some(Table::Deadlines) => check_chunk::<Deadline>(key, value),
        Some(Table::Listed) => check_chunk::<Uuid>(key, value),
        Some(Table::Labels) => drop(label_trie::node_checksum(key, value)),
        Some(Table::Buckets) => drop(check_row::<Buckets>(key, value)),
        Some(Table::Counts) => drop(check_row::<Counts>(key, value)),
        Some(Table::Header) => drop(check_row::<Header>(key, value)),
        Some(Table::Unique) => drop(check_row::<Unique>(key, value)),
        Some(Table::Leases) => drop(check_row::<Leases>(key, value)),
        Some(Table::Expiring) => drop(check_row::<Expiring>(key, value)),
        Some(Table::Links) => drop(check_row::<Links>(key, value)),
        Some(Table::Expiries) => drop(check_row::<Expiries>(key, value)),
        Some(Table::Documents) => drop(check_row::<DocumentRows>(key, value)),
        Some(Table::Figures) => {
            if let Some((key, cell)) = check_row::<Figures>(key, value) {
                check_stats_row(&key, &cell);
            }
        }
    }
}

/// Reads a row, and writes and reads it again.
fn check_row<R: TableSchema<Value: PartialEq>>(
    key: &[u8],
    value: &[u8],
) -> Option<(R::Key, R::Value)> {
    let key = R::Key::from_bytes("test", key).ok()?;
    assert_eq!(R::Key::from_bytes("test", &key.to_bytes()).unwrap(), key);
    let value = R::decode(&key, value).ok()?;
    let again = R::decode(&key, &R::encode(&value).unwrap()).unwrap();
    assert!(again == value, "{value:?} round-trips as {again:?}");
    Some((key, value))
}

fn check_task<R: TableSchema<Key = Uuid, Value = Arc<Task>>>(key: &[u8], value: &[u8]) {
    let Some((uuid, task)) = check_row::<R>(key, value) else {
        return;
    };
    assert_eq!(task.uuid, uuid);
    assert!(task.variable_bytes() <= value.len());
    assert_eq!(
        task.history.newest_first().count(),
        task.history.retained() as usize
    );
    let again = Task::decode("test", uuid, &task.encode().unwrap()).unwrap();
    assert_eq!(again.hash(), task.hash());
    assert_eq!(again.index_entries(), task.index_entries());
}

fn check_stats_row(key: &stats::StatsKey, cell: &stats::StatsCell) {
    stats::hash(key, cell);
    // Queries use any row that can be decoded.
    let mut sum = cell.clone();
    sum.merge(cell);
    for histogram in [sum.wait_times(), sum.work_times()] {
        histogram.mean_us();
        assert!(histogram.quantile_us(99) <= histogram.max_us());
    }
}

fn check_chunk<K: IndexKey>(key: &[u8], value: &[u8]) {
    let Ok(chunk) = chunk::decode::<K>(key, value) else {
        return;
    };
    assert_eq!(chunk::encode(&chunk.entries), value);
    assert!(chunk.key <= chunk.entries[0].0);
    assert!(chunk.entries.is_sorted_by(|(a, _), (b, _)| a < b));
}

fn seed(table: Table, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut seed = InputBuilder::default();
    seed.byte(table.number()).chunk(key).rest(value);
    seed.bytes()
}

fn seed_of<R: TableSchema>(key: &R::Key, value: &R::Value) -> Vec<u8> {
    seed(R::TABLE, &key.to_bytes(), &R::encode(value).unwrap())
}

fn packed_seed<K: IndexKey>(entries: &[(K, Uuid)]) -> Vec<u8> {
    seed(K::TABLE, &entries[0].0.to_bytes(), &chunk::encode(entries))
}

fn seeds() -> Vec<Vec<u8>> {
    let uuid = Uuid::from_u128(7);
    let mut seeds = Vec::new();
    for task in tasks() {
        seeds.push(packed_seed(&[(task.claim_order(), uuid)]));
        let task = Arc::new(task);
        seeds.push(seed_of::<Live>(&task.uuid, &task));
        seeds.push(seed_of::<Archive>(&task.uuid, &task));
    }
    let (at_ns, seq) = (5, 6);
    seeds.push(packed_seed(&[
        (Deadline { at_ns, seq }, uuid),
        (Deadline { at_ns, seq: 7 }, uuid),
    ]));
    let bucket = Bucket {
        archived_ns: 5,
        hash_sum: 6,
        uuids: vec![uuid],
        extra_bytes: 7,
    };
    for queue in ["", "queue"] {
        let key = BucketKey {
            queue: queue.into(),
            index: 3,
        };
        seeds.push(seed_of::<Buckets>(&key, &bucket));
    }
    let count = LaneCount {
        live: 3,
        delayed: 2,
        in_flight: 1,
    };
    let names = ("queue".into(), "state".into());
    seeds.push(seed_of::<Counts>(&names, &count));
    seeds.push(seed_of::<Unique>(&names, &uuid));
    seeds.push(seed_of::<Header>(&HEADER, &StoredHeader::default()));
    let (name, mut row) = ("key".into(), expiring_row(7));
    seeds.push(seed_of::<Expiries>(
        &row.expiry(&name),
        &row.footprint(&name),
    ));
    seeds.push(seed_of::<Expiring>(&name, &row));
    row.payloads.push((uuid, row.value.clone().into()));
    seeds.push(seed_of::<Expiring>(&name, &row));
    let (key, cell) = stats_row();
    seeds.push(seed_of::<Figures>(&key, &cell));
    let key = LinkKey {
        leads: LinkDirection::ToJoin,
        from: uuid,
        number: 9,
    };
    let link = Link {
        to: vec![uuid],
        is_over: true,
    };
    seeds.push(seed_of::<Links>(&key, &link));
    let key = DocumentKey { kind: 1, name };
    seeds.push(seed_of::<DocumentRows>(
        &key,
        &Bytes::from_static(b"document"),
    ));
    seeds
}

fn documents_run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut rows = BTreeMap::new();
    while !input.is_empty() {
        let (kind, name) = (input.byte(), input.text().as_str().into());
        let value = Bytes::copy_from_slice(input.chunk());
        rows.insert(DocumentKey { kind, name }, value);
    }
    let documents = Documents::new(rows);
    let Ok(controls) = Controls::read(&documents) else {
        return;
    };
    let settings: Vec<_> = documents.of_kind(SETTINGS).map(|(name, _)| name).collect();
    let controlled: Vec<_> = controls.iter().map(|(name, _)| name).collect();
    assert_eq!(controlled, settings);
    for (_, control) in controls.iter() {
        assert!(control.group_limit() > 0);
    }
}

fn document_seeds() -> Vec<Vec<u8>> {
    use prost::Message;

    use crate::proto::durable::{Pace, QueueSettings, Regrouping};
    let settings = QueueSettings {
        is_paused: true,
        max_in_flight: 3,
        group_by: "customer".into(),
        max_in_flight_per_group: 1,
        regrouping: Some(Regrouping::default()),
        ..QueueSettings::default()
    };
    let pace = Pace { rested_ns: 7 };
    let mut seed = InputBuilder::default();
    seed.byte(SETTINGS)
        .chunk(b"queue")
        .chunk(&settings.encode_to_vec());
    seed.byte(PACES)
        .chunk(b"queue")
        .chunk(&pace.encode_to_vec());
    vec![seed.bytes()]
}
