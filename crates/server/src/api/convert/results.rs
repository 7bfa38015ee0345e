//! Task results: their size limit and retention.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::validate::{self, CheckResult};
use crate::proto::durable::{Complete, Found, Retention};
use crate::queue::steps::MAX_VALUE_BYTES;

/// The reason why a result that was stored is missing.
pub const RESULT_DELETED: &str = "it has expired, or was deleted at the size limit of results";

/// The maximum size of a result, unless it becomes the value of a parent's step.
pub const MAX_RESULT_BYTES: usize = 64 << 10;

/// The retention period and storage limit of results.
#[derive(Clone)]
pub struct ResultLimits {
    /// How long each result is retained.
    pub kept: Duration,
    /// The approximate limit on the total size of results, in bytes; above it, the oldest are evicted. The default
    /// depends on the size of the volumes.
    pub most_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl ResultLimits {
    /// Attaches a result to a completion. An oversized result does not prevent the task from completing: an explanation
    /// is stored in its place.
    ///
    /// # Errors
    /// If the reason for a missing result is too long.
    pub fn attach_result(
        &self,
        complete: Complete,
        result: Option<Bytes>,
        missing: String,
    ) -> CheckResult<Complete> {
        validate::message("result_missing", &missing)?;
        let child_result = result
            .clone()
            .filter(|result| (MAX_RESULT_BYTES + 1..=MAX_VALUE_BYTES).contains(&result.len()));
        let found = match (result, missing) {
            (Some(result), _) if result.len() > MAX_RESULT_BYTES => Some(Found {
                missing: format!(
                    "the result has {} bytes, of which at most {MAX_RESULT_BYTES} are kept, or {MAX_VALUE_BYTES} for a child task",
                    result.len()
                ),
                ..Found::default()
            }),
            (Some(result), _) => Some(Found {
                result,
                ..Found::default()
            }),
            (None, missing) if !missing.is_empty() => Some(Found {
                missing,
                ..Found::default()
            }),
            _ => None,
        };
        if found.is_none() {
            return Ok(complete);
        }
        let Retention {
            kept_ns,
            most_bytes,
        } = self.retention();
        Ok(Complete {
            found,
            kept_ns,
            most_bytes,
            child_result: child_result.unwrap_or_default(),
            ..complete
        })
    }

    pub(super) fn retention(&self) -> Retention {
        Retention {
            kept_ns: i64::try_from(self.kept.as_nanos()).unwrap_or(i64::MAX),
            most_bytes: (self.most_bytes)(),
        }
    }
}
