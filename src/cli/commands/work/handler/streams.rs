//! Forwards a program's stdout or stderr to the worker's own, and copies it to the attempt's log.

use futures::future::OptionFuture;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::cli::commands::work::logs::{Lines, SharedLog};
use crate::clock;
use crate::output::Output;

/// The usual capacity of a pipe. A read then ends where a write ended, so the lines of concurrent programs stay whole.
const READ_BYTES: usize = 64 << 10;

/// Runs until the last process closes the stream, which may be long after the attempt has ended.
pub async fn forward(
    mut stream: impl AsyncRead + Unpin,
    output: &Output,
    log: Option<SharedLog>,
    mut inspect: impl FnMut(&[u8]),
) {
    let (mut piece, mut lines) = (Vec::with_capacity(READ_BYTES), Lines::default());
    loop {
        let delay = lines
            .flush_at
            .map(|at| at.saturating_sub(clock::monotonic()));
        tokio::select! {
            biased;
            read = stream.read_buf(&mut piece) => if !matches!(read, Ok(1..)) {
                break;
            },
            Some(()) = OptionFuture::from(delay.map(sleep)) => {
                log.iter().for_each(|log| lines.flush(&mut log.lock().pages));
                continue;
            }
        }
        // A write error is harmless: a closed stream has no reader.
        _ = output.write(&piece);
        inspect(&piece);
        if let Some(log) = &log {
            let now = (clock::wall_ns(), clock::monotonic());
            lines.push(&piece, now, &mut log.lock().pages);
        }
        piece.clear();
        // A flood must not delay heartbeats.
        yield_now().await;
    }
    if let Some(log) = log {
        lines.finish(&mut log.lock().pages);
    }
}
