//! One term of `ListTasksRequest.search` or `query`, which may match any field that users search by.

use serde_json::Value;
use uuid::Uuid;

use super::arguments::ArgumentCondition;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::wire::entry_counts::MAX_SEARCH_TERMS;
use crate::diagnostics::error_causes;
use crate::queue::TaskRow;

/// A shorter text, such as an order number, would match uuids by chance.
const MIN_UUID_DIGITS: usize = 8;

/// Page tokens depend on the debug output, and must stay valid during a rolling upgrade.
#[derive(Debug)]
pub struct SearchTerm {
    /// In lowercase.
    text: String,
    /// The first and last hex digits of a uuid, if the text can be a short id.
    uuid_ends: Option<(String, String)>,
    /// First the text as a part of any value, then as a condition if it is one.
    arguments: Vec<ArgumentCondition>,
}

impl SearchTerm {
    pub fn parse_all(terms: &[String]) -> CheckResult<Vec<Self>> {
        if terms.len() > MAX_SEARCH_TERMS {
            let count = terms.len();
            let limit = format!("at most {MAX_SEARCH_TERMS} entries, got {count}");
            return invalid("search", limit);
        }
        terms.iter().map(|term| Self::parse(term)).collect()
    }

    /// Rejects an empty term, so that an unset variable doesn't select all tasks.
    fn parse(term: &str) -> CheckResult<Self> {
        validate::message("search", term)?;
        let text = term.trim().to_lowercase();
        if text.is_empty() {
            return invalid("search", "a term must not be empty");
        }
        let mut arguments = vec![ArgumentCondition::containing(&text)];
        arguments.extend(ArgumentCondition::parse(term).ok());
        Ok(Self {
            uuid_ends: uuid_ends(&text),
            arguments,
            text,
        })
    }

    /// A term of a query, without its quotes. `part` is the form that is searched within longer texts.
    pub fn in_query(term: &str, part: &str) -> Self {
        let (text, part) = (term.to_lowercase(), part.to_lowercase());
        let mut arguments = vec![match part.trim_matches('*') {
            inner if !inner.is_empty() && inner != part => ArgumentCondition::containing(inner),
            _ => ArgumentCondition::containing_whole_numbers(&part),
        }];
        arguments.extend(ArgumentCondition::parse(term).ok());
        Self {
            uuid_ends: uuid_ends(&text),
            arguments,
            text,
        }
    }

    /// Whether the task has the term outside its payload.
    pub fn matches_row(&self, row: &TaskRow) -> bool {
        let part = self.arguments.first();
        let contains = |text: &str| part.is_some_and(|part| part.matches_text(text));
        let mut metadata = row.extras.metadata.iter();
        self.matches_uuid(&row.uuid)
            || contains(row.original_unique_key())
            || contains(&row.extras.last_error)
            || metadata.any(|(key, value)| {
                self.matches_entry(key, value) || (&**key == "function" && contains(value))
            })
            || self.may_match_cause(row) && contains(&error_causes::cause_of(&row.extras))
    }

    /// Only a query searches causes. They are costly to derive, and add only asterisks and a location to the error.
    fn may_match_cause(&self, row: &TaskRow) -> bool {
        let is_masked = self.text.contains('*') && !row.extras.last_error.is_empty();
        (is_masked || row.extras.error_details.is_some())
            && self
                .arguments
                .first()
                .is_some_and(|it| !it.is_containing(&self.text))
    }

    pub fn matches_arguments(&self, arguments: &Value) -> bool {
        self.arguments.iter().any(|it| it.matches(arguments))
    }

    /// Metadata must match entirely, because trace ids and job ids contain short numbers by chance.
    fn matches_entry(&self, key: &str, value: &str) -> bool {
        let name = self.text.strip_suffix(&value.to_lowercase());
        name.is_some_and(|name| {
            name.is_empty() || name.strip_suffix('=') == Some(&key.to_lowercase())
        })
    }

    fn matches_uuid(&self, uuid: &Uuid) -> bool {
        self.uuid_ends.as_ref().is_some_and(|(first, last)| {
            let digits = uuid.simple().to_string();
            digits.starts_with(first) && digits.ends_with(last)
        })
    }
}

fn uuid_ends(text: &str) -> Option<(String, String)> {
    let digits = text.replace('-', "").replace('…', ".");
    let (first, last) = digits.split_once('.').unwrap_or((&digits, ""));
    (first.len() >= MIN_UUID_DIGITS).then(|| (first.into(), last.trim_start_matches('.').into()))
}
