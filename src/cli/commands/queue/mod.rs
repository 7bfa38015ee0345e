//! `corndogs queue`: the settings and contents of queues.

pub mod affected_tasks;
mod counts;
mod display;
mod flags;
mod get;
mod list;
mod pause;
mod pause_target;
mod purge;
mod rate_limit;
pub mod retention;
mod settings;
mod stage;

pub use self::display::setting_key;
pub use self::flags::{NEW_BACKOFF, QueueFlags, SharedFlags, StageFlags};
pub use self::stage::{clear_stage_request, deadline_state, find_stage, stage_request};

verbs! {
    /// List, configure, pause and purge queues
    ///
    /// A queue exists as soon as a task is submitted to it; it does not have to be created.
    QueueCommand {
        List(list::ListQueues),
        Get(get::GetQueue),
        Set(Box<settings::SetQueue>),
        Pause(pause::PauseQueue),
        Resume(pause::ResumeQueue),
        Purge(Box<purge::PurgeQueue>),
        Delete(Box<purge::DeleteQueue>),
        DeleteLogs(super::task::log_deletion::DeleteQueueLogs),
        Names(counts::GetQueues),
        Counts(counts::CountTasks),
    }
}
