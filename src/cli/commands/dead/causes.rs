//! `corndogs dead causes`: groups tasks by the common pattern of their errors, across all queues, largest cause first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use serde::Serialize;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::filter::{AgeFlag, ContentFlags, NO_ERROR};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::table::format_paragraph;
use crate::cli::output::text_format::group_digits;
use crate::cli::output::time_format::format_short_time;
use crate::proto::v1alpha1::{
    Cause, CauseInQueue, CauseValues, DeadCause, ListCausesRequest, ListCausesResponse,
    ListDeadCausesRequest, ListDeadCausesResponse, TaskFilter,
};

/// The maximum number of queues, and of values per metadata key, that are listed.
const MAX_LISTED: usize = 3;
/// The maximum page size that servers return.
const MAX_PAGE_SIZE: usize = 1000;

/// Group the tasks in the dead-letter queue by error
///
/// A cause is the exception's type and location, if the worker reports them. Otherwise it is
/// the text that similar errors have in common, with * in place of names, numbers, addresses and IDs. Causes
/// are listed across all queues, most frequent first, with their task counts and the affected queues, stages and
/// metadata values. `corndogs dead requeue --cause TEXT` requeues the tasks of one cause.
#[derive(Debug, Args)]
pub struct ListCauses {
    /// Show only tasks in this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Include failed tasks that are still being retried.
    #[arg(long)]
    retried: bool,
    /// Maximum number of causes to show; 0 shows all. JSON output always includes all causes.
    #[arg(long = "max", value_name = "N", default_value_t = 20)]
    most: usize,
    #[command(flatten)]
    age: AgeFlag,
    #[command(flatten)]
    content: ContentFlags,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// The causes per queue, in the format that existing programs parse, and the causes across all queues.
#[derive(Serialize)]
struct CausesOutput {
    #[serde(flatten)]
    by_queue: ListDeadCausesResponse,
    over_all_queues: Vec<Cause>,
    counted_percent: i32,
}

impl ListCauses {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    fn to_request(&self) -> Result<ListCausesRequest, CommandError> {
        let (mut filter, extra) = (self.content.to_filter()?, self.content.to_extra_filter());
        filter.updated_before = self.age.updated_before();
        Ok(ListCausesRequest {
            queue: self.queue.clone(),
            only_dead: !self.retried,
            filter: (filter != TaskFilter::default() || !extra.is_empty()).then_some(filter),
            error_part: extra.error_part,
            payload_part: extra.payload_part,
            arguments: extra.arguments,
            ..ListCausesRequest::default()
        })
    }

