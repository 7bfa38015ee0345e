//! Response bodies (JSON, XML or HTML) embedded in an error. Only the parts that describe the error are kept.

mod json;
mod xml;

use std::borrow::Cow;

/// A field with one of these names describes the error, as does everything nested in it.
const ERROR_FIELDS: &[&str] = &[
    "error",
    "fault",
    "exception",
    "problem",
    "violation",
    "failure",
    "reject",
    "issue",
    "err",
];
/// Names of fields that hold an error message, in order of preference.
const MESSAGE_FIELDS: &[&str] = &[
    "message",
    "msg",
    "diagnostics",
    "description",
    "reason",
    "detail",
    "string",
    "text",
    "title",
    "h1",
    "cause",
    "info",
    "summary",
    "error",
    "fault",
];
/// Names of fields that hold an error code, in order of preference.
const CODE_FIELDS: &[&str] = &[
    "code", "reason", "errno", "type", "kind", "error", "fault", "status", "title",
];
/// Names of fields that locate the error. Their values are identifiers from a schema.
const LOCATION_FIELDS: &[&str] = &[
    "field",
    "param",
    "path",
    "pointer",
    "loc",
    "property",
    "attribute",
    "column",
    "constraint",
];

/// The maximum number of attempts to parse text that only starts like a body; each may scan to the end.
const MAX_PARSE_FAILURES: usize = 8;

/// A value in a body, with its field name.
struct BodyValue<'a> {
    text: &'a str,
    name: &'a str,
    /// Whether an enclosing field is named like an error.
    is_wrong: bool,
    is_telling: bool,
}

/// Replaces a body with the error that it describes, and drops the text after it. A body that describes no error
/// becomes `*`.
pub fn summarize(text: &str) -> Cow<'_, str> {
    if !text.contains(['{', '<']) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let mut failed = 0;
    while let Some(at) = rest
        .find(['{', '<', '['])
        .filter(|_| failed < MAX_PARSE_FAILURES)
    {
        let body = &rest[at..];
        let read = match body.starts_with('<') {
            true => xml::parse(body),
            false => json::parse(body),
        };
        let Some((said, length)) = read else {
            // A lone bracket is cheap to reject, so it doesn't count as a failure.
            let is_begun = body[1..].starts_with(['"', '\'', '{', '[', ' ', '\\']);
            failed += usize::from(is_begun && !body.starts_with('<'));
            out.push_str(&rest[..=at]);
            rest = &rest[at + 1..];
            continue;
        };
        out.push_str(&rest[..at]);
        if let Some(fault) = extract_error(&said) {
            // Drop the response headers, which are between the first line and the body.
            let start = out.len() - out.trim_start().len();
            let first = out[start..].find('\n').map_or(out.len(), |at| start + at);
            out.truncate(first);
            out.push_str(if out.is_empty() || out.ends_with(' ') {
                ""
            } else {
                " "
            });
            out.push_str(&fault);
            return Cow::Owned(out);
        }
        out.push(super::WILDCARD);
        rest = &body[length..];
    }
    out.push_str(rest);
    Cow::Owned(out)
}

/// The error's code, location and message.
fn extract_error(said: &[BodyValue<'_>]) -> Option<String> {
    let has_wrong = said.iter().any(|said| said.is_wrong && said.is_telling);
    let asked = || {
        let of_fault = said
            .iter()
            .filter(|said| said.is_telling && said.is_wrong == has_wrong);
        of_fault.filter(|said| !said.text.trim().is_empty())
    };
    let best = |names: &[&str], is_asked: &dyn Fn(&str) -> bool| {
        let rank = |said: &&BodyValue<'_>| {
            let rank = names.iter().position(|name| has_word(said.name, &[name]));
            rank.or_else(|| has_word(said.name, ERROR_FIELDS).then_some(names.len()))
        };
        asked()
            .filter(|said| is_asked(said.text.trim()) && rank(said).is_some())
            .min_by_key(|said| (is_http_status(said.text), rank(said)))
            .map(|said| said.text.trim())
    };
    let message = best(MESSAGE_FIELDS, &|text| text.contains(' '));
    let code = best(CODE_FIELDS, &|text| {
        !text.contains(' ') && !text.contains("://")
    });
    // In a path such as `["lines", 3, "price"]`, use the last name.
    let is_name = |text: &str| !text.contains(' ') && text.contains(char::is_alphabetic);
    let place = said
        .iter()
        .rfind(|said| has_word(said.name, LOCATION_FIELDS) && is_name(said.text));
    if message.is_none() && code.is_none() {
        // `{"errors": {"email": ["is taken"]}}`
        let said = said
            .iter()
            .find(|said| said.is_wrong && said.text.contains(' '))?;
        return Some(format!("{} {}", said.name, said.text));
    }
    let mut fault = String::new();
    for (name, text) in [("code ", code), ("at ", place.map(|said| said.text.trim()))] {
        // `/data/attributes/iban`
        let Some(text) = text.and_then(|text| text.rsplit('/').next()) else {
            continue;
        };
        let is_number = text.contains(|c: char| c.is_ascii_digit());
        fault.push_str(if is_number || name == "at " { name } else { "" });
        fault.push_str(text);
        fault.push(' ');
    }
    let kept = fault.trim_end().len();
    fault.truncate(kept);
    if let Some(message) = message {
        fault.push_str(if fault.is_empty() { "" } else { ": " });
        fault.push_str(&message.replace("\\\"", "\""));
    }
    Some(fault)
}

/// Whether the text is an HTTP status, which is less specific than an application's own code.
fn is_http_status(text: &str) -> bool {
    let text = text.trim();
    text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a name contains one of the words: `errorMessage`, `faultstring`, `env:Fault`.
fn has_word(name: &str, words: &[&str]) -> bool {
    let name = name.rsplit(':').next().unwrap_or(name).as_bytes();
    let is_in = |word: &&str| {
        let word = word.as_bytes();
        // `err` is short enough to occur in unrelated words, so short words must match exactly.
        match word.len() > 3 {
            true => name
                .windows(word.len())
                .any(|part| part.eq_ignore_ascii_case(word)),
            false => name.eq_ignore_ascii_case(word),
        }
    };
    words.iter().any(is_in)
}
