//! Determines which commands need more disk space. A node with an almost full disk rejects them, but accepts all
//! others, since those finish tasks. [`memory`] does the same for memory.
//!
//! The node that receives a call makes this decision, so the state machine has no rule for it.

pub mod memory;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use uuid::Uuid;

use super::health::Health;
use super::{Node, NodeError};
use crate::proto::durable::{
    Command, Complete, Submit, Target, Update, WriteRecords, bulk, command::Kind,
};
use crate::queue::effects_of;
use crate::store::View;

const DELAYED_MESSAGE: &str =
    "the disk is almost full, so this call must wait until space is reclaimed; retry later";

/// On an almost full disk, error messages are cut to this length.
const SHORT_ERROR_BYTES: usize = 128;

/// The limits that the last check of the disk has set, in addition to the node's health.
#[derive(Debug)]
pub struct Admission {
    /// Once the log has written this many bytes, writes that need more space wait for the next check. A burst could
    /// otherwise fill the disk between two checks.
    pub max_log_bytes: AtomicU64,
    /// Whether claims wait, because workers use space faster than it is reclaimed.
    pub delays_claims: AtomicBool,
    /// Whether any of the space that is reserved for draining is left. Steps and next tasks may use it, since
    /// accepted tasks cannot finish otherwise.
    pub may_tasks_grow: AtomicBool,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            max_log_bytes: AtomicU64::new(u64::MAX),
            delays_claims: AtomicBool::default(),
            may_tasks_grow: AtomicBool::default(),
        }
    }
}

impl Node {
    /// Rejects commands that the node's health, free space or memory doesn't allow.
    pub(super) fn check_admission(&self, commands: &[Command]) -> Result<(), NodeError> {
        let kinds = || commands.iter().filter_map(|command| command.kind.as_ref());
        let mut is_delayed = false;
        if !self.health.accepts_all_writes() {
            let health = self.health.get();
            if let Some(why) = health.write_rejection() {
                return Err(NodeError::Unavailable(why));
            }
            if let Health::Tight(why) = health
                && self.exceeds_reserve(kinds())?
            {
                return Err(NodeError::DiskFull(why));
            }
            is_delayed = self.delays_claims()
                && kinds().any(|kind| matches!(kind, Kind::Claim(_) | Kind::ClaimTasks(_)))
                || kinds().any(has_long_error);
        }
        if let Some(error) = kinds().find_map(|kind| self.memory_rejection(kind)) {
            return Err(error);
        }
        match is_delayed || self.has_outrun_disk_check() && self.any_grows(kinds())? {
            true => Err(NodeError::AwaitsSpace(DELAYED_MESSAGE.to_owned())),
            false => Ok(()),
        }
    }

    /// The error for a command that needs more memory than is left.
    pub(super) fn memory_rejection(&self, kind: &Kind) -> Option<NodeError> {
        self.memory.rejection(&self.store, kind)
    }

    /// Whether claims must wait until space is reclaimed.
    pub(super) fn delays_claims(&self) -> bool {
        !self.health.accepts_all_writes() && self.admission.delays_claims.load(Ordering::Relaxed)
    }

    /// The error for a command that must wait until tasks have finished, on a node that accepts other writes.
    pub fn space_rejection(&self, command: &Command) -> Option<NodeError> {
        if let Some(error) = self.memory_rejection(command.kind.as_ref()?) {
            return Some(error);
        }
        if self.health.accepts_all_writes() || self.makes_room.load(Ordering::Relaxed) {
            return None;
        }
        let Health::Tight(why) = self.health.get() else {
            return None;
        };
        self.exceeds_reserve(command.kind.iter())
            .ok()?
            .then_some(NodeError::DiskFull(why))
    }

    /// Whether this node's disk has space for a command.
    pub fn has_space_for(&self, kind: &Kind) -> bool {
        self.health.accepts_all_writes()
            || matches!(self.exceeds_reserve([kind].into_iter()), Ok(false))
    }

    /// Whether any command needs space that the reserve for draining doesn't cover.
    fn exceeds_reserve<'a>(
        &self,
        kinds: impl Iterator<Item = &'a Kind>,
    ) -> Result<bool, NodeError> {
        let may_tasks_grow = self.admission.may_tasks_grow.load(Ordering::Relaxed);
        self.any_grows(kinds.filter(|kind| !(may_tasks_grow && advances_task(kind))))
    }

    fn any_grows<'a>(&self, mut kinds: impl Iterator<Item = &'a Kind>) -> Result<bool, NodeError> {
        self.read_local(|view| Ok(kinds.any(|kind| needs_more_space(view, kind))))
    }

    fn has_outrun_disk_check(&self) -> bool {
        let limit = self.admission.max_log_bytes.load(Ordering::Relaxed);
        limit < u64::MAX
            && self.raft.log().stats().written_bytes + self.proposer.proposed_bytes() >= limit
    }
}

