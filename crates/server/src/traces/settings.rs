//! Reads the standard `OTEL_` environment variables. An invalid one is logged once, and never keeps the node from
//! starting.

use std::env::{self, VarError};
use std::fmt::Display;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, Uri};

/// The standard gRPC port of collectors.
const GRPC_PORT: u16 = 4317;
/// The path at which collectors accept spans over HTTP.
const HTTP_PATH: &str = "/v1/traces";

const ENDPOINT_ENV_VARS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
];
const PROTOCOL_ENV_VARS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
    "OTEL_EXPORTER_OTLP_PROTOCOL",
];
const TIMEOUT_ENV_VARS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT",
    "OTEL_EXPORTER_OTLP_TIMEOUT",
];
const HEADERS_ENV_VARS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
    "OTEL_EXPORTER_OTLP_HEADERS",
];
/// Lists of the form `KEY=VALUE,…`. The library parses them, and skips invalid pairs.
const KEY_VALUE_ENV_VARS: [&str; 3] = [
    HEADERS_ENV_VARS[0],
    HEADERS_ENV_VARS[1],
    "OTEL_RESOURCE_ATTRIBUTES",
];
/// Environment variables from the specification, each with the only value that is supported here.
const UNSUPPORTED_ENV_VARS: [(&str, &str); 10] = [
    ("OTEL_TRACES_EXPORTER", "otlp"),
    ("OTEL_SDK_DISABLED", "false"),
    ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "none"),
    ("OTEL_EXPORTER_OTLP_COMPRESSION", "none"),
    ("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", ""),
    ("OTEL_EXPORTER_OTLP_CERTIFICATE", ""),
    ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", ""),
    ("OTEL_EXPORTER_OTLP_CLIENT_KEY", ""),
    ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", ""),
    ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", ""),
];

/// How spans are sent.
#[derive(Debug, PartialEq, Eq)]
pub struct TraceSettings {
    /// The collector's address.
    pub endpoint: String,
    /// Whether spans are sent over gRPC rather than HTTP.
    pub is_grpc: bool,
    /// The configured headers whose values are not ASCII. The library sends only the others.
    pub non_ascii_headers: HeaderMap,
    /// The timeout for one export.
    pub timeout: Duration,
    /// How long spans are buffered to form a batch. They are lost if the node is killed during that time.
    pub delay: Duration,
    /// The capacity of the export queue, in items: each is a wait and its lease, if any.
    pub most_waiting: usize,
    /// The maximum number of spans in a batch, which may be exceeded by one.
    pub most_at_once: usize,
}

/// Reads environment variables, and collects warnings about invalid ones.
struct EnvReader<'a> {
    get: &'a dyn Fn(&str) -> Result<String, VarError>,
    useless: Vec<String>,
}

/// Reads the settings from the environment; `None` if tracing is disabled or traces can't be sent.
pub fn from_env() -> Option<TraceSettings> {
    let (settings, useless) = read_from(&|name| env::var(name));
    for why in useless {
        tracing::warn!("{why}");
    }
    settings
}

fn read_from(
    get: &dyn Fn(&str) -> Result<String, VarError>,
) -> (Option<TraceSettings>, Vec<String>) {
    let mut variables = EnvReader {
        get,
        useless: Vec::new(),
    };
    let settings = variables.settings();
    (settings, variables.useless)
}

