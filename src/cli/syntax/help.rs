//! The output of `--help`: commands in groups, examples on every page, and shared options listed only once.

use std::fmt::Write;

use clap::{Arg, Args, Command};

use super::examples::examples_of;
use super::synonyms::with_synonyms;
use crate::cli::connection::client::{MutationFlags, SHARED_OPTIONS_HEADING};

/// Headings, each with its commands.
type Groups = &'static [(&'static str, &'static [&'static str])];

/// The groups of `corndogs --help`.
const COMMAND_GROUPS: Groups = &[
    (
        "Everyday commands",
        &["overview", "task", "queue", "dead", "schedule"],
    ),
    ("Server and workers", &["run", "work", "worker"]),
    ("Limits and workflows", &["limit", "runs"]),
    ("Monitoring", &["stats", "audit", "notifications"]),
    (
        "Administration",
        &[
            "settings", "cluster", "access", "backup", "restore", "verify", "bench",
        ],
    ),
    ("PostgreSQL", &["relay", "import"]),
    ("Shell integration", &["completions", "man"]),
];
/// The groups of `corndogs task --help`.
const TASK_GROUPS: Groups = &[
    (
        "Everyday commands",
        &[
            "submit",
            "list",
            "search",
            "get",
            "history",
            "logs",
            "requeue",
            "run-now",
            "rerun",
            "update",
            "cancel",
            "delete-logs",
        ],
    ),
    (
        "Bulk operations",
        &["submit-many", "requeue-many", "update-many", "cancel-many"],
    ),
    (
        "Workflows",
        &["parts", "steps", "value", "signal", "wake", "send", "reply"],
    ),
    (
        "Worker protocol (`corndogs work` and the client libraries do this for you)",
        &[
            "claim",
            "extend",
            "complete",
            "fail",
            "claim-many",
            "complete-many",
            "sweep-timeouts",
        ],
    ),
];
const SHARED_OPTIONS_HINT: &str = "`corndogs --help` lists the connection and output options: --address, -o json, --deadline, --token-file, --tls-ca and others.";

/// Whether `arg` is one of the options that all client commands share.
pub fn is_shared(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(SHARED_OPTIONS_HEADING)
}

/// Configures the help of `command` and all its subcommands.
pub fn with_help(command: Command) -> Command {
    let command = command.mut_subcommands(|one| with_page_footer(one, &[]));
    let command = command.mut_subcommands(|one| match one.get_name() {
        "task" => with_groups(one, TASK_GROUPS),
        _ => one,
    });
    let footer = format!(
        "{}\n{}",
        shared_options_help(),
        format_examples(&command, &[])
    );
    with_groups(command, COMMAND_GROUPS).after_help(footer)
}

fn with_groups(command: Command, groups: Groups) -> Command {
    let header = *command.get_styles().get_header();
    let groups = format_groups(&command, groups);
    command
        .help_template(format!(
            "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{groups}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
        ))
}

/// Adds the examples, and replaces the shared options with a reference to `corndogs --help`.
fn with_page_footer(command: Command, parents: &[&str]) -> Command {
    let name = command.get_name().to_owned();
    let path = [parents, &[&name]].concat();
    let mut footer = format_examples(&command, &path);
    if command.get_arguments().any(is_shared) {
        _ = write!(footer, "\n{SHARED_OPTIONS_HINT}");
    }
    command
        .after_help(footer)
        .mut_args(|arg| match is_shared(&arg) {
            true => arg.hide(true),
            false => arg,
        })
        .mut_subcommands(|one| with_page_footer(one, &path))
}

fn format_examples(command: &Command, path: &[&str]) -> String {
    let header = command.get_styles().get_header();
    let mut text = format!("{header}Examples:{header:#}\n");
    for example in examples_of(path, command.has_subcommands()) {
        _ = writeln!(text, "  {example}");
    }
    text
}

fn shared_options_help() -> String {
    let options = with_synonyms(MutationFlags::augment_args(Command::new("")));
    let mut options = options.disable_help_flag(true).help_template("{all-args}");
    options.render_help().ansi().to_string()
}

fn format_groups(command: &Command, groups: Groups) -> String {
    let header = command.get_styles().get_header();
    let names = groups.iter().flat_map(|(_, names)| names.iter());
    let width = names.map(|name| name.len()).max().unwrap_or(0);
    let mut text = String::new();
    for &(group, names) in groups {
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
    use crate::cli::build_command;

    fn visible(command: &Command) -> impl Iterator<Item = &Command> {
        command.get_subcommands().filter(|one| !one.is_hide_set())
    }

    #[test]
    fn each_command_is_in_one_group() {
        let root = build_command();
        let task = root.find_subcommand("task").unwrap();
        for (command, groups) in [(&root, COMMAND_GROUPS), (task, TASK_GROUPS)] {
            let mut commands: Vec<&str> = visible(command).map(Command::get_name).collect();
            let groups = groups.iter().flat_map(|(_, names)| names.iter());
            let mut grouped: Vec<&str> = groups.copied().collect();
            commands.sort_unstable();
            grouped.sort_unstable();
            assert_eq!(grouped, commands);
        }
        assert!(
            visible(&root).count() <= 24,
            "add a verb to an existing noun"
        );
    }

    #[test]
    fn every_page_has_a_short_summary_and_an_example() {
        let root = build_command();
        let mut pages = vec![("corndogs".to_owned(), &root)];
        while let Some((path, command)) = pages.pop() {
            let summary = command.get_about().unwrap().to_string();
            assert!(summary.chars().count() < 70, "{path}: {summary}");
            let help = command.clone().render_help().to_string();
            assert!(help.contains(&format!("Examples:\n  {path}")), "{help}");
            pages.extend(visible(command).map(|one| (format!("{path} {}", one.get_name()), one)));
        }
    }

    #[test]
    fn shared_options_are_listed_once() {
        let mut command = build_command();
        let whole = command.render_long_help().to_string();
        for option in ["--idempotency-key", "--tls-ca", "-o, --format"] {
            assert!(whole.contains(option), "{whole}");
        }
        let task = command.find_subcommand_mut("task").unwrap();
        let submit = task.find_subcommand_mut("submit").unwrap();
        let help = submit.render_long_help().to_string();
        assert!(
            help.contains("--payload-file") && !help.contains("--tls-cert"),
            "{help}"
        );
        assert!(help.contains("corndogs --help"), "{help}");
    }
}
