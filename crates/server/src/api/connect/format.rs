//! How messages are written, and what goes before them.

use bytes::{BufMut, Bytes, BytesMut};
use tonic::codegen::http::{HeaderMap, HeaderValue, header};

/// What goes before a message in gRPC: whether it is compressed, and its length.
pub const PREFIX_BYTES: usize = 5;

/// How a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageFormat {
    /// Protobuf's own mapping to JSON.
    Json,
    /// Protobuf.
    Proto,
}

impl MessageFormat {
    /// Of a call with one request and one answer, by the headers; none if it is unknown.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        Self::named(headers, Self::name)
    }

    /// The same for a stream.
    pub fn of_stream(headers: &HeaderMap) -> Option<Self> {
        Self::named(headers, Self::stream_name)
    }

    fn named(headers: &HeaderMap, name: fn(Self) -> HeaderValue) -> Option<Self> {
        let given = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
        let kind = given.split(';').next().unwrap_or_default().trim();
        let is_meant = |format: &Self| {
            kind.as_bytes()
                .eq_ignore_ascii_case(name(*format).as_bytes())
        };
        [Self::Json, Self::Proto].into_iter().find(is_meant)
    }

    /// As the headers of a stream have it.
    pub fn stream_name(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Json => "application/connect+json",
            Self::Proto => "application/connect+proto",
        })
    }

    /// As the headers have it.
    pub fn name(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Json => "application/json",
            Self::Proto => "application/proto",
        })
    }
}

/// A message with what goes before it.
pub fn framed(flags: u8, message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(flags);
    // The limit of a message is at most 1 GiB.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(message);
    frame.freeze()
}
