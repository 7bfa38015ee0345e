//! Validates the URL templates that link a task to logs or traces. The dashboard expands them.

const MAX_BYTES: usize = 4096;
const PLACEHOLDERS: [&str; 11] = [
    "uuid", "queue", "function", "worker", "run", "attempt", "trace_id", "from", "to", "from_ms",
    "to_ms",
];

/// Accepts an HTTP(S) URL with a fixed host, and with only known placeholders.
pub(super) fn parse_url_template(text: &str) -> Result<String, String> {
    if text.len() > MAX_BYTES || text.contains(char::is_control) {
        return Err(format!("must be one line of at most {MAX_BYTES} bytes"));
    }
    let rest = text
        .strip_prefix("https://")
        .or(text.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split(['/', '\\', '?', '#']).next());
    let Some(host) = host.filter(|host| !host.is_empty()) else {
        return Err("must start with http:// or https:// and a host".to_owned());
    };
    // Otherwise a task's submitter could choose the site that an operator opens.
    if host.contains('{') {
        return Err("the host must not contain a placeholder".to_owned());
    }
    if host.contains('@') {
        return Err("must not contain credentials: the URL is readable without a token".to_owned());
    }
    match unknown_placeholder(text) {
        Some(name) => Err(format!(
            "unknown placeholder {{{name}}}; use {{{}}} or {{metadata.KEY}}",
            PLACEHOLDERS.join("}, {")
        )),
        None => Ok(text.to_owned()),
    }
}

/// Considers only single words, because query languages also use braces.
fn unknown_placeholder(text: &str) -> Option<&str> {
    let is_word = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())
    };
    text.split('{')
        .skip(1)
        .filter_map(|piece| Some(piece.split_once('}')?.0))
        .find(|name| is_word(name) && !PLACEHOLDERS.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_and_literal_braces_are_accepted() {
        for text in [
            "http://jaeger.example:16686/trace/{trace_id}",
            r#"https://logs.example?q={app="{queue}"} {metadata.customer}&options={}&from={from_ms}"#,
        ] {
            assert_eq!(parse_url_template(text).as_deref(), Ok(text));
        }
    }

    #[test]
    fn unsafe_and_misspelled_templates_are_rejected() {
        let long = format!("https://logs.example/{}", "a".repeat(MAX_BYTES));
        for (text, reason) in [
            ("javascript:alert(1)", "must start with http"),
            ("https:///{queue}", "and a host"),
            ("https://logs.example{queue}/", "host must not"),
            ("https://ann:secret@logs.example/", "credentials"),
            (
                "https://logs.example/{id}",
                "placeholder {id}; use {uuid}, ",
            ),
            ("https://\t/{queue}", "one line"),
            (&long, "4096 bytes"),
        ] {
            let result = parse_url_template(text);
            assert!(result.is_err_and(|why| why.contains(reason)), "{text}");
        }
    }
}
