//! The command line. `run` is the server; most other commands make one call to it. Results go to stdout, everything else
//! to stderr.

mod commands;
mod connection;
mod flags;
#[cfg(test)]
mod fuzz;
mod man_and_completions;
mod output;
mod syntax;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use corndogs_console::CommandError;

use output::command_result::CommandOutput;
use output::print::{EXIT_USAGE, print_result};
use syntax::{argv, help, mistakes, synonyms};

/// A durable background job server for workers in any language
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
    // A command that calls a server. Each future is boxed; otherwise all of them would be compiled into one huge
    // function, several times.
    (call $flags:ident) => {
        print_result(block_on(Box::pin($flags.run())))
    };
    // A command that needs no server.
    (local $flags:ident) => {
        print_result($flags.run())
    };
    // A command that generates output from the definition of the whole command line.
    (print $flags:ident) => {
        print_result($flags.run(build_command()))
    };
    // The command that runs the server.
    (serve $flags:ident) => {
        $flags.run()
    };
}

commands! {
    serve Run(commands::run::RunServer),
    #[command(subcommand)]
    call Task(commands::task::TaskCommand),
    #[command(subcommand)]
    call Queue(commands::queue::QueueCommand),
    #[command(subcommand)]
    call Runs(commands::runs::RunsCommand),
    #[command(subcommand)]
    call Dead(commands::dead::DeadCommand),
    call Overview(commands::overview::ShowOverview),
    #[command(subcommand)]
    call Stats(commands::stats::StatsCommand),
    #[command(subcommand)]
    call Worker(commands::worker::WorkerCommand),
    #[command(subcommand)]
    call Schedule(commands::schedule::ScheduleCommand),
    #[command(subcommand)]
    call Limit(commands::limit::LimitCommand),
    #[command(subcommand)]
    call Settings(commands::settings::SettingsCommand),
    #[command(subcommand)]
    call Cluster(commands::cluster::ClusterCommand),
    #[command(subcommand)]
    call Notifications(commands::notifications::NotificationsCommand),
    call Relay(Box<commands::postgres::Relay>),
    call Import(Box<commands::postgres::Import>),
    call Backup(commands::backup::Backup),
    local Restore(commands::backup::restore::Restore),
    local Verify(commands::backup::verify::Verify),
    #[command(subcommand)]
    local Access(commands::access::AccessCommand),
    call Audit(commands::audit::Audit),
    local Bench(Box<commands::bench::Bench>),
    call Work(Box<commands::work::RunWorker>),
    #[command(name = commands::work::GUARD, hide = true)]
    local Guard(commands::work::GuardProcess),
    print Completions(man_and_completions::Completions),
    print Man(man_and_completions::ManPages),
    #[command(hide = true)]
    print DescribeCommands(syntax::description::DescribeCommands),
}

/// Builds the definition of the whole command line.
fn build_command() -> clap::Command {
    help::with_help(synonyms::with_synonyms(Cli::command()))
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let error = match parse_words(&words) {
        Ok(command) => return command.run(),
        Err(error) => error,
    };
    let is_requested = [ErrorKind::DisplayHelp, ErrorKind::DisplayVersion].contains(&error.kind());
    if is_requested || !commands::run::try_log_usage_error(&error, &words) {
        // A write error is harmless: a closed stdout or stderr has no reader.
        _ = error.print();
    }
    match is_requested {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(EXIT_USAGE),
    }
}

fn parse_words(typed: &[OsString]) -> Result<Command, clap::Error> {
    let mut command = build_command();
    let words = argv::normalize(&command, typed.to_vec());
    if let Some(error) = argv::single_hyphen_error(&command, &words) {
        return Err(error);
    }
    let matches = command.try_get_matches_from_mut(&words).or_else(|error| {
        let corrected = mistakes::correct(&error, &command, &words);
        let retried = corrected.and_then(|words| command.try_get_matches_from_mut(words).ok());
        retried.ok_or_else(|| {
            argv::invalid_number_error(&error)
                .unwrap_or_else(|| mistakes::add_tips(error, &command, &words))
        })
    })?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    Ok(cli.command)
}

/// Runs a command that makes calls.
fn block_on(
    answer: Pin<Box<dyn Future<Output = Result<CommandOutput, CommandError>>>>,
) -> Result<CommandOutput, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::Failed(format!("cannot start: {error}")))?;
    runtime.block_on(answer)
}
