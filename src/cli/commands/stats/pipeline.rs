//! `corndogs stats pipeline`: the stages of a queue, in the order in which tasks pass through them.

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::window::{TimeWindowFlags, format_window, with_completeness_note};
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::table::{format_paragraph, format_table, header_row};
use crate::proto::v1alpha1::*;

/// The remarks below a stage are wrapped at this width, because a table would truncate them.
const REMARK_WIDTH: usize = 80;
/// A longer name gets a line of its own, so that the other columns still fit.
const MAX_NAME_WIDTH: usize = 24;

/// Show a queue's stages in pipeline order, and its bottleneck
///
/// Each row combines a state in which tasks wait with its working state. Tasks and workers are current; median times,
/// failures and routes are those of the time window. Next tasks are followed into other queues.
#[derive(Debug, Args)]
pub struct ShowPipeline {
    /// The queue in which the pipeline starts.
    #[arg(short, long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    window: TimeWindowFlags,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ShowPipeline {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetPipelineRequest {
            queue: self.queue.clone(),
            since: self.window.since,
            until: self.window.until,
        };
        let response = self.client.read(request, TaskService::get_pipeline).await?;
        let output = self.client.render(&response, format_pipeline)?;
        Ok(if response.stages.is_empty() {
            unknown_queue::fail_if_unknown(&self.client, &self.queue, output).await
        } else if response.has_more {
            output.with_note(
                "only the busiest stages are shown; `corndogs stats queues` lists all states",
            )
        } else {
            with_completeness_note(output, false, response.is_complete)
        })
    }
}

fn format_pipeline(response: &GetPipelineResponse) -> String {
    let stages = &response.stages;
    let titles = [
        "stage", "waiting", "running", "workers", "wait_p50", "run_p50", "failures",
    ];
    let mut rows = vec![header_row(&titles)];
    for (at, stage) in stages.iter().enumerate() {
        if at > 0 && stage.queue != stages[at - 1].queue {
            rows.push(vec![format!("queue {}:", escape_name(&stage.queue))]);
        }
        let mut row = stage_row(stage);
        if row[0].chars().count() > MAX_NAME_WIDTH {
            rows.push(vec![std::mem::take(&mut row[0])]);
        }
        rows.push(row);
        rows.extend(remark_rows(remarks(stage)));
        rows.extend(remark_rows(departures(stages, at)));
    }
    format_window(response.window_start, response.window_end)
        + &format_table(&rows)
        + &format_completion_time(response.completion_time.unwrap_or_default())
}

fn stage_row(stage: &PipelineStage) -> Vec<String> {
    let median = |lengths: Option<Lengths>| match lengths.filter(|one| one.count > 0) {
        Some(one) => durations::latency(one.p50_us),
        None => "-".to_owned(),
    };
    let attempts = stage.succeeded + stage.failed;
    let failures = match (100 * stage.failed + attempts / 2).checked_div(attempts) {
        Some(percent) => format!("{percent}%"),
        None => "-".to_owned(),
    };
    vec![
        escape_name(&stage.state),
        stage.waiting.to_string(),
        stage.running.to_string(),
        stage.workers.map_or("-".into(), |count| count.to_string()),
        median(stage.waited),
        median(stage.worked),
        failures,
    ]
}

fn remarks(stage: &PipelineStage) -> Vec<String> {
    let longest_wait = durations::latency(stage.longest_wait_ms.saturating_mul(1000));
    let remarks = [
        (stage.is_bottleneck, "BOTTLENECK".to_owned()),
        (stage.is_paused, "paused".to_owned()),
        (stage.is_resting, "tasks rest here".to_owned()),
        (
            stage.longest_wait_ms >= 1000,
            format!("longest wait {longest_wait}"),
        ),
        (stage.delayed > 0, format!("{} not yet due", stage.delayed)),
        (
            stage.shares_working_state,
            "shares run time and failures with other stages".to_owned(),
        ),
    ];
    let remarks = remarks.into_iter();
    remarks
        .filter_map(|(applies, text)| applies.then_some(text))
        .collect()
}

fn departures(stages: &[PipelineStage], at: usize) -> Vec<String> {
    let stage = &stages[at];
    let routes = stage.routes.iter().filter_map(|route| {
        let to = usize::try_from(route.stage).ok()?;
        let (queue, state) = stages
            .get(to)
            .map(|to| (&to.queue, escape_name(&to.state)))?;
        let direction = if to < at { "back to" } else { "to" };
        Some(match *queue == stage.queue {
            true => format!("{} {direction} {state}", route.count),
            false => {
                let tasks = if route.count == 1 { "task" } else { "tasks" };
                format!(
                    "{} next {tasks} in {} ({state})",
                    route.count,
                    escape_name(queue)
                )
            }
        })
    });
    let ends = [
        (stage.routed_elsewhere, "to other stages"),
        (stage.completed, "completed"),
        (stage.dead, "became dead"),
    ];
    let ends = ends.into_iter().filter(|(count, _)| *count > 0);
    routes
        .chain(ends.map(|(count, text)| format!("{count} {text}")))
        .collect()
}

fn remark_rows(remarks: Vec<String>) -> impl Iterator<Item = Vec<String>> {
    let mut lines: Vec<String> = Vec::new();
    for remark in remarks {
        match lines.last_mut() {
            Some(line) if line.len() + remark.len() + 2 <= REMARK_WIDTH => {
                line.extend([", ", &remark])
            }
            _ => lines.push(format!("  {remark}")),
        }
    }
    lines.into_iter().map(|line| vec![line])
}

fn format_completion_time(times: Lengths) -> String {
    if times.count == 0 {
        return String::new();
    }
    let [p50, p99] = [times.p50_us, times.p99_us].map(durations::latency);
    let tasks = match times.count {
        1 => "task".to_owned(),
        count => format!("{count} tasks"),
    };
    let text = format!(
        "submit to completion: p50 {p50}, p99 {p99} (the newest {tasks} completed in this queue)"
    );
    format!("\n{}", format_paragraph("", &text))
}
