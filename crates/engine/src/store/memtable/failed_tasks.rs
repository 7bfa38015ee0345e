//! Tracks changes to live tasks that have failed, died or been requeued, for the failure counts. None of this is part
//! of the log, the snapshot or the state hash.

use uuid::Uuid;

use crate::store::rows::{
    DEAD, Declined, History, Name, SharedExtras, Task, Transition, TransitionKind,
};

/// The maximum number of buffered changes. A consumer that drains them too rarely must recount from scratch.
const MAX_BUFFERED_CHANGES: usize = 50_000;

/// A live task that has failed, died or been requeued. It shares its strings with the task's row.
#[derive(Clone, Debug)]
pub struct FailedTask {
    /// The task.
    pub uuid: Uuid,
    /// Its queue.
    pub queue: Name,
    /// Its state.
    pub state: Name,
    /// Its stage.
    pub stage: Name,
    /// Whether it gets no further attempt.
    pub is_dead: bool,
    /// When it changed last, nanoseconds since 1970.
    pub update_time_ns: i64,
    /// How long workers have been declining it; 0 unless they declined its latest attempt.
    pub declined_for_ns: i64,
    /// Its last error, metadata and failures.
    pub extras: SharedExtras,
    history: History,
}

/// A failed task before and after a change. A side is `None` if the task was not live, or had not failed, died or been
/// requeued.
#[derive(Clone, Debug)]
pub struct FailedTaskChange {
    /// Before the change.
    pub before: Option<FailedTask>,
    /// After the change.
    pub after: Option<FailedTask>,
}

impl FailedTask {
    /// The failure information of a live task; `None` for most tasks.
    pub fn of(task: &Task) -> Option<Self> {
        let extras = &task.extras;
        let is_troubled = extras.failures > 0
            || *task.current_state == *DEAD
            || !extras.last_error.is_empty()
            || !extras.operators.is_empty();
        is_troubled.then(|| Self {
            uuid: task.uuid,
            queue: task.queue.clone(),
            state: task.current_state.clone(),
            stage: task.stage().clone(),
            is_dead: task.is_dead(),
            update_time_ns: task.update_time_ns,
            declined_for_ns: (extras.declined.as_ref())
                .filter(|it| it.attempt == task.attempt && it.class != Declined::SKIPPED)
                .filter(|_| !task.is_dead())
                .map_or(0, |it| it.waited_ns),
            extras: extras.clone(),
            history: task.history.clone(),
        })
    }

    /// The transition that ended its last failed attempt.
    pub fn last_failure(&self) -> Option<&Transition> {
        let mut transitions = self.history.newest_first();
        transitions.find(|one| is_failure(one))
    }

    /// Its last failure before its latest move.
    pub fn failure_before_move(&self) -> Option<&Transition> {
        let transitions = self.history.newest_first();
        let mut earlier = transitions.skip_while(|one| one.kind != TransitionKind::Updated);
        earlier.find(|one| is_failure(one))
    }

    /// The earliest of its counted failures that its history retains.
    pub fn first_failure(&self) -> Option<&Transition> {
        let failures = self.history.newest_first().filter(|one| is_failure(one));
        failures
            .take(usize::try_from(self.extras.failures).unwrap_or(0))
            .last()
    }

    /// The ends of its most recent attempts, newest first, for as long as those were expired leases. A shutdown
    /// that was cut short doesn't count.
    pub fn expired_leases(&self) -> impl Iterator<Item = &Transition> {
        let ends = self
            .history
            .newest_first()
            .filter(|one| one.kind != TransitionKind::Claimed);
        let crashes = self
            .extras
            .lost_leases
            .map_or(self.extras.failures, |lost| lost.crashes.into());
        ends.take_while(|one| one.kind == TransitionKind::TimedOut)
            .take(usize::try_from(crashes).unwrap_or(0))
    }

    /// Includes a crash that used no attempt, because the handler's start was not reported.
    fn failures(&self) -> i64 {
        let crashes = self.extras.lost_leases.map_or(0, |lost| lost.crashes);
        self.extras.failures.max(crashes.into())
    }

    /// Whether the task is being retried after a failure. False if it has since been updated to another state.
    pub fn is_retried(&self) -> bool {
        if self.is_dead || self.failures() == 0 {
            return false;
        }
        let mut to = &self.state;
        for transition in self.history.newest_first() {
            let moved_on = transition.kind == TransitionKind::Updated && transition.from != *to;
            if moved_on || is_failure(transition) {
                return !moved_on;
            }
            to = &transition.from;
        }
        false
    }

