//! The time window of statistics: its options, its heading, and notes about missing data.

use clap::Args;

use crate::cli::flags::request_fields::parse_past_time;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::time_format::rfc3339;

const MORE_ROWS_NOTE: &str =
    "more rows are available; increase --max, or continue with the --after-* options";
const INCOMPLETE_STATS_NOTE: &str =
    "statistics for this period are incomplete, because the capacity for storing them was exceeded";

/// The start and end of a time window.
#[derive(Debug, Args)]
pub struct TimeWindowFlags {
    /// Start of the time window: a timestamp, or a duration before now, such as 10m [default: one hour before the end].
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, default_value = "0", hide_default_value = true)]
    pub since: i64,
    /// End of the time window: a timestamp, or a duration before now [default: now].
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, default_value = "0", hide_default_value = true)]
    pub until: i64,
}

pub fn with_completeness_note(
    answer: CommandOutput,
    has_more: bool,
    is_complete: bool,
) -> CommandOutput {
    match (has_more, is_complete) {
        (true, _) => answer.with_note(MORE_ROWS_NOTE),
        (false, false) => answer.with_note(INCOMPLETE_STATS_NOTE),
        _ => answer,
    }
}

pub fn format_window(start: i64, end: i64) -> String {
    format!("from {} to {}\n", rfc3339(start), rfc3339(end))
}
