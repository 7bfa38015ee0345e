//! Parsers for option values. An error describes the expected format; the caller adds the option's name and the value.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tracing::level_filters::LevelFilter;

pub use super::time_parser::parse_duration;
use crate::proto::MAX_NODE_ID;
use crate::version::OLDEST_SERVED;

/// A value formatted for a message: quoted, and truncated if it is long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotedValue(String);

impl QuotedValue {
    /// Shortens a value if necessary.
    pub fn new(value: &str) -> Self {
        const MAX_CHARS: usize = 200;
        let mut cut: String = value.chars().take(MAX_CHARS).collect();
        if cut.len() < value.len() {
            cut.push('…');
        }
        Self(cut)
    }
}

impl fmt::Display for QuotedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// Whether a value is this word, in any letter case.
pub fn is_keyword(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

/// A duration above 0, or `None` for the keyword that means never.
pub fn parse_duration_or_keyword(text: &str, word: &str) -> Result<Option<Duration>, String> {
    if is_keyword(text, word) {
        return Ok(None);
    }
    match parse_duration(text) {
        Ok(Duration::ZERO) => Err(format!("must be greater than 0, or {word}")),
        Ok(some) => Ok(Some(some)),
        Err(reason) => Err(format!("{reason}, or {word}")),
    }
}

/// Parses a boolean.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("must be true or false".to_owned()),
    }
}

/// A number of seconds, which may be negative as in the original Corndogs, or a duration of whole seconds.
pub fn parse_seconds(text: &str) -> Result<i64, String> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }
    let reason = "must be a number of seconds or a duration such as 10m";
    let duration = parse_duration(text).map_err(|_| reason.to_owned())?;
    if duration.subsec_nanos() != 0 {
        return Err("must be a whole number of seconds".to_owned());
    }
    i64::try_from(duration.as_secs()).map_err(|_| reason.to_owned())
}

/// Milliseconds, or a duration.
pub fn parse_milliseconds(text: &str) -> Result<i64, String> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }
    let reason = || "must be a number of milliseconds or a duration such as 10s".to_owned();
    let duration = parse_duration(text).map_err(|_| reason())?;
    i64::try_from(duration.as_millis()).map_err(|_| reason())
}

/// A size in bytes, at least 1: `1048576`, `64KiB`, `1MiB`, `1GiB`. Units are case-insensitive.
pub fn parse_size(text: &str) -> Result<usize, String> {
    let reason = || "must be a whole number of bytes such as 1048576, 64KiB or 1MiB".to_owned();
    let (count, unit) = split_number(text.trim()).ok_or_else(reason)?;
    let unit: u64 = match &*unit.trim().to_ascii_lowercase() {
        "" | "b" => 1,
        "kib" | "ki" => 1 << 10,
        "mib" | "mi" => 1 << 20,
        "gib" | "gi" => 1 << 30,
        "tib" | "ti" => 1 << 40,
        "k" | "kb" | "m" | "mb" | "g" | "gb" | "t" | "tb" => {
            return Err(format!("{}; units such as KB are ambiguous", reason()));
        }
        _ => return Err(reason()),
    };
    let bytes = count
        .checked_mul(unit)
        .and_then(|bytes| usize::try_from(bytes).ok());
    match bytes {
        Some(0) => Err("must be greater than 0".to_owned()),
        Some(bytes) => Ok(bytes),
        None => Err("is too large".to_owned()),
    }
}

/// A whole number above 0.
pub fn parse_positive(text: &str) -> Result<u64, String> {
    match text.trim().parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err("must be a whole number greater than 0".to_owned()),
    }
}

/// A cluster version at which this binary can serve.
pub fn parse_held_version(text: &str) -> Result<u32, String> {
    match u32::try_from(parse_positive(text)?).unwrap_or(u32::MAX) {
        version @ OLDEST_SERVED.. => Ok(version),
        _ => Err(format!(
            "must be at least {OLDEST_SERVED}, because this release serves no earlier cluster version; to keep a rollback possible, upgrade to 0.7.0 first"
        )),
    }
}

/// The id of a node.
pub fn parse_node_id(text: &str) -> Result<u64, String> {
    let id = parse_positive(text)?;
    if id > MAX_NODE_ID {
        return Err(format!("must be at most {MAX_NODE_ID}"));
    }
    Ok(id)
}

/// An address to listen on: an IP address, or `localhost`, with a port.
pub fn parse_socket_addr(text: &str) -> Result<SocketAddr, String> {
    let reason = || "must be IP:PORT, such as 127.0.0.1:5080 or [::]:5080".to_owned();
    match text.rsplit_once(':') {
        Some((host, port)) if is_keyword(host, "localhost") => Ok(SocketAddr::from((
            [127, 0, 0, 1],
            port.parse().map_err(|_| reason())?,
        ))),
        _ => text.parse().map_err(|_| reason()),
    }
}

