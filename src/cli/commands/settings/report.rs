//! Formats a plan.

use std::fmt::Write;

use corndogs_console::escape::escape_name;
use toml::Value;

use super::plan::{Action, KeyChange, Plan};

pub fn format_diff(plan: &Plan) -> String {
    format_plan(plan, ["to create", "to update", "to remove"])
}

pub fn format_applied(plan: &Plan) -> String {
    format_plan(plan, ["created", "updated", "removed"])
}

fn format_plan(plan: &Plan, [create, update, remove]: [&str; 3]) -> String {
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
            _ = writeln!(text, "    ! {effect}");
        }
        text.push('\n');
    }
    for (heading, ids) in [
        (
            "Not in the file, and kept unless you use --prune:",
            &plan.unnamed,
        ),
        ("Paused until an operator resumes them:", &plan.paused),
    ] {
        if !ids.is_empty() {
            let lines: Vec<String> = ids.iter().map(|id| format!("    {id}")).collect();
            _ = writeln!(text, "{heading}\n{}\n", lines.join("\n"));
        }
    }
    let [created, updated, removed] =
        [Action::Create, Action::Update, Action::Remove].map(|action| plan.count(action));
    match plan.changes.is_empty() {
        true => text + "No changes.\n",
        false => format!("{text}{created} {create}, {updated} {update}, {removed} {remove}.\n"),
    }
}

/// Formats a value on one line.
fn format_value(value: Option<&Value>) -> String {
    match value {
        Some(value) => escape_name(&serde_json::json!(value).to_string()),
        None => "(unset)".to_owned(),
    }
}
