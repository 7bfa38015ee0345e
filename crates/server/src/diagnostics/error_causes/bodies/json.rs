//! A parser for JSON, and for the way that languages print their own maps: `{'code': 7}`.

use super::{BodyValue, CODE_FIELDS, ERROR_FIELDS, LOCATION_FIELDS, MESSAGE_FIELDS, has_word};

/// Values beyond this number are ignored.
const MAX_VALUES: usize = 200;

/// Parses an object or a list of objects. Returns its values and its length.
pub fn parse(text: &str) -> Option<(Vec<BodyValue<'_>>, usize)> {
    let inner = text.trim_start_matches(['[', '{', ' ', '\n', '\r', '\t']);
    let opened = &text[..text.len() - inner.len()];
    if !opened.contains('{') || !inner.starts_with(['"', '\'', '\\']) {
        return None;
    }
    let mut reader = Parser {
        text,
        at: 0,
        key: "",
        around: Vec::new(),
        said: Vec::new(),
        has_keys: false,
    };
    reader.run();
    reader.has_keys.then_some((reader.said, reader.at))
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    /// The name of the next value.
    key: &'a str,
    /// For each enclosing object and list: its name, and whether it is inside an error field.
    around: Vec<(&'a str, bool)>,
    said: Vec<BodyValue<'a>>,
    has_keys: bool,
}

impl<'a> Parser<'a> {
    fn run(&mut self) {
        while let Some(c) = self.text[self.at..].chars().next() {
            match c {
                '{' | '[' => {
                    let is_wrong = self.is_inside_error();
                    self.around.push((self.key, is_wrong));
                    self.at += 1;
                }
                '}' | ']' => {
                    self.around.pop();
                    self.at += 1;
                    self.key = "";
                    if self.around.is_empty() {
                        return;
                    }
                }
                '"' | '\'' | '\\' => self.parse_string(),
                ',' => {
                    // The values of a list share its name.
                    self.key = "";
                    self.at += 1;
                }
                c if c.is_whitespace() || c == ':' => self.at += c.len_utf8(),
                // Python's `{'ann@example.org': (550, b'no such user')}`
                '(' => {
                    self.has_keys = false;
                    return;
                }
                _ => self.parse_unquoted(),
            }
        }
    }

    fn is_inside_error(&self) -> bool {
        self.around.last().is_some_and(|(_, is_wrong)| *is_wrong)
            || has_word(self.key, ERROR_FIELDS)
    }

    fn parse_string(&mut self) {
        // JSON nested in a string has backslash-escaped quotes.
        let rest = &self.text[self.at..];
        let slashes = rest.len() - rest.trim_start_matches('\\').len();
        let Some(quote) = rest[slashes..].chars().next() else {
            self.at = self.text.len();
            return;
        };
        let start = self.at + slashes + quote.len_utf8();
        let (end, next) = self.find_string_end(start, quote, slashes);
        let text = &self.text[start..end];
        self.at = next;
        if self.text[next..].trim_start().starts_with(':') {
            self.key = text;
            self.has_keys = true;
        } else {
            self.push_value(text);
        }
    }

    /// The end of a string's content, and the offset after its closing quote.
    fn find_string_end(&self, start: usize, quote: char, slashes: usize) -> (usize, usize) {
        let mut seen = 0;
        for (at, c) in self.text[start..].char_indices() {
            if c == '\\' {
                seen += 1;
                continue;
            }
            if c == quote && seen == slashes {
                return (start + at - seen, start + at + c.len_utf8());
            }
            seen = 0;
        }
        (self.text.len(), self.text.len())
    }

    fn parse_unquoted(&mut self) {
        let rest = &self.text[self.at..];
        let end = rest
            .find([',', '}', ']', '"', '\n', '{', '['])
            .unwrap_or(rest.len())
            .max(1);
        let end = (end..=rest.len())
            .find(|end| rest.is_char_boundary(*end))
            .unwrap_or(rest.len());
        self.at += end;
        self.push_value(&rest[..end]);
    }

    fn push_value(&mut self, text: &'a str) {
        let is_wrong = self.is_inside_error();
        let name = match self.key {
            "" => self.around.last().map_or("", |(name, _)| name),
            key => key,
        };
        let is_telling = has_word(name, MESSAGE_FIELDS)
            || has_word(name, CODE_FIELDS)
            || has_word(name, ERROR_FIELDS)
            || (is_wrong && has_word(name, LOCATION_FIELDS));
        // `Content-Type` is a header, not an error type.
        let is_empty =
            name.ends_with("-Type") || matches!(text.trim(), "null" | "None" | "true" | "false");
        if self.said.len() >= MAX_VALUES {
            return;
        }
        self.said.push(BodyValue {
            text,
            name,
            is_wrong,
            is_telling: is_telling && !is_empty,
        });
    }
}
