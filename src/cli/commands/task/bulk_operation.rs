//! Runs a bulk operation in steps, which the audit trail records as a single operation.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::stop_signal::StopListener;
use corndogs_server::api::wire::bulk_requests::has_condition;
use serde::Serialize;

use super::bulk_failover;
use super::list_and_history::fetch_matching;
use super::no_op_reasons::explain_bulk_no_op;
use super::state_names::{self, has_due_time, is_finished};
use crate::cli::commands::audit::{self, OperationKind};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::connection::unknown_queue::has_had_state;
use crate::cli::flags::filter::{DEAD, ExtraFilter, describe_filter};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::text_format::{format_pairs, format_section, group_digits};
use crate::clock;
use crate::proto::v1alpha1::{
    Act, BulkTarget, CancelTasksResponse, ListCausesRequest, ListTasksRequest, ListedTask,
    RequeueTasksResponse, TaskFilter, UpdateTasksResponse,
};

/// The maximum number of tasks that one call changes. The user can interrupt the command between calls.
const MAX_TASKS_PER_STEP: i64 = 1000;
/// The maximum number of queues listed in a description.
const MAX_LISTED_QUEUES: usize = 3;

/// The tasks that a bulk command applies to.
#[derive(Debug)]
pub struct BulkSelection {
    pub filter: TaskFilter,
    pub extra: ExtraFilter,
    pub reach: BulkOptions,
    /// The common pattern of the tasks' last errors. Empty matches all tasks.
    pub cause: String,
}

/// The result of a bulk command.
#[derive(Debug, Default, Serialize)]
pub struct BulkReport {
    matched: i64,
    changed: i64,
    next_page_token: String,
    /// The operation's id in the audit trail. Empty if nothing was attempted.
    act: String,
    /// The number of tasks that could not be moved or rescheduled, by reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    skipped: BTreeMap<String, i64>,
}

macro_rules! answers {
    ($($answer:ident $(with $field:ident)?),*) => {
        $(impl From<$answer> for BulkReport {
            fn from(answer: $answer) -> Self {
                Self {
                    matched: answer.matched,
                    changed: answer.changed,
                    next_page_token: answer.next_page_token,
                    $($field: answer.$field,)?
                    ..Self::default()
                }
            }
        })*
    };
}

answers!(
    CancelTasksResponse,
    RequeueTasksResponse with skipped,
    UpdateTasksResponse with skipped
);

/// A bulk operation in progress.
struct OperationProgress {
    act: Act,
    stop: StopListener,
    sum: BulkReport,
}

impl OperationProgress {
    /// The operation as it is sent with one call. `continues` specifies whether another call follows if tasks remain.
    fn to_operation(&self, continues: bool) -> Act {
        Act {
            continues,
            ..self.act.clone()
        }
    }

    /// Runs one step, and adds its counts to the totals.
    async fn run_step(
        &mut self,
        step: impl Future<Output = Result<BulkReport, CommandError>>,
    ) -> Result<(), CommandError> {
        let changed = self.sum.changed;
        let so_far = |why: String| match changed {
            0 => CommandError::Failed(why),
            _ => CommandError::Failed(format!(
                "{why}; {changed} tasks were changed before this error"
            )),
        };
        let done = match self.stop.finish_step(step).await {
            Some(Ok(done)) => done,
            Some(Err(CommandError::Failed(why))) => return Err(so_far(why)),
            Some(Err(usage)) => return Err(usage),
            None => {
                return Err(so_far(
                    "interrupted without waiting for the last batch".to_owned(),
                ));
            }
        };
        self.sum.matched += done.matched;
        self.sum.changed += done.changed;
        for (reason, count) in done.skipped {
            *self.sum.skipped.entry(reason).or_default() += count;
        }
        self.sum.next_page_token = done.next_page_token;
        Ok(())
    }
}

impl BulkSelection {
    /// Selects all live tasks of a run.
    pub fn all_of_run(run: &str) -> Self {
        Self {
            filter: TaskFilter {
                run: run.to_owned(),
                ..TaskFilter::default()
            },
            reach: BulkOptions {
                include_in_flight: true,
                ..BulkOptions::default()
            },
            extra: ExtraFilter::default(),
            cause: String::new(),
        }
    }

