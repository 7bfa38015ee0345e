//! Runs the scripts in `testdata`: one file for each rule.
//!
//! Each line is a separate log entry, at the time set by `at`. `entry` and `end` enclose the commands of one entry. `batch` and
//! `end` enclose the submits or completions of one command, or one completion's submits and the completion itself. Times are in
//! seconds; `5+1` is 5 seconds plus a nanosecond. Wall time and steady time are equal until `at 9 steady=7` separates them; a
//! plain `at` advances both by the same duration. `era=1` means that an operator has set the wall time once.
//!
//! A task's uuid is its name in the script. A submit has the API's defaults, and times out while waiting only if it has `auto`.
//! `update`, `complete`, `cancel` and `fail` default to the task's own queue and state, and no attempt. `key` stores the response
//! for `window` seconds (600). `request` distinguishes requests with the same key, and defaults to the command's name.
//! `forecast` applies the open entry, and prints how many tasks were predicted and how many claims then succeed in each lane.
//!
//! Scripts run at the newest cluster version, and `UPDATE_GOLDENFILES=1` rewrites their outputs. [`replay`] tests the released versions.

pub(super) mod args;
mod forecast;
pub(super) mod limits;
pub(super) mod output;
pub(super) mod queries;
mod replay;
mod steps;

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;

use goldenscript::{ArgumentConsumer, Context, Runner};

use super::stats::{print_lanes, print_totals, print_window, print_workers};
use super::{assert_consistent, bytes_of, uuid_of};
use crate::now::Now;
use crate::proto::durable;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{LogEntry, Target};
use crate::queue::base::lookup;
use crate::queue::limits::paused_functions;
use crate::queue::rules::prefetch;
use crate::queue::{apply, schedule};
use crate::read::queue_stats;
use crate::store::rows::{Position, Task};
use crate::store::stats::{Resolution, SubjectKind as Whose, Window};
use crate::store::{MemoryStore, View, reserved};
use crate::version;
use args::{
    read_backoff, read_claim, read_deadline, read_key, read_number, read_payload, read_queues,
    read_settings, read_submit, read_time, read_uuids,
};
use limits::{read_names, take_pairs};
use output::{
    name_of, print_counts, print_header, print_outcome, print_schedule, print_settings, print_time,
};

pub type Result<T> = std::result::Result<T, Box<dyn Error>>;

const TESTDATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/queue/testdata");

macro_rules! scripts {
    ($($name:ident),+ $(,)?) => {
        const SCRIPTS: &[&str] = &[$(stringify!($name)),+];

        $(#[test]
        fn $name() {
            let mut script = Script::at_version(version::NEWEST).unwrap();
            goldenscript::run(&mut script, Path::new(TESTDATA).join(stringify!($name))).unwrap();
        })+
    };
}