    /// Points to failures that are not dead yet, which may be the larger problem.
    async fn retrying_note(&self, mut request: ListCausesRequest) -> Option<String> {
        if self.retried || self.client.format == OutputFormat::Json || request.filter.is_some() {
            return None;
        }
        request.only_dead = false;
        let all = fetch_causes(&self.client, &request, MAX_PAGE_SIZE)
            .await
            .ok()?;
        let tasks: i64 = all.causes.iter().map(|cause| cause.retried).sum();
        (tasks > 0).then(|| {
            format!(
                "not shown: {} retrying; add --retried to include them",
                format_task_count(tasks)
            )
        })
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = self.to_request()?;
        let is_filtered = request.filter.is_some();
        let is_json = self.client.format == OutputFormat::Json;
        let most = if is_json { 0 } else { self.most };
        let found = fetch_causes(&self.client, &request, most).await?;
        let by_queue = match is_json {
            true if is_filtered => split_by_queue(&found),
            true => fetch_causes_by_queue(&self.client, &self.queue).await?,
            false => ListDeadCausesResponse::default(),
        };
        let counted = found.counted_percent;
        let (is_empty, hidden) = (
            found.causes.is_empty(),
            found.cause_count - found.causes.len() as i64,
        );
        let printed = CausesOutput {
            by_queue,
            over_all_queues: found.causes,
            counted_percent: counted,
        };
        let answer = self.client.render(&printed, |printed| {
            printed.over_all_queues.iter().map(format_cause).collect()
        })?;
        let mut answer = if counted < 100 && is_filtered {
            answer.with_note(&format!(
                "the search covered only {counted} % of the tasks; select a queue to narrow it"
            ))
        } else if counted < 100 {
            answer.with_note(&format!(
                "the node started recently and has counted only {counted} % of the tasks; try again shortly"
            ))
        } else if is_empty {
            let none = answer.with_note(match self.retried {
                false if is_filtered => "no dead task matches; --retried includes retrying tasks",
                true if is_filtered => "no failed task matches",
                true => "no live task has failed",
                false => "no dead tasks",
            });
            unknown_queue::fail_if_unknown(&self.client, &self.queue, none).await
        } else if hidden > 0 {
            let hidden = group_digits(hidden.unsigned_abs());
            answer.with_note(&format!(
                "{hidden} less frequent causes are not shown; use --max 0 to show all"
            ))
        } else {
            answer
        };
        let notes = answer
            .note
            .take()
            .into_iter()
            .chain(self.retrying_note(request).await);
        answer.note = notes.reduce(|first, second| format!("{first}; {second}"));
        Ok(answer)
    }
}

/// Fetches the `most` largest causes across all queues, or all of them if `most` is 0.
async fn fetch_causes(
    client: &ClientFlags,
    request: &ListCausesRequest,
    most: usize,
) -> Result<ListCausesResponse, CommandError> {
    let most = if most == 0 { usize::MAX } else { most };
    let mut sum = ListCausesResponse::default();
    loop {
        let left = most.saturating_sub(sum.causes.len());
        let next = ListCausesRequest {
            page_size: i32::try_from(left.min(MAX_PAGE_SIZE)).unwrap_or_default(),
            page_token: sum.next_page_token,
            ..request.clone()
        };
        let mut page = client.read(next, TaskService::list_causes).await?;
        sum.causes.append(&mut page.causes);
        let causes = sum.causes;
        sum = ListCausesResponse { causes, ..page };
        if sum.next_page_token.is_empty() || sum.causes.len() >= most {
            return Ok(sum);
        }
    }
}

/// Fetches the causes of dead tasks per queue, largest first.
async fn fetch_causes_by_queue(
    client: &ClientFlags,
    queue: &str,
) -> Result<ListDeadCausesResponse, CommandError> {
    let mut request = ListDeadCausesRequest {
        queue: queue.to_owned(),
        ..ListDeadCausesRequest::default()
    };
    let (mut all, mut read_at) = (BTreeMap::new(), None);
    loop {
        let page = client
            .read(request.clone(), TaskService::list_dead_causes)
            .await?;
        merge_page(&mut all, page.causes);
        read_at.get_or_insert(page.read_at);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    let mut causes: Vec<_> = all.into_values().collect();
    causes.sort_by_key(|cause| Reverse((cause.tasks, cause.last_time)));
    Ok(ListDeadCausesResponse {
        causes,
        read_at: read_at.unwrap_or_default(),
        ..ListDeadCausesResponse::default()
    })
}

/// The counts per queue, without the last errors, which are known only across queues.
fn split_by_queue(found: &ListCausesResponse) -> ListDeadCausesResponse {
    let causes = found.causes.iter().flat_map(|cause| {
        cause
            .queues
            .iter()
            .filter(|one| one.dead > 0)
            .map(|one| DeadCause {
                queue: one.queue.clone(),
                cause: cause.cause.clone(),
                tasks: one.dead,
                ..DeadCause::default()
            })
    });
    ListDeadCausesResponse {
        causes: causes.collect(),
        read_at: found.read_at,
        ..ListDeadCausesResponse::default()
    }
}

/// Merges a page's causes into those of the previous pages.
fn merge_page(all: &mut BTreeMap<(String, String), DeadCause>, causes: Vec<DeadCause>) {
    for cause in causes {
        let key = (cause.queue.clone(), cause.cause.clone());
        let known = all.entry(key).or_default();
        let tasks = known.tasks + cause.tasks;
        if cause.last_time >= known.last_time {
            *known = cause;
        }
        known.tasks = tasks;
    }
}

/// Parses a cause in the form in which it is displayed.
pub fn parse_cause(cause: &str) -> Result<String, Infallible> {
    Ok(match cause {
        NO_ERROR => String::new(),
        cause => cause.to_owned(),
    })
}

/// Formats a cause in full, as `--cause` accepts it. Its queues, time range and affected metadata values follow below.
fn format_cause(cause: &Cause) -> String {
    let numbers = [(cause.dead, "dead"), (cause.retried, "retrying")];
    let numbers = numbers.iter().filter(|(tasks, _)| *tasks > 0);
    let numbers: Vec<String> = numbers
        .map(|(tasks, what)| format!("{} {what}", format_task_count(*tasks)))
        .collect();
    let text = match cause.cause.as_str() {
        "" => NO_ERROR.to_owned(),
        text => escape_control(text),
    };
    let queues = cause.queues.iter();
    let queues = queues.map(|one| (escape_name(&one.queue), one.dead + one.retried));
    let (first, last) = (
        format_short_time(cause.first_time),
        format_short_time(cause.last_time),
    );
    let time = match cause.first_time == 0 || first == last {
        true => format!("last at {last}"),
        false => format!("from {first} to {last}"),
    };
    let whom = cause.values.iter().map(format_affected);
    let details: Vec<String> = [format_top_counts(queues, cause.queues.len() as i64), time]
        .into_iter()
        .chain(format_stages(&cause.queues))
        .chain(whom)
        .chain(
            (cause.last_error != cause.cause && !cause.last_error.is_empty())
                .then(|| format!("last error: {:.200}", escape_control(&cause.last_error))),
        )
        .collect();
    format!("{}: {text}\n", numbers.join(", ")) + &format_paragraph("  ", &details.join("; "))
}

/// As in `stage paid 12, packed 3`. Names the queue too, if there are several.
fn format_stages(queues: &[CauseInQueue]) -> Option<String> {
    let mut stages = Vec::new();
    for queue in queues {
        for one in &queue.stages {
            let name = match queues.len() {
                1 => escape_name(&one.stage),
                _ => format!("{}/{}", escape_name(&queue.queue), escape_name(&one.stage)),
            };
            stages.push((name, one.dead + one.retried));
        }
    }
    stages.sort_by_key(|(_, tasks)| Reverse(*tasks));
    let count = i64::try_from(stages.len()).ok().filter(|it| *it > 0)?;
    Some(format!(
        "stage {}",
        format_top_counts(stages.into_iter(), count)
    ))
}

fn format_task_count(tasks: i64) -> String {
    group_digits(tasks.unsigned_abs())
}

/// As in `tenant acme 900, beta 70 and 6 others`.
fn format_affected(values: &CauseValues) -> String {
    let most = values.most.iter();
    let most = most.map(|one| (escape_control(&one.value), one.tasks));
    match values.count {
        0 => format!("{} (many values)", escape_control(&values.key)),
        count => format!(
            "{} {}",
            escape_control(&values.key),
            format_top_counts(most, count)
        ),
    }
}

/// Formats the first few names with their counts, followed by the number of remaining names.
fn format_top_counts(named: impl Iterator<Item = (String, i64)>, count: i64) -> String {
    let named = named.take(MAX_LISTED);
    let named: Vec<String> = named
        .map(|(name, tasks)| format!("{name} {}", format_task_count(tasks)))
        .collect();
    match count - named.len() as i64 {
        ..=0 => named.join(", "),
        1 => format!("{} and 1 other", named.join(", ")),
        others => format!(
            "{} and {} others",
            named.join(", "),
            format_task_count(others)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_first_few_are_counted() {
        let format = |count| format_top_counts([("acme".to_owned(), 3793)].into_iter(), count);
        assert_eq!(format(1), "acme 3,793");
        assert_eq!(format(2), "acme 3,793 and 1 other");
        assert_eq!(format(8), "acme 3,793 and 7 others");
    }
}
