//! The audit trail: the most recent operator actions, access denials and signals.
//!
//! The records are documents, named by their timestamp. Each kind has its own size limit, so that a flood of
//! denials or signals can't evict an operator action. An operation that spans several calls is stored as one record.
//!
//! An operator's command carries its audit record, which is written atomically with the
//! command's changes, so the trail is exact after a crash. The end of the call only adds an error, or the final count
//! of a call that has a single command.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use prost::Message;

use crate::now::Now;
use crate::proto::durable::{Audit, AuditRecord, command::Kind};
use crate::queue::Outcome;
use crate::queue::base::document;
use crate::queue::base::step::Step;
use crate::store::rows::{DocumentKey, Name};
use crate::store::{Change, StoreError, View, ViewMut, reserved};
use crate::version;

/// The document kinds, each with its maximum number of records.
const OPERATIONS: (u8, usize) = (reserved::OPERATIONS, 10_000);
const REJECTIONS: (u8, usize) = (reserved::REJECTIONS, 1000);
const SIGNALS: (u8, usize) = (reserved::SIGNALS, 1000);
const KINDS: [(u8, usize); 3] = [OPERATIONS, REJECTIONS, SIGNALS];
/// Selecting signals reads all of them, so this many more are evicted each time.
const EVICTED_SIGNALS: usize = 100;
/// How many recent records are searched for an earlier call of the same operation.
const MAX_SCANNED_RECORDS: usize = 200;

/// Applies a command, and adds what it changed to the audit record of its call.
pub(crate) fn apply_audited<S: ViewMut>(
    store: &mut S,
    now: Now,
    mut record: AuditRecord,
    kind: Option<Kind>,
    perform_once: impl FnOnce(&mut S, Now, Option<Kind>) -> Result<Outcome, StoreError>,
) -> Result<Outcome, StoreError> {
    let (changed_before, names_tasks) = match &kind {
        Some(Kind::Bulk(bulk)) => {
            let names_tasks = bulk
                .filter
                .as_ref()
                .is_some_and(|filter| !filter.uuids.is_empty());
            (bulk.already_changed, names_tasks)
        }
        Some(Kind::TimeOut(time_out)) => (time_out.already, false),
        _ => (0, false),
    };
    let hash = store.header().state_hash;
    let outcome = perform_once(store, now, kind)?;
    let (changed, is_unfinished) = match outcome {
        Outcome::Refused(_) => return Ok(outcome),
        Outcome::Bulk {
            changed,
            after,
            is_done,
            ..
        }
        | Outcome::BulkWithSkips {
            changed,
            after,
            is_done,
            ..
        } => {
            let client_continues = record.is_unfinished && (after.is_some() || names_tasks);
            (changed, !is_done || client_continues)
        }
        Outcome::TimedOut { tasks, resume } => (tasks, resume.is_some()),
        _ => (u64::from(store.header().state_hash != hash), false),
    };
    record.changed = i64::try_from(changed.saturating_sub(changed_before)).unwrap_or(i64::MAX);
    record.is_unfinished = is_unfinished;
    record.is_counted_by_steps = matches!(
        outcome,
        Outcome::Bulk { .. } | Outcome::BulkWithSkips { .. } | Outcome::TimedOut { .. }
    );
    let changes = match find_existing_record(store, &record) {
        Some((name, known)) => {
            let sum = AuditRecord {
                changed: known.changed.saturating_add(record.changed),
                last_ns: now.wall_ns,
                is_unfinished,
                is_counted_by_steps: record.is_counted_by_steps,
                ..known
            };
            vec![document::write(store, kind_of(store, &sum), name, &sum)]
        }
        None => {
            step(
                store,
                now,
                Audit {
                    records: vec![record],
                },
            )
            .1
        }
    };
    changes
        .into_iter()
        .try_for_each(|change| store.record(change))?;
    Ok(outcome)
}