scripts!(
    archive,
    attempts,
    backoff,
    backoff_jitter,
    bulk_cancel,
    bulk_due_time,
    bulk_lists,
    bulk_move,
    bulk_notices,
    bulk_requeue,
    bulk_steps,
    bulk_update,
    callers,
    cancel,
    claim,
    claim_next,
    claim_overrides,
    claim_tasks,
    checked_queue,
    claim_timeout,
    client_uuids,
    clock,
    complete,
    complete_tasks,
    completed_by,
    counts,
    due_order,
    entries,
    erase_errors,
    expire,
    expiry,
    expiry_downtime,
    extend,
    forecast,
    further_tasks,
    figures_events,
    figures_oldest,
    figures_sums,
    figures_windows,
    figures_workers,
    handlers_deploys,
    handlers_holds,
    handlers_hung,
    handlers_outages,
    handlers_starts,
    handlers_suspects,
    history,
    imported_deaths,
    list,
    fail,
    fail_to_dead,
    fencing,
    max_attempts,
    metadata,
    mismatches,
    operators,
    ordering_until_finished,
    ordering_with_other_rules,
    joins,
    joins_chains,
    joins_failed_parts,
    joins_growing,
    joins_results,
    kept_payloads,
    key_expiry,
    key_next_task,
    key_refusals,
    key_timeout,
    keys,
    late,
    leases,
    lifecycle,
    limits_by_key,
    limits_changes,
    limits_ends,
    limits_missing_keys,
    limits_pauses,
    limits_resumed,
    limits_tasks,
    limits_units,
    next_task,
    not_before,
    order,
    prefetch,
    progress,
    queue_claims_per_s,
    queue_dead,
    queue_dead_retention,
    queue_defaults,
    queue_fairness,
    queue_function_pause,
    queue_groups,
    queue_max_bytes,
    queue_max_in_flight,
    queue_max_waiting,
    queue_order,
    queue_order_holders,
    queue_pause,
    queue_rate_limit,
    queue_retention,
    queue_retries,
    queue_settings,
    queue_sizes,
    queue_state_pause,
    queues,
    raise_version,
    release,
    results,
    runs,
    runs_shared,
    retries,
    return_states,
    retry_default_cap,
    retry_fallback,
    retry_timestamps,
    schedule,
    schedule_changes,
    schedule_deadlines,
    schedule_outcomes,
    schedule_pauses,
    schedule_ticks,
    set_clock,
    stage_deadline,
    stage_limits,
    stage_moves,
    stage_order,
    stage_retries,
    stage_settings,
    stage_signals,
    stage_steps,
    stages,
    steps_cancel,
    steps_cancel_children,
    steps_children,
    steps_failures,
    steps_handover,
    steps_inbox,
    steps_limits,
    steps_order,
    steps_recipients,
    steps_published,
    steps_requeue,
    steps_scheduling,
    steps_started_children,
    steps_signals,
    steps_strict_cancel,
    steps_values,
    submit_tasks,
    time_limit,
    time_limit_overruns,
    timeout,
    timeout_extremes,
    two_clocks,
    timeout_steps,
    timeout_waiting,
    undo_claim,
    unique_canceled,
    unique_functions,
    unique_key,
    unique_key_of_the_dead,
    unique_newest,
    unique_outdated,
    update,
);

#[test]
fn every_file_in_testdata_belongs_to_a_test() {
    for entry in std::fs::read_dir(TESTDATA).unwrap() {
        let name = entry.unwrap().file_name();
        assert!(
            SCRIPTS.iter().any(|script| name == *script),
            "no test uses {name:?}; add the script to `scripts!`, or delete the file"
        );
    }
}

#[derive(Default)]
struct Script {
    store: MemoryStore,
    now: Now,
    era: u64,
    /// The commands since `entry`.
    open: Option<Vec<durable::Command>>,
    /// The items since `batch`.
    batch: Option<Vec<Kind>>,
}

impl Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, line: &goldenscript::Command, _: &Context) -> Result<String> {
        let mut args = line.consume_args();
        let output = match line.name.as_str() {
            "at" => {
                let wall_ns = read_time(args.next_pos().ok_or("no time")?)?;
                let steady = args.take_key("steady").map(read_time).transpose()?;
                let steady_ns = steady.unwrap_or(self.now.steady_at(wall_ns));
                self.now = Now { wall_ns, steady_ns };
                self.era = args.take_key("era").map_or(Ok(self.era), str::parse)?;
                String::new()
            }
            "entry" => {
                self.open = Some(Vec::new());
                String::new()
            }
            "forecast" => self.check_forecast(args.take_key("awaited").unwrap_or_default())?,
            "batch" => {
                self.batch = Some(Vec::new());
                String::new()
            }
            "end" => match self.batch.take() {
                Some(items) => {
                    let key = read_key(line.name.as_str(), &mut args)?;
                    self.propose(join(items)?, key)?
                }
                None => {
                    let commands = self.open.take().ok_or("no open entry")?;
                    self.apply(commands)?
                }
            },
            name => match self.ask(name, &mut args)? {
                Some(answer) => answer,
                None => {
                    let key = read_key(name, &mut args)?;
                    let kind = self.read(name, &mut args)?;
                    self.propose(kind, key)?
                }
            },
        };
        args.reject_next()?;
        Ok(output.replace(reserved::SEPARATOR, "\\x1f"))
    }

    fn end_script(&mut self) -> Result<()> {
        assert_consistent(&self.store);
        Ok(())
    }
}

impl Script {
    fn at_version(version: u32) -> Result<Self> {
        let mut script = Self::default();
        let raise = durable::RaiseVersion {
            version,
            ..durable::RaiseVersion::default()
        };
        script.propose(Kind::RaiseVersion(raise), None)?;
        Ok(script)
    }

