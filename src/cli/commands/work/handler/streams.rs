//! Forwards a program's stdout or stderr to the worker's own, and copies it to the attempt's log.

use std::os::fd::AsFd;
use std::time::Duration;

use corndogs_client::TaskLogWriter;
use futures::future::OptionFuture;
use rustix::io::ioctl_fionread;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::lines::Lines;
use crate::clock;
use crate::output::Output;

/// The usual capacity of a pipe. A read then ends where a write ended, so the lines of concurrent programs stay whole.
const READ_BYTES: usize = 64 << 10;
/// How long a program waits for the reader of the worker's stdout. After that, its lines are dropped and counted.
const READER_PATIENCE: Duration = Duration::from_secs(5);
const READER_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A request to log the bytes that are in stdout's pipe. It is dropped once they are logged.
pub struct DrainRequest {
    _done: oneshot::Sender<()>,
    /// Whether stderr has ended, so that an incomplete line is logged too.
    is_last: bool,
}

/// Two pipes have no common order, and a busy stdout is read late. So that an error follows the output that preceded it,
/// stderr is logged only after the bytes that are already in stdout's pipe.
pub enum Order {
    Stdout(mpsc::UnboundedReceiver<DrainRequest>),
    Stderr(mpsc::UnboundedSender<DrainRequest>),
}

impl Order {
    /// Returns the ends for stdout and for stderr.
    pub fn pair() -> (Self, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self::Stdout(receiver), Self::Stderr(sender))
    }

    async fn next_request(&mut self) -> Option<DrainRequest> {
        match self {
            Self::Stdout(requests) => requests.recv().await,
            Self::Stderr(_) => None,
        }
    }

    /// Returns immediately if stdout is closed or isn't logged.
    async fn wait_for_stdout(&self, is_last: bool) {
        if let Self::Stderr(requests) = self {
            let (_done, drained) = oneshot::channel();
            _ = requests.send(DrainRequest { _done, is_last });
            _ = drained.await;
        }
    }
}

/// A slow reader slows the program down, as it does if the program inherits stdout.
async fn wait_for_reader(output: &Output, piece: &[u8]) {
    let deadline = clock::monotonic() + READER_PATIENCE;
    while output.would_begin_dropping(piece) && clock::monotonic() < deadline {
        sleep(READER_POLL_INTERVAL).await;
    }
}

/// Runs until the last process closes the stream, which may be long after the attempt has ended.
pub async fn forward(
    mut stream: impl AsyncRead + AsFd + Unpin,
    output: &Output,
    log: Option<TaskLogWriter>,
    mut order: Order,
    mut inspect: impl FnMut(&[u8]),
) {
    let mut piece = Vec::with_capacity(READ_BYTES);
    let mut lines = log.map(|log| Lines::new(move |text: &str| log.append(text)));
    let (mut request, mut unread) = (None::<DrainRequest>, 0);
    loop {
        if let Some(request) = request.take_if(|_| unread == 0)
            && request.is_last
        {
            lines.iter_mut().for_each(Lines::flush);
        }
        let flush_at = lines.as_ref().and_then(|lines| lines.flush_at);
        let delay = flush_at.map(|at| at.saturating_sub(clock::monotonic()));
        tokio::select! {
            biased;
            Some(next) = order.next_request(), if request.is_none() => {
                (request, unread) = (Some(next), ioctl_fionread(&stream).unwrap_or(0));
                continue;
            }
            read = stream.read_buf(&mut piece) => if !matches!(read, Ok(1..)) {
                break;
            },
            Some(()) = OptionFuture::from(delay.map(sleep)) => {
                lines.iter_mut().for_each(Lines::flush);
                continue;
            }
        }
        if matches!(order, Order::Stdout(_)) {
            wait_for_reader(output, &piece).await;
        }
        // A write error is harmless: a closed stream has no reader.
        _ = output.write(&piece);
        inspect(&piece);
        if let Some(lines) = &mut lines {
            order.wait_for_stdout(false).await;
            let now = (clock::wall_ns(), clock::monotonic());
            lines.push(&piece, now);
        }
        unread = unread.saturating_sub(piece.len() as u64);
        piece.clear();
        // A flood must not delay heartbeats.
        yield_now().await;
    }
    if let Some(mut lines) = lines {
        // The worker's note about a failure follows the end of stderr.
        order.wait_for_stdout(true).await;
        lines.finish();
    }
}
