//! Reports arguments of `limit set` that probably don't have the intended effect.

use corndogs_console::escape::{escape_name, shell_quote};
use corndogs_console::notice::print_note;

use crate::proto::v1alpha1::{GetLimitsResponse, Limit};

pub fn warn_about_key_path(by: &[String]) {
    if let Some(path) = by.iter().find(|key| key.contains('/')) {
        let keys: Vec<String> = path
            .split('/')
            .map(|key| format!("--by {}", shell_quote(key)))
            .collect();
        let (path, keys) = (escape_name(path), keys.join(" "));
        print_note(&format!(
            "{path} is treated as a single metadata key; for several keys, use {keys}"
        ));
    }
}

pub fn warn_about_run_without_period(requested: &Limit, saved: &GetLimitsResponse) {
    let is_by_run = requested.by.iter().any(|key| key == "run");
    if is_by_run && saved.limits.iter().any(|limit| limit.per == 0) {
        print_note(
            "without --per, only a run's tasks in flight count; for a total budget per run, create the limit with a long period, such as --per 365d",
        );
    }
}

pub fn warn_about_overrides(requested: &Limit) {
    let mut overrides = requested.amounts.iter();
    if let Some((key, _)) = overrides.find(|(key, amount)| key.contains('*') && **amount >= 0) {
        print_note(&format!(
            "--for matches {} literally; for a pattern, use --tier",
            escape_name(key)
        ));
    }
}

pub fn warn_about_removed_queues(requested: &Limit, previous: &GetLimitsResponse) {
    let mut known = previous.limits.iter();
    let Some(previous) = known.find(|limit| limit.name == requested.name) else {
        return;
    };
    let removed = previous
        .queues
        .iter()
        .filter(|queue| !requested.queues.contains(queue));
    let removed: Vec<String> = removed.map(|queue| escape_name(queue)).collect();
    if previous.queues.is_empty() {
        print_note("the limit no longer applies to all queues");
    } else if !removed.is_empty() {
        print_note(&format!(
            "the limit no longer applies to {}, because -q replaces the list of queues",
            removed.join(", ")
        ));
    }
}