pub(crate) fn step(view: &impl View, now: Now, audit: Audit) -> Step {
    let documents = view.documents();
    let knows_acts = view.has(version::MERGED_AUDIT_RECORDS);
    let newest = KINDS.map(|(kind, _)| documents.last_of_kind(kind).map_or(0, parse_timestamp));
    // A record's timestamp is its name, so timestamps must be unique.
    let mut time_ns = now.wall_ns.max(newest.into_iter().max().unwrap_or(0));
    let mut changes = Vec::new();
    for (kind, most) in KINDS {
        let of_kind = |record: &&AuditRecord| kind_of(view, record) == kind;
        let mut records = 0;
        for record in audit.records.iter().filter(of_kind) {
            if knows_acts && let Some(more) = merge_into_existing(view, now, record) {
                changes.push(more);
                continue;
            }
            let mut record = record.clone();
            if !knows_acts {
                (record.act, record.began_ns) = (String::new(), 0);
            }
            time_ns = time_ns.saturating_add(1);
            records += 1;
            changes.push(Change::Document {
                key: record_key(kind, time_ns),
                before: None,
                after: Some(record.encode_to_vec().into()),
            });
        }
        if records > 0 {
            let surplus = (documents.of_kind(kind).count() + records).saturating_sub(most);
            let oldest =
                match kind == SIGNALS.0 && surplus > 0 && view.has(version::FAIR_SIGNAL_RECORDS) {
                    true => most_common_signals(view, surplus + EVICTED_SIGNALS),
                    false => documents.of_kind(kind).take(surplus).collect(),
                };
            changes.extend(oldest.into_iter().map(|(name, value)| Change::Document {
                key: DocumentKey {
                    kind,
                    name: name.clone(),
                },
                before: Some(value.clone()),
                after: None,
            }));
        }
    }
    (Outcome::Task(None), changes)
}

/// Selects the records of routine signals, oldest first. Each one comes from the sender with the most records, and has
/// that sender's most common name or topic. A rare signal therefore stays, whichever client has sent it.
fn most_common_signals(view: &impl View, count: usize) -> Vec<(&Name, &Bytes)> {
    let mut senders: BTreeMap<_, BTreeMap<_, VecDeque<_>>> = BTreeMap::new();
    for (name, value) in view.documents().of_kind(SIGNALS.0) {
        let record = AuditRecord::decode(value.clone()).unwrap_or_default();
        let topics = senders
            .entry((record.caller, record.is_by_operator))
            .or_default();
        // Numbers vary within one kind of signal, as in `page-7`.
        let topic = ["\"name\":\"", "\"topic\":\""]
            .iter()
            .find_map(|field| record.subject.split_once(field));
        let topic = topic
            .and_then(|(_, rest)| rest.split('"').next())
            .unwrap_or_default();
        let topic = topic.replace(|c: char| c.is_ascii_digit(), "");
        topics.entry(topic).or_default().push_back((name, value));
    }
    let mut next = || {
        let topics = senders
            .values_mut()
            .max_by_key(|topics| topics.values().map(VecDeque::len).sum::<usize>())?;
        let records = topics.values_mut().max_by_key(|records| {
            (
                records.len(),
                Reverse(records.front().map(|(name, _)| *name)),
            )
        });
        records?.pop_front()
    };
    (0..count).map_while(|_| next()).collect()
}

fn kind_of(view: &impl View, record: &AuditRecord) -> u8 {
    match &*record.call {
        _ if record.is_refusal => REJECTIONS.0,
        "SendMessage" | "SignalTask" if view.has(version::FAIR_SIGNAL_RECORDS) => SIGNALS.0,
        _ if record.is_by_operator && view.has(version::OPERATOR_SIGNALS) => OPERATIONS.0,
        "SendMessage" if view.has(version::STEP_RECOVERY) => SIGNALS.0,
        "SignalTask" if view.has(version::STEPS) => SIGNALS.0,
        _ => OPERATIONS.0,
    }
}

