//! Serves everything other than gRPC: HTTP/JSON calls, and the pages for operators.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use http_body_util::Full;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{
    Extensions, HeaderMap, HeaderValue, Request, Response, StatusCode, Version, header,
};
use tonic::{Code, Status};

use super::admission::{METRICS_PATH, without_port};
use super::bodies::RequestBody;
use super::services::Services;
use crate::access::{AccessDenied, ClientInfo, HostCheck, RoleScope};
use crate::api::connect::{ConnectAdapter, error_response};
use crate::api::request::authorization::MONITOR;
use crate::config::value::QuotedValue;

/// Serves HTTP/JSON calls and pages.
pub struct WebHandler {
    /// Serves HTTP/JSON calls.
    pub connect: ConnectAdapter,
    /// The pages.
    pub pages: Router,
}

/// Whether a request is gRPC with protobuf messages. Browsers can't send these, and no client can over HTTP/1.
/// gRPC-Web doesn't count: its call would take effect, but its client couldn't read the response.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.as_bytes().split(|byte| *byte == b';').next());
    let suffix = kind.and_then(|kind| kind.trim_ascii().strip_prefix(b"application/grpc"));
    // Custom protobuf codecs have their own names, such as `+vtproto`.
    request.version() == Version::HTTP_2
        && suffix.is_some_and(|suffix| {
            suffix.is_empty() || suffix.starts_with(b"+") && suffix != b"+json"
        })
}

impl WebHandler {
    /// An error response in the format that the request's client expects.
    pub fn reject<B>(&self, request: &Request<B>, status: Status) -> Response<Body> {
        if is_grpc(request) {
            status.into_http()
        } else if self.connect.has_route(request.uri().path()) {
            error_response(&status)
        } else {
            text_error(&status)
        }
    }

    /// Handles a non-gRPC request. `services` returns the services, or the reason why they aren't available yet.
    pub async fn handle<'a>(
        &self,
        services: impl Fn() -> Result<&'a Services, Status>,
        mut request: Request<RequestBody>,
    ) -> Response<Body> {
        if !self.connect.has_route(request.uri().path()) {
            if request.uri().path() == METRICS_PATH
                && let Err(status) =
                    authorize_scrape(services(), request.extensions(), request.headers()).await
            {
                return text_error(&status);
            }
            let answer = Box::pin(self.pages.clone().call(request)).await;
            return match answer {
                Ok(answer) => answer.map(Body::new),
                Err(never) => match never {},
            };
        }
        match classify_origin(&request) {
            RequestOrigin::Ours => {}
            RequestOrigin::Doubtful(visitor) => {
                request.extensions_mut().insert(Arc::new(visitor));
            }
            RequestOrigin::Foreign { origin, host } => {
                let (origin, host) = (QuotedValue::new(&origin), QuotedValue::new(&host));
                let why = format!(
                    "cross-origin request rejected: the page is from {origin}, but the request is for {host}; a reverse proxy \
                     must forward the Host header unchanged (in nginx: `proxy_set_header Host $http_host;`)"
                );
                return error_response(&Status::permission_denied(why));
            }
        }
        let unary = async |request| services()?.corndogs.call_unframed(request).await;
        let streaming = async |request: Request<Body>| match services() {
            Ok(services) => match services.call(request.map(RequestBody::Translated)).await {
                Ok(answer) => answer,
                Err(never) => match never {},
            },
            Err(status) => status.into_http(),
        };
        self.connect.call(request, unary, streaming).await
    }
}

/// Checks that the caller may read the statistics of all queues. At the address for operators, every client may.
async fn authorize_scrape(
    services: Result<&Services, Status>,
    extensions: &Extensions,
    headers: &HeaderMap,
) -> Result<(), Status> {
    let visitor = extensions.get::<Arc<ClientInfo>>();
    if visitor.is_some_and(|visitor| visitor.door.is_for_operators) {
        return Ok(());
    }
    let shown = headers.get(header::AUTHORIZATION);
    let shown = shown.map(HeaderValue::as_bytes);
    let (guard, visitor) = (&services?.guard, visitor.ok_or(AccessDenied::NoToken)?);
    let known = guard.authenticate_new_call(visitor, shown).await?;
    Ok(known.caller.require_role(MONITOR, RoleScope::AllQueues)?)
}

/// An error response in plain text.
fn text_error(status: &Status) -> Response<Body> {
    let text = Body::new(Full::from(format!("{}\n", status.message())));
    let mut response = Response::new(text);
    *response.status_mut() = match status.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    response
}

