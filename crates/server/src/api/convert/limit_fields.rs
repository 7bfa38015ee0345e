//! Validation of the costs and metadata keys that tasks, queues and limits specify.

use std::collections::BTreeMap;

use super::validate::{self, CheckResult, invalid};
use crate::api::wire::entry_counts::{MAX_COSTS, MAX_KEYS};
use crate::api::wire::status::ellipsize;
use crate::store::keyed_limits::MAX_LIMIT_UNITS;

/// The maximum amount or cost.
pub const MAX_UNITS: i64 = MAX_LIMIT_UNITS.cast_signed();
/// The maximum length of a limit key in a request. Values of 256 bytes or more are replaced by a digest, and each
/// escaped byte takes three bytes.
const MAX_KEY_BYTES: usize = 4 << 10;

/// The path of a map entry for error messages. Long keys are truncated.
pub fn map_entry_path(field: &str, key: &str) -> String {
    format!("{field}[{:?}]", ellipsize(key, 60))
}

/// Validates the metadata keys by which tasks are grouped.
///
/// # Errors
/// If there are too many keys, or one is invalid or repeated.
pub fn validate_keys(field: &str, keys: &[String]) -> CheckResult {
    if keys.len() > MAX_KEYS {
        return invalid(
            field,
            format!("at most {MAX_KEYS} keys, got {}", keys.len()),
        );
    }
    for (at, key) in keys.iter().enumerate() {
        validate_required_name(field, key)?;
        if keys[..at].contains(key) {
            return invalid(field, "must not contain duplicate keys");
        }
    }
    Ok(())
}

/// Parses a task's expected or actual costs, by unit.
///
/// # Errors
/// If there are too many units, a unit name is invalid, or a cost is out of range.
pub fn parse_costs(
    field: &str,
    costs: BTreeMap<String, i64>,
) -> CheckResult<BTreeMap<String, u64>> {
    if costs.len() > MAX_COSTS {
        return invalid(
            field,
            format!("at most {MAX_COSTS} units, got {}", costs.len()),
        );
    }
    let checked = costs.into_iter().map(|(unit, cost)| {
        validate_required_name(field, &unit)?;
        validate::range(&map_entry_path(field, &unit), 0..=MAX_UNITS, cost)?;
        Ok((unit, cost.unsigned_abs()))
    });
    checked.collect()
}

/// Validates a name that must not be empty.
///
/// # Errors
/// If it is empty or invalid.
pub fn validate_required_name(field: &str, name: &str) -> CheckResult {
    match name {
        "" => invalid(field, "must not be empty"),
        name => validate::name(field, name),
    }
}

/// Validates a limit's key.
///
/// # Errors
/// If it is too long.
pub fn validate_limit_key(field: &str, key: &str) -> CheckResult {
    match key.len() > MAX_KEY_BYTES {
        true => invalid(
            field,
            format!("at most {MAX_KEY_BYTES} bytes per key, got {}", key.len()),
        ),
        false => Ok(()),
    }
}
