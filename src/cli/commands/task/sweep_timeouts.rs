//! `corndogs task sweep-timeouts`: times out due tasks.

use clap::Args;
use corndogs_console::CommandError;

use super::bulk::queue_or_all;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::flags::request_fields::parse_past_time;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_pairs;
use crate::proto::v1alpha1::CleanUpTimedOutRequest;

/// Time out all tasks whose timeout has expired
#[derive(Debug, Args)]
pub struct SweepTimeouts {
    /// Time out tasks whose timeout expires by this timestamp: RFC 3339, or nanoseconds since 1970 [default: now].
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, default_value = "0", hide_default_value = true, allow_negative_numbers = true)]
    at: i64,
    /// Time out only tasks in this queue [default: all].
    #[arg(short, long)]
    queue: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

impl SweepTimeouts {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = CleanUpTimedOutRequest {
            at_time: self.at,
            queue: queue_or_all(self.queue)?,
        };
        if request.at_time != 0 {
            // A second sweep for a future time would also expire the leases that began after the first.
            self.client.forbid_repeats();
        }
        let response = self
            .client
            .mutate(request, TaskService::clean_up_timed_out)
            .await?;
        self.client.render(&response, |r| {
            format_pairs(&[("timed_out", r.timed_out.to_string())])
        })
    }
}
