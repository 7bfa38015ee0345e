//! Reads schedules from the server, and reports unknown names.

use corndogs_console::CommandError;

use super::display::{format_monitored_schedule, format_schedule};
use crate::cli::connection::client::{ClientFlags, ScheduleService};
use crate::cli::connection::permissions::Permissions;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::proto::v1alpha1::{
    GetScheduleRequest, GetScheduleResponse, ListSchedulesRequest, ListSchedulesResponse, Schedule,
};

const UNKNOWN_SCHEDULE_MESSAGE: &str = "there is no schedule of that name";

pub async fn fetch_schedule(
    client: &ClientFlags,
    name: &str,
    ticks: i32,
) -> Result<GetScheduleResponse, CommandError> {
    let name = name.to_owned();
    client
        .read(
            GetScheduleRequest { name, ticks },
            ScheduleService::get_schedule,
        )
        .await
}

/// Formats a schedule with this number of upcoming ticks.
pub async fn show_schedule(
    client: &ClientFlags,
    name: &str,
    ticks: i32,
) -> Result<CommandOutput, CommandError> {
    let response = fetch_schedule(client, name, ticks).await?;
    let output = match &response.schedule {
        Some(schedule) if is_content_omitted(client, schedule).await => client
            .render(&response, |_| format_monitored_schedule(schedule))?
            .with_note(
                "the task's payload and options are omitted, because they require the role read",
            ),
        schedule => client.render(&response, |_| format_schedule(schedule.as_ref()))?,
    };
    Ok(fail_if_unknown(client, output, response.schedule.is_some(), name).await)
}

/// Whether the caller has only the role `monitor`. The schedule would otherwise appear to have the default options.
async fn is_content_omitted(client: &ClientFlags, schedule: &Schedule) -> bool {
    let Some(task) = schedule.task.as_ref().filter(|it| it.payload.is_empty()) else {
        return false;
    };
    let caller = Permissions::fetch(client).await;
    caller.is_ok_and(|caller| !caller.reads(&task.queue))
}

/// Returns `answer` if the schedule exists. Otherwise marks it as failed, with a suggestion of a similar name.
pub async fn fail_if_unknown(
    client: &ClientFlags,
    answer: CommandOutput,
    is_there: bool,
    name: &str,
) -> CommandOutput {
    if is_there {
        return answer;
    }
    // A caller that may not read other schedules gets no suggestions.
    let known = fetch_all_schedules(client).await.unwrap_or_default();
    let known = known.schedules.into_iter().map(|schedule| schedule.name);
    answer.with_failure(&format!(
        "{UNKNOWN_SCHEDULE_MESSAGE}{}",
        name_hints::did_you_mean(name, known)
    ))
}

pub async fn fetch_all_schedules(
    client: &ClientFlags,
) -> Result<ListSchedulesResponse, CommandError> {
    let mut all = ListSchedulesResponse::default();
    loop {
        let after = all.schedules.last().map(|schedule| schedule.name.clone());
        let request = ListSchedulesRequest {
            after: after.unwrap_or_default(),
            limit: 1000,
        };
        let page = client
            .read(request, ScheduleService::list_schedules)
            .await?;
        let more = page.more && !page.schedules.is_empty();
        all.schedules.extend(page.schedules);
        if !more {
            return Ok(all);
        }
    }
}
