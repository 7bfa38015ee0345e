//! Recognizes HTTP errors of a reverse proxy between the relay and the server.

use tonic::{Code, Status};

pub const CONTENT_TOO_LARGE: u16 = 413;

/// The HTTP status of a response that was not gRPC. tonic reports it only in its messages.
pub fn http_status(status: &Status) -> Option<u16> {
    let message = status.message();
    let rest =
        match message.strip_prefix("grpc-status header missing, mapped from HTTP status code ") {
            Some(rest) => rest,
            None if status.code() == Code::Internal => {
                message
                    .split_once("while receiving response with status: ")?
                    .1
            }
            None => return None,
        };
    rest.get(..3)?.parse().ok()
}

pub fn explain(http_status: u16) -> String {
    let hint = match http_status {
        CONTENT_TOO_LARGE => {
            "the task exceeds a proxy's request size limit (client_max_body_size in nginx)"
        }
        415 => "a proxy must forward gRPC over HTTP/2 (grpc_pass in nginx, proto h2 in HAProxy)",
        502..=504 => "a proxy cannot reach the server",
        _ => "the response is not gRPC, and probably comes from a proxy",
    };
    format!("HTTP status {http_status}: {hint}")
}
