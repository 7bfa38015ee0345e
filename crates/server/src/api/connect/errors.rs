//! Error responses of the Connect protocol.

use bytes::Bytes;
use http_body_util::Full;
use serde_json::{Value, json};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderName, HeaderValue, Response, StatusCode, header};

use super::format::MessageFormat;
use crate::api::wire::reason::{REASON_HEADER, code_name, reason_of};
use crate::api::wire::status::short_message;

/// The HTTP status for each gRPC code, as specified by the Connect protocol.
const HTTP_STATUS_BY_CODE: [u16; 17] = [
    200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401,
];

/// Builds a Connect error response.
pub fn error_response(status: &Status) -> Response<Body> {
    let at = status.code() as usize;
    let body = error_object(status).to_string();
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    let http = HTTP_STATUS_BY_CODE
        .get(at)
        .and_then(|code| StatusCode::from_u16(*code).ok());
    *response.status_mut() = http.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let json = MessageFormat::Json.content_type();
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    if let Ok(reason) = HeaderValue::from_str(reason_of(status)) {
        response.headers_mut().insert(REASON_HEADER, reason);
    }
    response
}

/// The JSON form of an error.
pub(super) fn error_object(status: &Status) -> Value {
    json!({"code": code_name(status.code()), "message": short_message(status), "reason": reason_of(status)})
}

/// Rejects other content types, including the default of `curl -d`, because a form on another site could send them too
/// (cross-site request forgery).
pub(super) fn unsupported_media_type() -> Response<Body> {
    let accepted = "application/json, application/proto";
    let why = format!(
        "unsupported content type (supported: {accepted}); send the header content-type: application/json (with curl, use --json instead of -d)"
    );
    let mut response = error_response(&Status::invalid_argument(why));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let accept_post = HeaderName::from_static("accept-post");
    let headers = response.headers_mut();
    headers.insert(accept_post, HeaderValue::from_static(accepted));
    response
}

/// Rejects methods other than POST. Any page can make a browser send a GET, and the browser then omits the origin.
pub(super) fn method_not_allowed() -> Response<Body> {
    let mut response = error_response(&Status::unimplemented("method not allowed; use POST"));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    let post = HeaderValue::from_static("POST");
    response.headers_mut().insert(header::ALLOW, post);
    response
}