impl EnvReader<'_> {
    fn settings(&mut self) -> Option<TraceSettings> {
        let is = |name, value| {
            (self.get)(name).is_ok_and(|given: String| given.trim().eq_ignore_ascii_case(value))
        };
        if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
            return None;
        }
        let (name, endpoint) = self.first_set(ENDPOINT_ENV_VARS)?;
        let protocol = self.first_set(PROTOCOL_ENV_VARS);
        let (mut endpoint, port) = match parse_endpoint(&endpoint, self.is_secure()) {
            Ok(address) => address,
            Err(why) => return self.disable_traces(name, &endpoint, why),
        };
        let is_grpc = match protocol
            .as_ref()
            .map(|(name, value)| (*name, value.as_str()))
        {
            None => port == Some(GRPC_PORT) || !self.has_scheme(name),
            Some((_, "grpc")) => true,
            Some((_, "http/protobuf")) => false,
            Some((name, other)) => {
                return self.disable_traces(name, other, "must be grpc or http/protobuf");
            }
        };
        // The specification requires the trace-specific endpoint to be used as is.
        if !is_grpc && name == ENDPOINT_ENV_VARS[1] {
            endpoint = endpoint.trim_end_matches('/').to_owned() + HTTP_PATH;
        }
        self.warn_unsupported();
        let timeout_ms = match self.first_set(TIMEOUT_ENV_VARS) {
            Some((name, value)) => self.parse_number(name, &value, 10_000),
            None => 10_000,
        };
        Some(TraceSettings {
            endpoint,
            is_grpc,
            non_ascii_headers: self.non_ascii_headers(),
            timeout: Duration::from_millis(timeout_ms),
            delay: Duration::from_millis(self.read_number("OTEL_BSP_SCHEDULE_DELAY", 1000)),
            most_waiting: usize::try_from(self.read_number("OTEL_BSP_MAX_QUEUE_SIZE", 2048))
                .map_or(Semaphore::MAX_PERMITS, |most| {
                    most.min(Semaphore::MAX_PERMITS)
                }),
            most_at_once: usize::try_from(self.read_number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512))
                .unwrap_or(usize::MAX),
        })
    }

    /// An environment variable's value; an empty one counts as unset.
    fn value(&mut self, name: &'static str) -> Option<String> {
        match (self.get)(name) {
            Ok(value) => Some(value.trim().to_owned()).filter(|value| !value.is_empty()),
            Err(VarError::NotPresent) => None,
            Err(VarError::NotUnicode(_)) => {
                self.useless
                    .push(format!("{name} is ignored: the value is not valid UTF-8"));
                None
            }
        }
    }

    /// The first of the variables that is set.
    fn first_set(&mut self, names: [&'static str; 2]) -> Option<(&'static str, String)> {
        let mut found = names
            .into_iter()
            .filter_map(|name| Some((name, self.value(name)?)));
        found.next()
    }

    fn disable_traces(
        &mut self,
        name: &str,
        value: &str,
        why: impl Display,
    ) -> Option<TraceSettings> {
        let why = format!("tracing is disabled: {name}: bad value {value:?}: {why}");
        self.useless.push(why);
        None
    }

    /// Whether an address without a scheme means TLS.
    fn is_secure(&self) -> bool {
        let is_insecure = (self.get)("OTEL_EXPORTER_OTLP_INSECURE");
        is_insecure.is_ok_and(|value| value.trim().eq_ignore_ascii_case("false"))
    }

    /// As in the library, an empty list for traces also overrides the general one.
    fn non_ascii_headers(&self) -> HeaderMap {
        let [for_traces, general] = HEADERS_ENV_VARS;
        let pairs = (self.get)(for_traces).or_else(|_| (self.get)(general));
        let pairs = pairs.unwrap_or_default();
        let headers = pairs.split(',').filter_map(parse_header);
        headers
            .filter(|(_, value)| !value.as_bytes().is_ascii())
            .collect()
    }

    fn has_scheme(&self, name: &str) -> bool {
        (self.get)(name).is_ok_and(|value| value.contains("://"))
    }

    fn read_number(&mut self, name: &'static str, default: u64) -> u64 {
        match self.value(name) {
            Some(value) => self.parse_number(name, &value, default),
            None => default,
        }
    }

    fn parse_number(&mut self, name: &str, value: &str, default: u64) -> u64 {
        match value.parse() {
            Ok(number @ 1..) => number,
            _ => {
                self.useless.push(format!(
                    "{name} is ignored: bad value {value:?}: must be a whole number greater than 0; using {default}"
                ));
                default
            }
        }
    }

    /// Warns about settings that have no effect, because the operator may rely on them.
    fn warn_unsupported(&mut self) {
        for name in KEY_VALUE_ENV_VARS {
            let pairs = self.value(name).unwrap_or_default();
            // The values may be secret.
            let is_header = name.ends_with("HEADERS");
            if pairs
                .split_terminator(',')
                .any(|pair| !is_valid_pair(pair, is_header))
            {
                let why = "expected comma-separated KEY=VALUE pairs";
                self.useless
                    .push(format!("{name} is partly ignored: {why}"));
            }
        }
        for (name, only) in UNSUPPORTED_ENV_VARS {
            let value = self.value(name);
            if let Some(value) = value.filter(|value| !value.eq_ignore_ascii_case(only)) {
                self.useless
                    .push(format!("{name} is ignored: {value:?} is not supported"));
            }
        }
    }
}

fn is_valid_pair(pair: &str, is_header: bool) -> bool {
    match is_header {
        _ if pair.trim().is_empty() => true,
        true => parse_header(pair).is_some(),
        false => pair.contains('='),
    }
}

/// Parses `KEY=VALUE`, whose value may be percent-encoded UTF-8.
fn parse_header(pair: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = pair.split_once('=')?;
    let value = value.trim();
    let decoded = percent_decode_str(value).decode_utf8();
    let value = HeaderValue::from_bytes(decoded.as_deref().unwrap_or(value).as_bytes());
    Some((name.trim().parse().ok()?, value.ok()?))
}