    /// Adds a command to the open batch or entry, or applies it.
    fn propose(&mut self, kind: Kind, key: Option<durable::RequestKey>) -> Result<String> {
        if let Some(items) = &mut self.batch {
            items.push(kind);
            return Ok(String::new());
        }
        let command = durable::Command {
            kind: Some(kind),
            key,
            audit_record: None,
        };
        match &mut self.open {
            Some(commands) => {
                commands.push(command);
                Ok(String::new())
            }
            None => self.apply(vec![command]),
        }
    }

    fn apply(&mut self, commands: Vec<durable::Command>) -> Result<String> {
        let entry = LogEntry {
            now: Some(self.now),
            commands,
            era: self.era,
            ..LogEntry::default()
        };
        let index = self.store.header().position.index + 1;
        let position = Position {
            index,
            ..Position::default()
        };
        let outcomes = apply(&mut self.store, entry, position)?;
        let mut output = String::new();
        for outcome in &outcomes {
            writeln!(output, "{}", print_outcome(outcome)?)?;
        }
        Ok(output)
    }

    /// Runs a query.
    fn ask(&self, name: &str, args: &mut ArgumentConsumer) -> Result<Option<String>> {
        let mut output = String::new();
        match name {
            "get" => output.push_str(&queries::print_found(&self.store, args)?),
            "order" => {
                let queue = args.take_key("queue").unwrap_or("default");
                let state = args.take_key("state").unwrap_or("submitted");
                let tasks = self.store.ready_tasks(queue, state);
                let names: Vec<String> = tasks.map(|task| name_of(task.uuid)).collect();
                output.push_str(&names.join(" "));
            }
            "delayed" => {
                for (due, uuid) in crate::testing::delay_timers(&self.store) {
                    writeln!(output, "{} at {}", name_of(uuid), print_time(due.at_ns))?;
                }
            }
            "claimable" => {
                let queue = args.take_key("queue").unwrap_or("default");
                let state = args.take_key("state").unwrap_or("submitted");
                write!(output, "{}", self.store.claimable(queue, state))?;
            }
            "waiting" => {
                let queue = args.take_key("queue").unwrap_or("default");
                write!(output, "{}", self.store.waiting(queue))?;
            }
            "settings" => {
                for (queue, control) in self.store.controls().iter() {
                    writeln!(output, "{queue}: {}", print_settings(&control.settings)?)?;
                }
            }
            "holder" => {
                let queue = args.take_key("queue").unwrap_or("default");
                let holder = self
                    .store
                    .unique_key_holder(queue, args.next_pos().ok_or("no key")?)?;
                output = holder.map_or_else(|| "nobody".to_owned(), name_of);
            }
            "status" => {
                output = steps::print_status(&self.store, args.next_pos().ok_or("no task")?)?
            }
            "value" => output = steps::print_value(&self.store, self.now, args)?,
            "steps" => output = steps::print_steps(&self.store, args.next_pos().ok_or("no name")?)?,
            "links" => write!(output, "{} links", self.store.links().count())?,
            "answers" => {
                for (key, answer) in self.store.expiring_rows() {
                    writeln!(output, "{key} until={}", print_time(answer.expires_ns))?;
                }
            }
            "schedules" => {
                for (name, value) in self.store.documents().of_kind(reserved::SCHEDULES) {
                    let shown = print_schedule(&schedule::decode(value)?)?;
                    writeln!(output, "{name} {shown}")?;
                }
            }
            "outcomes" => output = output::print_schedule_outcomes(&self.store)?,
            "counts" => output = print_counts(self.store.counts())?,
            "header" => {
                output = print_header(self.store.header())?;
            }
            name => return self.ask_figures(name, args),
        }
        Ok(Some(output))
    }

