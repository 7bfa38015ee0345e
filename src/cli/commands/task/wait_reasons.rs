//! Displays the server's reasons why a task is waiting.

use corndogs_console::escape::escape_control;
use corndogs_console::timestamp::format_timestamp;

use crate::proto::v1alpha1::{WaitReason, Waiting};

pub fn format_reasons(waiting: &Waiting) -> String {
    let reasons: Vec<String> = waiting.reasons.iter().map(format_reason).collect();
    escape_control(&reasons.join("; "))
}

fn format_reason(reason: &WaitReason) -> String {
    let mut text = reason.text.clone();
    if reason.time != 0 {
        text += &format!(" {} {}", reason.time_label, format_timestamp(reason.time));
    }
    match reason.note.as_str() {
        "" => text,
        note => format!("{text}: {note}"),
    }
}