/// Returns the name and record written by an earlier call of the same bulk operation, or by an earlier command of the
/// same call.
fn find_existing_record(view: &impl View, record: &AuditRecord) -> Option<(Name, AuditRecord)> {
    if record.is_refusal || record.act.is_empty() && record.call_id.is_empty() {
        return None;
    }
    let is_same = |known: &AuditRecord| {
        let same = |of: fn(&AuditRecord) -> [&str; 4]| of(known) == of(record);
        let same_call = || {
            // A retry after an error is a new record, unless the first call had begun a bulk operation.
            let goes_together = known.code == 0 || known.is_counted_by_steps;
            known.call_id == record.call_id && known.subject == record.subject && goes_together
        };
        same(|one| [&one.act, &one.call, &one.caller, &one.address])
            && (!record.act.is_empty() || same_call())
    };
    let newest = view
        .documents()
        .of_kind(kind_of(view, record))
        .rev()
        .take(MAX_SCANNED_RECORDS);
    let mut newest =
        newest.filter_map(|(name, value)| Some((name, AuditRecord::decode(value.clone()).ok()?)));
    let (name, known) = newest.find(|(_, known)| is_same(known))?;
    Some((name.clone(), known))
}

/// Whether a call's command has already recorded this result, so that its end needs no log entry.
pub fn is_recorded(view: &impl View, record: &AuditRecord) -> bool {
    record.code == 0
        && !record.call_id.is_empty()
        && find_existing_record(view, record)
            .is_some_and(|(_, known)| !known.is_counted_by_steps && known.changed == record.changed)
}

/// The change that adds the end of a call to its record, if there is one.
fn merge_into_existing(view: &impl View, now: Now, record: &AuditRecord) -> Option<Change> {
    let (name, mut sum) = find_existing_record(view, record)?;
    let failed = record.code != 0;
    if record.call_id.is_empty() {
        sum.changed = sum.changed.saturating_add(record.changed);
    } else if !failed && !sum.is_counted_by_steps {
        sum.changed = record.changed;
    }
    sum.last_ns = now.wall_ns;
    if failed {
        (sum.code, sum.message) = (record.code, record.message.clone());
    }
    Some(document::write(view, kind_of(view, &sum), name, &sum))
}

/// Returns the changes that move records to the timestamps that `earlier` computes. Timestamps remain unique.
pub(crate) fn shift_timestamps(view: &impl View, earlier: impl Fn(&mut i64)) -> Vec<Change> {
    let documents = view.documents();
    let mut moved = Vec::new();
    let mut kept = BTreeSet::new();
    for (kind, _) in KINDS {
        for (name, value) in documents.of_kind(kind) {
            let (before_ns, mut time_ns) = (parse_timestamp(name), parse_timestamp(name));
            earlier(&mut time_ns);
            match time_ns == before_ns {
                true => drop(kept.insert(time_ns)),
                false => moved.push((
                    time_ns,
                    before_ns,
                    kind,
                    value,
                    shift_call_times(value, &earlier),
                )),
            }
        }
    }
    moved.sort_unstable_by_key(|(time_ns, before_ns, ..)| (*time_ns, *before_ns));
    let mut last_ns = i64::MIN;
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    for (time_ns, before_ns, kind, value, after) in moved {
        last_ns = time_ns.max(last_ns.saturating_add(1));
        while kept.contains(&last_ns) {
            last_ns = last_ns.saturating_add(1);
        }
        removed.push(Change::Document {
            key: record_key(kind, before_ns),
            before: Some(value.clone()),
            after: None,
        });
        added.push(Change::Document {
            key: record_key(kind, last_ns),
            before: None,
            after: Some(after),
        });
    }
    removed.extend(added);
    removed
}

