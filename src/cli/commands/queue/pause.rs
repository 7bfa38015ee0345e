//! `corndogs queue pause` and `corndogs queue resume`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use super::pause_target::PauseTarget;
use super::settings::{get_queue, update_settings};
use crate::cli::connection::client::MutationFlags;
use crate::cli::connection::{unknown_function, unknown_queue};
use crate::cli::flags::amounts::parse_pause_duration;
use crate::cli::output::command_result::CommandOutput;

/// Pause a queue, or one of its functions or stages
///
/// Workers receive no tasks from the queue until it is resumed. Submits are still accepted, and tasks in flight continue.
#[derive(Debug, Args)]
pub struct PauseQueue {
    /// The queue's name.
    queue: String,
    /// Pause only the tasks of this function.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    function: Option<String>,
    /// Pause only the stage whose tasks wait in this state.
    #[arg(long, visible_alias = "stage", conflicts_with = "function", value_parser = NonEmptyStringValueParser::new())]
    state: Option<String>,
    /// Resume automatically after this time: seconds, or a duration such as 10m [default: never].
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_pause_duration)]
    length: Option<i64>,
    /// The reason for the pause, which `task get` and the dashboard show.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

/// Resume a paused queue, function or stage
#[derive(Debug, Args)]
pub struct ResumeQueue {
    /// The queue's name.
    queue: String,
    /// Resume this function instead of the queue. The two pauses are independent.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    function: Option<String>,
    /// Resume this state instead of the queue. The two pauses are independent.
    #[arg(long, visible_alias = "stage", conflicts_with = "function", value_parser = NonEmptyStringValueParser::new())]
    state: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

fn target(function: Option<String>, state: Option<String>) -> PauseTarget {
    let function = function.map(PauseTarget::Function);
    let part = function.or(state.map(PauseTarget::State));
    part.unwrap_or(PauseTarget::Queue)
}

impl PauseQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let (client, queue) = (&self.client.client, self.queue);
        let target = target(self.function, self.state);
        match &target {
            PauseTarget::Queue => {}
            PauseTarget::Function(name) => {
                unknown_function::warn_if_unknown(client, &queue, name).await;
            }
            PauseTarget::State(name) => unknown_queue::warn_if_no_stage(client, &queue, name).await,
        }
        let request = target.request(queue, true, self.length.unwrap_or_default(), self.reason);
        update_settings(request, &self.client).await
    }
}

impl ResumeQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let target = target(self.function, self.state);
        if let PauseTarget::Function(name) | PauseTarget::State(name) = &target {
            let settings = get_queue(&self.client, &self.queue).await?.settings;
            if !target.is_paused(settings.as_ref()) {
                let (noun, name) = (target.noun(), escape_name(name));
                print_note(&format!("the {noun} {name} is not paused"));
            }
        }
        update_settings(target.resume_request(self.queue), &self.client).await
    }
}
