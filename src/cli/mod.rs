//! The command line. `run` is the server; most other commands make one call to it. Results go to stdout, everything else
//! to stderr.

mod access;
mod act;
mod address;
mod answer;
mod audit;
mod backup;
mod backup_name;
mod backup_target;
mod batch;
mod bench;
mod bulk;
mod causes;
mod claimed_task;
mod client;
mod cluster;
mod cluster_change;
mod counts;
mod dead;
mod explain;
mod fields;
mod figures;
mod filter;
#[cfg(test)]
mod fuzz;
mod greeting;
mod help;
mod human;
mod incidents;
mod inspect;
mod json;
mod known;
mod limit;
mod manual;
mod mark;
mod names;
mod new_file;
mod overview;
mod parts;
mod payload;
mod postgres;
mod print;
mod queue;
mod refusal;
mod restore;
mod run;
mod run_list;
mod runs;
mod schedule;
mod set_clock;
mod stdin;
mod stop;
mod table;
mod task_ref;
mod tasks;
#[cfg(test)]
mod tests;
mod time_format;
mod timeout;
mod tls;
mod token;
mod trace_context;
mod update;
mod verify;
mod wait;
mod waits;
mod watch;
mod words;
mod work;

use std::pin::Pin;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use answer::{CallAnswer, CallFailure};
use print::{USAGE, report};

/// Durable, replicated task state for workers in any language.
#[derive(Parser)]
#[command(name = "corndogs", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// Declares the commands, and how each is run.
macro_rules! commands {
    ($($(#[$attribute:meta])* $how:ident $name:ident($flags:ty),)*) => {
        #[derive(Subcommand)]
        enum Command {
            $($(#[$attribute])* $name($flags),)*
        }

        impl Command {
            fn run(self) -> ExitCode {
                match self {
                    $(Self::$name(flags) => run!($how flags),)*
                }
            }
        }
    };
}

macro_rules! run {
    // Makes calls to a server. Each is behind a pointer: as one future, they would be compiled as one huge function, several times.
    (call $flags:ident) => {
        report(wait_for(Box::pin($flags.run())))
    };
    // Needs no server.
    (local $flags:ident) => {
        report($flags.run())
    };
    // Writes down the whole command line.
    (print $flags:ident) => {
        report($flags.run(command()))
    };
    // Is the server.
    (serve $flags:ident) => {
        $flags.run()
    };
}

commands! {
    serve Run(run::RunServer),
    call SubmitTask(Box<tasks::SubmitTask>),
    call GetTask(tasks::GetTask),
    call NextTask(Box<tasks::NextTask>),
    call UpdateTask(Box<update::UpdateTask>),
    call CompleteTask(Box<claimed_task::CompleteTask>),
    call CancelTask(claimed_task::CancelTask),
    call ExtendTask(claimed_task::ExtendTask),
    call FailTask(claimed_task::FailTask),
    call Timeout(timeout::Timeout),
    call GetQueues(counts::GetQueues),
    call GetQueueTaskCounts(counts::GetQueueTaskCounts),
    call GetTaskStateCounts(counts::GetTaskStateCounts),
    call GetQueueAndStateCounts(counts::GetQueueAndStateCounts),
    call SubmitTasks(batch::SubmitTasks),
    call NextTasks(Box<batch::NextTasks>),
    call CompleteTasks(batch::CompleteTasks),
    call GetTaskHistory(inspect::GetTaskHistory),
    call GetParts(parts::GetParts),
    call Runs(run_list::ListRuns),
    call GetRun(runs::GetRun),
    call CancelRun(runs::CancelRun),
    call ListTasks(Box<inspect::ListTasks>),
    call CancelTasks(Box<bulk::CancelTasks>),
    call RequeueTasks(Box<bulk::RequeueTasks>),
    call UpdateTasks(Box<bulk::UpdateTasks>),
    #[command(subcommand)]
    call Dead(dead::DeadCommand),
    call Overview(overview::ShowOverview),
    call Figures(figures::ShowFigures),
    call Workers(figures::ShowWorkers),
    call History(figures::ShowHistory),
    #[command(subcommand)]
    call Schedule(schedule::ScheduleCommand),
    #[command(subcommand)]
    call Queue(queue::QueueCommand),
    #[command(subcommand)]
    call Limit(limit::LimitCommand),
    #[command(subcommand)]
    call Cluster(cluster::ClusterCommand),
    call Relay(Box<postgres::Relay>),
    call Import(Box<postgres::Import>),
    call Backup(backup::Backup),
    local Restore(restore::Restore),
    local Verify(verify::Verify),
    #[command(subcommand)]
    local Access(access::AccessCommand),
    call Mark(mark::Mark),
    call Audit(audit::Audit),
    local Bench(Box<bench::Bench>),
    call Work(Box<work::RunWorker>),
    #[command(name = work::GUARD, hide = true)]
    local Guard(work::Guard),
    print Completions(manual::Completions),
    print Man(manual::Man),
}

/// The whole command line.
fn command() -> clap::Command {
    help::in_groups(Cli::command())
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let error = match parse() {
        Ok(command) => return command.run(),
        Err(error) => error,
    };
    let is_answer = [ErrorKind::DisplayHelp, ErrorKind::DisplayVersion];
    let is_answer = is_answer.contains(&error.kind());
    let words: Vec<_> = std::env::args_os().collect();
    if is_answer || !run::has_logged(&error, &words) {
        // Nobody reads a closed stdout or stderr.
        _ = error.print();
    }
    match is_answer {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(USAGE),
    }
}

fn parse() -> Result<Command, clap::Error> {
    let mut command = command();
    let words = words::sorted(&command, std::env::args_os().collect());
    if let Some(error) = words::one_hyphen(&command, &words) {
        return Err(error);
    }
    let matches = command.try_get_matches_from_mut(words).map_err(hinted)?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    Ok(cli.command)
}

/// Names the command that is probably meant, or says what a number must be.
fn hinted(mut error: clap::Error) -> clap::Error {
    if let Some(no_number) = words::no_number(&error) {
        return no_number;
    }
    if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && let Some(meant) = words::meant(word)
    {
        let meant = vec![meant.to_owned()];
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(meant),
        );
    }
    error
}

/// Runs a command that makes calls.
fn wait_for(
    answer: Pin<Box<dyn Future<Output = Result<CallAnswer, CallFailure>>>>,
) -> Result<CallAnswer, CallFailure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CallFailure::Failed(format!("cannot start: {error}")))?;
    runtime.block_on(answer)
}