    /// The operators who requeued the task and the times, newest first.
    pub fn requeues(&self) -> impl Iterator<Item = (&Name, i64)> {
        let operators = &self.extras.operators;
        let newest = self.history.retained() + self.history.dropped();
        // Most tasks record no operator, so avoid scanning their long history.
        let looked_at = if operators.is_empty() { 0 } else { usize::MAX };
        let transitions = self.history.newest_first().take(looked_at);
        let numbered = transitions.zip((0..=newest).rev());
        numbered
            .filter(|(transition, _)| transition.kind == TransitionKind::Requeued)
            .filter_map(|(transition, number)| {
                let (_, operator) = operators.iter().find(|(of, _)| *of == number)?;
                Some((operator, transition.at_ns))
            })
    }
}

fn is_failure(transition: &Transition) -> bool {
    matches!(
        transition.kind,
        TransitionKind::Failed | TransitionKind::TimedOut
    )
}

/// Records changes to failed tasks while a consumer is counting them. Costs almost nothing otherwise.
#[derive(Debug, Default)]
pub struct FailedTaskTracker {
    is_watched: bool,
    changes: Vec<FailedTaskChange>,
}

impl FailedTaskTracker {
    /// Records a change to a live task.
    pub fn record(&mut self, before: Option<&Task>, after: Option<&Task>) {
        if !self.is_watched {
            return;
        }
        let [before, after] = [before, after].map(|task| task.and_then(FailedTask::of));
        if before.is_none() && after.is_none() {
            return;
        }
        if self.changes.len() == MAX_BUFFERED_CHANGES {
            *self = Self::default();
            return;
        }
        self.changes.push(FailedTaskChange { before, after });
    }

    /// Returns the changes since the last call, or `None` if some were lost. The caller must then recount from scratch,
    /// and receives the changes from now on.
    pub fn take(&mut self) -> Option<Vec<FailedTaskChange>> {
        let was_watched = std::mem::replace(&mut self.is_watched, true);
        let changes = std::mem::take(&mut self.changes);
        was_watched.then_some(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::rows::Extras;
    use crate::testing::task;
    use TransitionKind::{Claimed, Failed, Requeued, Updated};

    /// A task in a state, after these transitions.
    fn after(state: &str, failures: i64, happened: &[(TransitionKind, &str)]) -> Task {
        let mut task = task(1);
        task.current_state = state.into();
        for (at_ns, (kind, from)) in (10..).step_by(10).zip(happened) {
            task.history = task.history.with(Transition {
                at_ns,
                kind: *kind,
                from: (*from).into(),
                worker: "one".into(),
                attempt: 1,
            });
        }
        let extras = Extras {
            failures,
            operators: vec![(4, "ann".into())],
            ..Extras::default()
        };
        task.extras = extras.into();
        task
    }

    fn is_retried(task: &Task) -> bool {
        FailedTask::of(task).unwrap().is_retried()
    }

    #[test]
    fn a_task_is_retried_until_it_moves_on() {
        let failed = [(Claimed, "new"), (Failed, "new-working")];
        assert!(is_retried(&after("new", 1, &failed)));
        let again = [&failed[..], &[(Claimed, "new")]].concat();
        assert!(is_retried(&after("new-working", 1, &again)));
        let told = [&again[..], &[(Updated, "new-working")]].concat();
        assert!(is_retried(&after("new-working", 1, &told)));
        assert!(!is_retried(&after("next", 1, &told)));
        assert!(!is_retried(&after("dead", 1, &failed)));
    }

    #[test]
    fn who_requeued_a_task_is_known() {
        let steps = [
            (Claimed, "new"),
            (Failed, "new-working"),
            (Requeued, "dead"),
            (Requeued, "dead"),
        ];
        let troubled = FailedTask::of(&after("new", 0, &steps)).unwrap();
        let requeues: Vec<_> = troubled.requeues().collect();
        assert_eq!(requeues, [(&"ann".into(), 40)]);
        assert_eq!(troubled.last_failure().unwrap().at_ns, 20);
    }

    #[test]
    fn whoever_comes_too_late_counts_anew() {
        let mut notes = FailedTaskTracker::default();
        let row = after("dead", 1, &[]);
        notes.record(None, Some(&row));
        assert!(notes.take().is_none());
        notes.record(None, Some(&row));
        notes.record(Some(&task(1)), None);
        assert_eq!(notes.take().unwrap().len(), 1);
        (0..=MAX_BUFFERED_CHANGES).for_each(|_| notes.record(Some(&row), None));
        assert!(notes.take().is_none());
        assert!(notes.take().unwrap().is_empty());
    }
}
