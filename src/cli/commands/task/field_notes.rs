//! Explains the fields of `task get` that are easily misread.

use crate::proto::v1alpha1::Task;

/// Appends a note to each such value. Scripts compare the values, so this is only for a terminal.
pub fn add_notes(fields: &mut [(&'static str, String)], task: &Task, status: &str) {
    let is_completed = status == "completed";
    // The timeout of a waiting task limits its wait instead.
    let is_lease = task.timeout > 0 && task.attempt > 0 && (is_completed || status == "running");
    let is_above_maximum = task.max_attempts > 0 && task.attempt > task.max_attempts;
    for (name, value) in fields.iter_mut() {
        value.push_str(match *name {
            "timeout" if is_lease => " (lease duration)",
            "attempt" if is_above_maximum => " (counts every claim, not only failures)",
            "last_error" if is_completed => " (before the task was completed)",
            _ => "",
        });
    }
}
