//! The flags that reschedule tasks or move them to another queue, for one task and for many.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::cli::flags::request_fields::parse_future_time;

#[derive(Debug, Args)]
pub struct PlacementFlags {
    /// New due time: a timestamp such as 2026-12-24T18:00:00Z, or a duration from now such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    pub reschedule: Option<i64>,
    /// New queue. Requires the role operate on both queues.
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    pub move_to: Option<String>,
}

impl PlacementFlags {
    /// The past participle for the tasks that were changed.
    pub fn done(&self) -> &'static str {
        match (&self.move_to, self.reschedule) {
            (Some(_), _) => "moved",
            (None, Some(_)) => "rescheduled",
            (None, None) => "changed",
        }
    }
}
