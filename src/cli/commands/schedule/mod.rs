//! `corndogs schedule …`: cron schedules that submit tasks periodically.

mod display;
mod edit;
mod lookup;

use clap::Args;
use corndogs_console::CommandError;

use self::display::{format_schedule, format_schedule_list};
pub use self::edit::ScheduleFlags;
use self::lookup::{fail_if_unknown, show_schedule};
pub use self::lookup::{fetch_all_schedules, fetch_schedule};
use crate::cli::connection::client::{ClientFlags, MutationFlags, ScheduleService};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_task;
use crate::proto::v1alpha1::{DeleteScheduleRequest, RunScheduleRequest};

verbs! {
    /// Manage cron schedules, which submit tasks periodically
    ScheduleCommand {
        Create(Box<edit::CreateSchedule>),
        List(ListSchedules),
        Get(GetSchedule),
        Update(Box<edit::UpdateSchedule>),
        #[command(alias = "put")]
        Set(Box<edit::SetSchedule>),
        Pause(edit::PauseSchedule),
        Resume(edit::ResumeSchedule),
        #[command(alias = "run")]
        Trigger(RunSchedule),
        Delete(DeleteSchedule),
    }
}

/// Show a schedule, its recent outcomes and its next run times
#[derive(Debug, Args)]
pub struct GetSchedule {
    /// The schedule's name.
    name: String,
    /// The number of upcoming ticks (run times) to show, up to 100.
    #[arg(long, value_name = "N", default_value_t = 5)]
    ticks: i32,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetSchedule {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        show_schedule(&self.client, &self.name, self.ticks).await
    }
}

/// List all schedules
#[derive(Debug, Args)]
pub struct ListSchedules {
    #[command(flatten)]
    client: ClientFlags,
}

impl ListSchedules {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let all = fetch_all_schedules(&self.client).await?;
        let answer = self.client.render(&all, format_schedule_list)?;
        Ok(match all.schedules.is_empty() {
            true => answer.with_note("there are no schedules"),
            false => answer,
        })
    }
}

/// Delete a schedule
///
/// Tasks that it has already submitted are not affected.
#[derive(Debug, Args)]
pub struct DeleteSchedule {
    /// The schedule's name.
    name: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl DeleteSchedule {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = DeleteScheduleRequest {
            name: self.name.clone(),
        };
        let response = self
            .client
            .mutate(request, ScheduleService::delete_schedule)
            .await?;
        let answer = self
            .client
            .render(&response, |r| format_schedule(r.schedule.as_ref()))?;
        let is_there = response.schedule.is_some();
        Ok(fail_if_unknown(&self.client.client, answer, is_there, &self.name).await)
    }
}

/// Submit a schedule's task now, even if the schedule is paused
#[derive(Debug, Args)]
pub struct RunSchedule {
    /// The schedule's name.
    name: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl RunSchedule {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = RunScheduleRequest {
            name: self.name.clone(),
        };
        let response = self
            .client
            .mutate(request, ScheduleService::run_schedule)
            .await?;
        let answer = self.client.render(&response, |r| {
            r.task.as_ref().map(format_task).unwrap_or_default()
        })?;
        let is_there = response.task.is_some();
        Ok(fail_if_unknown(&self.client.client, answer, is_there, &self.name).await)
    }
}
