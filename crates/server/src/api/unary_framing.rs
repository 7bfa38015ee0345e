//! gRPC's framing for unary calls. tonic treats each message as a stream, which costs two buffers of 8 KiB per call.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response as HttpResponse, header};
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Response, Status, Streaming};

use super::raw_codec::{RawCodec, Reply};

type BodyFrame = Result<Frame<Bytes>, StdError>;

/// Reads a request's message. tonic reads any body that doesn't have it in one frame, and reports all errors.
///
/// # Errors
/// If the body fails, or has no message, or one that is incomplete, compressed or larger than `max_bytes`.
pub async fn read_message(
    body: impl HttpBody<Data = Bytes, Error = StdError> + Send + Unpin + 'static,
    max_bytes: usize,
) -> Result<Bytes, Status> {
    let mut frames = BodyStream::new(body).fuse();
    let (first, mut second) = (frames.next().await, None);
    if let Some(message) = data_of(&first).and_then(|data| whole_message(data, max_bytes)) {
        second = frames.next().await;
        // Many clients end the request with an empty frame.
        if data_of(&second).is_some_and(Bytes::is_empty) {
            second = frames.next().await;
        }
        if second.is_none() {
            return Ok(message);
        }
    }
    let all = stream::iter(first.into_iter().chain(second)).chain(frames);
    Box::pin(read_in_parts(all, max_bytes)).await
}

fn data_of(frame: &Option<BodyFrame>) -> Option<&Bytes> {
    frame.as_ref()?.as_ref().ok()?.data_ref()
}

fn whole_message(data: &Bytes, max_bytes: usize) -> Option<Bytes> {
    let (&[flags, length @ ..], message) = data.split_first_chunk::<5>()?;
    let is_whole = flags == 0 && u32::from_be_bytes(length) as usize == message.len();
    (is_whole && message.len() <= max_bytes).then(|| data.slice_ref(message))
}

async fn read_in_parts(
    frames: impl Stream<Item = BodyFrame> + Send + 'static,
    max_bytes: usize,
) -> Result<Bytes, Status> {
    let body = StreamBody::new(frames);
    let mut messages = Streaming::new_request(RawCodec, body, None, Some(max_bytes));
    let message = messages.message().await?;
    let message = message.ok_or_else(|| Status::internal("Missing request message."))?;
    // Like tonic, this ignores further messages.
    while messages.message().await?.is_some() {}
    Ok(message)
}

/// The response to a successful call. Its message is encoded when the body is read.
pub fn respond(response: Response<Reply>) -> HttpResponse<Body> {
    let (metadata, reply, extensions) = response.into_parts();
    let mut response = HttpResponse::new(Body::new(UnaryBody::Message(reply)));
    *response.extensions_mut() = extensions;
    let headers = response.headers_mut();
    *headers = metadata.into_headers();
    headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// What a response has yet to send.
enum UnaryBody {
    Message(Reply),
    Trailers,
    Nothing,
}

impl HttpBody for UnaryBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match std::mem::replace(&mut *self, Self::Nothing) {
            Self::Message(reply) => {
                *self = Self::Trailers;
                Some(reply.to_frame().map(Frame::data))
            }
            Self::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Some(Ok(Frame::trailers(trailers)))
            }
            Self::Nothing => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(parts: &[&[u8]]) -> Result<Bytes, (tonic::Code, String)> {
        let frames = parts.iter().map(|part| Bytes::copy_from_slice(part));
        let frames: Vec<BodyFrame> = frames.map(|data| Ok(Frame::data(data))).collect();
        let message = read_message(StreamBody::new(stream::iter(frames)), 3).await;
        message.map_err(|status| (status.code(), status.message().to_owned()))
    }

    #[tokio::test]
    async fn result_does_not_depend_on_how_the_body_is_divided() {
        let bodies: [(&[u8], Option<&[u8]>); 8] = [
            (b"\0\0\0\0\x03abc", Some(b"abc")),
            (b"\0\0\0\0\0", Some(b"")),
            (b"", None),
            (b"\0\0\0\0\x03ab", None),
            (b"\0\0\0\0\x04abcd", None),
            (b"\x01\0\0\0\x03abc", None),
            (b"\0\0\0\0\x01a\0\0", None),
            (b"\0\0\0\0\x01a\0\0\0\0\x01b", Some(b"a")),
        ];
        for (body, expected) in bodies {
            let whole = read(&[body]).await;
            assert_eq!(whole.as_deref().ok(), expected, "{body:?}");
            for cut in 0..=body.len() {
                let (first, rest) = body.split_at(cut);
                assert_eq!(read(&[first, rest]).await, whole, "{body:?} at {cut}");
                assert_eq!(read(&[first, b"", rest]).await, whole, "{body:?} at {cut}");
            }
        }
    }
}
