//! Decides whether a listener serves a request at all, before its caller is authenticated.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use tonic::Status;
use tonic::codegen::http::{HeaderName, Request, header};

use crate::access::{ClientInfo, HostCheck};
use crate::api::monitoring::health::HealthService;
use crate::config::host_name;

/// The path of the metrics, which cover all queues.
pub const METRICS_PATH: &str = "/metrics";

/// Names for this machine that no site can register, besides the subdomains of `localhost`.
const LOCAL_NAMES: [&str; 4] = [
    "localhost",
    "localhost.localdomain",
    "ip6-localhost",
    "host.docker.internal",
];

const NOT_LOCAL: &str = "this request names another host or has passed a proxy, but a server without an access file \
    serves only its own machine; connect to localhost, or start the server with --access FILE or --insecure-clients true";
const PROBES_ONLY: &str = "this port serves only metrics and health checks to other machines (--remote-dashboard is \
    false); use the client port, or a port-forward for the dashboard";

/// Checks a request against the policy of its listener. Probes are always admitted.
///
/// # Errors
/// If the listener serves that request only to its own machine, and it comes from elsewhere.
pub fn admit<B>(request: &Request<B>) -> Result<(), Status> {
    let Some(client) = request.extensions().get::<Arc<ClientInfo>>() else {
        return Ok(());
    };
    let path = request.uri().path();
    let denied = if !is_direct(request, client.door.hosts) {
        Status::unauthenticated(NOT_LOCAL)
    } else if !client.door.has_remote_api && path != METRICS_PATH && !is_own_address(client.from) {
        Status::permission_denied(PROBES_ONLY)
    } else {
        return Ok(());
    };
    match matches!(path, "/livez" | "/readyz") || HealthService::has_route(path) {
        true => Ok(()),
        false => Err(denied),
    }
}

/// Other loopback addresses don't count, because Istio forwards the requests of other pods from 127.0.0.6.
fn is_own_address(from: Option<IpAddr>) -> bool {
    let from = from.map(|from| from.to_canonical());
    from.is_some_and(|from| from == Ipv4Addr::LOCALHOST || from == Ipv6Addr::LOCALHOST)
}

/// Whether a request shows no sign of a reverse proxy or of DNS rebinding.
fn is_direct<B>(request: &Request<B>, check: HostCheck) -> bool {
    let headers = request.headers();
    let is_forwarded = || headers.keys().any(is_forwarding_header);
    match check {
        HostCheck::Off | HostCheck::Browsers => true,
        HostCheck::Proxies => !is_forwarded(),
        HostCheck::All => {
            let host = headers.get(header::HOST);
            request.uri().host().is_none_or(is_this_machine)
                && host.is_none_or(|host| host.to_str().is_ok_and(is_this_machine))
                && !is_forwarded()
        }
    }
}

fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-")
}

/// The port is ignored, because a port-forward or a tunnel may use another one.
fn is_this_machine(host: &str) -> bool {
    let name = without_port(host);
    if let Ok(address) = name.parse::<IpAddr>() {
        return address.to_canonical().is_loopback() || address.is_unspecified();
    }
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    LOCAL_NAMES.contains(&name.as_str())
        || name.ends_with(".localhost")
        || name.eq_ignore_ascii_case(&host_name())
}

/// The name or IP address in a host that may have a port.
pub fn without_port(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    name.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::access::ListenerPolicy;

    const CALL: &str = "/corndogs.v1alpha1.CorndogsService/ListTasks";
    const PROBES: [&str; 3] = ["/livez", "/readyz", "/grpc.health.v1.Health/Check"];

    fn admit_local(uri: &str, headers: &[(&str, &str)]) -> Result<(), Code> {
        let mut request = Request::post(uri).extension(Arc::new(ClientInfo::local()));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        admit(&request.body(()).unwrap()).map_err(|status| status.code())
    }

    #[test]
    fn only_names_of_this_machine_are_admitted_without_an_access_file() {
        let own = host_name();
        for (host, is_admitted) in [
            ("localhost", true),
            ("LocalHost.:18080", true),
            ("a.localhost:1", true),
            ("127.0.1.1:5080", true),
            ("0.0.0.0:5080", true),
            ("[::1]", true),
            ("[::1]:5080", true),
            (&own, true),
            ("other.example", false),
            ("localhost.example:5080", false),
            ("10.0.0.7", false),
        ] {
            let authority = admit_local(&format!("http://{host}{CALL}"), &[]);
            assert_eq!(authority.is_ok(), is_admitted, "{host}");
            assert_eq!(admit_local(CALL, &[("host", host)]), authority, "{host}");
        }
    }

    #[test]
    fn forwarded_requests_are_rejected_except_probes() {
        for name in [
            "forwarded",
            "via",
            "x-real-ip",
            "x-forwarded-for",
            "x-forwarded-proto",
        ] {
            let headers = [("host", "localhost"), (name, "a")];
            for path in [CALL, METRICS_PATH, "/"] {
                assert_eq!(admit_local(path, &headers), Err(Code::Unauthenticated));
            }
            for path in PROBES {
                assert_eq!(admit_local(path, &headers), Ok(()));
            }
        }
    }

    #[test]
    fn other_machines_get_only_probes_and_metrics_without_the_remote_dashboard() {
        let door = ListenerPolicy {
            hosts: HostCheck::Off,
            has_remote_api: false,
            ..ClientInfo::local().door
        };
        let admit_from = |from: &str, path: &str| {
            let client = ClientInfo::new(from.parse().ok(), Vec::new(), door);
            let request = Request::post(path).header("host", "localhost");
            let request = request.extension(Arc::new(client));
            admit(&request.body(()).unwrap()).map_err(|status| status.code())
        };
        for path in [CALL, "/"] {
            for own in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
                assert_eq!(admit_from(own, path), Ok(()));
            }
            for other in ["10.0.0.7", "::ffff:10.0.0.7", "127.0.0.6"] {
                assert_eq!(admit_from(other, path), Err(Code::PermissionDenied));
            }
        }
        for path in PROBES.into_iter().chain([METRICS_PATH]) {
            assert_eq!(admit_from("10.0.0.7", path), Ok(()));
        }
    }
}
