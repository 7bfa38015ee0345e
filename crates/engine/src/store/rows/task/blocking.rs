//! A task's dependencies and unique key, which can make it wait for other tasks.

use super::Task;
use crate::store::rows::extras::Join;
use crate::store::rows::name::Name;

impl Task {
    /// The task's join state, if it is a join that is still blocked.
    pub fn blocked_join(&self) -> Option<&Join> {
        self.extras.join.as_ref().filter(|join| join.is_held)
    }

    /// Blocks claims until other tasks unblock this one. Among the delayed tasks, it sorts as delayed indefinitely.
    pub fn block(&mut self) {
        self.not_before_ns = i64::MAX;
        self.is_delayed = true;
    }

    /// The earliest claim time requested at submit, nanoseconds since 1970; 0 means immediately.
    pub fn requested_not_before_ns(&self) -> i64 {
        match (&self.extras.behind, self.blocked_join()) {
            (Some(behind), _) => behind.not_before_ns,
            (None, Some(join)) => join.not_before_ns,
            (None, None) => self.not_before_ns,
        }
    }

    /// Its unique key, if it has one.
    pub fn unique_key(&self) -> Option<&Name> {
        Some(&self.extras.unique_key).filter(|key| !key.is_empty())
    }

    /// The unique key that the task holds, or will hold once the current holder has ended.
    pub fn requested_unique_key(&self) -> &Name {
        match &self.extras.behind {
            Some(_) => &self.extras.lost_key,
            None => &self.extras.unique_key,
        }
    }
}