    /// Distinguishes statuses from states. A custom state takes precedence even while no task has it, because otherwise
    /// repeating a command would change unrelated tasks.
    pub async fn resolve_names(
        &mut self,
        client: &ClientFlags,
        may_be_status: bool,
    ) -> Result<(), CommandError> {
        let (queue, state) = (&self.filter.queue, &self.filter.current_state);
        if let [name] = self.filter.statuses.as_slice()
            && state.is_empty()
            && name != DEAD
            && state_names::parse_status(name).is_some()
            && !is_finished(name)
            && has_had_state(client, queue, name).await?
        {
            return Err(CommandError::Usage(format!(
                "{name} is both a status and a custom state; nothing was done\nhint: select the state with --state {name}, or the status with --status {name} and its tasks' --state"
            )));
        }
        // Scripts may use these names for custom states, so --state never takes them as a status.
        let is_literal = ["", "live", "ready", "retryable"].contains(&&*state.to_lowercase());
        let is_unused =
            may_be_status && !is_literal && !has_had_state(client, queue, state).await?;
        let is_from_state = self.filter.statuses.is_empty();
        if is_unused || !self.filter.statuses.is_empty() {
            state_names::resolve_names(client, &mut self.filter, is_unused).await;
        }
        let filter = &mut self.filter;
        if is_from_state && filter.statuses == ["waiting"] {
            // Unlike the status, this spares the tasks that wait in custom states.
            "submitted".clone_into(&mut filter.current_state);
            filter.is_delayed.get_or_insert(false);
            filter.statuses.clear();
        } else if filter.statuses == ["running"] && filter.is_in_flight != Some(false) {
            filter.is_in_flight = Some(true);
            filter.statuses.clear();
        }
        match self.filter.statuses.iter().any(|status| is_finished(status)) {
            true => Err(CommandError::Usage(
                "finished tasks are in the archive, which cannot be changed\nhint: shorten their retention with `corndogs queue set QUEUE --retention 1h`".to_owned(),
            )),
            false => Ok(()),
        }
    }

    /// Changes the tasks or, in a dry run, only counts them.
    pub async fn execute(
        self,
        client: &MutationFlags,
        deed: OperationKind,
        call: impl AsyncFn(Option<BulkTarget>) -> Result<BulkReport, CommandError>,
    ) -> Result<CommandOutput, CommandError> {
        let is_paged = self.reach.max_tasks.is_some() || !self.reach.page_token.is_empty();
        let may_list = !is_paged && client.idempotency_key().is_none();
        if !self.extra.is_empty() && !may_list {
            return Err(CommandError::Usage(
                "--max-tasks, --page-token and --idempotency-key cannot be combined with --arg, --error, --cause or --payload-contains".to_owned(),
            ));
        }
        self.check_server(&client.client).await?;
        if self.reach.dry_run {
            let counts = self.count(&client.client, deed.spares_waiting).await?;
            return Ok(render_report(client, &counts, "would change")?
                .with_note("dry run: nothing was changed"));
        }
        let id = client.idempotency_key().map(str::to_owned);
        let act = Act {
            // A command that is repeated with the same idempotency key must send an identical request.
            id: id.unwrap_or_else(|| clock::random_uuid().to_string()),
            about: self.describe(&client.client).await + &self.extra.describe(),
            continues: false,
        };
        let mut progress = OperationProgress {
            sum: BulkReport {
                act: act.id.clone(),
                ..BulkReport::default()
            },
            act,
            stop: StopListener::listen()?,
        };
        let cutoff = match deed.call {
            // A cutoff would spare the tasks that have merely been retried meanwhile.
            "CancelTasks" if self.reach.max_tasks.is_none() => None,
            _ => {
                let may_narrow = may_list && !self.reach.include_in_flight;
                bulk_failover::prepare(client, &self.filter.queue, may_narrow).await
            }
        };
        let call = async |target| call(bulk_failover::narrow(target, cutoff)).await;
        let is_exact = self.cause.is_empty() && self.extra.is_empty();
        let is_over = match is_exact {
            true => self.apply_by_filter(client, &mut progress, call).await?,
            false => self.apply_by_listing(client, &mut progress, call).await?,
        };
        self.summarize(client, &progress.sum, deed, is_over).await
    }

