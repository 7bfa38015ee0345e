//! Filters that only `ListTasks` supports: by uuid prefix, by metadata value under any key, by error or payload substring, by
//! status, and by failure cause.

use uuid::Uuid;

use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::error_causes;
use crate::proto::v1alpha1::ListTasksRequest;
use crate::queue::TaskRow;
use crate::store::rows::{DEAD, Direction, TaskCondition};

/// The number of hex digits in a uuid.
const UUID_DIGITS: usize = 32;
/// How much of a payload is searched.
const MAX_SEARCHED_BYTES: usize = 64 << 10;
const STATUSES: [&str; 6] = [
    "waiting",
    "running",
    "delayed",
    "blocked",
    "suspended",
    "dead",
];

/// The conditions that a row must meet in addition to the task filter.
pub struct ListFilter {
    /// The inclusive range of matching uuids.
    range: Option<(Uuid, Uuid)>,
    metadata_value: String,
    cause: Option<String>,
    /// A substring of the last error, in lowercase.
    error_part: String,
    is_dead: Option<bool>,
    /// The masked form of `cause`, in case that is the text of an error.
    pasted_error: Option<String>,
    payload_part: String,
    status: String,
}

impl ListFilter {
    /// Builds the filter from a request. Unless its cause is a known one, it is also tried as the text of an error.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn from_request(request: &ListTasksRequest, is_known_cause: bool) -> CheckResult<Self> {
        validate::message("cause", request.cause.as_deref().unwrap_or_default())?;
        validate::message("error_part", &request.error_part)?;
        validate::message("payload_part", &request.payload_part)?;
        if !request.status.is_empty() && !STATUSES.contains(&&*request.status) {
            return invalid(
                "status",
                format!("must be one of {}, or empty", STATUSES.join(", ")),
            );
        }
        // Masking a cause a second time could turn it into another cause.
        let error = request.cause.as_deref().filter(|_| !is_known_cause);
        Ok(Self {
            pasted_error: error
                .map(error_causes::extract_cause)
                .filter(|masked| !masked.is_empty()),
            payload_part: request.payload_part.clone(),
            status: request.status.clone(),
            range: uuid_prefix_range(&request.uuid_prefix)?,
            metadata_value: request.metadata_value.clone(),
            cause: request.cause.clone(),
            error_part: request.error_part.to_lowercase(),
            is_dead: request.is_dead,
        })
    }

    /// The scope of this list's page tokens, so that a token is valid only with the same conditions.
    pub fn token_scope(&self, method: &str) -> String {
        let range = self.range.map(|(first, last)| format!("{first} {last}"));
        let value = Some(&*self.metadata_value).filter(|value| !value.is_empty());
        let dead = self
            .is_dead
            .map(|is_dead| if is_dead { "dead" } else { "not dead" });
        let part = Some(&*self.error_part).filter(|part| !part.is_empty());
        let method = match (&*self.payload_part, &*self.status) {
            ("", "") => method.to_owned(),
            words => format!("{method}{words:?}"),
        };
        match [range.as_deref(), value, self.cause.as_deref(), dead, part] {
            [None, None, None, None, None] => method,
            words => format!("{method}{words:?}"),
        }
    }

    /// The uuid after which the scan starts.
    pub fn start_after(&self, direction: Direction) -> Option<Uuid> {
        let (first, last) = self.range?;
        let before = match direction {
            Direction::Forward => first.as_u128().checked_sub(1),
            Direction::Backward => last.as_u128().checked_add(1),
        };
        before.map(Uuid::from_u128)
    }

    /// Whether a scan that has reached this uuid is past the end of the range.
    pub fn is_past_end(&self, uuid: &Uuid, direction: Direction) -> bool {
        self.range.is_some_and(|(first, last)| match direction {
            Direction::Forward => *uuid > last,
            Direction::Backward => *uuid < first,
        })
    }

    /// Whether the row meets the conditions.
    pub fn matches(&self, row: &TaskRow) -> bool {
        let has_value = |value: &str| {
            let mut values = row.extras.metadata.values();
            values.any(|known| **known == *value)
        };
        let has_part = || {
            row.extras
                .last_error
                .to_lowercase()
                .contains(&self.error_part)
        };
        (self.metadata_value.is_empty() || has_value(&self.metadata_value))
            && (self.error_part.is_empty() || has_part())
            && self
                .is_dead
                .is_none_or(|is_dead| (*row.current_state == *DEAD) == is_dead)
            && (self.status.is_empty() || status_of(row) == self.status)
            && (self.payload_part.is_empty() || self.has_payload_part(row))
            && self
                .cause
                .as_ref()
                .is_none_or(|cause| self.has_cause(row, cause))
    }

    fn has_payload_part(&self, row: &TaskRow) -> bool {
        let searched = &row.payload[..row.payload.len().min(MAX_SEARCHED_BYTES)];
        String::from_utf8_lossy(searched).contains(&self.payload_part)
    }

    fn has_cause(&self, row: &TaskRow, cause: &str) -> bool {
        let masked = error_causes::extract_cause(&row.extras.last_error);
        error_causes::with_location(&row.extras, &masked) == cause
            || self.pasted_error == Some(masked)
    }
}

fn status_of(row: &TaskRow) -> &'static str {
    match row.condition() {
        _ if matches!(row, TaskRow::Archived(_)) => "archived",
        _ if row.is_dead() => "dead",
        _ if row.is_suspended() => "suspended",
        TaskCondition::Claimable => "waiting",
        TaskCondition::InFlight => "running",
        TaskCondition::Delayed => "delayed",
        TaskCondition::HeldBack | TaskCondition::Behind => "blocked",
        TaskCondition::Dead => "dead",
    }
}

/// The range of uuids with this prefix.
fn uuid_prefix_range(prefix: &str) -> CheckResult<Option<(Uuid, Uuid)>> {
    let digits: String = prefix.chars().filter(|c| *c != '-').collect();
    if prefix.is_empty() {
        return Ok(None);
    }
    let end = |digit: &str| {
        let rest = digit.repeat(UUID_DIGITS.saturating_sub(digits.len()));
        u128::from_str_radix(&format!("{digits}{rest}"), 16).map(Uuid::from_u128)
    };
    let is_hex = digits.chars().all(|c| c.is_ascii_hexdigit());
    match (end("0"), end("f")) {
        (Ok(first), Ok(last)) if is_hex && digits.len() <= UUID_DIGITS => Ok(Some((first, last))),
        _ => invalid("uuid_prefix", "must be a prefix of a uuid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_range() {
        let whole = "018bcfe5-67d8-738c-8241-2171cd18c75f";
        for length in [1, 8, 9, 10, 36] {
            let (first, last) = uuid_prefix_range(&whole[..length].to_uppercase())
                .unwrap()
                .unwrap();
            let uuid = Uuid::try_parse(whole).unwrap();
            assert!((first..=last).contains(&uuid), "{length}");
            assert_eq!(first == last, length == 36);
        }
        assert!(uuid_prefix_range("").unwrap().is_none());
        for wrong in ["x", "018bcfe5 ", "+1", &"0".repeat(33), "é"] {
            assert!(uuid_prefix_range(wrong).is_err(), "{wrong}");
        }
    }
}
