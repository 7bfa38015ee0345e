//! Request and response bodies that account for the memory they hold ([`super::memory_budget`]).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tonic::Status;
use tonic::codegen::StdError;
use tonic::codegen::http::request::Parts;

use super::connection_limiter::{CallInFlight, ConnectionState};
use super::memory_budget::{ClientBytes, ReservationGuard};
use crate::access::ClientInfo;
use crate::api::request::deliveries::{Deliveries, Delivery};
use crate::api::wire::reason::add_default_reason;
use crate::api::wire::request_limits::protobuf::RequestChecker;

/// The memory that a call uses besides its message: ordinary headers, entries in HTTP/2's tables, and buffers.
const CALL_OVERHEAD_BYTES: usize = 16 << 10;
/// The minimum memory that a response uses: the buffer that it was encoded into.
const MIN_RESPONSE_BYTES: usize = 8 << 10;
/// A client must send at least this much to count as making progress.
const MIN_PROGRESS_BYTES: usize = 16 << 10;

/// A request's body. All requests share one type, so that the services are compiled only once.
pub enum RequestBody {
    /// A body as it arrives over its connection.
    Coming(MeteredBody),
    /// A body that arrived as HTTP or compressed, translated to plain gRPC.
    Translated(tonic::body::Body),
}

impl RequestBody {
    /// From now on, rejects a message with too many entries before it has arrived completely.
    pub fn set_entry_counter(&mut self, count: Box<RequestChecker>) {
        // A translated body has already been counted.
        if let Self::Coming(body) = self {
            body.count = Some(count);
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        match self.get_mut() {
            Self::Coming(body) => Pin::new(body).poll_frame(cx),
            Self::Translated(body) => Pin::new(body).poll_frame(cx).map_err(StdError::from),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Coming(body) => body.is_end_stream(),
            Self::Translated(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Coming(body) => body.size_hint(),
            Self::Translated(body) => body.size_hint(),
        }
    }
}

/// A body that is being received. It holds memory while it waits for the rest of a message.
pub struct MeteredBody {
    body: Incoming,
    /// The memory that its call uses besides the message.
    overhead_bytes: usize,
    conn: Arc<ConnectionState>,
    visitor: Option<Arc<ClientInfo>>,
    framing: FrameTracker,
    count: Option<Box<RequestChecker>>,
    unsent: Option<PartialMessage>,
}

impl MeteredBody {
    /// The body of a call that the given client sent over `conn`.
    pub fn new(
        body: Incoming,
        head: &Parts,
        conn: Arc<ConnectionState>,
        visitor: Option<Arc<ClientInfo>>,
    ) -> Self {
        let sizes = head
            .headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len());
        let head_bytes = sizes.sum::<usize>()
            + head
                .uri
                .path_and_query()
                .map_or(0, |target| target.as_str().len());
        Self {
            body,
            overhead_bytes: CALL_OVERHEAD_BYTES.max(head_bytes),
            conn,
            visitor,
            framing: FrameTracker::default(),
            count: None,
            unsent: None,
        }
    }
}

impl Body for MeteredBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            this.framing.advance(data);
            if let Some(Err(why)) = this.count.as_mut().map(|count| count.feed(data)) {
                return Poll::Ready(Some(Err(why.into())));
            }
        }
        if !this.framing.is_inside_message() {
            this.unsent = None;
        } else if polled.is_pending() {
            let (conn, visitor) = (&this.conn, &this.visitor);
            let unsent = this.unsent.get_or_insert_with(|| {
                // Charge the memory to the caller, wherever it connects from, or to the address until the caller is
                // identified.
                let account = visitor.as_ref().and_then(|visitor| visitor.caller_usage());
                let share = account.map_or_else(|| conn.share.clone(), |known| known.bytes.clone());
                PartialMessage::new(conn.clone(), &share)
            });
            unsent.hold(this.framing.message_bytes + this.overhead_bytes);
            ready!(unsent.holder.poll_evicted(cx));
            // Released clients match "nothing was done".
            let why = "the node's memory for incomplete messages is exhausted, and this message was stalled \
                       or its client holds most of them; nothing was done";
            return Poll::Ready(Some(Err(Status::unavailable(why).into())));
        }
        polled.map_err(StdError::from)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// An incomplete message.
struct PartialMessage {
    conn: Arc<ConnectionState>,
    holder: ReservationGuard,
    /// The bytes that it held when its client last made progress.
    moved_bytes: usize,
}

