//! Translates writes of records.

use std::collections::BTreeMap;

use super::validate::{self, CheckResult};
use crate::proto::durable;
use crate::proto::v1alpha1::{RecordWrite, WriteRecordsRequest};
use crate::queue::records;

pub fn translate(
    request: WriteRecordsRequest,
    max_bytes: usize,
) -> CheckResult<durable::WriteRecords> {
    let WriteRecordsRequest { namespace, writes } = request;
    require_name("namespace", &namespace)?;
    let mut conditions = BTreeMap::new();
    if writes.iter().any(|write| {
        *conditions.entry(&write.key).or_insert(write.unless_total) != write.unless_total
    }) {
        return validate::invalid(
            "unless_total",
            "must be the same for all writes to a record",
        );
    }
    let writes = writes
        .into_iter()
        .map(|write| translate_write(write, max_bytes));
    let writes = writes.collect::<CheckResult<_>>()?;
    Ok(durable::WriteRecords { namespace, writes })
}

pub fn require_name(field: &str, name: &str) -> CheckResult {
    match name {
        "" => validate::invalid(field, "is required"),
        _ => validate::name(field, name),
    }
}

fn translate_write(write: RecordWrite, max_bytes: usize) -> CheckResult<durable::RecordWrite> {
    require_name("key", &write.key)?;
    validate::name("entry", &write.entry)?;
    validate::payload("value", &write.value, max_bytes)?;
    // A forgotten `ttl` must not turn a write into a deletion.
    let has_content =
        write.append || write.is_final || write.amount != 0 || !write.value.is_empty();
    let ttls = i64::from(has_content)..=i64::from(records::MAX_TTL_S);
    validate::range("ttl", ttls, write.ttl)?;
    if write.append && !write.entry.is_empty() {
        return validate::invalid("entry", "cannot be combined with append");
    }
    if write.amount != 0 && !write.append && write.entry.is_empty() {
        return validate::invalid("amount", "requires entry or append");
    }
    if write.unless_total != 0 && (write.entry.is_empty() || write.ttl == 0 || write.is_final) {
        return validate::invalid(
            "unless_total",
            "requires entry and ttl, and cannot be combined with is_final",
        );
    }
    Ok(durable::RecordWrite {
        key: write.key,
        entry: write.entry,
        append: write.append,
        value: write.value,
        ttl_s: u32::try_from(write.ttl).unwrap_or(records::MAX_TTL_S),
        amount: write.amount,
        is_final: write.is_final,
        unless_total: write.unless_total,
    })
}
