//! Parses TOML. Errors also point out invisible and look-alike characters, which are common in text copied from web
//! pages and word processors.

use serde::de::DeserializeOwned;

/// Parses a file's text.
///
/// # Errors
/// A description of the problem and its location.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        // The parser's error quotes the line.
        let line = line_at(text, at);
        let error = match line.contains("notify") && line.contains("://") {
            true => format!("{} in the line of notify-url\n", error.message()),
            false => error.to_string(),
        };
        match find_confusable_char(line) {
            Some((c, why)) => format!("{error}in this line, U+{:04X} {why}", u32::from(c)),
            None => error,
        }
    })
}

/// The line that contains this byte offset.
fn line_at(text: &str, at: usize) -> &str {
    let (before, after) = text.split_at_checked(at).unwrap_or((text, ""));
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let end = after.find('\n').unwrap_or(after.len());
    text.get(start..at + end).unwrap_or(text)
}

/// The first character that is invisible, or looks like a character of TOML's syntax.
fn find_confusable_char(line: &str) -> Option<(char, &'static str)> {
    line.chars().find_map(|c| match c {
        '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{ff02}' => {
            Some((c, "looks like a quote but is a different character"))
        }
        '\u{ff1d}' => Some((c, "looks like an equals sign but is a different character")),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => Some((c, "is an invisible character")),
        _ if !c.is_ascii() && c.is_whitespace() => {
            Some((c, "looks like a space but is a different character"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_what_nobody_sees() {
        for (text, why) in [
            (
                "a = 1\nb\u{a0}= 2\nc = 3",
                "U+00A0 looks like a space but is a different character",
            ),
            (
                "a = \u{201c}1\u{201d}",
                "U+201C looks like a quote but is a different character",
            ),
            ("a\u{200b} = 1", "U+200B is an invisible character"),
            (
                "a \u{ff1d} 1",
                "U+FF1D looks like an equals sign but is a different character",
            ),
        ] {
            let error = parse::<toml::Table>(text).unwrap_err();
            assert!(error.ends_with(why), "{error}");
        }
        let error = parse::<toml::Table>("\u{e4} = \"\u{a0}\"\nb").unwrap_err();
        assert!(!error.contains("U+"), "{error}");
    }
}
