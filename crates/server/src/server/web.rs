//! What is served beside gRPC: calls by HTTP and JSON, and the pages for operators.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use http_body_util::Full;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderValue, Request, Response, StatusCode, Version, header};
use tonic::{Code, Status};

use super::bodies::Received;
use super::services::Services;
use crate::access::{Denied, On, Visitor};
use crate::api::connect::{Connect, refused};
use crate::api::permit::LOOK;
use crate::config::value::ShownValue;

/// Where the figures of all queues are.
const FIGURES: &str = "/metrics";

/// Serves both.
pub struct Web {
    /// Translates calls.
    pub connect: Connect,
    /// The pages.
    pub pages: Router,
}

/// Whether a request is one of gRPC. Browsers can't send such: over HTTP/1, nobody can.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

impl Web {
    /// Answers a request that isn't one of gRPC. `services` gives the services, or says why they aren't there yet.
    pub async fn answer<'a>(
        &self,
        services: impl Fn() -> Result<&'a Services, Status>,
        mut request: Request<Received>,
    ) -> Response<Body> {
        if !self.connect.knows(request.uri().path()) {
            if request.uri().path() == FIGURES
                && let Err(status) = may_scrape(&services, &request)
            {
                return said(&status);
            }
            let answer = self.pages.clone().call(request).await;
            return match answer {
                Ok(answer) => answer.map(Body::new),
                Err(never) => match never {},
            };
        }
        match page_of(&request) {
            PageFor::Ours => {}
            PageFor::Doubtful(visitor) => {
                request.extensions_mut().insert(Arc::new(visitor));
            }
            PageFor::Foreign { origin, host } => {
                let (origin, host) = (ShownValue::new(&origin), ShownValue::new(&host));
                let why = format!(
                    "a page of another site may not call this server: the page is from {origin}, and the call is for {host}. If a proxy is \
                     between them, it must pass on the header Host as it came; nginx does with `proxy_set_header Host $http_host;`"
                );
                return refused(&Status::permission_denied(why));
            }
        }
        let serve = async |request: Request<Body>| match services() {
            Ok(services) => match services.call(request.map(Received::Translated)).await {
                Ok(answer) => answer,
                Err(never) => match never {},
            },
            Err(status) => status.into_http(),
        };
        self.connect.call(request, serve).await
    }
}

/// Whether the caller may see the figures of all queues. At the address for operators, everybody may.
fn may_scrape<'a, B>(
    services: impl Fn() -> Result<&'a Services, Status>,
    request: &Request<B>,
) -> Result<(), Status> {
    let visitor = request.extensions().get::<Arc<Visitor>>();
    if visitor.is_some_and(|visitor| visitor.door.is_for_operators) {
        return Ok(());
    }
    let shown = request.headers().get(header::AUTHORIZATION);
    let shown = shown.map(HeaderValue::as_bytes);
    let guard = &services()?.guard;
    let known = guard.caller(visitor.ok_or(Denied::NoToken)?, shown)?;
    Ok(known.caller.check(LOOK, On::AllQueues)?)
}

/// A refusal as text.
fn said(status: &Status) -> Response<Body> {
    let text = Body::new(Full::from(format!("{}\n", status.message())));
    let mut response = Response::new(text);
    *response.status_mut() = match status.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    response
}

/// Which page a browser calls for.
enum PageFor {
    /// One of this server, or none.
    Ours,
    /// One that may be of another site: its caller must show more than where it is.
    Doubtful(Visitor),
    /// One of another site, unless a proxy has changed the name that was called.
    Foreign { origin: String, host: String },
}

/// A page of another site must not use what its reader may do here.
///
/// A browser names the page's site in `Origin`. Another site could also give its own name this server's address (DNS rebinding). Then
/// both names are the same, so where callers are trusted for being on this machine, only names count that nobody else can have.
fn page_of<B>(request: &Request<B>) -> PageFor {
    let headers = request.headers();
    let text = |value: Option<&HeaderValue>| {
        value
            .and_then(|value| value.to_str().ok())
            .map(str::to_owned)
    };
    let Some(origin) = text(headers.get(header::ORIGIN)) else {
        return PageFor::Ours;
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
    if !is_same && !is_site(&origin, &host) {
        return PageFor::Foreign { origin, host };
    }
    match request.extensions().get::<Arc<Visitor>>() {
        Some(visitor) if visitor.door.is_local && !is_address(&host) => {
            PageFor::Doubtful(visitor.doubted())
        }
        _ => PageFor::Ours,
    }
}

/// Whether an origin names this host. Its port may be left out where the scheme implies it.
fn is_site(origin: &str, host: &str) -> bool {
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

/// Whether a host, maybe with a port, is this machine or an IP address.
fn is_address(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    let name = name.to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Proof;

    #[test]
    fn other_sites_are_refused() {
        let asks = |host: &str, origin: &str| {
            let mut request = Request::post("/").header("host", host);
            if !origin.is_empty() {
                request = request.header("origin", origin);
            }
            let request = request.extension(Arc::new(Visitor::local()));
            match page_of(&request.body(()).unwrap()) {
                PageFor::Ours => "ours",
                PageFor::Doubtful(visitor) if visitor.door.needs == Proof::Name => "doubtful",
                PageFor::Doubtful(_) => "wrong",
                PageFor::Foreign { .. } => "foreign",
            }
        };
        assert_eq!(asks("localhost:8080", "http://localhost:8080"), "ours");
        assert_eq!(asks("127.0.0.1:8080", "http://127.0.0.1:8080"), "ours");
        assert_eq!(asks("[::1]:8080", "http://[::1]:8080"), "ours");
        // curl names no origin.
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