/// Returns the record with `earlier` applied to its call timestamps.
fn shift_call_times(value: &Bytes, earlier: &impl Fn(&mut i64)) -> Bytes {
    match AuditRecord::decode(value.clone()) {
        Ok(mut record) if record.began_ns > 0 => {
            earlier(&mut record.began_ns);
            if record.last_ns > 0 {
                earlier(&mut record.last_ns);
            }
            record.encode_to_vec().into()
        }
        _ => value.clone(),
    }
}

/// The timestamp is zero-padded, so that names sort chronologically.
fn record_key(kind: u8, time_ns: i64) -> DocumentKey {
    DocumentKey {
        kind,
        name: format!("{time_ns:019}").into(),
    }
}

fn parse_timestamp(name: &Name) -> i64 {
    name.parse().unwrap_or(0)
}

/// Returns the operator actions from `since_ns` up to `until_ns`, oldest first.
///
/// # Errors
/// If a record is malformed: the state is corrupt, or was written by a newer version.
pub fn operations_between(
    view: &(impl View + ?Sized),
    since_ns: i64,
    until_ns: i64,
) -> Result<Vec<(i64, AuditRecord)>, StoreError> {
    let acts = view.documents().of_kind(OPERATIONS.0);
    let acts = acts.map(|(name, value)| (parse_timestamp(name), value));
    let acts = acts.filter(|(time, _)| (since_ns..until_ns).contains(time));
    acts.map(|(time, value)| Ok((time, decode_record(value)?)))
        .collect()
}

/// Returns the denials from `since_ns` on, newest first.
///
/// # Errors
/// If a record is malformed.
pub fn denials_since(
    view: &dyn View,
    since_ns: i64,
) -> Result<Vec<(i64, AuditRecord)>, StoreError> {
    let denials = view.documents().of_kind(REJECTIONS.0).rev();
    denials
        .take_while(|(name, _)| parse_timestamp(name) >= since_ns)
        .map(|(name, value)| Ok((parse_timestamp(name), decode_record(value)?)))
        .collect()
}

fn decode_record(value: &Bytes) -> Result<AuditRecord, StoreError> {
    let damaged = |error: prost::DecodeError| StoreError::corrupt("audit", error.to_string());
    AuditRecord::decode(value.clone()).map_err(damaged)
}

