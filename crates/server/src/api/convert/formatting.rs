//! Formatting helpers for the messages that explain incidents and waits.

use crate::store::rows::{DEAD, group_key};

/// The number of names that a message lists before it summarizes the rest.
const MAX_LISTED_NAMES: usize = 3;
/// The maximum length of user-provided text in a message, in characters.
const MAX_QUOTED_CHARS: usize = 80;

/// Formats a number with thousands separators: `60,000`.
pub fn format_number(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun: `1 task` or `60,000 tasks`.
pub fn format_count(count: u64, one: &str) -> String {
    match count {
        1 => format!("1 {one}"),
        count => format!("{} {}", format_number(count), pluralize(one)),
    }
}

fn pluralize(one: &str) -> String {
    match one.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
        _ if one.ends_with('s') => one.to_owned(),
        _ => format!("{one}s"),
    }
}

/// Formats a list, such as `charges, receipts and refunds`. A long list ends with, for example, `and 4 more queues`.
pub fn format_list<'a>(names: impl Iterator<Item = &'a str>, one: &str) -> String {
    let all: Vec<&str> = names.collect();
    let shown = match all.len() {
        // Listing one more name takes no more space than summarizing it.
        len if len <= MAX_LISTED_NAMES + 1 => len,
        _ => MAX_LISTED_NAMES,
    };
    let mut pieces: Vec<String> = all
        .iter()
        .take(shown)
        .map(|name| (*name).to_owned())
        .collect();
    if all.len() > shown {
        let more = all.len() - shown;
        pieces.push(format!("{more} more {}", pluralize(one)));
    }
    match pieces.pop() {
        Some(last) if pieces.is_empty() => last,
        Some(last) => format!("{} and {last}", pieces.join(", ")),
        None => String::new(),
    }
}

/// Quotes user-provided text on a single line.
pub fn quote(text: &str) -> String {
    let line: String = text
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    match line.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("“{}…”", line.get(..end).unwrap_or_default().trim_end()),
        None => format!("“{line}”"),
    }
}

/// Escapes the characters with which users' text could reverse the rest of a message.
pub fn escape_bidi(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\u{61c}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => safe.extend(c.escape_unicode()),
            c => safe.push(c),
        }
    }
    safe
}

/// Formats a limit key for display.
pub fn format_limit_key(key: &str) -> String {
    match key {
        "" => String::new(),
        key => format!(" for {}", group_key::for_display(&group_key::to_text(key))),
    }
}

/// Continues a sentence about a task that blocks its ordering key from `dead`, or from a stage without workers.
pub fn format_key_remedy(queue: &str, state: &str) -> String {
    match state {
        DEAD => "is dead, so requeue or cancel it".to_owned(),
        stage => format!(
            "rests in the stage {stage}, which has had no claim in the last hour; if that stage is final, complete the task, or run `corndogs queue set {queue} --stage {stage} --releases-key`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_name_a_few_and_count_the_others() {
        assert_eq!(format_number(1_234_567), "1,234,567");
        assert_eq!(format_count(1, "task"), "1 task");
        assert_eq!(format_count(60_000, "city"), "60,000 cities");
        let all = ["a", "b", "c", "d", "e"];
        let told = |len| format_list(all.into_iter().take(len), "queue");
        assert_eq!(told(1), "a");
        assert_eq!(told(4), "a, b, c and d");
        assert_eq!(told(5), "a, b, c and 2 more queues");
        assert_eq!(quote("no\nroute"), "“no route”");
        assert!(quote(&"ä".repeat(99)).chars().count() <= MAX_QUOTED_CHARS + 3);
    }
}