    /// Runs a statistics query.
    fn ask_figures(&self, name: &str, args: &mut ArgumentConsumer) -> Result<Option<String>> {
        let mut output = String::new();
        match name {
            "lines" => {
                let window = self.window(args)?;
                let limit = args.take_key("limit").map_or(Ok(1000), str::parse)?;
                let after = args
                    .take_key("after")
                    .and_then(|after| after.split_once('/'));
                let queue = args.take_key("queue");
                let snapshot = queue_stats::LaneSnapshot::take(&self.store, window, queue);
                let (lines, has_more) = snapshot.select(after, limit, &|_| true);
                let mut search = queue_stats::LaneSearch::default();
                let lines = lines
                    .into_iter()
                    .map(|line| search.examine(&self.store, line));
                let lines = (lines.collect::<std::result::Result<Vec<_>, _>>()?, has_more);
                print_lanes(&mut output, &lines)?;
                print_window(&mut output, &self.store, window, Whose::Lane)?;
            }
            "workers" => {
                let window = self.window(args)?;
                let limit = args.take_key("limit").map_or(Ok(1000), str::parse)?;
                let queue = args.take_key("queue");
                let workers =
                    queue_stats::workers(&self.store, window, queue, None, limit, &|_| true);
                print_workers(&mut output, &workers)?;
                print_window(&mut output, &self.store, window, Whose::Worker)?;
            }
            "totals" => {
                let window = self.window(args)?;
                let (queue, state) = (args.take_key("queue"), args.take_key("state"));
                for (slot, step) in
                    queue_stats::history(&self.store, window, queue, state, &|_| true)
                {
                    let at = print_time(slot.begin_ns());
                    write!(output, "{at}:{}", print_totals(&step.totals))?;
                    match step.unfinished {
                        Some(tasks) => writeln!(output, " unfinished={tasks}")?,
                        None => writeln!(output)?,
                    }
                }
            }
            "sizes" => {
                for (queue, bytes) in self
                    .store
                    .ledger()
                    .queue_sizes()
                    .summarize(9, |_| true)
                    .largest
                {
                    let kinds = bytes.by_kind().into_iter().filter(|(_, bytes)| *bytes > 0);
                    let kinds: Vec<_> = kinds
                        .map(|(kind, bytes)| format!("{kind}={bytes}"))
                        .collect();
                    writeln!(output, "{queue}: {}", kinds.join(" "))?;
                }
            }
            "limits" | "blocked" => {
                return limits::run_query(&self.store, self.now, name, args);
            }
            "paused" => {
                let queue = args.take_key("queue").unwrap_or("default");
                output = format!("{:?}", paused_functions::waiting(&self.store, queue)?);
            }
            "overview" => output = queries::print_overview(&self.store, self.now.wall_ns)?,
            name => return queries::run_query(&self.store, name, args),
        }
        Ok(Some(output))
    }

    /// From `since` (0) to `until` (now), in the finest slots that are kept or in `step`s.
    fn window(&self, args: &mut ArgumentConsumer) -> Result<Window> {
        let now_ns = self.now.wall_ns.max(self.store.header().now.wall_ns);
        let since_ns = args.take_key("since").map_or(Ok(0), read_time)?;
        let until_ns = args.take_key("until").map_or(Ok(now_ns), read_time)?;
        let resolution = match args.take_key("step") {
            None => None,
            Some("minute") => Some(Resolution::Minute),
            Some("hour") => Some(Resolution::Hour),
            Some("day") => Some(Resolution::Day),
            Some("minute_sum") => Some(Resolution::MinuteSum),
            Some("hour_sum") => Some(Resolution::HourSum),
            Some(step) => return Err(format!("no such step: {step}").into()),
        };
        let figures = self.store.stats();
        Ok(figures.window(since_ns, until_ns, now_ns, resolution))
    }

