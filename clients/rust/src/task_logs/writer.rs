//! Copies formatted records to the log of the running handler.

use std::fmt;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use super::attempts::SharedLog;
use super::pages::PAGE_BYTES;

/// The start of a long line that is kept. It leaves space on the page for the timestamp and the truncation mark.
const HEAD_BYTES: usize = PAGE_BYTES - 40;
/// The end of a long line that is kept, which often names the final error.
const TAIL_BYTES: usize = 900;
/// The shape of the default timestamp of `tracing_subscriber`, with 0 for any digit.
const DEFAULT_TIMESTAMP: &str = "0000-00-00T00:00:00.000000Z";

tokio::task_local! {
    static CURRENT: Option<SharedLog>;
}

/// Runs `work` with `log` as the destination of [`task_log_writer`].
pub fn capture<F: Future>(log: Option<SharedLog>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(log, work)
}

/// Returns a writer for the log of the calling handler's attempt. Outside a handler, or without
/// [`crate::Worker::task_logs`], the writer discards its input.
///
/// Pass this function to the `fmt` subscriber or layer of `tracing_subscriber`:
///
/// ```no_run
/// use tracing_subscriber::fmt::writer::MakeWriterExt;
///
/// let writer = std::io::stdout.and(corndogs_client::task_log_writer);
/// tracing_subscriber::fmt().with_writer(writer).init();
/// ```
///
/// Add it to the layer that already prints your events: a separate layer lacks that one's filter and redaction.
///
/// A spawned task or thread is outside the handler, but it can use a writer that the handler passes to it.
#[must_use]
pub fn task_log_writer() -> TaskLogWriter {
    TaskLogWriter(CURRENT.try_with(Clone::clone).ok().flatten())
}

/// The writer that [`task_log_writer`] returns. It never fails, and never waits for the server.
///
/// Each write is one record, which is stored with a timestamp. Colors and the default timestamp of `tracing_subscriber`
/// are removed.
#[derive(Debug, Clone)]
pub struct TaskLogWriter(Option<SharedLog>);

impl TaskLogWriter {
    /// Appends text unchanged, for callers that add their own timestamps and line ends.
    pub fn append(&self, mut text: &str) {
        while let Some(log) = self.0.as_ref().filter(|_| !text.is_empty()) {
            let page;
            (page, text) = text.split_at(text.floor_char_boundary(PAGE_BYTES));
            log.lock().pages.push(page);
        }
    }
}

impl io::Write for TaskLogWriter {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        if let Some(log) = &self.0 {
            // The worker's thread takes this lock too, so it is held for only one line.
            for (head, tail) in lines(&String::from_utf8_lossy(record), SystemTime::now()) {
                let pages = &mut log.lock().pages;
                pages.push(&head);
                tail.iter().for_each(|tail| pages.push(tail));
            }
        }
        Ok(record.len())
    }

    // The default implementation writes each argument separately.
    fn write_fmt(&mut self, record: fmt::Arguments<'_>) -> io::Result<()> {
        let mut text = String::new();
        // `to_string` would panic if a value fails to format itself.
        _ = fmt::write(&mut text, record);
        self.write_all(text.as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Divides a record into lines. One that doesn't fit on a page has a second part.
fn lines(record: &str, now: SystemTime) -> impl Iterator<Item = (String, Option<String>)> {
    record.lines().enumerate().map(move |(number, line)| {
        let (mut text, mut stamp) = (without_colors(line), String::new());
        if number == 0 {
            (text, stamp) = (without_timestamp(&text).to_owned(), timestamp(now));
        }
        if text.len() <= HEAD_BYTES {
            return (stamp + &text + "\n", None);
        }
        let head = (0..=HEAD_BYTES).rev().find_map(|end| text.get(..end));
        let head = head.unwrap_or_default();
        let start = head.len().max(text.len() - TAIL_BYTES);
        let tail = (start..=text.len()).find_map(|start| text.get(start..));
        let mark = if start > head.len() {
            " [truncated] "
        } else {
            ""
        };
        (stamp + head + mark, tail.map(|tail| format!("{tail}\n")))
    })
}

fn without_colors(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
        let code = part.strip_prefix('[');
        match code.and_then(|code| code.trim_start_matches(is_parameter).strip_prefix('m')) {
            Some(rest) => text.push_str(rest),
            None => text.extend(["\x1b", part]),
        }
    }
    text
}

/// Also removes the padding of the level.
fn without_timestamp(line: &str) -> &str {
    let shape = |byte: u8| if byte.is_ascii_digit() { b'0' } else { byte };
    match line.split_at_checked(DEFAULT_TIMESTAMP.len()) {
        Some((start, rest)) if start.bytes().map(shape).eq(DEFAULT_TIMESTAMP.bytes()) => {
            rest.trim_start()
        }
        _ => line,
    }
}

/// Rearranges an HTTP date, such as `Sun, 06 Nov 1994 08:49:37 GMT`, which saves a dependency on a calendar.
fn timestamp(at: SystemTime) -> String {
    let since_epoch = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let date = httpdate::fmt_http_date(UNIX_EPOCH + since_epoch);
    let (day, month, year, time) = (&date[5..7], &date[8..11], &date[12..16], &date[17..25]);
    let months = "JanFebMarAprMayJunJulAugSepOctNovDec";
    let month = months.find(month).unwrap_or_default() / 3 + 1;
    let milliseconds = since_epoch.subsec_millis();
    format!("{year}-{month:02}-{day}T{time}.{milliseconds:03}Z ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn record_has_one_timestamp_and_no_colors() {
        let now = UNIX_EPOCH + Duration::from_millis(784_111_777_045);
        let record =
            "\x1b[2m2027-01-04T01:02:03.456789Z\x1b[0m \x1b[32m INFO\x1b[0m a\n  b\x1b[2J\n";
        let expected = ["1994-11-06T08:49:37.045Z INFO a\n", "  b\x1b[2J\n"];
        let expected = expected.map(|line| (line.to_owned(), None));
        assert_eq!(Vec::from_iter(lines(record, now)), expected);
    }

    #[test]
    fn long_line_keeps_its_end_and_the_next_is_kept() {
        let lines = Vec::from_iter(lines(&("€".repeat(2000) + "!\nnext"), UNIX_EPOCH));
        let (head, tail) = &lines[0];
        assert!(head.len() <= PAGE_BYTES && head.ends_with("€ [truncated] "));
        assert_eq!(*tail, Some("€".repeat(299) + "!\n"));
        assert_eq!(lines[1..], [("next\n".to_owned(), None)]);
    }
}
