//! Bounds the memory of large responses that wait for the JSON or gzip thread.
//!
//! Reads produce responses faster than those threads encode them, and the budget for unread responses counts only encoded
//! ones. So reads pause while too many bytes are waiting. Writes never pause, so that a heartbeat doesn't wait behind reads.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::Poll;

use tokio::sync::Notify;

/// The backlog of both threads.
pub static ENCODING_BACKLOG: EncodingBacklog = EncodingBacklog::new(16 << 20);

/// Counts the bytes that wait to be encoded.
pub struct EncodingBacklog {
    max_bytes: usize,
    bytes: AtomicUsize,
    has_room: Notify,
}

/// A response that is part of the backlog until this is dropped.
pub struct Queued<'a> {
    backlog: &'a EncodingBacklog,
    bytes: usize,
}

impl EncodingBacklog {
    const fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            bytes: AtomicUsize::new(0),
            has_room: Notify::const_new(),
        }
    }

    /// Adds a response of this size.
    pub fn add(&self, bytes: usize) -> Queued<'_> {
        self.bytes.fetch_add(bytes, SeqCst);
        let backlog = self;
        Queued { backlog, bytes }
    }

    /// Runs a read, which makes progress only while the backlog has room. A check before its start would not suffice, because
    /// many long polls can end together.
    pub async fn pace<F: Future>(&self, mut read: Pin<&mut F>) -> F::Output {
        loop {
            let unless_full = poll_fn(|cx| match self.is_full() {
                true => Poll::Ready(None),
                false => read.as_mut().poll(cx).map(Some),
            });
            if let Some(output) = unless_full.await {
                return output;
            }
            let has_room = self.has_room.notified();
            if self.is_full() {
                has_room.await;
            }
        }
    }

    fn is_full(&self) -> bool {
        self.bytes.load(SeqCst) >= self.max_bytes
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let backlog = self.backlog;
        backlog.bytes.fetch_sub(self.bytes, SeqCst);
        // Waking all reads for each response would take quadratic time.
        if backlog.bytes.load(SeqCst) <= backlog.max_bytes / 2 {
            backlog.has_room.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_waiting_read_pauses_until_the_backlog_has_room() {
        let backlog = EncodingBacklog::new(100);
        let (sender, receiver) = oneshot::channel();
        let receiver = pin!(receiver);
        let mut read = pin!(backlog.pace(receiver));
        assert_eq!(read.as_mut().now_or_never(), None);

        let (small, large) = (backlog.add(10), backlog.add(90));
        sender.send("task").unwrap();
        assert_eq!(read.as_mut().now_or_never(), None);
        drop(large);
        assert_eq!(read.now_or_never(), Some(Ok("task")));
        drop(small);
    }
}
