//! The output of `--help`: commands in groups, and shared options listed only once.

use std::fmt::Write;

use clap::{Arg, Args, Command};

use super::client::{ChangingClient, SHARED};

/// The groups of commands in `corndogs --help`.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Start here", &["run", "submit-task", "work"]),
    (
        "One task, step by step",
        &[
            "next-task",
            "complete-task",
            "fail-task",
            "extend-task",
            "update-task",
            "cancel-task",
            "get-task",
            "get-task-history",
            "get-parts",
        ],
    ),
    (
        "Many tasks",
        &[
            "submit-tasks",
            "next-tasks",
            "complete-tasks",
            "runs",
            "get-run",
            "cancel-run",
            "list-tasks",
            "dead",
            "requeue-tasks",
            "update-tasks",
            "cancel-tasks",
            "timeout",
        ],
    ),
    (
        "Queues",
        &[
            "queue",
            "limit",
            "schedule",
            "overview",
            "figures",
            "workers",
            "history",
            "get-queues",
            "get-queue-task-counts",
            "get-task-state-counts",
            "get-queue-and-state-counts",
        ],
    ),
    (
        "The server",
        &[
            "cluster", "access", "mark", "audit", "backup", "restore", "verify", "bench",
        ],
    ),
    ("From PostgreSQL", &["relay", "import"]),
    ("Your shell", &["completions", "man"]),
];
const ELSEWHERE: &str = "`corndogs --help` lists the options for the connection and the output: --address, --format, --deadline, --token-file, --tls-ca and others.";

/// Lets the command line's help show its commands in groups, and the shared options once.
pub fn in_groups(command: Command) -> Command {
    let command = tell_once(command);
    let header = *command.get_styles().get_header();
    let groups = groups(&command);
    command
        .help_template(format!(
            "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{groups}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
        ))
        .after_help(shared())
}

/// Hides the shared options in the help of each command: `corndogs --help` lists them.
fn tell_once(command: Command) -> Command {
    let is_shared = |arg: &Arg| arg.get_help_heading() == Some(SHARED);
    let shares = command.get_arguments().any(is_shared);
    let command = match shares {
        true => command.after_help(ELSEWHERE),
        false => command,
    };
    command
        .mut_args(|arg| match is_shared(&arg) {
            true => arg.hide(true),
            false => arg,
        })
        .mut_subcommands(tell_once)
}

fn shared() -> String {
    let options = ChangingClient::augment_args(Command::new("")).disable_help_flag(true);
    let mut options = options.help_template("{all-args}");
    options.render_help().ansi().to_string()
}

fn groups(command: &Command) -> String {
    let header = command.get_styles().get_header();
    let names = GROUPS.iter().flat_map(|(_, names)| names.iter());
    let width = names.map(|name| name.len()).max().unwrap_or(0);
    let mut text = String::new();
    for (group, names) in GROUPS {
        _ = writeln!(text, "\n{header}{group}:{header:#}");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            _ = writeln!(text, "  {name:<width$}  {about}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    #[test]
    fn each_command_is_in_one_group() {
        let command = command();
        let shown = command
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = shown.map(Command::get_name).collect();
        let groups = GROUPS.iter().flat_map(|(_, names)| names.iter());
        let mut grouped: Vec<&str> = groups.copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn shared_options_are_told_once() {
        let mut command = command();
        let whole = command.render_long_help().to_string();
        assert!(
            whole.contains("--idempotency-key") && whole.contains("--tls-ca"),
            "{whole}"
        );
        let submit = command.find_subcommand_mut("submit-task").unwrap();
        let help = submit.render_long_help().to_string();
        assert!(
            help.contains("--payload-file") && !help.contains("--tls-cert"),
            "{help}"
        );
        assert!(help.contains("corndogs --help"), "{help}");
    }
}
