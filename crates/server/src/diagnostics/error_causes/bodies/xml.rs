//! A parser for XML and HTML bodies.

use super::{BodyValue, CODE_FIELDS, ERROR_FIELDS, LOCATION_FIELDS, MESSAGE_FIELDS, has_word};

/// The elements that hold a page's headline.
const HEADINGS: &[&str] = &["title", "h1"];

/// Parses a document. Returns its text values and its length.
pub fn parse(text: &str) -> Option<(Vec<BodyValue<'_>>, usize)> {
    let starts = ["<?xml", "<!DOCTYPE", "<!doctype", "<html", "<HTML"];
    let is_document = starts.iter().any(|start| text.starts_with(start));
    if !is_document && !is_element(text) {
        return None;
    }
    let is_page = text
        .get(..200)
        .unwrap_or(text)
        .to_ascii_lowercase()
        .contains("<html");
    let mut said = Vec::new();
    // For each open element: its name, and whether it is inside an error element.
    let mut around: Vec<(&str, bool)> = Vec::new();
    let mut at = 0;
    while text[at..].starts_with('<') {
        let rest = &text[at..];
        let end = rest.find('>').map_or(rest.len(), |end| end + 1);
        let tag = &rest[..end];
        let name = tag
            .trim_start_matches(['<', '/'])
            .split([' ', '>', '/', '\n'])
            .next()
            .unwrap_or("");
        let is_wrong = around.last().is_some_and(|(_, is_wrong)| *is_wrong)
            || (!is_page && has_word(name, ERROR_FIELDS));
        if tag.starts_with("</") {
            around.pop();
        } else if !tag.starts_with("<!")
            && !tag.starts_with("<?")
            && !tag.ends_with("/>")
            && !is_void(name)
        {
            around.push((name, is_wrong));
        }
        at += end;
        let inner = text[at..].find('<').map_or(text.len(), |next| at + next);
        if around.is_empty() && !tag.starts_with("<?") && !tag.starts_with("<!") {
            break;
        }
        let (name, is_wrong) = around.last().copied().unwrap_or(("", false));
        let is_telling = match is_page {
            true => HEADINGS
                .iter()
                .any(|heading| name.eq_ignore_ascii_case(heading)),
            false => {
                has_word(name, ERROR_FIELDS)
                    || has_word(name, MESSAGE_FIELDS)
                    || has_word(name, CODE_FIELDS)
                    || (is_wrong && has_word(name, LOCATION_FIELDS))
            }
        };
        said.push(BodyValue {
            text: &text[at..inner],
            name,
            is_wrong,
            is_telling,
        });
        at = inner;
    }
    Some((said, at))
}

/// `<declaration …>…</`, but neither `<ann@example.org>` nor `<Report object at 0x7f>`.
fn is_element(text: &str) -> bool {
    let inner = &text[1..];
    let end = inner
        .find(|c: char| !c.is_ascii_alphanumeric() && !":_-".contains(c))
        .unwrap_or(0);
    let (name, rest) = inner.split_at(end);
    let is_open =
        name.starts_with(|c: char| c.is_ascii_alphabetic()) && rest.starts_with(['>', ' ', '/']);
    is_open && inner.contains("</")
}

/// Whether this is an HTML void element, which has no closing tag.
fn is_void(name: &str) -> bool {
    let voids = ["br", "hr", "meta", "link", "img", "input"];
    voids.iter().any(|void| name.eq_ignore_ascii_case(void))
}