/// `HOST:PORT`, where the host is a name, an IPv4 address, or an IPv6 address in brackets.
pub fn parse_host_port(text: &str) -> Result<(&str, u16), String> {
    let reason = || "must be HOST:PORT (enclose an IPv6 address in brackets)".to_owned();
    let (host, port) = text.rsplit_once(':').ok_or_else(reason)?;
    let port = match port.parse() {
        Ok(port) if port > 0 && !has_signed_port(text) => port,
        _ => return Err(format!("{}, with a port between 1 and 65535", reason())),
    };
    if !is_valid_host(host) {
        return Err(reason());
    }
    Ok((host, port))
}

/// Whether this can be the host in a URL: a name, an IPv4 address, or an IPv6 address in brackets.
pub fn is_valid_host(host: &str) -> bool {
    if let Some(inner) = host.strip_circumfix('[', ']') {
        return inner.parse::<Ipv6Addr>().is_ok();
    }
    let name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    !host.is_empty() && host.len() <= 253 && host.chars().all(name) && !is_nonstandard_ipv4(host)
}

/// Whether the system's resolver would interpret a host as an IPv4 address in an unusual notation, such as `21300` or
/// `0x7f.1`.
fn is_nonstandard_ipv4(host: &str) -> bool {
    let last = host.trim_end_matches('.').rsplit('.').next();
    let last = last.unwrap_or_default().to_ascii_lowercase();
    let is_number = match last.strip_prefix("0x") {
        Some(hex) => hex.chars().all(|digit| digit.is_ascii_hexdigit()),
        None => last.chars().all(|digit| digit.is_ascii_digit()),
    };
    is_number && host.parse::<Ipv4Addr>().is_err()
}

/// Whether the port has a plus sign, which `str::parse` would accept.
fn has_signed_port(text: &str) -> bool {
    text.contains(":+")
}

/// Writes members as [`parse_members`] reads them.
pub fn format_members(members: &BTreeMap<u64, String>) -> String {
    let member = |(id, address): (&u64, &String)| format!("{id}={address}");
    members.iter().map(member).collect::<Vec<_>>().join(",")
}

/// `1=HOST:PORT,2=HOST:PORT`.
pub fn parse_members(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let mut members = BTreeMap::new();
    for member in text.split(',').map(str::trim) {
        let (id, address) = member
            .split_once('=')
            .ok_or_else(|| format!("{} must be ID=HOST:PORT", QuotedValue::new(member)))?;
        let id = parse_node_id(id)
            .map_err(|reason| format!("the id {} {reason}", QuotedValue::new(id)))?;
        parse_host_port(address)
            .map_err(|reason| format!("the address {} {reason}", QuotedValue::new(address)))?;
        if is_unspecified_address(address) {
            return Err(format!(
                "peers cannot reach a node at {}",
                QuotedValue::new(address)
            ));
        }
        if members.values().any(|other| other == address) {
            return Err(format!(
                "two nodes have the address {}",
                QuotedValue::new(address)
            ));
        }
        if members.insert(id, address.to_owned()).is_some() {
            return Err(format!("two nodes have the id {id}"));
        }
    }
    Ok(members)
}

fn is_unspecified_address(address: &str) -> bool {
    address.parse().is_ok_and(|socket: SocketAddr| {
        let ip = socket.ip();
        ip == IpAddr::V4(Ipv4Addr::UNSPECIFIED) || ip == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    })
}

/// The name of a queue or state.
pub fn parse_name(text: &str, longest: usize) -> Result<String, String> {
    if text.is_empty() || text.len() > longest {
        return Err(format!("must be 1 to {longest} bytes"));
    }
    if text.chars().any(char::is_control) {
        return Err("must not contain control characters".to_owned());
    }
    Ok(text.to_owned())
}

/// Accepts the level names of the original Corndogs' logger, and `off`.
pub fn parse_log_level(text: &str) -> Result<LevelFilter, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "off" => Ok(LevelFilter::OFF),
        "panic" | "fatal" | "error" => Ok(LevelFilter::ERROR),
        "warn" | "warning" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        "trace" => Ok(LevelFilter::TRACE),
        _ => Err("must be error, warning, info, debug, trace or off".to_owned()),
    }
}

/// Splits the text into a leading unsigned integer and the remainder.
fn split_number(text: &str) -> Option<(u64, &str)> {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (digits, unit) = text.split_at(end);
    Some((digits.parse().ok()?, unit))
}
