//! Statuses in requests and responses.

use std::collections::BTreeMap;

use super::responses::saturating_i64;
use super::validate::{CheckResult, invalid};
use crate::read::attention::StatusCounts;
use crate::store::rows::{Status, Statuses};

/// The statuses that any of the names stands for.
///
/// # Errors
/// If a name is unknown.
pub fn parse(field: &str, names: &[String]) -> CheckResult<Statuses> {
    names.iter().try_fold(Statuses::default(), |all, name| {
        match Statuses::parse(name) {
            Some(more) => Ok(Statuses(all.0 | more.0)),
            None => {
                let known = Status::ALL.map(Status::name).join(", ");
                invalid(field, format!("must be one of {known}"))
            }
        }
    })
}

/// Converts counts, including those that are 0.
pub fn counts_to_proto(counts: StatusCounts) -> BTreeMap<String, i64> {
    let named = |(status, tasks): (Status, u64)| (status.name().to_owned(), saturating_i64(tasks));
    counts.iter().map(named).collect()
}
