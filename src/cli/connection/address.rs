//! The addresses of a server or of a cluster's nodes: from flags, an environment variable, or the default.

use std::net::Ipv6Addr;

use corndogs_console::CommandError;

use crate::config::value::{QuotedValue, is_valid_host, parse_host_port};

/// The environment variable that specifies the server's address.
pub const ADDRESS_ENV_VAR: &str = "CORNDOGS_ADDRESS";
const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 5080;
pub const HTTPS: &str = "https://";

/// Returns at least one `HOST:PORT` or `https://HOST:PORT`: from the flags, or else the environment variable, or else the
/// defaults.
pub fn resolve(address: Option<&str>, port: Option<u16>) -> Result<Vec<String>, CommandError> {
    let variable = std::env::var(ADDRESS_ENV_VAR)
        .ok()
        .filter(|value| !value.is_empty());
    resolve_from(address, variable.as_deref(), port).map_err(CommandError::Usage)
}

/// Combines the flags, the environment variable's value and the defaults into addresses.
fn resolve_from(
    flag: Option<&str>,
    variable: Option<&str>,
    port: Option<u16>,
) -> Result<Vec<String>, String> {
    let (origin, address) = match (flag, variable) {
        (Some(address), _) => ("--address", address),
        (None, Some(address)) => ("environment variable CORNDOGS_ADDRESS", address),
        (None, None) => ("", DEFAULT_HOST),
    };
    let addresses = address.split(',');
    addresses
        .map(|one| parse_address(origin, one.trim(), port))
        .collect()
}

fn parse_address(origin: &str, address: &str, port: Option<u16>) -> Result<String, String> {
    let parse = |rest: &str, default| add_port(origin, rest.trim_end_matches('/'), port, default);
    match address.split_once("://") {
        Some(("http", rest)) => parse(rest, 80),
        Some(("https", rest)) => Ok(format!("{HTTPS}{}", parse(rest, 443)?)),
        _ => add_port(origin, address, port, DEFAULT_PORT),
    }
}

fn add_port(
    origin: &str,
    address: &str,
    port: Option<u16>,
    default: u16,
) -> Result<String, String> {
    let with_port = |host: &str| format!("{host}:{}", port.unwrap_or(default));
    if address.parse::<Ipv6Addr>().is_ok() {
        return Ok(with_port(&format!("[{address}]")));
    }
    if is_valid_host(address) {
        return Ok(with_port(address));
    }
    let (_, own) = parse_host_port(address).map_err(|reason| {
        format!(
            "{origin}: bad value {}: {reason}",
            QuotedValue::new(address)
        )
    })?;
    match port {
        Some(port) if port != own => Err(format!(
            "--port: bad value {port}: the address {address} already has a port"
        )),
        _ => Ok(address.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::resolve_from;

    #[test]
    fn addresses() {
        for (flag, variable, port, expected) in [
            (None, None, None, "127.0.0.1:5080"),
            (None, None, Some(1), "127.0.0.1:1"),
            (Some("a.b"), None, None, "a.b:5080"),
            (Some("a"), Some("b:1"), None, "a:5080"),
            (None, Some("b:1"), None, "b:1"),
            (Some("a:7"), None, Some(7), "a:7"),
            (Some("[::1]:7"), None, None, "[::1]:7"),
            (Some("[::1]"), None, Some(7), "[::1]:7"),
            (Some("::1"), None, None, "[::1]:5080"),
            (None, Some("a:1, b,::1"), None, "a:1,b:5080,[::1]:5080"),
            (Some("a,b"), None, Some(7), "a:7,b:7"),
            (Some("http://a:1/,http://b"), None, None, "a:1,b:80"),
            (Some("https://a"), None, None, "https://a:443"),
        ] {
            assert_eq!(
                resolve_from(flag, variable, port).unwrap().join(","),
                expected
            );
        }
        for wrong in [
            "",
            "a:",
            ":1",
            "a:0",
            "a:65536",
            "ftp://a:1",
            "a b",
            "[a]:1",
            "a:+1",
        ] {
            let error = resolve_from(Some(wrong), None, None).unwrap_err();
            assert!(
                error.starts_with(&format!("--address: bad value {wrong:?}: ")),
                "{error}"
            );
        }
        assert!(resolve_from(Some("a:1,"), None, None).is_err());
        let error = resolve_from(Some("a:1"), None, Some(2)).unwrap_err();
        assert!(error.contains("a:1"), "{error}");
    }
}
