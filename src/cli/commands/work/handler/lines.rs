//! Divides a program's output into timestamped lines.

use std::mem::{replace, take};
use std::time::Duration;

use crate::cli::output::time_format::rfc3339;

/// The start of a long line that is kept. It fits on a page of the log with the timestamp and the truncation mark.
const HEAD_BYTES: usize = 4000;
/// The end of a long line that is kept, which often names the final error.
const TAIL_BYTES: usize = 1000;
/// Buffered beyond each of the two, so that no character is cut in either.
const MARGIN_BYTES: usize = 4;
/// How long an unterminated line waits for its end. A progress bar is first sampled at this interval.
const UNTERMINATED_DELAY: Duration = Duration::from_millis(500);
/// After this many samples, each interval is longer by this factor, so that a day needs fewer than a hundred.
const FREQUENT_SAMPLES: i32 = 10;
const SAMPLE_GROWTH: f64 = 1.15;

/// The unterminated line of one stream.
pub struct Lines<L> {
    /// Receives each line, or each of the two parts of a long one.
    log: L,
    stamp: String,
    text: Vec<u8>,
    /// After a carriage return, further text replaces the line, as on a terminal.
    has_returned: bool,
    /// Whether the line has had a carriage return. Words before the first one are kept: they may be a message.
    is_bar: bool,
    /// Whether the line was flushed, so that its newline adds no empty line.
    is_flushed: bool,
    bar_samples: i32,
    pub flush_at: Option<Duration>,
}

pub fn timestamp(at_ns: i64) -> String {
    let seconds = rfc3339(at_ns - at_ns.rem_euclid(1_000_000_000));
    let milliseconds = at_ns.rem_euclid(1_000_000_000) / 1_000_000;
    format!("{}.{milliseconds:03}Z ", seconds.trim_end_matches('Z'))
}

impl<L: FnMut(&str)> Lines<L> {
    pub fn new(log: L) -> Self {
        Self {
            log,
            stamp: String::new(),
            text: Vec::new(),
            has_returned: false,
            is_bar: false,
            is_flushed: false,
            bar_samples: 0,
            flush_at: None,
        }
    }

    pub fn push(&mut self, mut piece: &[u8], (wall_ns, now): (i64, Duration)) {
        self.stamp = timestamp(wall_ns);
        while let Some(at) = memchr::memchr2(b'\n', b'\r', piece) {
            self.extend(&piece[..at]);
            self.has_returned = true;
            if piece[at] == b'\n' {
                if !(self.is_flushed && self.text.is_empty()) {
                    self.emit();
                }
                (self.is_flushed, self.is_bar) = (false, false);
            } else if !replace(&mut self.is_bar, true) && self.has_letters() {
                self.emit();
                self.is_flushed = true;
            }
            piece = &piece[at + 1..];
        }
        self.extend(piece);
        let delay = self.flush_delay();
        if !self.text.is_empty() && *self.flush_at.get_or_insert(now + delay) <= now {
            self.flush();
        }
    }

    fn flush_delay(&self) -> Duration {
        match self.bar_samples - FREQUENT_SAMPLES {
            further @ 1.. if self.is_bar => UNTERMINATED_DELAY.mul_f64(SAMPLE_GROWTH.powi(further)),
            _ => UNTERMINATED_DELAY,
        }
    }

    fn has_letters(&self) -> bool {
        String::from_utf8_lossy(&self.text).contains(char::is_alphabetic)
    }

    fn extend(&mut self, text: &[u8]) {
        if !text.is_empty() && take(&mut self.has_returned) {
            self.text.clear();
        }
        self.text.extend_from_slice(text);
        let tail = self.text.len().saturating_sub(TAIL_BYTES + MARGIN_BYTES);
        if tail > HEAD_BYTES + MARGIN_BYTES {
            self.text.drain(HEAD_BYTES + MARGIN_BYTES..tail);
        }
    }

    /// Logs the unterminated line, except for a character whose remaining bytes may follow.
    pub fn flush(&mut self) {
        self.bar_samples += i32::from(self.is_bar);
        let last = self.text.utf8_chunks().last();
        let incomplete = last.map_or(0, |chunk| chunk.invalid().len());
        let rest = self.text.split_off(self.text.len() - incomplete);
        self.finish();
        (self.text, self.is_flushed, self.flush_at) = (rest, true, None);
    }

    pub fn finish(&mut self) {
        if !self.text.is_empty() {
            self.emit();
        }
    }

    fn emit(&mut self) {
        let text = String::from_utf8_lossy(&self.text);
        let (head, rest) = text.split_at(text.floor_char_boundary(HEAD_BYTES));
        let tail = &rest[rest.ceil_char_boundary(rest.len().saturating_sub(TAIL_BYTES))..];
        let ending = match rest.len() {
            0 => "\n",
            1..=TAIL_BYTES => "",
            _ => " [truncated] ",
        };
        (self.log)(&[self.stamp.as_str(), head, ending].concat());
        if !tail.is_empty() {
            (self.log)(&[tail, "\n"].concat());
        }
        self.text.clear();
        self.flush_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of a stream whose pieces arrive at these seconds.
    fn logged(pieces: &[(u64, &[u8])]) -> Vec<String> {
        let mut whole = String::new();
        let mut lines = Lines::new(|text: &str| {
            assert!(text.len() <= 4096);
            whole.push_str(text);
        });
        for (second, piece) in pieces {
            lines.push(piece, (0, Duration::from_secs(*second)));
        }
        lines.finish();
        let text = |line: &str| line.replace("1970-01-01T00:00:00.000Z ", "");
        whole.lines().map(text).collect()
    }

    #[test]
    fn lines_and_characters_are_joined_across_reads() {
        let lines = logged(&[(0, b"a\r"), (0, b"\n\nb\xe2"), (0, b"\x82\xac\nc\xff")]);
        assert_eq!(lines, ["a", "", "b€", "c\u{fffd}"]);
        let lines = logged(&[(0, b"a"), (1, b"\xe2"), (1, b"\x82\xac\n")]);
        assert_eq!(lines, ["a", "€"]);
    }

    #[test]
    fn progress_bar_is_sampled() {
        let lines = logged(&[(0, b"\r1%\r2%"), (1, b"\r3%\r4%"), (1, b"\ndone\n")]);
        assert_eq!(lines, ["4%", "done"]);
    }

    #[test]
    fn hours_of_progress_displace_no_warning() {
        let bar = format!("\r{:>100}", "1%");
        let mut pieces: Vec<_> = (0..4 * 3600)
            .map(|second| (second, bar.as_bytes()))
            .collect();
        pieces[600].1 = b"\nwarning\n";
        let lines = logged(&pieces);
        assert!(lines.contains(&"warning".to_owned()) && (50..100).contains(&lines.len()));
    }

    #[test]
    fn text_before_the_first_carriage_return_is_kept() {
        let lines = logged(&[(0, b"bad value\rrest\n1%\r2%\r3%\r\nlast\r")]);
        assert_eq!(lines, ["bad value", "rest", "3%", "last"]);
    }

    #[test]
    fn long_line_keeps_its_start_and_its_end() {
        let euros = |count| "€".repeat(count);
        let lines = logged(&[(0, euros(3000).as_bytes()), (0, b"end\n")]);
        assert_eq!(lines, [euros(1333) + " [truncated] " + &euros(332) + "end"]);
        assert_eq!(logged(&[(0, &[b'x'; 5000])]), ["x".repeat(5000)]);
        assert!(logged(&[(0, &[0xff; 3000])])[0].contains(" [truncated] "));
    }
}