fn advances_task(kind: &Kind) -> bool {
    if let Kind::SendMessage(send) = kind {
        return send.submit.is_none();
    }
    matches!(
        kind,
        Kind::SaveStep(_)
            | Kind::BeginStep(_)
            | Kind::Signal(_)
            | Kind::Suspend(_)
            | Kind::Update(_)
            | Kind::WriteRecords(_)
            | Kind::Fail(_)
            | Kind::Cancel(_)
            | Kind::Complete(_)
            | Kind::CompleteTasks(_)
    )
}

fn has_long_error(kind: &Kind) -> bool {
    let Kind::Fail(fail) = kind else {
        return matches!(kind, Kind::Release(release) if release.message.len() > SHORT_ERROR_BYTES);
    };
    fail.message.len() > SHORT_ERROR_BYTES
        || fail
            .error_details
            .iter()
            .any(|details| !details.stack_trace.is_empty())
}

/// Removes what would make a failing backlog outgrow the disk. The failures themselves must be accepted.
pub fn shorten_errors(commands: &mut [Command]) {
    for command in commands {
        let message = match &mut command.kind {
            Some(Kind::Fail(fail)) => {
                if let Some(details) = &mut fail.error_details {
                    details.stack_trace.clear();
                }
                &mut fail.message
            }
            Some(Kind::Release(release)) => &mut release.message,
            _ => continue,
        };
        message.truncate(message.floor_char_boundary(SHORT_ERROR_BYTES));
    }
}

/// Whether a command needs more space than the data that it replaces.
fn needs_more_space(view: &dyn View, kind: &Kind) -> bool {
    let stores = |batch: &WriteRecords| batch.writes.iter().any(|write| write.ttl_s > 0);
    if effects_of(kind)
        .is_some_and(|effects| !effects.tasks.is_empty() || effects.records.iter().any(stores))
    {
        return true;
    }
    match kind {
        Kind::Fail(fail) => is_payload_larger(view, fail.target.as_ref(), &fail.payload),
        Kind::Submit(_) | Kind::SubmitTasks(_) => true,
        Kind::PutSchedule(_) | Kind::RunSchedule(_) => true,
        Kind::BeginStep(_) | Kind::SaveStep(_) | Kind::SendMessage(_) => true,
        Kind::Signal(signal) => !signal.ends_wait,
        Kind::Suspend(suspend) => {
            suspend.waits.iter().any(|wait| wait.child.is_some())
                || suspend.caught.iter().any(|error| error.failure.is_some())
        }
        Kind::WriteRecords(batch) => stores(batch),
        Kind::Tick(tick) => !tick.is_skipped,
        Kind::Update(Update {
            target, payload, ..
        }) => is_payload_larger(view, target.as_ref(), payload),
        Kind::Complete(complete) => submits_more(view, complete),
        Kind::CompleteTasks(batch) => batch.tasks.iter().any(|task| submits_more(view, task)),
        Kind::Bulk(step) => match &step.act {
            Some(bulk::Act::Change(change)) => {
                let payload = change.payload.as_ref();
                payload.is_some_and(|payload| !payload.is_empty())
            }
            _ => false,
        },
        _ => false,
    }
}

/// Whether a completion submits several tasks, or one with a larger payload than its own.
fn submits_more(view: &dyn View, complete: &Complete) -> bool {
    let is_larger =
        |next: &Submit| is_payload_larger(view, complete.target.as_ref(), &next.payload);
    !complete.further_tasks.is_empty() || complete.next_task.as_ref().is_some_and(is_larger)
}

/// Whether a payload is larger than the target task's. An empty payload never is.
fn is_payload_larger(view: &dyn View, target: Option<&Target>, payload: &Bytes) -> bool {
    if payload.is_empty() {
        return false;
    }
    let uuid = target.and_then(|target| Uuid::from_slice(&target.uuid).ok());
    let task = uuid.and_then(|uuid| view.live(uuid).ok().flatten());
    // If the task doesn't exist, the command changes nothing.
    task.is_some_and(|task| payload.len() > task.payload.len())
}
