//! The bodies of requests and answers, which count the memory that they hold ([`super::memory`]).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tonic::Status;
use tonic::codegen::StdError;

use super::connections::{CallInFlight, Conn};
use super::memory::{ClientShare, Registered};
use crate::access::Visitor;
use crate::api::entries::wire::Count;

/// What a call takes beside its message: its headers, its place in HTTP/2's tables, buffers.
const CALL_BYTES: usize = 16 << 10;
/// The least that an answer takes: the buffer that it was encoded into.
const ANSWER_BYTES: usize = 8 << 10;
/// A client that sends less than this makes no progress.
const STEP_BYTES: usize = 16 << 10;

/// A request's body. There is one type for all, so that the services are compiled once.
pub enum Received {
    /// As it comes over its connection.
    Coming(Coming),
    /// What has come by HTTP or compressed, as plain gRPC.
    Translated(tonic::body::Body),
}

impl Received {
    /// From now on, messages with too many entries are refused before all of them has come.
    pub fn count(&mut self, count: Box<Count>) {
        // What was translated has been counted.
        if let Self::Coming(body) = self {
            body.count = Some(count);
        }
    }
}

impl Body for Received {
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

/// A body on its way. It holds memory while it waits for the rest of a message.
pub struct Coming {
    body: Incoming,
    conn: Arc<Conn>,
    visitor: Option<Arc<Visitor>>,
    framing: Framing,
    count: Option<Box<Count>>,
    unsent: Option<Unsent>,
}

impl Coming {
    /// The body of a call that came over `conn` from that client.
    pub fn new(body: Incoming, conn: Arc<Conn>, visitor: Option<Arc<Visitor>>) -> Self {
        Self {
            body,
            conn,
            visitor,
            framing: Framing::default(),
            count: None,
            unsent: None,
        }
    }
}

impl Body for Coming {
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
            this.framing.take(data);
            if let Some(Err(why)) = this.count.as_mut().map(|count| count.take(data)) {
                return Poll::Ready(Some(Err(why.into())));
            }
        }
        if !this.framing.is_inside_message() {
            this.unsent = None;
        } else if polled.is_pending() {
            let (conn, visitor) = (&this.conn, &this.visitor);
            let unsent = this.unsent.get_or_insert_with(|| {
                // It counts for the caller, wherever it connects from, or for the address as long as nobody knows who it is.
                let account = visitor.as_ref().and_then(|visitor| visitor.account());
                let share = account.map_or_else(|| conn.share.clone(), |known| known.bytes.clone());
                Unsent::new(conn.clone(), &share)
            });
            unsent.hold(this.framing.message_bytes + CALL_BYTES);
            ready!(unsent.holder.poll_has_to_go(cx));
            let why = "the node has no memory left for incomplete messages: this one made no \
                       progress, or its client has most of them; nothing was done";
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
struct Unsent {
    conn: Arc<Conn>,
    holder: Registered,
    /// What it held when its client last made progress.
    moved_bytes: usize,
}

impl Unsent {
    fn new(conn: Arc<Conn>, share: &ClientShare) -> Self {
        conn.waits_for_message(true);
        Self {
            holder: conn.memory().holder(share),
            conn,
            moved_bytes: 0,
        }
    }

    fn hold(&mut self, bytes: usize) {
        self.holder.hold(bytes.saturating_sub(self.holder.bytes()));
        if bytes >= self.moved_bytes + STEP_BYTES {
            self.moved_bytes = bytes;
            self.holder.progress().moved();
        }
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.holder.release(self.holder.bytes());
        self.conn.waits_for_message(false);
    }
}

/// Follows gRPC's framing: a byte of flags, four of the length, and the message.
#[derive(Default)]
struct Framing {
    /// Bytes that have come of an incomplete message, its prefix included.
    message_bytes: usize,
    prefix_bytes: usize,
    length: u32,
    left: usize,
    had_message: bool,
}

impl Framing {
    fn take(&mut self, mut data: &[u8]) {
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

    /// Whether more must come: the rest of a message, or the call's first one.
    fn is_inside_message(&self) -> bool {
        self.message_bytes > 0 || !self.had_message
    }
}

/// An answer's body. Each piece of it holds memory until it is written to the connection.
pub struct AnswerBody {
    body: tonic::body::Body,
    call: CallInFlight,
}

impl AnswerBody {
    /// The answer to `call`, which stays in flight until this body is dropped.
    pub fn new(body: tonic::body::Body, call: CallInFlight) -> Self {
        Self { body, call }
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        let conn = this.call.conn();
        Poll::Ready(
            frame.map(|frame| frame.map(|frame| frame.map_data(|data| Untaken::of(data, conn)))),
        )
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A piece of an answer that is not written to the connection yet. It is dropped once it is written.
struct Untaken {
    data: Bytes,
    conn: Arc<Conn>,
}

impl Untaken {
    fn of(data: Bytes, conn: &Arc<Conn>) -> Bytes {
        let untaken = Self {
            data,
            conn: conn.clone(),
        };
        conn.answers.hold(untaken.bytes());
        Bytes::from_owner(untaken)
    }

    fn bytes(&self) -> usize {
        self.data.len().max(ANSWER_BYTES)
    }
}

impl AsRef<[u8]> for Untaken {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Untaken {
    fn drop(&mut self) {
        self.conn.answers.release(self.bytes());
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
            let mut framing = Framing::default();
            assert!(framing.is_inside_message());
            let (first, second) = messages.split_at(cut);
            framing.take(first);
            let is_whole = [8, 13].contains(&cut);
            assert_eq!(framing.is_inside_message(), !is_whole, "{cut}");
            framing.take(second);
            assert!(!framing.is_inside_message(), "{cut}");
        }
    }
}
