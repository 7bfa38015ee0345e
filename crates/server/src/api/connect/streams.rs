//! Streaming calls in the Connect protocol. The framing is the same as gRPC's, but the end of the stream differs, and
//! messages may be JSON.

use bytes::Bytes;
use futures::stream::{try_unfold, unfold};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderName, Request, Response, StatusCode, header};
use tonic::{Code, Status};

use super::codec::Codec;
use super::errors::{error_object, error_response};
use super::format::encode_frame;
use super::frames::FrameReader;
use super::headers::convert_to_grpc;
use crate::api::wire::gzip;
use crate::api::wire::request_limits::protobuf::RequestChecker;

/// The header that specifies how messages are compressed.
const ENCODING_HEADER: HeaderName = HeaderName::from_static("connect-content-encoding");
/// The flag of the frame that ends a stream.
pub(super) const FLAG_END_STREAM: u8 = 2;

/// The response to a streaming call that doesn't have a stream's content type.
pub(super) fn reject_content_type(headers: &HeaderMap) -> Response<Body> {
    let why =
        "this is a streaming method; use gRPC, or send content-type: application/connect+json";
    let mut response = error_response(&Status::unimplemented(why));
    let kind = headers
        .get(header::CONTENT_TYPE)
        .map_or(&[][..], |kind| kind.as_bytes());
    if kind.starts_with(b"application/grpc-web") || kind.starts_with(b"application/grpc+json") {
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    }
    response
}

/// Rejects a bidirectional stream over HTTP/1. Connect clients read a stream's error only from its last frame. Workers
/// that receive `unimplemented` fall back to unary calls.
pub(super) fn reject_http_1(codec: Codec) -> Response<Body> {
    let why = "this method is a bidirectional stream, which requires HTTP/2";
    from_grpc_response(Status::unimplemented(why).into_http(), codec)
}

/// Handles a streaming call. `serve` handles the translated gRPC call.
pub(super) async fn call(
    request: Request<Body>,
    codec: Codec,
    count: Box<RequestChecker>,
    serve: impl AsyncFnOnce(Request<Body>) -> Response<Body>,
) -> Response<Body> {
    let response = match to_grpc_request(request, codec.clone(), count) {
        Ok(request) => serve(request).await,
        Err(status) => status.into_http(),
    };
    from_grpc_response(response, codec)
}

/// Converts a Connect request to gRPC. Each message is translated when the service reads it.
fn to_grpc_request(
    request: Request<Body>,
    codec: Codec,
    count: Box<RequestChecker>,
) -> Result<Request<Body>, Status> {
    let (mut head, body) = request.into_parts();
    if gzip::is_used(&head.headers, &header::CONTENT_ENCODING)? {
        let why = format!(
            "content-encoding is not supported on streams; compress each message separately and send {ENCODING_HEADER}"
        );
        return Err(Status::invalid_argument(why));
    }
    let may_be_packed = gzip::is_used(&head.headers, &ENCODING_HEADER)?;
    convert_to_grpc(&mut head.headers)?;
    let state = (FrameReader::new(body), codec, count);
    let messages = try_unfold(state, move |(mut frames, codec, mut count)| async move {
        let Some(message) = frames.next_request(&count, may_be_packed).await? else {
            return Ok::<_, Status>(None);
        };
        let frame = encode_frame(0, &codec.decode_request(message).await?);
        count.feed(&frame)?;
        Ok(Some((Frame::data(frame), (frames, codec, count))))
    });
    let body = Body::new(StreamBody::new(messages));
    Ok(Request::from_parts(head, body))
}

/// Converts a gRPC response to Connect.
fn from_grpc_response(response: Response<Body>, codec: Codec) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let kind = codec.format.stream_content_type();
    head.headers.insert(header::CONTENT_TYPE, kind);
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Response::from_parts(head, Body::new(Full::new(end_frame(&status))));
    }
    let messages = unfold(Some((FrameReader::new(body), codec)), async |open| {
        let (mut frames, codec) = open?;
        let (frame, open) = match next_response(&mut frames, &codec).await {
            Ok(frame) => (frame, Some((frames, codec))),
            Err(status) => (end_frame(&status), None),
        };
        Some((Ok::<_, Status>(Frame::data(frame)), open))
    });
    Response::from_parts(head, Body::new(StreamBody::new(messages)))
}

/// Returns the next framed message, or the final status of the stream.
async fn next_response(frames: &mut FrameReader, codec: &Codec) -> Result<Bytes, Status> {
    match frames.next(|_| Ok(())).await? {
        Some((_, message)) => Ok(encode_frame(0, &codec.encode_response(message).await?)),
        None => {
            let status = frames.trailers.as_ref().and_then(Status::from_header_map);
            Err(status.unwrap_or_else(|| Status::unknown("the stream ended without a status")))
        }
    }
}

fn end_frame(status: &Status) -> Bytes {
    let end = match status.code() {
        Code::Ok => json!({}),
        _ => json!({"error": error_object(status)}),
    };
    encode_frame(FLAG_END_STREAM, end.to_string().as_bytes())
}

#[cfg(test)]
mod tests;
