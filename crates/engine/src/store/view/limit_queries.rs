//! The arguments and results of a view's queries about limits.

/// The number of tasks that limits admit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissibleCount {
    /// Tasks admitted now.
    pub now: u64,
    /// Tasks admitted within a minute.
    pub soon: u64,
}

impl AdmissibleCount {
    /// The sum of both counts.
    #[must_use]
    pub fn saturating_add(self, more: Self) -> Self {
        Self {
            now: self.now.saturating_add(more.now),
            soon: self.soon.saturating_add(more.soon),
        }
    }
}

impl From<u64> for AdmissibleCount {
    fn from(tasks: u64) -> Self {
        Self {
            now: tasks,
            soon: tasks,
        }
    }
}

/// Selects lanes by their queue and state.
pub type LaneFilter<'a> = &'a dyn Fn(&str, &str) -> bool;

/// Selects the tasks of [`View::oversized_heads`](super::View::oversized_heads).
#[derive(Clone, Copy, Debug)]
pub enum OversizedHeads<'a> {
    /// Those that are neither ordered nor in their side lane, and such tasks of paused functions.
    Movable,
    /// Those whose key begins with these values.
    Under(&'a str),
}

impl OversizedHeads<'_> {
    /// The maximum number of tasks in a result.
    pub const MAX: usize = 8;
}
