//! The messages of a stream, however its bytes are cut into pieces. gRPC and Connect frame them alike.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;

use super::format::PREFIX_BYTES;
use crate::api::entries::wire::Count;
use crate::api::gzip;

/// The flag of a compressed message.
pub const PACKED: u8 = 1;

/// A body, message by message.
pub struct Frames {
    body: Body,
    /// What has come of the next messages.
    came: BytesMut,
    /// What followed the last message.
    pub trailers: Option<HeaderMap>,
}

impl Frames {
    /// Reads nothing yet.
    pub fn new(body: Body) -> Self {
        Self {
            body,
            came: BytesMut::new(),
            trailers: None,
        }
    }

    /// The next message with its flags; none after the last one. `check` sees its flags and its length before it is gathered.
    ///
    /// # Errors
    /// If the body breaks off, or `check` refuses.
    pub async fn next(
        &mut self,
        check: impl Fn((u8, usize)) -> Result<(), Status>,
    ) -> Result<Option<(u8, Bytes)>, Status> {
        loop {
            if let Some(&[flags, a, b, c, d]) = self.came.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                check((flags, length))?;
                if length <= self.came.len() - PREFIX_BYTES {
                    let frame = self.came.split_to(PREFIX_BYTES + length).freeze();
                    if self.came.is_empty() {
                        // Else a stream would keep the room of its longest message.
                        self.came = BytesMut::new();
                    }
                    return Ok(Some((flags, frame.slice(PREFIX_BYTES..))));
                }
            }
            match self.body.frame().await.transpose()? {
                Some(piece) => match piece.into_data() {
                    Ok(data) => self.came.extend_from_slice(&data),
                    Err(other) => self.trailers = other.into_trailers().ok(),
                },
                None if self.came.is_empty() => return Ok(None),
                None => return Err(Status::invalid_argument("the stream ends within a message")),
            }
        }
    }

    /// A client's next message, unpacked if it may be compressed, and no longer than `count` allows.
    ///
    /// # Errors
    /// If it isn't such a message.
    pub async fn request(
        &mut self,
        count: &Count,
        may_be_packed: bool,
    ) -> Result<Option<Bytes>, Status> {
        let check = |(flags, length): (u8, usize)| {
            if flags != 0 && !(flags == PACKED && may_be_packed) {
                return Err(Status::invalid_argument(format!(
                    "a message begins with the byte 0, or with 1 if the headers say that it is compressed, and then \
                     with its length in four bytes; got {flags}"
                )));
            }
            match length <= count.most_bytes() {
                true => Ok(()),
                false => Err(count.too_long(&length.to_string())),
            }
        };
        match self.next(check).await? {
            Some((PACKED, message)) => {
                let message = gzip::unpacked(message, count.most_bytes()).await?;
                let message = message.ok_or_else(|| count.too_long("more when unpacked"))?;
                Ok(Some(message))
            }
            plain => Ok(plain.map(|(_, message)| message)),
        }
    }
}
