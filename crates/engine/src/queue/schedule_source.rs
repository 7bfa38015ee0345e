//! Who has declared a schedule, and whose permissions its ticks use.

use crate::proto::durable::Schedule;

/// A program, through a client library or the API.
pub const APPLICATION: &str = "application";
/// An operator, through the command line or the dashboard.
pub const COMMAND: &str = "command";
/// A settings file.
pub const FILE: &str = "file";
/// In a request: an edit, which leaves the stored source as it is.
pub const UNCHANGED: &str = "unchanged";

/// Whether two schedules differ at most in their pauses and their state.
pub fn has_same_definition(one: &Schedule, other: &Schedule) -> bool {
    (&one.cron, &one.time_zone, one.missed, &one.task)
        == (&other.cron, &other.time_zone, other.missed, &other.task)
}

/// Keeps the pause of an operator or a file if the request names no source, as a program's declaration at each start
/// does. It must precede [`resolve`], which replaces the request's source.
pub(super) fn protect_pause(before: Option<&Schedule>, new: &mut Schedule, keeps_pause: &mut bool) {
    let was_protected = before.is_some_and(|before| before.is_pause_protected);
    if was_protected && new.declared_by.is_empty() {
        *keeps_pause = true;
        new.declared_by = APPLICATION.to_owned();
    }
    let is_application = ["", APPLICATION].contains(&&*new.declared_by);
    new.is_pause_protected = match new.is_paused {
        true => was_protected || !is_application,
        false => was_protected && *keeps_pause,
    };
}

/// Replaces the source that a request names with the one to store. `keeps_pause` is that of the request.
pub(super) fn resolve(before: Option<&Schedule>, new: &mut Schedule, keeps_pause: bool) {
    let is_file = new.declared_by == FILE;
    let Some(before) = before else {
        new.is_paused_by_file = is_file && new.is_paused;
        match &*new.declared_by {
            "" => new.declared_by = APPLICATION.to_owned(),
            UNCHANGED => new.declared_by = COMMAND.to_owned(),
            _ => {}
        }
        return;
    };
    // Any other write makes the pause an operator's, which a file never ends.
    new.is_paused_by_file = is_file
        && match before.is_paused {
            true => before.is_paused_by_file && (new.is_paused || keeps_pause),
            false => new.is_paused,
        };
    let is_same = has_same_definition(before, new);
    // Earlier clients pause and resume a schedule by writing it back without a source.
    let is_edit = new.declared_by == UNCHANGED
        || new.declared_by.is_empty() && is_same && before.is_paused != new.is_paused;
    if is_edit && is_same {
        new.author.clone_from(&before.author);
    }
    // An operator's correction must not expose an application's schedule to pruning.
    if is_edit || new.declared_by == COMMAND && before.declared_by == APPLICATION {
        new.declared_by.clone_from(&before.declared_by);
    } else if new.declared_by.is_empty() {
        new.declared_by = APPLICATION.to_owned();
    }
    let leaves_file =
        before.declared_by == FILE && (new.declared_by != FILE || before.author != new.author);
    new.is_taken_from_file = !is_file && (before.is_taken_from_file || leaves_file);
}
