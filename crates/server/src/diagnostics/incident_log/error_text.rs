//! Removes the text of tasks' errors from incidents, because it can contain secrets.
//!
//! This edits finished sentences, since a stored incident lacks the facts from which its sentence was composed.

use super::entry::Entry;
use crate::diagnostics::error_causes::extract_cause;
use crate::proto::durable::EpisodeCause;
use crate::proto::v1alpha1::Incident;
use crate::queue::erase_errors::{ERASED, IMPORTED_ERROR_KEY};

/// Precedes the number of declined tasks, which a colon and their error follow.
pub const DECLINED: &str = "its workers decline ";

/// An incident's sentence without errors and causes, and without the reason of a pause, which a program may have taken
/// from an error.
pub fn without_errors(incident: &Incident) -> String {
    let text = match &*incident.kind {
        "failing" | "dead" => replace_quote(&incident.text, "1 cause"),
        // A paused limit is the subject, and its name is quoted.
        "paused" if incident.subject.is_empty() => {
            replace_quote(&incident.text, "").replace(" ()", "")
        }
        _ => incident.text.clone(),
    };
    let text = match text.split_once(IMPORTED_ERROR_KEY) {
        Some((before, _)) => format!("{before}the same imported error"),
        None => text,
    };
    match text.split_once(DECLINED) {
        Some((before, tasks)) => {
            let tasks = tasks.split(": ").next().unwrap_or_default();
            format!("{before}{DECLINED}{tasks}")
        }
        None => text,
    }
}

/// Replaces everything from the first quotation mark to the last, because an error can contain them too.
pub(super) fn replace_quote(text: &str, replacement: &str) -> String {
    let Some((before, quoted)) = text.split_once('“') else {
        return text.to_owned();
    };
    let after = quoted.rsplit_once('”').map_or("", |(_, after)| after);
    format!("{before}{replacement}{after}")
}

impl Entry {
    /// Erases the quoted errors, and all causes except those that `remains` accepts.
    pub fn erase_errors(&mut self, remains: impl Fn(&str) -> bool) {
        let erased = extract_cause(ERASED);
        let is_gone = |cause: &str| !cause.is_empty() && !remains(cause);
        if self.kind != "paused" {
            self.text = without_errors(self);
        }
        self.causes.retain(|one| !is_gone(&one.cause));
        for cause in self
            .causes
            .iter_mut()
            .filter(|it| !it.last_error.is_empty())
        {
            ERASED.clone_into(&mut cause.last_error);
        }
        let state = &mut self.state;
        state.affected.retain(|it| !it.contains(IMPORTED_ERROR_KEY));
        for episode in &mut state.episodes {
            // The counts remain, or the episode's dead tasks would be reported again.
            let is_merged = |one: &mut EpisodeCause| one.cause == erased || is_gone(&one.cause);
            let merged = episode.causes.extract_if(.., is_merged);
            let merged = merged.reduce(|sum, one| EpisodeCause {
                failures: sum.failures + one.failures,
                settled: sum.settled + one.settled,
                ..sum
            });
            let cause = erased.clone();
            (episode.causes).extend(merged.map(|sum| EpisodeCause { cause, ..sum }));
            (episode.causes).sort_by_key(|one| std::cmp::Reverse(one.failures));
        }
        if let ["failing", queue, subject, cause] =
            state.key.splitn(4, '\n').collect::<Vec<_>>()[..]
            && is_gone(cause)
        {
            state.key = format!("failing\n{queue}\n{subject}\n{erased}");
        }
    }
}
