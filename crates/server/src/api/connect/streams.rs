//! Streams by the same protocol. Its frames are gRPC's; the end differs, and messages may be JSON.

use bytes::Bytes;
use futures::stream::{try_unfold, unfold};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use prost_reflect::MethodDescriptor;
use serde_json::json;
use tonic::body::Body;
use tonic::codegen::http::{HeaderName, Request, Response, Version, header};
use tonic::{Code, Status};

use super::codec::Codec;
use super::format::{MessageFormat, framed};
use super::frames::Frames;
use super::headers::as_grpc;
use super::refusals::code;
use crate::api::entries::wire::Count;
use crate::api::gzip;

/// Says how messages are compressed.
const ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");
/// The flag of the frame that ends a stream.
pub(super) const END: u8 = 2;

/// How the messages of a stream are written. Workers that are told "unimplemented" go on with single calls.
pub(super) fn format<B>(
    method: &MethodDescriptor,
    request: &Request<B>,
) -> Result<MessageFormat, Status> {
    if method.is_client_streaming() && request.version() != Version::HTTP_2 {
        let why = "this call is a stream in both directions, which needs HTTP/2";
        return Err(Status::unimplemented(why));
    }
    MessageFormat::of_stream(request.headers()).ok_or_else(|| {
        let why = "this call is a stream: use gRPC, or send content-type: application/connect+json";
        Status::unimplemented(why)
    })
}

/// Answers a stream; `serve` answers gRPC's.
pub(super) async fn call(
    request: Request<Body>,
    codec: Codec,
    count: Box<Count>,
    serve: impl AsyncFnOnce(Request<Body>) -> Response<Body>,
) -> Response<Body> {
    let response = match requests(request, codec.clone(), count) {
        Ok(request) => serve(request).await,
        Err(status) => status.into_http(),
    };
    responses(response, codec)
}

/// Turns a request into gRPC's. Each message is translated when the service asks for it.
fn requests(
    request: Request<Body>,
    codec: Codec,
    count: Box<Count>,
) -> Result<Request<Body>, Status> {
    let (mut head, body) = request.into_parts();
    if gzip::is_used(&head.headers, &header::CONTENT_ENCODING)? {
        let why = format!("a stream's messages are compressed each on its own: send {ENCODING}");
        return Err(Status::invalid_argument(why));
    }
    let may_be_packed = gzip::is_used(&head.headers, &ENCODING)?;
    as_grpc(&mut head.headers)?;
    let state = (Frames::new(body), codec, count);
    let messages = try_unfold(state, move |(mut frames, codec, mut count)| async move {
        let Some(message) = frames.request(&count, may_be_packed).await? else {
            return Ok::<_, Status>(None);
        };
        let frame = framed(0, &codec.read(message).await?);
        count.take(&frame)?;
        Ok(Some((Frame::data(frame), (frames, codec, count))))
    });
    let body = Body::new(StreamBody::new(messages));
    Ok(Request::from_parts(head, body))
}

/// Turns gRPC's answer into one of this protocol.
fn responses(response: Response<Body>, codec: Codec) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let kind = codec.format.stream_name();
    head.headers.insert(header::CONTENT_TYPE, kind);
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Response::from_parts(head, Body::new(Full::new(end(&status))));
    }
    let messages = unfold(Some((Frames::new(body), codec)), async |open| {
        let (mut frames, codec) = open?;
        let (frame, open) = match next_response(&mut frames, &codec).await {
            Ok(frame) => (frame, Some((frames, codec))),
            Err(status) => (end(&status), None),
        };
        Some((Ok::<_, Status>(Frame::data(frame)), open))
    });
    Response::from_parts(head, Body::new(StreamBody::new(messages)))
}

/// The next message with its prefix, or how the stream has ended.
async fn next_response(frames: &mut Frames, codec: &Codec) -> Result<Bytes, Status> {
    match frames.next(|_| Ok(())).await? {
        Some((_, message)) => Ok(framed(0, &codec.write(message).await?)),
        None => {
            let status = frames.trailers.as_ref().and_then(Status::from_header_map);
            Err(status.unwrap_or_else(|| Status::unknown("the stream has no status")))
        }
    }
}

fn end(status: &Status) -> Bytes {
    let end = match status.code() {
        Code::Ok => json!({}),
        _ => json!({"error": {"code": code(status), "message": status.message()}}),
    };
    framed(END, end.to_string().as_bytes())
}

#[cfg(test)]
mod tests;
