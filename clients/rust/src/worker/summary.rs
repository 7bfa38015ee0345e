//! Counts of the outcomes of a worker's tasks.

use tokio::task::JoinError;

/// The outcome of a held task, which [`Summary`] counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskEnd {
    Completed,
    Moved,
    Suspended,
    GivenBack,
    NotTried,
    Dead,
    Lost,
    Released,
    Unknown,
}

/// The number of a worker's tasks with each outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Tasks that were completed, with or without a next task.
    pub completed: u64,
    /// Tasks that were moved to another state.
    pub moved: u64,
    /// Tasks that were suspended to wait for a signal, a child task or a timeout.
    pub suspended: u64,
    /// Tasks that were released for a retry, because the handler requested one, failed, panicked or exceeded a time limit.
    pub given_back: u64,
    /// The tasks in `given_back` whose failure was [not tried](crate::Failure::not_tried), and used no attempt.
    pub not_tried: u64,
    /// Tasks that went to the state `dead`.
    pub dead: u64,
    /// Tasks whose lease was lost.
    pub lost: u64,
    /// Tasks that were released unfinished, because the worker shut down or could not start them in time.
    pub released: u64,
    /// Tasks whose outcome is unknown, because no node served the call in time. Any that did not finish are released
    /// when their leases expire.
    pub unknown: u64,
}

impl Summary {
    /// Counts one more task.
    pub(super) fn add(&mut self, end: Result<TaskEnd, JoinError>) {
        self.not_tried += u64::from(matches!(end, Ok(TaskEnd::NotTried)));
        let figure = match end {
            Ok(TaskEnd::Completed) => &mut self.completed,
            Ok(TaskEnd::Moved) => &mut self.moved,
            Ok(TaskEnd::Suspended) => &mut self.suspended,
            Ok(TaskEnd::GivenBack | TaskEnd::NotTried) => &mut self.given_back,
            Ok(TaskEnd::Dead) => &mut self.dead,
            Ok(TaskEnd::Lost) => &mut self.lost,
            Ok(TaskEnd::Released) => &mut self.released,
            Ok(TaskEnd::Unknown) | Err(_) => &mut self.unknown,
        };
        *figure += 1;
    }
}