    #[allow(clippy::too_many_lines)]
    fn read(&self, name: &str, args: &mut ArgumentConsumer) -> Result<Kind> {
        Ok(match name {
            "submit" => Kind::Submit(read_submit(args.next_pos().ok_or("no name")?, args)?),
            "begin" | "send" | "save" | "signal" | "suspend" => steps::read_command(name, args)?,
            "claim" => Kind::Claim(read_claim(args)?),
            "claim_tasks" => Kind::ClaimTasks(durable::ClaimTasks {
                max_tasks: read_number(args, "max")?.try_into()?,
                max_bytes: args.take_key("bytes").map_or(Ok(u64::MAX), str::parse)?,
                prefetch: read_number(args, "prefetch")?.try_into()?,
                short_functions: Vec::from_iter(
                    args.take_key("short")
                        .map(|queue| prefetch::id_of(queue, "")),
                ),
                next: Some(read_claim(args)?),
            }),
            "extend" => Kind::Extend(durable::Extend {
                target: Some(self.read_target(args)?),
                timeout_s: read_number(args, "timeout")?,
                only_handler: args.take_key("only") == Some("handler"),
                progress: args.take_key("progress").map(|text| durable::Progress {
                    text: text.into(),
                    ..durable::Progress::default()
                }),
            }),
            "fail" => Kind::Fail(durable::Fail {
                target: Some(self.read_target(args)?),
                retry_after_s: read_number(args, "retry_after")?,
                message: args.take_key("message").unwrap_or_default().into(),
                operator: args.take_key("operator").unwrap_or_default().into(),
                error_details: args.take_key("stack").map(|stack| durable::ErrorDetails {
                    stack_trace: stack.into(),
                    ..Default::default()
                }),
                failed_step: args.take_key("step").unwrap_or_default().into(),
                not_tried: args.take_key("tried") == Some("no"),
                used: take_pairs(args, "used")?,
                pause_limits: read_names(args.take_key("pause_limits").unwrap_or_default()),
                fallback_backoff: args.take_key("backoff").map(read_backoff).transpose()?,
                default_backoff: args.take_key("default").map(read_backoff).transpose()?,
                fallback_max_attempts: read_number(args, "max_attempts")?,
                retry_at_ns: args.take_key("retry_at").map_or(Ok(0), read_time)?,
                ..Default::default()
            }),
            "release" => Kind::Release(durable::Release {
                target: Some(self.read_target(args)?),
                only_if_reserved: args.take_key("only") == Some("reserved"),
                has_begun: args.take_key("begun") == Some("yes"),
                used: take_pairs(args, "used")?,
                cause: i32::from(match args.take_key("cause") {
                    None => durable::ReleaseCause::Unfinished,
                    Some("function") => durable::ReleaseCause::UnknownFunction,
                    Some("arguments") => durable::ReleaseCause::InvalidArguments,
                    Some(cause) => return Err(format!("no such cause: {cause}").into()),
                }),
                message: args.take_key("message").unwrap_or_default().into(),
                worker_id: read_number(args, "worker_id")?.try_into()?,
                is_undelivered: false,
            }),
            "undo_claim" => Kind::UndoClaim(durable::UndoClaim {
                claim_key: args
                    .take_key("claim_key")
                    .map(|key| super::request_key(key, 0, 0)),
                leases: vec![self.read_target(args)?],
            }),
            "update" => {
                let auto = args.take_key("auto");
                let keeps = read_names(args.take_key("keep").unwrap_or_default());
                Kind::Update(durable::Update {
                    target: Some(self.read_target(args)?),
                    keeps_state: keeps.contains(&"state".to_owned()),
                    keeps_priority: keeps.contains(&"priority".to_owned()),
                    new_state: args.take_key("to").unwrap_or("updated").into(),
                    times_out_waiting: auto.is_some(),
                    as_original: read_number(args, "as_original")? > 0,
                    auto_target_state: auto.unwrap_or("updated-working").into(),
                    timeout_s: read_number(args, "timeout")?,
                    priority: read_number(args, "priority")?,
                    payload: read_payload(args),
                    clear_steps: read_number(args, "clear_steps")? > 0,
                    read_signals: args.take_key("read").map(|names| durable::ReadSignals {
                        names: read_names(names),
                    }),
                    used: take_pairs(args, "used")?,
                })
            }
            "complete" => {
                let target = Some(self.read_target(args)?);
                let next_task = match args.take_key("next") {
                    Some(name) => Some(read_submit(name, args)?),
                    None => None,
                };
                let [result, missing] = ["result", "missing"].map(|key| args.take_key(key));
                let given = result.or(missing).is_some();
                let found = given.then(|| durable::Found {
                    result: result.unwrap_or_default().to_owned().into(),
                    missing: missing.unwrap_or_default().into(),
                });
                Kind::Complete(durable::Complete {
                    target,
                    next_task,
                    found,
                    kept_ns: args.take_key("kept").map_or(Ok(i64::MAX), read_time)?,
                    most_bytes: args.take_key("room").map_or(Ok(u64::MAX), str::parse)?,
                    operator: args.take_key("operator").unwrap_or_default().into(),
                    read_signals: args.take_key("read").map(|names| durable::ReadSignals {
                        names: read_names(names),
                    }),
                    child_result: args
                        .take_key("child_result")
                        .unwrap_or_default()
                        .to_owned()
                        .into(),
                    unless_held: args.take_key("unless_held") == Some("yes"),
                    used: take_pairs(args, "used")?,
                    ..durable::Complete::default()
                })
            }
            "cancel" => Kind::Cancel(durable::Cancel {
                force: args.take_key("force") == Some("yes"),
                target: Some(self.read_target(args)?),
                operator: args.take_key("operator").unwrap_or_default().into(),
                ..Default::default()
            }),
            "timeout" => Kind::TimeOut(durable::TimeOut {
                at_time_ns: args.take_key("at").map_or(Ok(0), read_time)?,
                queue: args.take_key("queue").unwrap_or_default().into(),
                after: args.take_key("after").map(read_deadline).transpose()?,
                limit: read_number(args, "limit")?.try_into()?,
                already: read_number(args, "already")?.try_into()?,
                uses_up_timeout: args.take_key("uses_up") == Some("yes"),
                ..Default::default()
            }),
            "sweep" => Kind::RunTimers(durable::RunTimers {
                queues: vec!["default".into()],
                timeouts: true,
                ends_holds: true,
                recovered_ns: args.take_key("recovered").map_or(Ok(0), read_time)?,
                ..durable::RunTimers::default()
            }),
            "cancel_run" => Kind::CancelRun(durable::CancelRun {
                run: args.next_pos().ok_or("no run")?.into(),
                operator: args.take_key("operator").unwrap_or_default().into(),
                queues: vec![read_queues(args.take_key("queues").unwrap_or("*"))],
                force: args.take_key("force") == Some("yes"),
                undo: args.take_key("undo") == Some("yes"),
            }),
            "forget" => Kind::Forget(durable::Forget {
                limit: read_number(args, "limit")?.try_into()?,
            }),
            "expire" => Kind::PurgeArchive(durable::PurgeArchive {
                before_ns: read_time(args.take_key("before").ok_or("no time")?)?,
                queue: args.take_key("queue").unwrap_or("default").into(),
                limit: read_number(args, "limit")?.try_into()?,
            }),
            "keep_payloads" => Kind::SetPayloadRetention(durable::PayloadRetention {
                kept_ns: read_time(args.next_pos().ok_or("no time")?)?,
            }),
            "purge_payloads" => Kind::PurgePayloads(durable::PurgePayloads {
                before_ns: read_time(args.take_key("before").ok_or("no time")?)?,
                queue: "default".into(),
                limit: read_number(args, "limit")?.try_into()?,
            }),
            "purge_dead" => Kind::PurgeDead(durable::PurgeDead {
                uuids: read_uuids(args)?,
            }),
            "fail_overdue" => Kind::FailOverdue(durable::FailOverdue {
                uuids: read_uuids(args)?,
            }),
            "set" => Kind::SetQueue(read_settings(args)?),
            "set_stage" => Kind::SetQueue(args::read_stage(args)?),
            "regroup" => Kind::Regroup(durable::Regroup {
                queue: args.take_key("queue").unwrap_or("default").into(),
                limit: read_number(args, "limit")?.try_into()?,
                prepared: args.take_key("prepared").unwrap_or_default().into(),
            }),
            "raise_version" => Kind::RaiseVersion(durable::RaiseVersion {
                version: args.next_pos().ok_or("no version")?.parse()?,
                ..durable::RaiseVersion::default()
            }),
            "ripen" => Kind::Ripen(durable::Ripen {
                limit: read_number(args, "limit")?.try_into()?,
            }),
            name => return self.read_schedule(name, args),
        })
    }

