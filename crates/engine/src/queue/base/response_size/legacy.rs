//! The size that cluster versions 1 to 8 count for a claimed task: the exact size of the fields that they know. Old logs are
//! replayed with it, so it never changes.

use std::collections::BTreeMap;

use prost::encoding::{encoded_len_varint, key_len};

use crate::store::rows::{Backoff, Extras, Join, Progress, Task};
use crate::version;

/// The length of a uuid in text form.
const UUID_LEN: usize = 36;

/// The size of `is_lease_expired`, which every task with an error has.
const EXPIRY_FIELD_BYTES: usize = 3;

/// The encoded size of fields 1 to 34.
fn response_bytes(task: &Task) -> u64 {
    let expiry_len = EXPIRY_FIELD_BYTES * usize::from(!task.extras.last_error.is_empty());
    item_len(base_fields_len(task) + added_fields_len(task) + step_fields_len(task) + expiry_len)
}

pub(super) fn counted_bytes(version: u32, task: &Task) -> u64 {
    match version {
        _ if !version::ADDED_FIELD_SIZES.is_in(version) => item_len(base_fields_len(task)),
        _ if !version::STEP_FIELD_SIZES.is_in(version) => {
            item_len(base_fields_len(task) + added_fields_len(task))
        }
        _ if !version::EXPIRY_FIELD_SIZE.is_in(version) => {
            item_len(base_fields_len(task) + added_fields_len(task) + step_fields_len(task))
        }
        _ => response_bytes(task),
    }
}

/// The encoded size of fields 1 to 19.
fn base_fields_len(task: &Task) -> usize {
    let extras = &task.extras;
    let texts = [
        (1, UUID_LEN),
        (2, task.queue.len()),
        (3, task.current_state.len()),
        (4, task.auto_target_state.len()),
        (8, task.payload.len()),
        (11, task.worker.len()),
        (15, task.requested_unique_key().len()),
        (19, extras.last_error.len()),
    ];
    let numbers = [
        (5, task.submit_time_ns),
        (6, task.update_time_ns),
        (7, task.timeout_s),
        (9, task.priority),
        (10, task.attempt),
        (12, task.expires_at_ns().unwrap_or(0)),
        (13, task.requested_not_before_ns()),
        (16, task.claim_timeout_s),
        (17, task.max_attempts),
    ];
    let entries = extras.metadata.iter();
    let entries: usize = entries.map(|(key, value)| entry_len(key, value)).sum();
    let backoff = extras.backoff.as_ref().map(Backoff::to_array);
    texts_len(&texts)
        + numbers_len(&numbers)
        + entries
        + message_len(18, backoff.map(sequential_numbers_len))
}

/// The encoded size of fields 20 to 26.
fn added_fields_len(task: &Task) -> usize {
    let Extras {
        keeps_result,
        start_by,
        progress,
        join,
        run,
        costs,
        ..
    } = &*task.extras;
    let start_by_ns = start_by.map_or(0, |start_by| start_by.wall_ns);
    numbers_len(&[(20, (*keeps_result).into()), (21, start_by_ns)])
        + message_len(22, progress.as_ref().map(progress_len))
        + message_len(23, join.as_ref().map(join_len))
        + text_len(24, run.len())
        + costs.as_ref().map_or(0, |costs| {
            units_len(25, &costs.most) + units_len(26, &costs.used)
        })
}

/// The encoded size of fields 27 to 33. No task has field 29 before cluster version 6, or the later ones before version 7.
fn step_fields_len(task: &Task) -> usize {
    numbers_len(&[
        (27, task.extras.failures),
        (28, task.step_count().into()),
        (29, task.extras.cancellation.is_canceling().into()),
        (30, task.reports_handler().into()),
        (31, task.is_reserved().into()),
        (32, task.extras.requested_retries),
        (33, task.extras.requeued_ns),
    ])
}

