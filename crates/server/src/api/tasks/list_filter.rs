//! Translates task filters, and applies the conditions that only reads support: parts of the uuid, the error or the
//! payload, arguments, search terms, a metadata value under any key, and the failure cause.

use bytes::Bytes;
use uuid::Uuid;

use super::arguments::{self, ArgumentCondition};
use super::celery::message::Message;
use super::json_text;
use super::search_query;
use super::search_term::SearchTerm;
use crate::api::convert::statuses;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::diagnostics::error_causes;
use crate::node::NodeError;
use crate::proto::durable::{Condition, Filter};
use crate::proto::v1alpha1::{ListTasksRequest, TaskFilter};
use crate::queue::TaskRow;
use crate::read::list::Scope;
use crate::store::rows::{DEAD, Direction, Statuses};

/// The number of hex digits in a uuid.
const UUID_DIGITS: usize = 32;
/// How much of a payload is searched.
const MAX_SEARCHED_BYTES: usize = 64 << 10;
const UNREADABLE_ARGUMENTS: &str =
    "Some tasks could not be searched, because their arguments exceed 256 KiB or are not JSON.";

/// How a payload compares with the conditions. The texts are notes for the user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PayloadMatch {
    Yes,
    No,
    /// It could not be searched completely.
    Unknown(&'static str),
    /// A looser search would find it.
    Near(&'static str),
}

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
    arguments: Vec<ArgumentCondition>,
    search: Vec<SearchTerm>,
    status: String,
    /// Lowercase hex digits.
    uuid_suffix: String,
}