    fn read_schedule(&self, command: &str, args: &mut ArgumentConsumer) -> Result<Kind> {
        let mut name = || Ok::<String, &str>(args.next_pos().ok_or("no name")?.into());
        Ok(match command {
            "put_schedule" => {
                let name = name()?;
                let schedule = durable::Schedule {
                    next_ns: args.take_key("next").map_or(Ok(0), read_time)?,
                    cron: args.take_key("cron").unwrap_or_default().into(),
                    is_paused: args.take_key("paused") == Some("yes"),
                    declared_by: args.take_key("source").unwrap_or_default().into(),
                    task: Some(read_submit("", args)?),
                    ..durable::Schedule::default()
                };
                let schedule = Some(schedule);
                let keeps_pause = args.take_key("keep_pause") == Some("yes");
                Kind::PutSchedule(durable::PutSchedule {
                    name,
                    schedule,
                    keeps_pause,
                })
            }
            "delete_schedule" => Kind::DeleteSchedule(durable::DeleteSchedule { name: name()? }),
            "run_schedule" => Kind::RunSchedule(durable::RunSchedule {
                name: name()?,
                uuid: bytes_of(uuid_of(args.take_key("task").unwrap_or_default())),
                run_ns: self.now.wall_ns,
                run_time: print_time(self.now.wall_ns),
            }),
            "erase" => self.read_erasure(args)?,
            "tick" => self.read_tick(name()?, args)?,
            "plan_tick" => {
                let name = name()?;
                let schedule = schedule::find(&self.store, &name)?.unwrap_or_default();
                Kind::PlanTick(durable::PlanTick {
                    generation: schedule.generation,
                    era: self.era,
                    next_ns: read_time(args.take_key("next").ok_or("no time")?)?,
                    name,
                })
            }
            name => match queries::read_bulk(name, args)? {
                Some(bulk) => Kind::Bulk(bulk),
                None => limits::read_change(&self.store, name, args)?
                    .ok_or_else(|| format!("no such command: {name}"))?,
            },
        })
    }