/// The encoded size of a map from units to numbers. Each entry is a message.
fn units_len(tag: u32, units: &BTreeMap<String, u64>) -> usize {
    let entries = units.iter().map(|(unit, number)| {
        let number = i64::try_from(*number).unwrap_or(i64::MAX);
        message_len(tag, Some(text_len(1, unit.len()) + number_len(2, number)))
    });
    entries.sum()
}

fn progress_len(progress: &Progress) -> usize {
    let Progress { done, total, text } = progress;
    numbers_len(&[(1, *done), (2, *total)]) + text_len(3, text.len())
}

fn join_len(join: &Join) -> usize {
    let Join {
        parts,
        left,
        is_held,
        if_part_fails,
        not_before_ns: _,
        last_part: _,
    } = join;
    let count = |number: &u64| i64::try_from(*number).unwrap_or(i64::MAX);
    let (is_held, if_part_fails) = ((*is_held).into(), *if_part_fails as i64);
    sequential_numbers_len([count(parts), count(left), is_held, if_part_fails])
}

/// The encoded size of an item in the task list, which is the first field of every response that has one.
fn item_len(task: usize) -> u64 {
    text_len(1, task) as u64
}

/// The encoded size of numbers whose tags are 1, 2, and so on.
fn sequential_numbers_len<const N: usize>(numbers: [i64; N]) -> usize {
    let numbers = (1..).zip(numbers);
    numbers.map(|(tag, number)| number_len(tag, number)).sum()
}

fn texts_len(texts: &[(u32, usize)]) -> usize {
    texts.iter().map(|(tag, len)| text_len(*tag, *len)).sum()
}

fn numbers_len(numbers: &[(u32, i64)]) -> usize {
    numbers.iter().map(|(tag, n)| number_len(*tag, *n)).sum()
}

/// A message that is set occupies bytes even if all its fields are empty.
fn message_len(tag: u32, fields: Option<usize>) -> usize {
    fields.map_or(0, |len| key_len(tag) + encoded_len_varint(len as u64) + len)
}

/// A metadata entry is a message of key and value.
fn entry_len(key: &str, value: &str) -> usize {
    message_len(14, Some(text_len(1, key.len()) + text_len(2, value.len())))
}

/// The size of a string, bytes or message field, including its tag and length; 0 if it is empty.
fn text_len(tag: u32, len: usize) -> usize {
    match len {
        0 => 0,
        len => key_len(tag) + encoded_len_varint(len as u64) + len,
    }
}

/// The size of a number with its tag; 0 if the number is 0.
fn number_len(tag: u32, number: i64) -> usize {
    match number {
        0 => 0,
        number => key_len(tag) + encoded_len_varint(number as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::now::Now;
    use crate::store::rows::Name;

    /// Earlier cluster versions must count claims as before, so callers lower the byte limit to compensate for the
    /// uncounted fields.
    #[test]
    fn what_earlier_versions_leave_out_is_known() {
        let name = Name::from("n".repeat(255));
        let before = crate::testing::task(1);
        let mut task = before.clone();
        task.extras = task.extras.with(|extras| {
            *extras = Extras {
                keeps_result: true,
                start_by: Some(Now::from_ns(i64::MAX)),
                progress: Some(Progress {
                    done: i64::MAX,
                    total: i64::MAX,
                    text: name.clone(),
                }),
                join: Some(Join {
                    parts: u64::MAX,
                    left: u64::MAX,
                    ..Join::default()
                }),
                run: name,
                ..Extras::default()
            }
        });
        let earlier = 3;
        let counted = counted_bytes(earlier, &task);
        assert_eq!(counted, response_bytes(&before));
        assert_eq!(counted_bytes(4, &task), response_bytes(&task));
        let counted = response_bytes(&task);
        task.extras = task.extras.with(|extras| extras.failures = i64::MAX);
        assert_eq!(counted_bytes(4, &task), counted);
        task.extras.edit(|extras| extras.last_error = "e".into());
        assert!(counted_bytes(7, &task) < response_bytes(&task));
        assert_eq!(counted_bytes(8, &task), response_bytes(&task));
    }
}
