//! Displays the server's reasons why a task is waiting.

use corndogs_console::escape::escape_control;
use corndogs_console::timestamp::format_timestamp;

use crate::cli::output::terminal::is_terminal;
use crate::proto::v1alpha1::{WaitReason, Waiting};

pub fn format_reasons(waiting: &Waiting) -> String {
    let reasons: Vec<String> = match is_terminal() {
        true => waiting.reasons.iter().map(format_reason).collect(),
        false => piped_reasons(waiting),
    };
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

/// Scripts match the beginnings that these reasons had in released versions.
fn piped_reasons(waiting: &Waiting) -> Vec<String> {
    let mut settings = waiting.limits.iter().filter(|it| it.starts_with("max_"));
    let reasons = waiting.reasons.iter().map(|reason| {
        let text = format_reason(reason);
        let released = match &*reason.kind {
            "delayed" | "dependencies" | "suspended" => {
                text.split_once(" is ").map(|(_, rest)| rest.to_owned())
            }
            "queue_limit" => settings
                .next()
                .map(|it| format!("its queue has reached {it}")),
            "limit" => text
                .strip_prefix("it waits ")
                .or(text.strip_prefix("the limit "))
                .map(str::to_owned),
            _ => None,
        };
        released.unwrap_or(text)
    });
    reasons.collect()
}
