//! The sets of tasks that can be listed.

use crate::store::rows::task::{DEAD, Task};

/// A set of tasks that can be listed, in uuid order. For server-generated uuids, that is submission order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskList<'a> {
    /// The live tasks of a queue, in all its states.
    Queue {
        /// The queue.
        queue: &'a str,
    },
    /// The live tasks of a queue and state.
    State {
        /// The queue.
        queue: &'a str,
        /// The state.
        state: &'a str,
    },
    /// The dead tasks of all queues.
    Dead,
    /// The live tasks of a run.
    Run {
        /// The run.
        run: &'a str,
    },
    /// The archived tasks of a queue.
    Archived {
        /// The queue.
        queue: &'a str,
    },
}

impl TaskList<'_> {
    /// Whether the list contains a task. Assumes that the task is live, or archived for a list of archived tasks.
    pub fn contains(&self, task: &Task) -> bool {
        match self {
            Self::Queue { queue } | Self::Archived { queue } => *task.queue == **queue,
            Self::State { queue, state } => {
                *task.queue == **queue && *task.current_state == **state
            }
            Self::Dead => *task.current_state == *DEAD,
            Self::Run { run } => *task.extras.run == **run,
        }
    }
}