/// Returns the newest records before `time_ns` with their timestamps, newest first.
///
/// # Errors
/// If a record is malformed: the state is corrupt, or was written by a newer version.
pub fn records_before(
    view: &(impl View + ?Sized),
    time_ns: i64,
    limit: usize,
) -> Result<Vec<(i64, AuditRecord)>, StoreError> {
    let kinds = KINDS.into_iter();
    let all = kinds.flat_map(|(kind, _)| view.documents().of_kind(kind));
    let mut earlier: Vec<_> = all
        .map(|(name, value)| (parse_timestamp(name), value))
        .filter(|(time, _)| *time < time_ns)
        .collect();
    earlier.sort_unstable_by_key(|(time, _)| std::cmp::Reverse(*time));
    let read = earlier.into_iter().take(limit);
    read.map(|(time, value)| Ok((time, decode_record(value)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, ViewMut};

    fn record(store: &mut MemoryStore, call: &str, is_refusal: bool, times: usize) {
        let record = AuditRecord {
            call: call.into(),
            is_refusal,
            ..AuditRecord::default()
        };
        let records = vec![record; times];
        for change in step(store, Now::from_ns(5), Audit { records }).1 {
            store.record(change).unwrap();
        }
    }

    #[test]
    fn the_calls_of_an_act_are_one_record() {
        let mut store = MemoryStore::new();
        let mut call = |version: u32, act: &str, caller: &str, changed, code| {
            store.record(Change::RaiseVersion(version)).unwrap();
            let record = AuditRecord {
                act: act.into(),
                caller: caller.into(),
                changed,
                code,
                began_ns: 3,
                ..AuditRecord::default()
            };
            let records = vec![record];
            for change in step(&store, Now::from_ns(5), Audit { records }).1 {
                store.record(change).unwrap();
            }
            let told = records_before(&store, i64::MAX, usize::MAX).unwrap();
            let told = told.into_iter().map(|(_, one)| (one.changed, one.code));
            told.collect::<Vec<_>>()
        };
        assert_eq!(call(version::FIRST, "a", "ann", 1, 0), [(1, 0)]);
        assert_eq!(call(version::NEWEST, "a", "ann", 2, 0).len(), 2);
        assert_eq!(call(version::NEWEST, "a", "ann", 3, 0), [(5, 0), (1, 0)]);
        assert_eq!(
            call(version::NEWEST, "a", "ben", 9, 0)[1..],
            [(5, 0), (1, 0)]
        );
        assert_eq!(call(version::NEWEST, "a", "ann", 1, 4)[1], (6, 4));
        assert_eq!(call(version::NEWEST, "", "ann", 1, 0).len(), 4);
    }

    #[test]
    fn routine_signals_evict_no_action_of_an_operator() {
        let signal = |caller: &str, is_by_operator, name: &str| AuditRecord {
            call: "SignalTask".into(),
            caller: caller.into(),
            subject: format!(r#"{{"name":"{name}","uuid":"u"}}"#),
            is_by_operator,
            ..AuditRecord::default()
        };
        for (operator, routine) in [
            (signal("", true, "page-1"), signal("", false, "")),
            (signal("ann", false, "page-1"), signal("app", false, "")),
            (signal("", false, "approve"), signal("", false, "")),
            (signal("", true, "approve"), signal("", true, "")),
        ] {
            let mut store = MemoryStore::new();
            store.record(Change::RaiseVersion(version::NEWEST)).unwrap();
            let routine = (0..SIGNALS.1 + 300).map(|at| {
                signal(
                    &routine.caller,
                    routine.is_by_operator,
                    &format!("page-{at}"),
                )
            });
            for record in [operator.clone()].into_iter().chain(routine) {
                let changes = step(
                    &store,
                    Now::from_ns(5),
                    Audit {
                        records: vec![record],
                    },
                )
                .1;
                changes
                    .into_iter()
                    .for_each(|change| store.record(change).unwrap());
            }
            let kept = records_before(&store, i64::MAX, usize::MAX).unwrap();
            assert!(kept.len() <= SIGNALS.1 && kept.iter().any(|(_, record)| *record == operator));
            assert_eq!(store.documents().of_kind(OPERATIONS.0).count(), 0);
        }
    }

    #[test]
    fn the_newest_stay_and_refusals_remove_no_act() {
        let mut store = MemoryStore::new();
        record(&mut store, "first", false, 1);
        record(&mut store, "refused", true, REJECTIONS.1 + 5);
        record(&mut store, "second", false, 1);
        let all = records_before(&store, i64::MAX, usize::MAX).unwrap();
        assert_eq!(all.len(), REJECTIONS.1 + 5 + 2);
        record(&mut store, "refused", true, 1);
        let all = records_before(&store, i64::MAX, usize::MAX).unwrap();
        assert_eq!(all.len(), REJECTIONS.1 + 2);
        assert!(all.is_sorted_by(|newer, older| newer.0 > older.0));
        let acts = all.iter().filter(|(_, record)| !record.is_refusal);
        let acts: Vec<&str> = acts.map(|(_, record)| &*record.call).collect();
        assert_eq!(acts, ["second", "first"]);
        record(&mut store, "act", false, OPERATIONS.1 - 2);
        record(&mut store, "act", false, 1);
        let all = records_before(&store, i64::MAX, usize::MAX).unwrap();
        assert!(all.iter().all(|(_, record)| record.call != "first"));
        assert_eq!(all.len(), REJECTIONS.1 + OPERATIONS.1);
        assert_eq!(records_before(&store, all[3].0, 1).unwrap()[0], all[4]);
    }
}
