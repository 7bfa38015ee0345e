//! `ListTasksRequest.query`: its syntax, and the defaults that it implies.

use super::search_term::SearchTerm;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::wire::entry_counts::MAX_SEARCH_TERMS;
use crate::proto::v1alpha1::ListTasksRequest;

/// Makes a query cover all statuses and start with the newest task, unless the request specifies otherwise.
pub fn apply_defaults(request: &mut ListTasksRequest) {
    if request.query.is_empty() {
        return;
    }
    if request.order.is_empty() {
        (request.order, request.newest_first) = ("submit_time".into(), true);
    }
    let filter = request.filter.get_or_insert_default();
    // Statuses take precedence over `or_archived`.
    filter.or_archived |= filter.is_archived.is_none()
        && filter.current_state.is_empty()
        && ![filter.is_in_flight, filter.is_delayed, request.is_dead].contains(&Some(true));
}

/// Rejects a query of only spaces, so that unset variables don't select all tasks.
pub fn parse(query: &str) -> CheckResult<Vec<SearchTerm>> {
    validate::message("query", query)?;
    let (mut terms, mut rest) = (Vec::new(), query.trim());
    if rest.is_empty() && !query.is_empty() {
        return invalid("query", "must contain a term");
    }
    while !rest.is_empty() {
        if terms.len() == MAX_SEARCH_TERMS {
            return Ok(vec![SearchTerm::in_query(query.trim(), query.trim())]);
        }
        let (term, after) = quoted_term(rest).unwrap_or_else(|| plain_term(rest));
        terms.push(term);
        rest = after.trim_start();
    }
    Ok(terms)
}

fn plain_term(text: &str) -> (SearchTerm, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (SearchTerm::in_query(word, word), rest)
}

/// Reads `"PHRASE"` or `NAME="VALUE"`. Other quotes are ordinary characters, so that any pasted error finds its task.
fn quoted_term(text: &str) -> Option<(SearchTerm, &str)> {
    let (name, rest) = text.split_once('"')?;
    let (value, rest) = rest.split_once('"')?;
    if value.trim().is_empty() || rest.starts_with(|c: char| !c.is_whitespace()) {
        return None;
    }
    let part = match name {
        "" => value,
        _ if name.ends_with('=') && !name.contains(char::is_whitespace) => {
            text.strip_suffix(rest)?
        }
        _ => return None,
    };
    Some((SearchTerm::in_query(&format!("{name}{value}"), part), rest))
}
