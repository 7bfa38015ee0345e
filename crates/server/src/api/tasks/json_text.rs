//! Searches and reformats JSON as text, which keeps large numbers exact, and works on truncated documents.

/// Whether the text contains `part` literally or, if it is JSON, as it may be displayed.
pub fn contains(text: &str, part: &str) -> bool {
    let is_json = text.trim_start().starts_with(['{', '[', '"']);
    let matches = |text: &str| {
        text.contains(part) || is_json && text.contains('\\') && unescape(text).contains(part)
    };
    matches(text) || is_json && part.contains(' ') && matches(&respace(text))
}

/// Decodes the escapes that JSON doesn't require, such as `\u00fc`.
pub fn unescape(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for segment in segments(json) {
        let decoded = segment.contains('\\').then(|| unescape_string(segment));
        text += decoded.flatten().as_deref().unwrap_or(segment);
    }
    text
}

fn unescape_string(literal: &str) -> Option<String> {
    /// A surrogate pair.
    const LONGEST_ESCAPE: usize = 12;
    let recode = |it: &str| serde_json::to_string(&serde_json::from_str::<String>(it).ok()?).ok();
    // A truncated string lacks its closing quote, and may end inside an escape.
    let mut ends = (1..=literal.len()).rev().take(LONGEST_ESCAPE);
    recode(literal).or_else(|| {
        let mut closed = ends.find_map(|end| recode(&format!("{}\"", literal.get(..end)?)))?;
        closed.pop();
        Some(closed)
    })
}

/// Outside strings, leaves one space after each colon and comma, and no other whitespace.
fn respace(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for segment in segments(json) {
        if segment.starts_with('"') {
            text += segment;
            continue;
        }
        for c in segment.chars().filter(|c| !c.is_whitespace()) {
            text.push(c);
            text.extend(matches!(c, ':' | ',').then_some(' '));
        }
    }
    text
}

/// The strings, with their quotes, and the text between them.
fn segments(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut is_escaped = false;
        let closes = |byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        };
        let end = match rest.strip_prefix('"') {
            Some(string) => string.bytes().position(closes).map(|at| at + 2),
            None => rest.find('"'),
        };
        let segment;
        (segment, rest) = rest.split_at(end.unwrap_or(rest.len()));
        (!segment.is_empty()).then_some(segment)
    })
}

#[cfg(test)]
mod tests {
    use super::contains;

    #[test]
    fn json_matches_as_stored_and_as_displayed() {
        let json = r#"{"order":4711,"a":"M\u00fcller","b":"\"x,y\\u00e4","c":"\ud83c\udf2d \u00"#;
        for part in [
            r#""order":4711"#,
            r#""order": 4711"#,
            r#""a": "Müller""#,
            r#""a": "M\u00fc"#,
            "🌭",
        ] {
            assert!(contains(json, part), "{part}");
        }
        for part in ["x, y", "ä", "müller"] {
            assert!(!contains(json, part), "{part}");
        }
        assert!(!contains("a,b", "a, b"));
    }
}
