//! Error messages for failed calls.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use corndogs_net::tls::CA_CERTIFICATE_HINT;
use tonic::{Code, Status};

use crate::escape::escape_control;

/// The HTTP/2 error that occurs if a server responds with a TLS alert.
const INVALID_FRAME_ERROR: &str = "frame with invalid size";

/// Whether the call may have taken effect: either the status code indicates that, or the response was lost.
pub fn is_outcome_unknown(status: &Status) -> bool {
    let says = [Code::Unknown, Code::DeadlineExceeded, Code::Cancelled];
    says.contains(&status.code()) || status.source().is_some()
}

/// Whether the node, and not the request, caused the error, so that another node may succeed.
pub fn is_node_failure(status: &Status) -> bool {
    status.code() == Code::Unavailable || is_outcome_unknown(status)
}

/// Formats a status as the name of its gRPC code, followed by the server's message.
pub fn format_status(status: &Status) -> String {
    let mut text = String::new();
    for c in format!("{:?}", status.code()).chars() {
        if c.is_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(c.to_ascii_uppercase());
    }
    text.push_str(": ");
    text.push_str(&escape_control(status.message()));
    if let Some(source) = status.source() {
        text.push_str(": ");
        text.push_str(&format_error_chain(source));
        if text.ends_with(INVALID_FRAME_ERROR) {
            text.push_str("; the server may require TLS (--tls-ca)");
        }
    }
    text
}

/// Formats an error with its causes, because tonic's own message is only "transport error".
pub fn format_error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    if text.contains("CaUsedAsEndEntity") {
        text = format!("{text}: {CA_CERTIFICATE_HINT}");
    }
    text
}

/// Returns a hint on how to start a server if the only address is local and refused the connection; otherwise empty.
pub fn start_server_hint(error: &(dyn Error + 'static), target: &str) -> String {
    let is_refused = |error: &io::Error| error.kind() == ErrorKind::ConnectionRefused;
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.downcast_ref().is_some_and(is_refused) {
            break;
        }
        cause = error.source();
    }
    let address = target
        .replacen("localhost:", "127.0.0.1:", 1)
        .parse::<SocketAddr>();
    let is_local = address.is_ok_and(|address| address.ip().is_loopback());
    match target {
        _ if cause.is_none() || !is_local => String::new(),
        "127.0.0.1:5080" => "; start a server at this address with `corndogs run`".to_owned(),
        _ => format!(
            "; check that a server is running at this address, or start one with `corndogs run --listen {target}`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_local_address_gets_the_start_hint() {
        let refused = io::Error::from(ErrorKind::ConnectionRefused);
        let has_hint = |target| !start_server_hint(&refused, target).is_empty();
        assert_eq!(["localhost:1", "[::1]:1"].map(has_hint), [true; 2]);
        assert_eq!(
            ["node1:1", "192.0.2.1:1", "[::1]:1,[::1]:2"].map(has_hint),
            [false; 3]
        );
    }

    #[test]
    fn refusals_have_the_names_of_grpc() {
        let status = tonic::Status::failed_precondition("no\x1b[1m");
        assert_eq!(format_status(&status), "FAILED_PRECONDITION: no\\u{1b}[1m");
    }
}
