//! Decides whether a submit wakes a claim when it is proposed, instead of when it is applied.
//!
//! The claim then follows the submit in the log, usually in the same entry, so an idle worker gets the task after one
//! sync instead of two. A wrong guess costs an empty claim, so only submits whose task is almost certainly claimable
//! qualify.

use crate::now::Now;
use crate::proto::durable::{Command, Submit, command::Kind};
use crate::queue::read::claims;
use crate::store::View;
use crate::store::claim_wakeups::Lane;

/// The command's submit, if it creates a new task that waits for nothing.
pub fn immediate_submit(command: &Command) -> Option<&Submit> {
    let Some(Kind::Submit(submit)) = &command.kind else {
        return None;
    };
    let may_exist = submit.client_uuid || !submit.unique_key.is_empty();
    let may_wait = submit.not_before_ns != 0 || !submit.after.is_empty();
    (!may_exist && !may_wait).then_some(submit)
}

/// Whether no pause, limit or ordering can hold back a new task in this lane.
pub fn is_unrestricted(view: &impl View, (queue, state): &Lane, now: Now) -> bool {
    let controls = view.controls();
    controls.limits().for_queue(queue).next().is_none()
        && controls.group_keys(queue).is_empty()
        && claims::claimable(view, queue, state, now).is_ok_and(|lane| lane.claims.is_none())
}
