//! A claim that accompanies a completion or an update, and depends on its outcome.
//!
//! The two are separate commands, which a node proposes together. Each has its own idempotency record, so the claim can
//! be undone like any other, while a retry still receives the first response of the completion.

use crate::proto::durable::{Command, command::Kind};
use crate::queue::Outcome;

/// Whether a command is such a claim, and the command before it has been rejected or has matched no task.
pub(crate) fn is_skipped(command: &Command, previous: Option<&Outcome>) -> bool {
    let has_succeeded = matches!(
        previous,
        Some(Outcome::Completed { task: Some(_), .. } | Outcome::Task(Some(_)))
    );
    !has_succeeded && matches!(&command.kind, Some(Kind::Claim(claim)) if claim.needs_previous)
}

/// Whether a command is a claim that its node has skipped, and has proposed only for the response that its key may have.
pub(crate) fn only_replays(kind: Option<&Kind>) -> bool {
    matches!(kind, Some(Kind::Claim(claim)) if claim.only_replays)
}
