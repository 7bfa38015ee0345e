//! The syntax and meaning of one entry of `ListTasksRequest.arguments`.

use serde_json::Value;

use crate::api::convert::validate::{self, CheckResult, invalid};

/// From here on, different integers share one floating-point number.
const MAX_EXACT_FLOAT: f64 = (1u64 << 53) as f64;

#[derive(Debug)]
pub struct ArgumentCondition {
    /// Names that are separated by dots; `None` for a bare value.
    path: Option<String>,
    /// In lowercase, unless the comparison is literal.
    text: String,
    number: Option<f64>,
    comparison: Comparison,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Comparison {
    Literal,
    Equal,
    Prefix,
    Suffix,
    Contains,
    ContainsWholeNumbers,
}

impl ArgumentCondition {
    /// Rejects empty names and values, so that an unset shell variable doesn't select all tasks.
    pub fn parse(term: &str) -> CheckResult<Self> {
        validate::message("arguments", term)?;
        let term = term.trim();
        let (path, value) = match term.split_once('=').filter(|_| !term.starts_with('"')) {
            Some((path, value)) => (Some(path.trim()), value.trim()),
            None => (None, term),
        };
        let comparison = match (value.starts_with('*'), value.ends_with('*')) {
            _ if value.starts_with('"') => Comparison::Literal,
            (false, false) => Comparison::Equal,
            (false, true) => Comparison::Prefix,
            (true, false) => Comparison::Suffix,
            (true, true) => Comparison::Contains,
        };
        let text = match comparison {
            Comparison::Literal => serde_json::from_str(value).ok(),
            _ => Some(value.trim_matches('*').to_lowercase()).filter(|text| !text.is_empty()),
        };
        let Some(text) = text.filter(|_| path != Some("")) else {
            return invalid(
                "arguments",
                "must be NAME=VALUE or VALUE, as in order=4711; write a value that is empty or contains = as a JSON string",
            );
        };
        let number = serde_json::from_str::<f64>(value).ok();
        Ok(Self {
            path: path.map(str::to_owned),
            number: number.filter(|number| number.abs() < MAX_EXACT_FLOAT),
            text,
            comparison,
        })
    }

    /// Matches any value that contains this lowercase text, in which no character is special.
    pub fn containing(text: &str) -> Self {
        Self {
            path: None,
            text: text.to_owned(),
            number: None,
            comparison: Comparison::Contains,
        }
    }

    /// Like [`Self::containing`], but the text must not begin or end inside a number.
    pub fn containing_whole_numbers(text: &str) -> Self {
        Self {
            comparison: Comparison::ContainsWholeNumbers,
            ..Self::containing(text)
        }
    }

    /// Whether this is the result of [`Self::containing`] for the text.
    pub fn is_containing(&self, text: &str) -> bool {
        matches!(self.comparison, Comparison::Contains) && self.text == text
    }

    /// Compares a text that is not an argument.
    pub fn matches_text(&self, text: &str) -> bool {
        self.compare_lowercase(&text.to_lowercase(), self.comparison)
    }

    pub fn matches(&self, arguments: &Value) -> bool {
        let test = |value: &Value| self.compare(value, self.comparison);
        let Some(path) = &self.path else {
            return has_anywhere(arguments, &test);
        };
        // The names that frameworks put around the arguments are optional.
        let call = arguments.as_object();
        let call = call.filter(|call| call.keys().all(|name| name == "args" || name == "kwargs"));
        let parts = call.into_iter().flat_map(|call| call.values());
        parts
            .chain([arguments])
            .any(|part| has_at(part, path, &test))
    }

    /// Whether a search for `*VALUE*` would match.
    pub fn matches_loosely(&self, arguments: &Value) -> bool {
        has_anywhere(arguments, &|value| {
            self.compare(value, Comparison::Contains)
        })
    }

    fn compare(&self, value: &Value, comparison: Comparison) -> bool {
        let text = match value {
            Value::String(text) if comparison == Comparison::Literal => return *text == self.text,
            Value::String(text) => text.to_lowercase(),
            Value::Number(number) if number.as_f64() == self.number => return true,
            value => value.to_string(),
        };
        self.compare_lowercase(&text, comparison)
    }

    fn compare_lowercase(&self, text: &str, comparison: Comparison) -> bool {
        match comparison {
            Comparison::Literal | Comparison::Equal => text == self.text,
            Comparison::Prefix => text.starts_with(&self.text),
            Comparison::Suffix => text.ends_with(&self.text),
            Comparison::Contains => text.contains(&self.text),
            Comparison::ContainsWholeNumbers => contains_whole_numbers(text, &self.text),
        }
    }
}

/// Leading zeros are not a part of a number.
fn contains_whole_numbers(text: &str, part: &str) -> bool {
    let digit = |c: char| c.is_ascii_digit();
    text.match_indices(part).any(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + part.len()..]);
        let ends_inside = part.ends_with(digit) && after.starts_with(digit);
        let begins_inside =
            || part.starts_with(digit) && before.trim_end_matches('0').ends_with(digit);
        !ends_inside && !begins_inside()
    })
}

fn has_anywhere(value: &Value, test: &dyn Fn(&Value) -> bool) -> bool {
    match value {
        Value::Array(values) => values.iter().any(|value| has_anywhere(value, test)),
        Value::Object(fields) => fields.values().any(|value| has_anywhere(value, test)),
        value => test(value),
    }
}

fn has_at(value: &Value, path: &str, test: &dyn Fn(&Value) -> bool) -> bool {
    match value {
        Value::Array(values) => values.iter().any(|value| has_at(value, path, test)),
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            path_below(path, name).is_some_and(|path| has_at(value, path, test))
        }),
        value => path.is_empty() && test(value),
    }
}

/// The name may contain dots itself. Its case is ignored, because Go capitalizes fields.
fn path_below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    match path.split_at_checked(name.len())? {
        (first, _) if !first.eq_ignore_ascii_case(name) => None,
        (_, "") => Some(""),
        (_, rest) => rest.strip_prefix('.'),
    }
}
