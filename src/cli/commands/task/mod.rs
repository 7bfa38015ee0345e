//! Commands that submit, claim, inspect and change tasks.

pub mod batch;
pub mod bulk;
mod bulk_failover;
pub mod bulk_operation;
pub mod celery;
pub mod claimed_task;
mod field_notes;
pub mod list_and_history;
pub mod log_deletion;
mod logs;
mod lookup;
mod messages;
pub mod no_op_reasons;
pub mod parts;
mod placement;
mod requeue;
mod rerun;
mod search;
mod signals;
pub mod state_names;
mod step_flags;
mod steps;
pub mod submit_get_claim;
pub mod sweep_timeouts;
mod task_table;
pub mod update;
pub mod wait_for_result;
pub mod wait_reasons;

verbs! {
    /// Submit, inspect, requeue and cancel tasks (jobs)
    TaskCommand {
        Submit(Box<submit_get_claim::SubmitTask>),
        List(Box<list_and_history::ListTasks>),
        Search(Box<search::SearchTasks>),
        Get(submit_get_claim::GetTask),
        Requeue(requeue::RequeueTask),
        RunNow(requeue::RunTaskNow),
        Rerun(rerun::RerunTask),
        Cancel(claimed_task::CancelTask),
        History(list_and_history::GetTaskHistory),
        Logs(logs::GetTaskLogs),
        DeleteLogs(log_deletion::DeleteTaskLogs),
        Parts(parts::GetParts),
        Steps(steps::ListSteps),
        Value(messages::GetValue),
        Signal(signals::SignalTask),
        Wake(signals::WakeTask),
        Send(Box<messages::SendMessage>),
        Reply(messages::GetReply),
        Update(Box<update::UpdateTask>),
        Claim(Box<submit_get_claim::NextTask>),
        Extend(claimed_task::ExtendTask),
        Complete(Box<claimed_task::CompleteTask>),
        Fail(claimed_task::FailTask),
        SubmitMany(batch::SubmitTasks),
        ClaimMany(Box<batch::NextTasks>),
        CompleteMany(batch::CompleteTasks),
        UpdateMany(Box<bulk::UpdateTasks>),
        RequeueMany(Box<bulk::RequeueTasks>),
        CancelMany(Box<bulk::CancelTasks>),
        SweepTimeouts(sweep_timeouts::SweepTimeouts),
    }
}