    fn read_erasure(&self, args: &mut ArgumentConsumer) -> Result<Kind> {
        let mut tasks = Vec::new();
        for name in read_names(args.next_pos().ok_or("no names")?) {
            let (uuid, mut after, mut bucket) = (uuid_of(&name), None, 0);
            while let Some((key, found)) = self.store.next_bucket(after.as_ref())? {
                if found.uuids.contains(&uuid) {
                    bucket = key.index;
                }
                after = Some(key);
            }
            let uuid = bytes_of(uuid);
            tasks.push(durable::TaskPlace { uuid, bucket });
        }
        Ok(Kind::EraseErrors(durable::EraseErrors {
            queue: args.take_key("queue").unwrap_or("default").into(),
            includes_schedules: args.take_key("schedules") == Some("yes"),
            is_last: true,
            tasks,
        }))
    }

    /// `generation` is added to the schedule's own. The new task is named after the schedule and the tick.
    fn read_tick(&self, name: String, args: &mut ArgumentConsumer) -> Result<Kind> {
        let schedule = schedule::find(&self.store, &name)?.unwrap_or_default();
        let tick_ns = read_time(args.take_key("at").ok_or("no time")?)?;
        let task = format!("{name}{}", print_time(tick_ns));
        let generation = read_number(args, "generation")?;
        Ok(Kind::Tick(durable::Tick {
            generation: schedule.generation.wrapping_add_signed(generation),
            tick_ns,
            next_ns: args.take_key("next").map_or(Ok(0), read_time)?,
            uuid: bytes_of(uuid_of(&task)),
            tick_time: print_time(tick_ns),
            is_skipped: args.take_key("skipped") == Some("yes"),
            is_author_denied: false,
            name,
        }))
    }

    fn read_target(&self, args: &mut ArgumentConsumer) -> Result<Target> {
        let uuid = uuid_of(args.next_pos().ok_or("no name")?);
        let task = lookup::find_by_uuid(&self.store, uuid)?;
        let own = |name: fn(&Task) -> &str| task.as_deref().map_or("", name).to_owned();
        Ok(Target {
            checked_queue: args.take_key("checked").unwrap_or_default().into(),
            uuid: bytes_of(uuid),
            queue: args
                .take_key("queue")
                .map_or_else(|| own(|task| &task.queue), Into::into),
            current_state: args
                .take_key("state")
                .map_or_else(|| own(|task| &task.current_state), Into::into),
            attempt: read_number(args, "attempt")?,
            handler: args::read_report(args)?,
            has_ignored_state: false,
        })
    }
}

/// Joins the items of a batch into one command.
fn join(items: Vec<Kind>) -> Result<Kind> {
    let (mut submits, mut completes) = (Vec::new(), Vec::new());
    for item in items {
        match item {
            Kind::Submit(submit) => submits.push(submit),
            Kind::Complete(complete) => completes.push(complete),
            other => return Err(format!("a batch cannot contain {other:?}").into()),
        }
    }
    match (submits.is_empty(), completes.is_empty()) {
        (_, true) => Ok(Kind::SubmitTasks(durable::SubmitTasks { tasks: submits })),
        (true, _) => Ok(Kind::CompleteTasks(durable::CompleteTasks {
            tasks: completes,
        })),
        _ => match completes.pop() {
            Some(complete) if completes.is_empty() => Ok(Kind::Complete(durable::Complete {
                further_tasks: submits,
                ..complete
            })),
            _ => Err("a batch is of one kind, or ends with its only completion".into()),
        },
    }
}
