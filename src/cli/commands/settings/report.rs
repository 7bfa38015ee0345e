//! Formats a plan.

use std::fmt::Write;

use corndogs_console::escape::{escape_name, shell_quote};
use toml::Value;

use super::objects::Kind;
use super::plan::{Action, KeyChange, Plan};
use super::retention::KeptRetention;

pub fn format_diff(plan: &Plan) -> String {
    format_plan(plan, "would ", ["to create", "to update", "to remove"])
}

pub fn format_applied(plan: &Plan) -> String {
    format_plan(plan, "will ", ["created", "updated", "removed"])
}

fn format_plan(plan: &Plan, tense: &str, [create, update, remove]: [&str; 3]) -> String {
    let mut text = String::new();
    for change in &plan.changes {
        let sign = match change.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Remove => '-',
        };
        _ = writeln!(text, "{sign} {}", change.id);
        for KeyChange { key, old, new } in &change.keys {
            let (key, old, new) = (
                escape_name(key),
                format_value(old.as_ref()),
                format_value(new.as_ref()),
            );
            _ = match change.action {
                Action::Create => writeln!(text, "    {key} = {new}"),
                Action::Update => writeln!(text, "    {key} = {old} -> {new}"),
                Action::Remove => writeln!(text, "    {key} = {old}"),
            };
        }
        for effect in &change.effects {
            _ = match effect.strip_prefix("would ") {
                Some(rest) => writeln!(text, "    ! {tense}{rest}"),
                None => writeln!(text, "    ! {effect}"),
            };
        }
        text.push('\n');
    }
    for (heading, ids) in [
        (
            "Not in the file, and kept unless you use --prune:",
            &plan.unnamed,
        ),
        (
            "Declared by applications, and kept:",
            &plan.application_schedules,
        ),
        ("Paused until an operator resumes them:", &plan.paused),
    ] {
        if !ids.is_empty() {
            let lines: Vec<String> = ids.iter().map(|id| format!("    {id}")).collect();
            _ = writeln!(text, "{heading}\n{}\n", lines.join("\n"));
        }
    }
    text.extend(plan.kept_retentions.iter().map(format_kept));
    let [created, updated, removed] =
        [Action::Create, Action::Update, Action::Remove].map(|action| plan.count(action));
    match plan.changes.is_empty() {
        true => text + "No changes.\n",
        false => format!("{text}{created} {create}, {updated} {update}, {removed} {remove}.\n"),
    }
}

fn format_kept(KeptRetention { queue, key, reason }: &KeptRetention) -> String {
    let (id, queue) = (Kind::Queue.id(queue), escape_name(&shell_quote(queue)));
    format!(
        "{id} keeps its {key}, because the default {reason}.\n\
         To end that, state a {key} in the file, or run: corndogs queue set {queue} --{key} default\n\n"
    )
}

/// Formats a value on one line.
fn format_value(value: Option<&Value>) -> String {
    match value {
        Some(value) => escape_name(&serde_json::json!(value).to_string()),
        None => "(unset)".to_owned(),
    }
}