impl PartialMessage {
    fn new(conn: Arc<ConnectionState>, share: &ClientBytes) -> Self {
        conn.track_partial_message(true);
        Self {
            holder: conn.memory().register(share),
            conn,
            moved_bytes: 0,
        }
    }

    fn hold(&mut self, bytes: usize) {
        self.holder.grow(bytes.saturating_sub(self.holder.bytes()));
        if bytes >= self.moved_bytes + MIN_PROGRESS_BYTES {
            self.moved_bytes = bytes;
            self.holder.progress().record();
        }
    }
}

impl Drop for PartialMessage {
    fn drop(&mut self) {
        self.holder.release(self.holder.bytes());
        self.conn.track_partial_message(false);
    }
}

/// Tracks gRPC's framing: one byte of flags, four bytes of length, and the message.
#[derive(Default)]
struct FrameTracker {
    /// The bytes received of an incomplete message, including its prefix.
    message_bytes: usize,
    prefix_bytes: usize,
    length: u32,
    left: usize,
    had_message: bool,
}

impl FrameTracker {
    fn advance(&mut self, mut data: &[u8]) {
        while let [first, rest @ ..] = data {
            let taken = match self.left {
                0 => {
                    // The flags come first, and are shifted out by the length.
                    self.length = self.length << 8 | u32::from(*first);
                    self.prefix_bytes += 1;
                    data = rest;
                    if self.prefix_bytes == 5 {
                        self.left = self.length as usize;
                        self.prefix_bytes = 0;
                    }
                    1
                }
                left => {
                    let taken = left.min(data.len());
                    self.left -= taken;
                    data = &data[taken..];
                    taken
                }
            };
            self.message_bytes += taken;
            if self.left == 0 && self.prefix_bytes == 0 {
                self.message_bytes = 0;
                self.had_message = true;
            }
        }
    }

    /// Whether more data is expected: the rest of a message, or the call's first message.
    fn is_inside_message(&self) -> bool {
        self.message_bytes > 0 || !self.had_message
    }
}

/// A response's body. Each chunk holds memory until it is written to the connection.
pub struct ResponseBody {
    body: tonic::body::Body,
    call: CallInFlight,
    deliveries: Option<Arc<Deliveries>>,
}

impl ResponseBody {
    /// The response to `call`, which stays in flight until this body is dropped.
    pub fn new(
        body: tonic::body::Body,
        call: CallInFlight,
        deliveries: Option<Arc<Deliveries>>,
    ) -> Self {
        Self {
            body,
            call,
            deliveries,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let mut frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            add_default_reason(trailers);
        }
        let wrap = |data| {
            let deliveries = this.deliveries.as_deref().map(Deliveries::take_for_chunk);
            PendingChunk::wrap(data, this.call.conn(), deliveries.unwrap_or_default())
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(wrap))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A chunk of a response that has not been written to the connection yet. It is dropped once it is written.
struct PendingChunk {
    data: Bytes,
    _deliveries: Vec<Delivery>,
    conn: Arc<ConnectionState>,
}

impl PendingChunk {
    fn wrap(data: Bytes, conn: &Arc<ConnectionState>, deliveries: Vec<Delivery>) -> Bytes {
        let untaken = Self {
            data,
            _deliveries: deliveries,
            conn: conn.clone(),
        };
        conn.answers.grow(untaken.accounted_bytes());
        Bytes::from_owner(untaken)
    }

    fn accounted_bytes(&self) -> usize {
        self.data.len().max(MIN_RESPONSE_BYTES)
    }
}

impl AsRef<[u8]> for PendingChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for PendingChunk {
    fn drop(&mut self) {
        self.conn.answers.release(self.accounted_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_followed_however_they_are_cut() {
        let messages = [
            &[0, 0, 0, 0, 3, 1, 2, 3][..],
            &[0; 5],
            &[0, 0, 0, 1, 0],
            &[7; 256],
        ]
        .concat();
        for cut in 1..messages.len() {
            let mut framing = FrameTracker::default();
            assert!(framing.is_inside_message());
            let (first, second) = messages.split_at(cut);
            framing.advance(first);
            let is_whole = [8, 13].contains(&cut);
            assert_eq!(framing.is_inside_message(), !is_whole, "{cut}");
            framing.advance(second);
            assert!(!framing.is_inside_message(), "{cut}");
        }
    }
}