    /// Fails if the server would ignore a condition that it doesn't know, and so change too many tasks.
    async fn check_server(&self, client: &ClientFlags) -> Result<(), CommandError> {
        let filter = &self.filter;
        let names = [&filter.stage, &filter.unique_key, &self.cause];
        if filter.statuses.is_empty()
            && self.extra.is_empty()
            && names.iter().all(|name| name.is_empty())
        {
            // Every server knows the other conditions, and the caller may lack the role to list tasks.
            return Ok(());
        }
        let request = ListTasksRequest {
            filter: Some(TaskFilter {
                queue: filter.queue.clone(),
                uuids: vec![uuid::Uuid::nil().to_string()],
                ..TaskFilter::default()
            }),
            ..ListTasksRequest::default()
        };
        let page = client.read(request, TaskService::list_tasks).await?;
        // The stage is the newest condition. `strict_bulk` would also reject a cluster that is held at version 10.
        match page.capabilities.iter().any(|name| name == "stages") {
            true => Ok(()),
            false => Err(CommandError::Failed(
                "the server is too old for this filter; nothing was done\nhint: upgrade all nodes"
                    .to_owned(),
            )),
        }
    }

    /// Describes the operation for the audit trail. A cause is described with its queues, as in the dashboard, so that
    /// the CLI and the dashboard each recognize the other's operations.
    async fn describe(&self, client: &ClientFlags) -> String {
        let words = describe_filter(&self.filter, &self.cause);
        if self.cause.is_empty() {
            return words;
        }
        let request = ListCausesRequest {
            queue: self.filter.queue.clone(),
            only_dead: true,
            cause: Some(self.cause.clone()),
            ..ListCausesRequest::default()
        };
        let found = client.read(request, TaskService::list_causes).await;
        let found = found.unwrap_or_default().causes.into_iter();
        let found = found.filter(|one| one.cause == self.cause);
        let queues = found.flat_map(|one| one.queues);
        let queues: Vec<String> = queues.map(|one| one.queue).collect();
        let named = queues.iter().take(MAX_LISTED_QUEUES).cloned();
        let named = named.collect::<Vec<_>>().join(", ");
        let more = match queues.len().saturating_sub(MAX_LISTED_QUEUES) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        match queues.is_empty() {
            true => words,
            false => {
                let error = describe_filter(
                    &TaskFilter {
                        queue: String::new(),
                        current_state: String::new(),
                        ..self.filter.clone()
                    },
                    &self.cause,
                );
                format!("dead in {named}{more}, {error}")
            }
        }
    }

    fn to_target(&self, progress: &OperationProgress) -> BulkTarget {
        BulkTarget {
            filter: Some(self.filter.clone()),
            include_in_flight: self.reach.include_in_flight,
            max_tasks: self.reach.max_tasks,
            page_token: self.reach.page_token.clone(),
            act: Some(progress.act.clone()),
            everything: !has_condition(&self.filter),
        }
    }

    /// Changes all matching tasks. Returns false if a signal interrupted it. With an idempotency key, it makes only one
    /// call, because a key identifies one call.
    async fn apply_by_filter(
        &self,
        client: &MutationFlags,
        progress: &mut OperationProgress,
        call: impl AsyncFn(Option<BulkTarget>) -> Result<BulkReport, CommandError>,
    ) -> Result<bool, CommandError> {
        let mut target = self.to_target(progress);
        let most = self.reach.max_tasks.unwrap_or(i64::MAX);
        loop {
            if client.idempotency_key().is_none() {
                let left = most - progress.sum.changed;
                target.max_tasks = Some(left.min(MAX_TASKS_PER_STEP));
                target.act = Some(progress.to_operation(left > MAX_TASKS_PER_STEP));
            }
            progress.run_step(call(Some(target.clone()))).await?;
            let is_over =
                client.idempotency_key().is_some() || progress.sum.next_page_token.is_empty();
            if is_over || progress.sum.changed >= most {
                return Ok(true);
            }
            if progress.stop.is_told {
                return Ok(false);
            }
            target.page_token.clone_from(&progress.sum.next_page_token);
        }
    }

