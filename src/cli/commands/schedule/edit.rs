//! Commands that create and change schedules.
//!
//! The server can only replace a whole schedule. To change a part, a command reads the schedule and writes it back, so
//! the last of two concurrent changes wins.

use clap::{Arg, Args, ValueEnum};
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::lookup::{fail_if_unknown, fetch_schedule, show_schedule};
use crate::cli::connection::client::{MutationFlags, SHARED_OPTIONS_HEADING, ScheduleService};
use crate::cli::flags::given::GivenFlags;
use crate::cli::flags::request_fields::SubmitFlags;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::name_hints;
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{MissedTicks, PutScheduleRequest, SubmitTaskRequest};
use crate::queue::schedule_source::{COMMAND, UNCHANGED};

/// How many upcoming ticks are shown after a change, so that the user can check the cron expression.
const SHOWN_TICKS: i32 = 5;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum MissedTicksArg {
    /// Submit one task, for the latest missed tick.
    Last,
    /// Submit a task for each of the latest 1,000 missed ticks.
    All,
    /// Submit no task for a tick that is more than 10 seconds late.
    None,
}

/// The definition of a schedule.
#[derive(Debug, Args)]
#[command(mut_args(hide_single_task_option))]
pub struct ScheduleFlags {
    /// The schedule's name.
    name: String,
    /// The cron expression: minute, hour, day of month, month and day of week, such as '0 3 * * *' for 3:00 each day.
    ///
    /// An optional sixth field, before the others, is the second. The syntax includes lists (1,15), ranges (MON-FRI), steps (*/10), names of
    /// days and months, L for the last day of the month, FRI#L for the last Friday, 15W for the weekday nearest to the 15th, MON#1 for the
    /// first Monday, and @hourly, @daily, @weekly, @monthly and @yearly.
    #[arg(long, required_unless_present = "every")]
    cron: Option<String>,
    /// Submit a task at this interval, such as 30s, 90m or 7d, instead of --cron. Ticks are aligned to the clock, not to the time of this command.
    #[arg(long, value_name = "DURATION", value_parser = interval_to_cron, conflicts_with = "cron")]
    every: Option<String>,
    /// The IANA name of the time zone, such as Europe/Berlin [default: UTC].
    #[arg(long, value_name = "NAME", default_value_t, hide_default_value = true)]
    time_zone: String,
    /// Pause the schedule, so that it submits no tasks.
    #[arg(long)]
    paused: bool,
    /// How to handle ticks that were missed, for example during an outage.
    #[arg(long, value_enum, default_value_t = MissedTicksArg::Last)]
    missed: MissedTicksArg,
    #[command(flatten, next_help_heading = "Task options")]
    task: SubmitFlags,
}

/// Hides the task options that the server rejects in a schedule.
fn hide_single_task_option(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "uuid" | "not_before" | "delay" | "after" | "before" | "if_part_fails" => arg.hide(true),
        _ => arg,
    }
}

/// Removes an option's default from the help of `schedule update`, where an omitted option keeps its value.
fn hide_default(arg: Arg) -> Arg {
    if !arg.get_action().takes_values() || arg.get_help_heading() == Some(SHARED_OPTIONS_HEADING) {
        return arg;
    }
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    help.truncate(help.find(" [default: ").unwrap_or(help.len()));
    arg.help(help).hide_default_value(true)
}

impl ScheduleFlags {
    pub fn into_request(self) -> Result<PutScheduleRequest, CommandError> {
        let missed = match self.missed {
            MissedTicksArg::Last => MissedTicks::Last,
            MissedTicksArg::All => MissedTicks::All,
            MissedTicksArg::None => MissedTicks::None,
        };
        let task = self.task.into_request()?;
        name_hints::warn_if_invisible([&self.name, &task.queue]);
        Ok(PutScheduleRequest {
            name: self.name,
            cron: self.cron.or(self.every).unwrap_or_default(),
            time_zone: self.time_zone,
            paused: self.paused,
            missed: missed.into(),
            task: Some(task),
            keep_pause: true,
            declared_by: COMMAND.to_owned(),
        })
    }
}

/// Returns the cron expression for an interval. Plain cron is preferred, because it follows the local clock.
fn interval_to_cron(text: &str) -> Result<String, String> {
    let seconds = parse_seconds(text)?;
    if seconds <= 0 {
        return Err("must be greater than 0".to_owned());
    }
    let steps = |unit: i64, whole: i64| {
        (seconds < whole && seconds % unit == 0 && whole % seconds == 0).then_some(seconds / unit)
    };
    let cron = steps(1, 60)
        .map(|step| format!("*/{step} * * * * *"))
        .or_else(|| steps(60, 3600).map(|step| format!("*/{step} * * * *")))
        .or_else(|| steps(3600, 86_400).map(|step| format!("0 */{step} * * *")))
        .or_else(|| (seconds == 86_400).then(|| "@daily".to_owned()));
    Ok(cron.unwrap_or_else(|| format!("@every {}", durations::compact(seconds))))
}

/// Create a schedule
///
/// Fails if a schedule with this name exists.
#[derive(Debug, Args)]
pub struct CreateSchedule {
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl CreateSchedule {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = self.schedule.into_request()?;
        let existing = fetch_schedule(&self.client.client, &request.name, 0).await?;
        if existing.schedule.is_some() {
            return Err(CommandError::Failed(format!(
                "the schedule {} already exists\nhint: change it with `corndogs schedule update`, or replace it with `corndogs schedule set`",
                escape_name(&request.name)
            )));
        }
        save(&self.client, request).await
    }
}