/// Fails if the payload is damaged, which the node then repairs.
pub fn load_payload(row: &TaskRow) -> Result<Bytes, NodeError> {
    let payload = row.payload.load_for_call();
    payload.map_err(|error| NodeError::Unavailable(error.to_string()))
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
        let uuid_suffix = request.uuid_suffix.replace('-', "").to_lowercase();
        if uuid_suffix.len() > UUID_DIGITS || !uuid_suffix.chars().all(|c| c.is_ascii_hexdigit()) {
            return invalid("uuid_suffix", "must be the end of a uuid");
        }
        // Masking a cause a second time could turn it into another cause.
        let error = request.cause.as_deref().filter(|_| !is_known_cause);
        let arguments = request.arguments.iter();
        let arguments = arguments.map(|term| ArgumentCondition::parse(term));
        let mut search = SearchTerm::parse_all(&request.search)?;
        search.extend(search_query::parse(&request.query)?);
        Ok(Self {
            arguments: arguments.collect::<CheckResult<_>>()?,
            search,
            pasted_error: error
                .map(error_causes::extract_cause)
                .filter(|masked| !masked.is_empty()),
            payload_part: request.payload_part.clone(),
            status: request.status.clone(),
            uuid_suffix,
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
        let mut method = format!("{method}{}", self.uuid_suffix);
        method.extend(self.arguments.iter().map(|it| format!("{it:?}")));
        method.extend(self.search.iter().map(|it| format!("{it:?}")));
        let method = match (&*self.payload_part, &*self.status) {
            ("", "") => method,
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

    /// Whether the row meets the conditions, apart from that on the payload.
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
            && self
                .range
                .is_none_or(|(first, last)| (first..=last).contains(&row.uuid))
            && (self.uuid_suffix.is_empty()
                || row.uuid.simple().to_string().ends_with(&self.uuid_suffix))
            && self
                .cause
                .as_ref()
                .is_none_or(|cause| self.has_cause(row, cause))
    }

    /// Whether the task's payload can change whether it matches.
    pub fn needs_payload(&self, row: &TaskRow) -> bool {
        !self.payload_part.is_empty()
            || !self.arguments.is_empty()
            || !self.search.iter().all(|term| term.matches_row(row))
    }

    /// Whether a task's payload meets its conditions. Fails as [`load_payload`] does.
    pub fn matches_payload(&self, row: &TaskRow) -> Result<PayloadMatch, NodeError> {
        if !self.needs_payload(row) {
            return Ok(PayloadMatch::Yes);
        }
        let payload = load_payload(row)?;
        let found = match self.matches_text(&payload) {
            PayloadMatch::Yes if !self.arguments.is_empty() => self.matches_arguments(&payload),
            found => found,
        };
        Ok(match found {
            PayloadMatch::Yes => self.matches_search(row, &payload),
            found => found,
        })
    }

    fn matches_search(&self, row: &TaskRow, payload: &[u8]) -> PayloadMatch {
        let missing = self.search.iter().filter(|term| !term.matches_row(row));
        let mut missing = missing.peekable();
        if missing.peek().is_none() {
            return PayloadMatch::Yes;
        }
        match arguments::decode(payload) {
            Some(found) if missing.all(|term| term.matches_arguments(&found)) => PayloadMatch::Yes,
            Some(_) => PayloadMatch::No,
            None => PayloadMatch::Unknown(UNREADABLE_ARGUMENTS),
        }
    }

    fn matches_text(&self, payload: &[u8]) -> PayloadMatch {
        let part = &self.payload_part;
        if part.is_empty() {
            return PayloadMatch::Yes;
        }
        let message = Message::parse(payload);
        let searched = match message.as_ref().map(Message::arguments) {
            None => [payload, &[]],
            Some(Ok(both)) => both.map(str::as_bytes),
            Some(Err(_)) => {
                return PayloadMatch::Unknown(
                    "Some Celery tasks could not be searched, because their arguments are very large or not JSON.",
                );
            }
        };
        let texts =
            searched.map(|it| String::from_utf8_lossy(&it[..it.len().min(MAX_SEARCHED_BYTES)]));
        if texts.iter().any(|text| json_text::contains(text, part)) {
            PayloadMatch::Yes
        } else if payload.len() > MAX_SEARCHED_BYTES {
            PayloadMatch::Unknown("Only the first 64 KiB of longer payloads were searched.")
        } else if texts.iter().any(|text| {
            text.to_ascii_lowercase()
                .contains(&part.to_ascii_lowercase())
        }) {
            PayloadMatch::Near(
                "Other tasks contain this text in another letter case. To ignore case, search by argument, for *TEXT*.",
            )
        } else {
            PayloadMatch::No
        }
    }

    fn matches_arguments(&self, payload: &[u8]) -> PayloadMatch {
        let conditions = || self.arguments.iter();
        match arguments::decode(payload) {
            Some(found) if conditions().all(|it| it.matches(&found)) => PayloadMatch::Yes,
            Some(found) if conditions().all(|it| it.matches_loosely(&found)) => PayloadMatch::Near(
                "Other tasks have this value as a positional argument, under another name, or within a longer value. \
                 To find them, search for VALUE without a name, or for *VALUE*.",
            ),
            Some(_) => PayloadMatch::No,
            None => PayloadMatch::Unknown(UNREADABLE_ARGUMENTS),
        }
    }

    fn has_cause(&self, row: &TaskRow, cause: &str) -> bool {
        let masked = error_causes::extract_cause(&row.extras.last_error);
        error_causes::with_location(&row.extras, &masked) == cause
            || self.pasted_error == Some(masked)
    }
}

/// Translates a filter. The scope specifies whether it covers live tasks, archived tasks, or both.
///
/// # Errors
/// If a field is invalid; the error prefixes the field's name with `path`.
pub fn parse_filter(path: &str, filter: &TaskFilter) -> CheckResult<(Filter, Scope)> {
    let read = || {
        validate::name("queue", &filter.queue)?;
        validate::name("current_state", &filter.current_state)?;
        validate::name("stage", &filter.stage)?;
        validate::name("worker", &filter.worker)?;
        validate::name("run", &filter.run)?;
        validate::metadata("metadata", filter.metadata.iter())?;
        for (field, time) in [
            ("submitted_from", filter.submitted_from),
            ("submitted_before", filter.submitted_before),
            ("updated_from", filter.updated_from),
            ("updated_before", filter.updated_before),
        ] {
            validate::time(field, time)?;
        }
        validate::not_negative("attempt", filter.attempt)?;
        validate::message("last_error", filter.last_error())?;
        let uuids = validate::uuids("uuids", &filter.uuids)?;
        validate::name("unique_key", &filter.unique_key)?;
        let statuses = statuses::parse("statuses", &filter.statuses)?;
        let [live, finished] =
            [Statuses::LIVE, Statuses::FINISHED].map(|it| statuses.intersects(it));
        let scope = match (filter.is_archived, filter.or_archived) {
            (None, _) if live && finished => Scope::Both,
            (None, _) if live => Scope::Live,
            (None, _) if finished => Scope::Archived,
            (None, true) => Scope::Both,
            (Some(_), true) => {
                return invalid("is_archived", "cannot be combined with or_archived");
            }
            (Some(true), false) => Scope::Archived,
            (None | Some(false), false) => Scope::Live,
        };
        let condition = |holds: Option<bool>| holds.map(|holds| Condition { holds });
        let read = Filter {
            queue: filter.queue.clone(),
            current_state: filter.current_state.clone(),
            stage: filter.stage.clone(),
            worker: filter.worker.clone(),
            metadata: filter.metadata.clone(),
            submitted_from_ns: filter.submitted_from,
            submitted_before_ns: filter.submitted_before,
            updated_from_ns: filter.updated_from,
            updated_before_ns: filter.updated_before,
            is_in_flight: condition(filter.is_in_flight),
            is_delayed: condition(filter.is_delayed),
            uuids: uuids
                .iter()
                .map(|uuid| Bytes::copy_from_slice(uuid.as_bytes()))
                .collect(),
            attempt: filter.attempt,
            last_error: filter.last_error.clone(),
            run: filter.run.clone(),
            statuses: statuses.0,
            unique_key: filter.unique_key.clone(),
            ..Filter::default()
        };
        Ok((read, scope))
    };
    read().map_err(|invalid| invalid.nested_in(path))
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