/// Parses an address into a URL and its port. A bare `HOST:PORT` is accepted.
fn parse_endpoint(given: &str, is_secure: bool) -> Result<(String, Option<u16>), String> {
    let url = match (given.contains("://"), is_secure) {
        (true, _) => given.to_owned(),
        (false, false) => format!("http://{given}"),
        (false, true) => format!("https://{given}"),
    };
    let uri: Uri = url.parse().map_err(|error| format!("{error}"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("must begin with http:// or https://, or be HOST:PORT".to_owned());
    }
    let host = uri.host().unwrap_or_default();
    let has_port = uri
        .authority()
        .is_some_and(|all| !all.as_str().ends_with(host));
    if host.is_empty() || has_port && uri.port_u16().is_none() {
        return Err("must contain a valid host and port".to_owned());
    }
    Ok((url, uri.port_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(given: &[(&str, &str)]) -> (Option<TraceSettings>, Vec<String>) {
        read_from(&|name| {
            let found = given.iter().find(|(known, _)| *known == name);
            found
                .map(|(_, value)| (*value).to_owned())
                .ok_or(VarError::NotPresent)
        })
    }

    #[test]
    fn an_address_says_how_spans_are_sent() {
        let [traces, all] = ENDPOINT_ENV_VARS;
        for (name, given, endpoint, is_grpc) in [
            (all, "127.0.0.1:21199", "http://127.0.0.1:21199", true),
            (all, "collector:4317", "http://collector:4317", true),
            (
                all,
                "http://collector:4317/",
                "http://collector:4317/",
                true,
            ),
            (
                all,
                "http://[::1]:4318",
                "http://[::1]:4318/v1/traces",
                false,
            ),
            (
                all,
                "https://a.example/otlp/",
                "https://a.example/otlp/v1/traces",
                false,
            ),
            (traces, "http://a.example/x", "http://a.example/x", false),
        ] {
            let (settings, useless) = read(&[(name, given)]);
            let settings = settings.unwrap();
            assert_eq!(
                (&*settings.endpoint, settings.is_grpc),
                (endpoint, is_grpc),
                "{given}"
            );
            assert!(useless.is_empty(), "{useless:?}");
        }
        let secure = read(&[(all, "a:1"), ("OTEL_EXPORTER_OTLP_INSECURE", "false")]);
        assert_eq!(secure.0.unwrap().endpoint, "https://a:1");
        let http = read(&[(all, "a:1"), (PROTOCOL_ENV_VARS[0], "http/protobuf")]);
        assert_eq!(http.0.unwrap().endpoint, "http://a:1/v1/traces");
    }

    #[test]
    fn without_a_collector_nothing_is_said() {
        assert_eq!(read(&[(PROTOCOL_ENV_VARS[1], "http/json")]), (None, vec![]));
        for (name, value) in [
            ("OTEL_SDK_DISABLED", "TRUE"),
            ("OTEL_TRACES_EXPORTER", "none"),
        ] {
            assert_eq!(
                read(&[(ENDPOINT_ENV_VARS[1], "::"), (name, value)]),
                (None, vec![])
            );
        }
    }

    #[test]
    fn what_cannot_be_used_is_named_once() {
        for address in [
            "::",
            "http://",
            "ftp://a:1",
            "a:99999",
            "a:b",
            "a b:1",
            "unix:/run/x",
        ] {
            let (settings, useless) = read(&[(ENDPOINT_ENV_VARS[1], address)]);
            assert_eq!(settings, None, "{address}");
            assert!(
                matches!(&*useless, [why] if why.contains(ENDPOINT_ENV_VARS[1])),
                "{useless:?}"
            );
        }
        for (name, value) in [
            (TIMEOUT_ENV_VARS[1], "10s"),
            (TIMEOUT_ENV_VARS[0], "0"),
            ("OTEL_BSP_MAX_QUEUE_SIZE", "-1"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "api-key"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "team=a%0Ab"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "/ca.crt"),
            ("OTEL_SDK_DISABLED", "yes"),
        ] {
            let (settings, useless) = read(&[(ENDPOINT_ENV_VARS[1], "a:1"), (name, value)]);
            assert_eq!(settings, read(&[(ENDPOINT_ENV_VARS[1], "a:1")]).0, "{name}");
            assert!(
                matches!(&*useless, [why] if why.contains(name)),
                "{useless:?}"
            );
        }
        let most = u64::MAX.to_string();
        let (settings, _) = read(&[
            (ENDPOINT_ENV_VARS[1], "a:1"),
            ("OTEL_BSP_MAX_QUEUE_SIZE", &most),
        ]);
        assert_eq!(settings.unwrap().most_waiting, Semaphore::MAX_PERMITS);
    }
}