/// The origin of the page for which a browser makes a request.
enum RequestOrigin {
    /// A page of this server, or no page.
    Ours,
    /// Possibly a page of another site: the caller must present a credential, because its address is not enough.
    Doubtful(ClientInfo),
    /// A page of another site, unless a proxy has rewritten the requested host name.
    Foreign { origin: String, host: String },
}

/// Prevents a page of another site from using its visitor's permissions on this server.
///
/// A browser sends the page's site in `Origin`. Another site could also point its own name at this server's address
/// (DNS rebinding), which makes both names equal. Where callers are trusted for reaching the address, only host names
/// that no other site can have are therefore trusted.
fn classify_origin<B>(request: &Request<B>) -> RequestOrigin {
    let headers = request.headers();
    let text = |value: Option<&HeaderValue>| {
        value
            .and_then(|value| value.to_str().ok())
            .map(str::to_owned)
    };
    let Some(origin) = text(headers.get(header::ORIGIN)) else {
        return RequestOrigin::Ours;
    };
    let authority = request
        .uri()
        .authority()
        .map(|authority| authority.to_string());
    let host = authority
        .or_else(|| text(headers.get(header::HOST)))
        .unwrap_or_default();
    let is_same = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "same-origin");
    if !is_same && !is_same_origin(&origin, &host) {
        return RequestOrigin::Foreign { origin, host };
    }
    match request.extensions().get::<Arc<ClientInfo>>() {
        Some(visitor) if visitor.door.hosts != HostCheck::Off && !is_localhost_or_ip(&host) => {
            RequestOrigin::Doubtful(visitor.with_untrusted_origin())
        }
        _ => RequestOrigin::Ours,
    }
}

/// Whether an origin matches this host. The port may be omitted if the scheme implies it.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let Some((scheme, site)) = origin.split_once("://") else {
        return false;
    };
    let implied = match scheme {
        "https" => ":443",
        _ => ":80",
    };
    let name = |host| str::strip_suffix(host, implied).unwrap_or(host);
    name(site).eq_ignore_ascii_case(name(host))
}

/// Whether a host, with or without a port, is `localhost`, one of its subdomains, or an IP address.
fn is_localhost_or_ip(host: &str) -> bool {
    let name = without_port(host).to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::AuthRequirement;

    #[test]
    fn grpc_web_and_grpc_json_are_not_grpc() {
        for (suffix, expected) in [
            ("", true),
            ("+proto", true),
            ("; charset=utf-8", true),
            ("+json", false),
            ("-web", false),
            ("-web+proto", false),
            ("-web-text", false),
        ] {
            let request = Request::post("/").version(Version::HTTP_2);
            let request = request.header(header::CONTENT_TYPE, format!("application/grpc{suffix}"));
            assert_eq!(is_grpc(&request.body(()).unwrap()), expected, "{suffix}");
        }
    }

    #[test]
    fn other_sites_are_refused() {
        let asks = |host: &str, origin: &str| {
            let mut request = Request::post("/").header("host", host);
            if !origin.is_empty() {
                request = request.header("origin", origin);
            }
            let request = request.extension(Arc::new(ClientInfo::local()));
            match classify_origin(&request.body(()).unwrap()) {
                RequestOrigin::Ours => "ours",
                RequestOrigin::Doubtful(visitor) if visitor.door.needs == AuthRequirement::Name => {
                    "doubtful"
                }
                RequestOrigin::Doubtful(_) => "wrong",
                RequestOrigin::Foreign { .. } => "foreign",
            }
        };
        assert_eq!(asks("localhost:8080", "http://localhost:8080"), "ours");
        assert_eq!(asks("127.0.0.1:8080", "http://127.0.0.1:8080"), "ours");
        assert_eq!(asks("[::1]:8080", "http://[::1]:8080"), "ours");
        // curl sends no origin.
        assert_eq!(asks("tasks.example", ""), "ours");
        assert_eq!(asks("localhost:8080", "http://evil.example"), "foreign");
        assert_eq!(asks("localhost:8080", "null"), "foreign");
        assert_eq!(asks("localhost", "http://localhost:8080"), "foreign");
        assert_eq!(asks("localhost:443", "http://localhost"), "foreign");
        assert_eq!(asks("localhost:443", "https://localhost"), "ours");
        assert_eq!(asks("LocalHost:80", "http://localhost"), "ours");
        let name = ("evil.example:8080", "http://evil.example:8080");
        assert_eq!(asks(name.0, name.1), "doubtful");
    }
}
