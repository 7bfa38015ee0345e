//! Helpers shared by the steps of all commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::now::Now;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{Extras, Task, Timer};
use crate::store::{Change, StoreError, TimerRange, View};
use crate::version;

/// How many rows a step scans if the command specifies no limit.
const DEFAULT_LIMIT: usize = 1000;
/// How many due tasks a log entry processes before its commands if the previous entry left a backlog. The entry's calls
/// wait for this work, so the rest is left to the steps that the leader proposes.
pub(crate) const BACKLOG_LIMIT: usize = 16;

/// A command's outcome, and its changes in order.
pub type Step = (Outcome, Vec<Change>);

/// Returns how many rows a step scans: the command's limit or, if that is 0, a default that is small enough not to
/// delay other commands for long.
pub(crate) fn limit_or_default(given: u32) -> usize {
    match given {
        0 => DEFAULT_LIMIT,
        given => given as usize,
    }
}

/// Returns the changes that a log entry makes before its commands. `due` returns the changes that are due by a given
/// time, up to a limit, and whether more remain. If some were already due at `before`, the time of the previous entry,
/// this entry processes only a few.
pub(crate) fn due_before_commands<V: View>(
    view: &V,
    (before, now): (Now, Now),
    due: impl Fn(
        &V,
        Option<&str>,
        Now,
        usize,
        &mut PayloadBudget,
    ) -> Result<(Vec<Change>, bool), StoreError>,
) -> Result<Vec<Change>, StoreError> {
    let budget = &mut PayloadBudget::for_step(view);
    let (few, more) = due(view, None, now, BACKLOG_LIMIT, budget)?;
    if !more
        || budget.is_spent()
        || view.has(version::SMALL_BACKLOG_STEPS) && due(view, None, before, 0, budget)?.1
    {
        return Ok(few);
    }
    let budget = &mut PayloadBudget::for_step(view);
    Ok(due(view, None, now, DEFAULT_LIMIT, budget)?.0)
}

/// Up to `limit` tasks of one queue, or of all, whose timer is due at `until_ns` or earlier, and whether there are more.
pub(crate) fn due_timers(
    view: &impl View,
    (timer, queue): (Timer, Option<&str>),
    until_ns: i64,
    limit: usize,
) -> Result<(Vec<Uuid>, bool), StoreError> {
    let range = TimerRange {
        queue,
        after: None,
        until_ns,
        limit: limit.saturating_add(1),
    };
    let due = view.timers(timer, range)?;
    let more = due.len() > limit;
    let tasks = due.into_iter().take(limit).map(|(_, uuid)| uuid);
    Ok((tasks.collect(), more))
}

/// Returns a step that rejects the command and changes nothing.
pub(crate) fn reject(refusal: Rejection) -> Step {
    (Outcome::Refused(refusal), Vec::new())
}

/// Returns the change that modifies a live task's optional fields without adding a transition to its history.
pub(crate) fn amend(before: Arc<Task>, change: impl FnOnce(&mut Extras)) -> Change {
    let after = Arc::new(Task {
        extras: before.extras.with(change),
        ..Task::clone(&before)
    });
    Change::Amend { before, after }
}

/// Reads a uuid from a command.
pub(crate) fn parse_uuid(bytes: &Bytes) -> Result<Uuid, Rejection> {
    Uuid::from_slice(bytes).map_err(|_| Rejection::Malformed {
        reason: "its uuid is not 16 bytes long",
    })
}

/// Plans a change for each of the listed live tasks, in uuid order. The step ends early if they are large.
pub(crate) fn for_each_listed(
    view: &impl View,
    uuids: &[Bytes],
    plan: impl Fn(Arc<Task>, &mut PayloadBudget) -> Option<Change>,
) -> Result<Step, StoreError> {
    let mut uuids = match uuids
        .iter()
        .map(parse_uuid)
        .collect::<Result<BTreeSet<_>, _>>()
    {
        Ok(uuids) => uuids,
        Err(rejection) => return Ok(reject(rejection)),
    };
    let (mut changes, mut kept) = (Vec::new(), 0);
    let mut budget = PayloadBudget::for_step(view);
    while !budget.is_spent()
        && let Some(uuid) = uuids.pop_first()
    {
        let task = view.live(uuid)?.inspect(|task| budget.charge(task));
        match task.and_then(|task| plan(task, &mut budget)) {
            Some(change) => changes.push(change),
            None => kept += 1,
        }
    }
    let (tasks, more) = (changes.len() as u64, !uuids.is_empty());
    Ok((Outcome::Purged { tasks, kept, more }, changes))
}
