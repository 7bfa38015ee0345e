//! Forwards a handler's stderr, and uses its tail as the error message of a failed task.

use std::sync::Arc;

use corndogs_client::TaskLogWriter;
use parking_lot::Mutex;
use tokio::process::ChildStderr;

use super::streams::{Order, forward};
use crate::output::STDERR;

/// The longest failure message that the server accepts.
const MAX_MESSAGE_BYTES: usize = 1024;
/// The start of a failure message that a task's history keeps.
const HISTORY_BYTES: usize = 200;
/// The size of the tail that is kept: enough for a deep stack trace with the message above it.
const TAIL_BYTES: usize = 128 << 10;
/// The number of lines kept at each end of a stack trace that is too long.
const KEPT_FRAMES: usize = 3;

/// Forwards stderr, and captures its tail.
pub async fn forward_and_capture(
    stderr: Option<ChildStderr>,
    said: Arc<Mutex<Vec<u8>>>,
    log: Option<TaskLogWriter>,
    order: Order,
) {
    let keep_tail = |piece: &[u8]| {
        let mut said = said.lock();
        said.extend_from_slice(piece);
        if said.len() > 2 * TAIL_BYTES {
            let kept = last_redraws(&said);
            *said = kept[kept.len().saturating_sub(TAIL_BYTES)..].to_vec();
        }
    };
    if let Some(stderr) = stderr {
        forward(stderr, &STDERR, log, order, keep_tail).await;
    }
}

/// Returns `cause`, followed by as much of the tail of stderr as a task can store.
pub fn cause_with_tail(cause: &str, said: &[u8]) -> String {
    let prefix = format!("{cause}; end of stderr:\n");
    match summary(said, prefix.len()).as_str() {
        "" => cause.to_owned(),
        tail => prefix + tail,
    }
}

/// Returns the tail of stderr, truncated to the length that a task can store. The middle of a stack trace is removed
/// first, because some languages print the message above the frames, and others below.
pub fn failure_message(said: &[u8]) -> String {
    summary(said, 0)
}

/// Reduces each line that carriage returns redraw to its last version, which keeps its leading carriage return.
fn last_redraws(said: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    for line in said.split_inclusive(|byte| *byte == b'\n') {
        let start = memchr::memrchr(b'\r', line.trim_ascii_end());
        kept.extend_from_slice(&line[start.unwrap_or(0)..]);
    }
    kept
}

/// A program that shows progress reports its error last, so that line also leads a message that the history would cut.
fn summary(said: &[u8], prefix_bytes: usize) -> String {
    let said = last_redraws(said);
    let said = String::from_utf8_lossy(&said);
    let is_redrawn = |line: &str| line.starts_with('\r') && !line.trim().is_empty();
    let shows_progress = said.lines().any(is_redrawn);
    let said = said.trim().replace("\n\r", "\n");
    let is_cut = prefix_bytes + said.len() > HISTORY_BYTES;
    let is_unindented = |line: &&str| line.starts_with(|c: char| !c.is_whitespace());
    let headline = said.lines().skip(1).filter(is_unindented).last();
    let headline = headline.filter(|_| shows_progress && is_cut);
    let headline = headline.map_or_else(String::new, |line| {
        format!(
            "{}\n...\n",
            &line[..line.floor_char_boundary(HISTORY_BYTES)]
        )
    });
    let max_bytes = MAX_MESSAGE_BYTES - prefix_bytes - headline.len();
    headline + &tail(&said, max_bytes)
}

fn tail(said: &str, max_bytes: usize) -> String {
    if said.len() <= max_bytes {
        return said.to_owned();
    }
    let said = shorten_stack_traces(said);
    let begin = said.len().saturating_sub(max_bytes);
    said[said.ceil_char_boundary(begin)..].to_owned()
}

fn shorten_stack_traces(said: &str) -> String {
    let is_frame = |line: &&str| line.starts_with([' ', '\t']);
    let lines: Vec<&str> = said.lines().collect();
    let mut kept = Vec::new();
    for run in lines.chunk_by(|one, next| is_frame(one) && is_frame(next)) {
        if run.len() > 2 * KEPT_FRAMES + 1 {
            kept.extend(&run[..KEPT_FRAMES]);
            kept.push("  ...");
            kept.extend(&run[run.len() - KEPT_FRAMES..]);
        } else {
            kept.extend(run);
        }
    }
    kept.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_trace_keeps_its_message_and_its_ends() {
        let frames: String = (0..500)
            .map(|at| format!("\tat shop.Job.step{at}(Job.java:1)\n"))
            .collect();
        let log = "reading an order\n".repeat(100);
        let told = failure_message(format!("{log}card declined\n{frames}at the end\n").as_bytes());
        assert_eq!(told.len(), MAX_MESSAGE_BYTES);
        assert!(
            told.contains("order\ncard declined\n\tat shop.Job.step0("),
            "{told}"
        );
        assert!(told.ends_with("step499(Job.java:1)\nat the end"), "{told}");
    }

    #[test]
    fn progress_bar_is_reduced_to_its_last_update() {
        let said = b"start\r\n\r1%\r2%\r\nframe=1\rframe=2\rno space\n";
        assert_eq!(failure_message(said), "start\r\n2%\r\nno space");
    }

    #[test]
    fn what_fits_stays_whole_and_the_rest_is_cut_between_characters() {
        let short = format!("failed{}", "\n  here".repeat(20));
        assert_eq!(failure_message(format!("\n{short}\n").as_bytes()), short);
        assert_eq!(
            failure_message("€".repeat(1000).as_bytes()),
            "€".repeat(341)
        );
    }
}