/// Create a schedule, or replace it completely
///
/// Options that are not given return to their defaults, but a paused schedule stays paused, which suits deployment scripts. To change only some options, use `schedule update`.
#[derive(Debug, Args)]
pub struct SetSchedule {
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl SetSchedule {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = self.schedule.into_request()?;
        if self.client.client.format == OutputFormat::Json {
            return save(&self.client, request).await;
        }
        let before = fetch_schedule(&self.client.client, &request.name, 0).await?;
        let output = save(&self.client, request).await?;
        Ok(match before.schedule {
            Some(old) => output.with_note(&super::display::describe_replaced(&old)),
            None => output.with_note("created the schedule"),
        })
    }
}

/// Change some options of a schedule
///
/// Options that are not given keep their values. --metadata and --cost add to the existing entries. A different
/// --state resets the auto target state.
#[derive(Debug, Args)]
#[command(mut_arg("cron", |arg| arg.required_unless_present("name")))]
#[command(mut_args(hide_default))]
pub struct UpdateSchedule {
    #[command(flatten)]
    given: GivenFlags,
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    client: MutationFlags,
}

/// Copies fields from `$new` to `$old` if one of the flags that set them was given.
macro_rules! copy_given {
    ($given:expr, $new:ident => $old:ident, $($($flag:literal)|+ => $($field:ident)+;)*) => {
        $(if $($given.contains($flag))||+ {
            $($old.$field = $new.$field;)+
        })*
    };
}

impl UpdateSchedule {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let backoff = std::mem::take(&mut self.schedule.task.retry_backoff);
        let (new, given) = (self.schedule.into_request()?, self.given);
        modify(&self.client, &new.name.clone(), |old| {
            copy_given! { given, new => old,
                "cron" | "every" => cron;
                "time_zone" => time_zone;
                "paused" => paused;
                "missed" => missed;
            }
            // Another operator may have paused the schedule since it was read.
            old.keep_pause = !given.contains("paused");
            let task = old.task.get_or_insert_default();
            merge_task(task, new.task.unwrap_or_default(), &given);
            backoff.apply_to_task(task)
        })
        .await
    }
}

fn merge_task(old: &mut SubmitTaskRequest, new: SubmitTaskRequest, given: &GivenFlags) {
    if given.contains("current_state") && new.current_state != old.current_state {
        old.auto_target_state.clear();
    }
    copy_given! { given, new => old,
        "queue" => queue;
        "current_state" => current_state;
        "auto_target_state" => auto_target_state;
        "timeout" => timeout;
        "payload" | "payload_file" | "payload_base64" => payload;
        "priority" => priority;
        "uuid" => uuid;
        "not_before" | "delay" => not_before;
        "unique_key" => unique_key;
        "unique_mode" => unique_mode;
        "claim_timeout" => claim_timeout;
        "max_attempts" | "attempts_from_retries" => max_attempts queue_max_attempts;
        "expires_in" => expires_in;
        "after" => after if_part_fails;
        "before" => before;
        "run" => run;
        "keep_result" => keep_result;
    }
    old.metadata.extend(new.metadata);
    old.costs.extend(new.costs);
}

/// Pause a schedule
///
/// A paused schedule submits no tasks, and does not catch up when it is resumed.
#[derive(Debug, Args)]
pub struct PauseSchedule {
    /// The schedule's name.
    name: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl PauseSchedule {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        set_paused(&self.client, &self.name, true).await
    }
}

/// Resume a paused schedule
#[derive(Debug, Args)]
pub struct ResumeSchedule {
    /// The schedule's name.
    name: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl ResumeSchedule {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        set_paused(&self.client, &self.name, false).await
    }
}

async fn set_paused(
    client: &MutationFlags,
    name: &str,
    paused: bool,
) -> Result<CommandOutput, CommandError> {
    modify(client, name, |old| {
        old.paused = paused;
        Ok(())
    })
    .await
}

/// Reads a schedule, applies `change`, and saves the result.
async fn modify(
    client: &MutationFlags,
    name: &str,
    change: impl FnOnce(&mut PutScheduleRequest) -> Result<(), CommandError>,
) -> Result<CommandOutput, CommandError> {
    let response = fetch_schedule(&client.client, name, 0).await?;
    let Some(schedule) = response.schedule else {
        let output = client.render(&response, |_| String::new())?;
        return Ok(fail_if_unknown(&client.client, output, false, name).await);
    };
    let mut request = PutScheduleRequest {
        name: schedule.name,
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        paused: schedule.paused,
        missed: schedule.missed,
        task: schedule.task,
        keep_pause: false,
        declared_by: UNCHANGED.to_owned(),
    };
    change(&mut request)?;
    save(client, request).await
}

async fn save(
    client: &MutationFlags,
    request: PutScheduleRequest,
) -> Result<CommandOutput, CommandError> {
    let name = request.name.clone();
    let response = client
        .mutate(request, ScheduleService::put_schedule)
        .await?;
    match client.client.format {
        OutputFormat::Json => client.render(&response, |_| String::new()),
        OutputFormat::Human => show_schedule(&client.client, &name, SHOWN_TICKS).await,
    }
}

#[cfg(test)]
mod tests {
    use super::interval_to_cron;

    #[test]
    fn intervals_become_plain_cron_only_if_it_keeps_them_exactly() {
        for (interval, cron) in [
            ("30", "*/30 * * * * *"),
            ("1m", "*/1 * * * *"),
            ("1h", "0 */1 * * *"),
            ("6h", "0 */6 * * *"),
            ("1d", "@daily"),
            ("45s", "@every 45s"),
            ("90m", "@every 1h30m"),
            ("7d", "@every 7d"),
        ] {
            assert_eq!(interval_to_cron(interval).as_deref(), Ok(cron));
        }
        for invalid in ["0", "-5", "500ms"] {
            assert!(interval_to_cron(invalid).is_err(), "{invalid}");
        }
    }
}