    /// Like `apply_by_filter`, with a cause or an extra filter. It lists the tasks, and changes each page in one step.
    /// The step skips the tasks that no longer match the filter.
    async fn apply_by_listing(
        &self,
        client: &MutationFlags,
        progress: &mut OperationProgress,
        call: impl AsyncFn(Option<BulkTarget>) -> Result<BulkReport, CommandError>,
    ) -> Result<bool, CommandError> {
        let mut request = self.list_request();
        let (mut is_announced, mut printed) = (false, BTreeSet::new());
        while !progress.stop.is_told {
            let look = fetch_matching(&client.client, request.clone(), &self.extra);
            let found = progress.stop.finish_step(look).await;
            let Some(found) = found.filter(|_| !progress.stop.is_told) else {
                break;
            };
            let found = found?;
            self.print_search_notes(&found.notes, &mut printed);
            let tasks = found.tasks.into_iter().filter_map(|listed| listed.task);
            let mut uuids: Vec<_> = tasks.map(|task| task.uuid).collect();
            let continues = !found.next_page_token.is_empty();
            if uuids.is_empty() && !continues && is_announced {
                // This call changes nothing, but marks the operation as finished in the audit trail.
                uuids.push(uuid::Uuid::nil().to_string());
            }
            if !uuids.is_empty() {
                is_announced = continues;
                let mut target = self.to_target(progress);
                target.act = Some(progress.to_operation(continues));
                target.filter = Some(TaskFilter {
                    uuids,
                    ..self.filter.clone()
                });
                progress.run_step(call(Some(target))).await?;
            }
            request.page_token = found.next_page_token;
            if request.page_token.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reports which payloads the server could not search, because their tasks stay unchanged.
    fn print_search_notes(&self, notes: &[String], printed: &mut BTreeSet<String>) {
        for note in notes {
            if !self.extra.is_empty() && printed.insert(note.clone()) {
                print_note(&escape_control(note));
            }
        }
    }

    fn list_request(&self) -> ListTasksRequest {
        ListTasksRequest {
            filter: Some(TaskFilter {
                is_archived: Some(false),
                ..self.filter.clone()
            }),
            page_size: 1000,
            cause: Some(self.cause.clone()).filter(|cause| !cause.is_empty()),
            ..ListTasksRequest::default()
        }
    }

    /// Counts the tasks that canceling would affect, and returns a text such as `1,200 tasks`.
    pub async fn describe_count(&self, client: &ClientFlags) -> Result<String, CommandError> {
        Ok(match self.count(client, false).await?.changed {
            1 => "1 task".to_owned(),
            count => format!("{} tasks", group_digits(count.unsigned_abs())),
        })
    }

    /// Counts what a command would change, and changes nothing.
    async fn count(
        &self,
        client: &ClientFlags,
        spares_waiting: bool,
    ) -> Result<BulkReport, CommandError> {
        let spares = |listed: &ListedTask| match listed.is_in_flight {
            true => !self.reach.include_in_flight,
            false
                if has_due_time(&listed.status)
                    && self.filter.statuses.contains(&listed.status) =>
            {
                false
            }
            false => {
                spares_waiting
                    && listed
                        .task
                        .as_ref()
                        .is_none_or(|task| task.current_state != DEAD)
            }
        };
        let most = self.reach.max_tasks.unwrap_or(i64::MAX);
        let (mut done, mut printed) = (BulkReport::default(), BTreeSet::new());
        let mut request = self.list_request();
        loop {
            let found = fetch_matching(client, request.clone(), &self.extra).await?;
            self.print_search_notes(&found.notes, &mut printed);
            for listed in &found.tasks {
                if done.changed >= most {
                    break;
                }
                done.matched += 1;
                done.changed += i64::from(!spares(listed));
            }
            request.page_token = found.next_page_token;
            if request.page_token.is_empty() || done.changed >= most {
                break;
            }
        }
        Ok(done)
    }

    /// Returns the counts, with a note on what was done and what may remain.
    async fn summarize(
        self,
        client: &MutationFlags,
        sum: &BulkReport,
        deed: OperationKind,
        is_over: bool,
    ) -> Result<CommandOutput, CommandError> {
        let answer = render_report(client, sum, "changed")?;
        let tasks = group_digits(sum.changed.unsigned_abs());
        Ok(if !is_over {
            answer.with_failure(&format!(
                "interrupted: {tasks} tasks were {}, and the rest are unchanged",
                deed.done
            ))
        } else if !sum.next_page_token.is_empty() {
            let token = &sum.next_page_token;
            answer.with_note(&format!(
                "more tasks may match; continue with --page-token {token}"
            ))
        } else if client.client.has_repeated_change() {
            answer.with_note(
                "the operation continued on another node, so these counts may be too low; see `corndogs audit`",
            )
        } else if sum.changed == 0 && !sum.skipped.is_empty() {
            answer.with_note("nothing was changed")
        } else if sum.matched == 0 && !self.extra.is_empty() {
            answer.with_note("no task matches")
        } else if sum.changed == 0 {
            let before =
                audit::describe_recent_duplicate(&client.client, deed, &self.filter, &self.cause)
                    .await;
            let why = match sum.matched == 0 && !self.cause.is_empty() {
                true => "no dead task has this cause; list the causes with `corndogs dead causes`"
                    .to_owned(),
                false => {
                    explain_bulk_no_op(
                        &client.client,
                        self.list_request(),
                        &self.extra,
                        deed.spares_waiting,
                    )
                    .await
                }
            };
            answer.with_note(&match before {
                Some(before) => format!("{why}; {before}"),
                None => why,
            })
        } else if client.client.format == OutputFormat::Human {
            answer.with_note(&format!(
                "{tasks} {}; follow the outcome with `corndogs audit`{}",
                deed.done,
                self.in_flight_hint(sum, deed)
            ))
        } else {
            answer
        })
    }

    fn in_flight_hint(&self, sum: &BulkReport, deed: OperationKind) -> &'static str {
        let has_spared = sum.matched > sum.changed && !self.reach.include_in_flight;
        match has_spared && deed.call == "CancelTasks" {
            true => {
                "\nhint: running and prefetched tasks are canceled only with --include-in-flight"
            }
            false => "",
        }
    }
}

fn render_report(
    client: &MutationFlags,
    done: &BulkReport,
    verb: &str,
) -> Result<CommandOutput, CommandError> {
    client.render(done, |done| {
        let counts = format_pairs(&[
            ("matched", done.matched.to_string()),
            (verb, done.changed.to_string()),
        ]);
        let skipped = done.skipped.iter();
        let skipped = skipped.map(|(reason, count)| (escape_control(reason), count.to_string()));
        match format_pairs(&skipped.collect::<Vec<_>>()).as_str() {
            "" => counts,
            skipped => counts + &format_section("skipped", skipped),
        }
    })
}

fn parse_max_tasks(text: &str) -> Result<i64, &'static str> {
    let most = text.parse().ok().filter(|most| *most > 0);
    most.ok_or("must be at least 1; omit the option to change all matching tasks")
}

/// The options of a bulk operation.
#[derive(Debug, Default, Args)]
pub struct BulkOptions {
    /// Also change in-flight tasks, which workers have claimed.
    #[arg(long)]
    pub include_in_flight: bool,
    /// Maximum number of tasks to change [default: no limit].
    #[arg(long, value_name = "N", value_parser = parse_max_tasks, allow_negative_numbers = true)]
    pub max_tasks: Option<i64>,
    /// Continue from the next_page_token of a call that reached --max-tasks.
    #[arg(long, value_name = "TOKEN", default_value_t, hide_default_value = true)]
    pub page_token: String,
    /// Count the tasks that would be changed, without changing them.
    #[arg(long, conflicts_with = "page_token")]
    pub dry_run: bool,
}
