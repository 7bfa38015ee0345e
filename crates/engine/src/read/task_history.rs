//! A task's history in the form that clients see.

use crate::queue::steps::inbox;
use crate::store::rows::{
    MIN_RETAINED_TRANSITIONS, Name, TIME_LIMIT_EXCEEDED, Task, TransitionKind,
};

/// A transition as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// Nanoseconds since 1970.
    pub at_ns: i64,
    /// What happened: `submitted`, or the name of a [`TransitionKind`].
    pub kind: &'static str,
    /// The previous state; empty for a submit.
    pub from: Name,
    /// The new state.
    pub to: Name,
    /// The worker that claimed the task, or held it until then; empty if there was none, or it gave no name.
    pub worker: Name,
    /// How often the task had been claimed at that point.
    pub attempt: i64,
    /// Why the attempt failed, or what the archived task left unread.
    pub error: Name,
    /// The operator who made the change.
    pub operator: Name,
}

/// A task's newest transitions, oldest first, and how many came before them. The submit counts as the first transition.
pub fn entries(task: &Task) -> (Vec<HistoryEntry>, u64) {
    let mut to = task.current_state.clone();
    let mut shown = Vec::with_capacity(task.history.retained() as usize + 1);
    let newest = task.history.retained() + task.history.dropped();
    for (number, transition) in (1..=newest).rev().zip(task.history.newest_first()) {
        let from = transition.from.clone();
        let error = match transition.kind {
            TransitionKind::Failed | TransitionKind::Released => {
                find_text(&task.extras.errors, &transition.attempt)
            }
            // A framework's worker interrupts its handler if it finds this error.
            TransitionKind::TimedOut => Some(find_text(&task.extras.errors, &transition.attempt))
                .filter(|error| error.starts_with(TIME_LIMIT_EXCEEDED))
                .unwrap_or_default(),
            TransitionKind::Completed | TransitionKind::Canceled | TransitionKind::Expired => {
                describe_unread(task)
            }
            _ => Name::default(),
        };
        shown.push(HistoryEntry {
            error,
            operator: find_text(&task.extras.operators, &number),
            at_ns: transition.at_ns,
            kind: transition.kind.name(),
            from: from.clone(),
            to: std::mem::replace(&mut to, from),
            worker: transition.worker.clone(),
            attempt: transition.attempt,
        });
    }
    let all = u64::from(task.history.retained()) + u64::from(task.history.dropped()) + 1;
    if task.history.dropped() == 0 {
        shown.push(HistoryEntry {
            at_ns: task.submit_time_ns,
            kind: "submitted",
            from: Name::default(),
            to,
            worker: Name::default(),
            attempt: 0,
            error: Name::default(),
            operator: Name::default(),
        });
    }
    shown.truncate(MIN_RETAINED_TRANSITIONS as usize);
    shown.reverse();
    let dropped = all - shown.len() as u64;
    (shown, dropped)
}

fn describe_unread(task: &Task) -> Name {
    const MAX_BYTES: usize = 200;
    let unread = inbox::unread(task, true).into_iter();
    let items: Vec<_> = unread
        .map(|(source, name, count)| match count {
            1 => format!("{source} {name:?}"),
            _ => format!("{count} {source}s {name:?}"),
        })
        .collect();
    if items.is_empty() {
        return Name::default();
    }
    let text = format!("unread: {}", items.join(", "));
    text[..text.floor_char_boundary(MAX_BYTES)].into()
}

/// The text with that number; empty if there is none.
fn find_text<N: PartialEq>(texts: &[(N, Name)], wanted: &N) -> Name {
    let known = texts.iter().find(|(number, _)| number == wanted);
    known.map(|(_, text)| text.clone()).unwrap_or_default()
}
