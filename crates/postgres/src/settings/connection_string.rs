//! libpq's two syntaxes: URLs, and `keyword=value` pairs.

use percent_encoding::percent_decode_str;

use super::keywords::{Settings, is_keyword};

/// The form of a URL, for error messages.
pub const EXAMPLE_URL: &str = "postgresql://USER:PASSWORD@HOST:5432/DATABASE";

pub fn parse(text: &str) -> Result<Settings, String> {
    match text
        .trim()
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains('='))
    {
        // SQLAlchemy appends its driver to the scheme.
        Some((scheme, rest)) if scheme.to_lowercase().starts_with("postgres") => parse_url(rest),
        None if text.contains('=') => parse_pairs(text),
        _ => Err(format!("must have the form {EXAMPLE_URL}")),
    }
}

fn syntax_error() -> String {
    format!(
        "must have the form {EXAMPLE_URL}, with special characters in the password percent-encoded (such as %40), or host=HOST dbname=DATABASE"
    )
}

/// C's `isspace`.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

fn parse_pairs(mut text: &str) -> Result<Settings, String> {
    let mut settings = Settings::default();
    while !text.chars().all(is_space) {
        let (name, rest) = text.split_once('=').ok_or_else(syntax_error)?;
        // libpq reads `password= sslmode=require` as one pair, and connects without TLS.
        let next = rest
            .strip_prefix(is_space)
            .and_then(|rest| rest.split_once('='));
        if let Some(next) = next
            .map(|(name, _)| name.trim())
            .filter(|name| is_keyword(name))
        {
            return Err(format!(
                "the option before {next} has no value; write '' for an empty one"
            ));
        }
        let (value, rest) = take_value(rest.trim_start_matches(is_space))?;
        settings.set(name.trim_matches(is_space), &value)?;
        text = rest;
    }
    Ok(settings)
}

/// Returns the value at the start of `text`, and the text after it.
fn take_value(text: &str) -> Result<(String, &str), String> {
    let quoted = text.strip_prefix('\'');
    let (mut chars, mut value) = (quoted.unwrap_or(text).chars(), String::new());
    loop {
        match (chars.next(), quoted.is_some()) {
            (Some('\\'), _) => value.extend(chars.next()),
            (None, true) => return Err("a quoted value has no closing quote".to_owned()),
            (None, false) | (Some('\''), true) => break,
            (Some(c), false) if is_space(c) => break,
            (Some(c), _) => value.push(c),
        }
    }
    Ok((value, chars.as_str()))
}

fn parse_url(text: &str) -> Result<Settings, String> {
    let (credentials, rest) = text
        .split_once('@')
        .filter(|(start, _)| is_credentials(start))
        .unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, dbname) = rest.split_once('/').unwrap_or((rest, ""));
    if authority.contains('@') || dbname.contains('@') && dbname.contains('/') {
        return Err("an @ in the password must be percent-encoded as %40".to_owned());
    }
    let addresses: Option<(Vec<_>, Vec<_>)> = authority.split(',').map(split_port).collect();
    let (hosts, ports) = addresses.ok_or_else(syntax_error)?;
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let mut settings = Settings::default();
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", &ports),
        ("dbname", dbname),
    ] {
        if !value.is_empty() {
            settings.set(name, &decode(value)?)?;
        }
    }
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').ok_or_else(syntax_error)?;
        // Otherwise `?application_name=a?sslmode=require` would connect without TLS.
        if name != "password" && contains_query(value) {
            return Err("parameters must be separated by &, not ?".to_owned());
        }
        settings.set(&decode(name)?, &decode(value)?)?;
    }
    Ok(settings)
}

/// Whether the text before a URL's first `@` is `USER:PASSWORD`. Unlike in libpq, the password may contain a `/`.
fn is_credentials(text: &str) -> bool {
    let user = text.split(':').next().unwrap_or_default();
    !user.contains('/') && !contains_query(text)
}

fn contains_query(text: &str) -> bool {
    let mut parameters = text
        .split('?')
        .skip(1)
        .filter_map(|query| query.split_once('='));
    parameters.any(|(name, _)| is_keyword(name) || name == "ssl")
}

fn split_port(address: &str) -> Option<(&str, &str)> {
    let Some(bracketed) = address.strip_prefix('[') else {
        return Some(address.split_once(':').unwrap_or((address, "")));
    };
    match bracketed.split_once(']')? {
        ("", _) => None,
        (host, "") => Some((host, "")),
        (host, port) => Some((host, port.strip_prefix(':')?)),
    }
}

fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| syntax_error())
}
