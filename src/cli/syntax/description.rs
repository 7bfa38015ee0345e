//! `corndogs describe-commands`: the command line as JSON, from which the manual's reference is generated.

use clap::{Arg, Args, Command};
use corndogs_console::CommandError;
use serde_json::{Value, json};

use super::examples::examples_of;
use super::help::is_shared;
use crate::cli::output::command_result::CommandOutput;

/// Print all commands and their options as JSON
#[derive(Debug, Args)]
pub struct DescribeCommands {}

impl DescribeCommands {
    #[expect(
        clippy::unused_self,
        clippy::unnecessary_wraps,
        reason = "all commands have this signature"
    )]
    pub fn run(&self, mut command: Command) -> Result<CommandOutput, CommandError> {
        command.build();
        let root = describe_command(&command, &[]);
        Ok(CommandOutput::from_text(format!("{root}\n")))
    }
}

fn describe_command(command: &Command, path: &[&str]) -> Value {
    let args = command.get_arguments();
    let args = args.filter(|arg| (is_shared(arg) || !arg.is_hide_set()) && arg.get_id() != "help");
    let subcommands = command.get_subcommands();
    let subcommands = subcommands.filter(|one| !one.is_hide_set() && one.get_name() != "help");
    let subcommands =
        subcommands.map(|one| describe_command(one, &[path, &[one.get_name()]].concat()));
    let usage = command.clone().render_usage().to_string();
    json!({
        "name": command.get_name(),
        "about": command.get_about().map(ToString::to_string),
        "long_about": command.get_long_about().map(ToString::to_string),
        "usage": usage.trim_start_matches("Usage: "),
        "aliases": command.get_all_aliases().collect::<Value>(),
        "examples": examples_of(path, command.has_subcommands()),
        "args": args.map(describe_arg).collect::<Value>(),
        "subcommands": subcommands.collect::<Value>(),
    })
}

fn describe_arg(arg: &Arg) -> Value {
    let takes_value = arg.get_action().takes_values();
    let names = arg.get_value_names().unwrap_or_default().iter();
    let names = names.filter(|_| takes_value).map(ToString::to_string);
    let defaults = arg.get_default_values().iter();
    let defaults = defaults.filter(|_| takes_value && !arg.is_hide_default_value_set());
    let values = arg.get_possible_values().into_iter();
    let values = values.filter(|value| takes_value && !value.is_hide_set());
    json!({
        "long": arg.get_long(),
        "short": arg.get_short(),
        "aliases": arg.get_visible_aliases().unwrap_or_default(),
        "value_names": names.collect::<Value>(),
        "positional": arg.is_positional(),
        "required": arg.is_required_set(),
        "help": arg.get_long_help().or(arg.get_help()).map(ToString::to_string),
        "heading": arg.get_help_heading(),
        "env": null,
        "defaults": defaults.map(|value| value.to_string_lossy()).collect::<Value>(),
        "possible_values": values.map(|value| value.get_name().to_owned()).collect::<Value>(),
        "shared": is_shared(arg),
    })
}
