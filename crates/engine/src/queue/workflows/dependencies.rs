//! The dependencies of a submit: the tasks that it waits for (its parts), and the joins that wait for it.
//!
//! Cycles are impossible. A join can depend only on existing tasks, and a new task may block a join only if its own
//! dependencies also block that join.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::links::{PARTS_PER_LINK, join_key, link_to_join, parts_key};
use crate::proto::durable::{self, Submit};
use crate::queue::Rejection;
use crate::queue::base::queue_scope;
use crate::queue::base::step::{amend, parse_uuid};
use crate::store::rows::{IfPartFails, Join, Link, Task};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The maximum number of parts of a join.
const MAX_PARTS: u64 = 100_000;
/// The maximum number of joins that a task can be a part of.
const MAX_JOINS: u32 = 1000;

/// The tasks listed in a submit's `after` and `before`.
pub(crate) struct Dependencies {
    after: BTreeSet<Uuid>,
    /// The tasks of `after`, in request order.
    parts: Vec<Uuid>,
    before: BTreeSet<Uuid>,
    if_part_fails: IfPartFails,
    checked: AuthorizedQueues,
}

/// The queues that the tasks in a submit's `after` and `before` must belong to.
pub(crate) struct AuthorizedQueues {
    after: Vec<String>,
    before: Vec<String>,
}

impl AuthorizedQueues {
    /// Removes the authorized queues from a submit, because the caller's permissions may change before a retry.
    pub fn take(submit: &mut Submit) -> Self {
        Self {
            after: std::mem::take(&mut submit.after_queues),
            before: std::mem::take(&mut submit.before_queues),
        }
    }
}

impl Dependencies {
    /// Removes the dependencies from a submit and returns them.
    pub fn take(
        view: &impl View,
        submit: &mut Submit,
        unseen: &[Bytes],
        checked: AuthorizedQueues,
    ) -> Result<Self, Rejection> {
        let if_part_fails = match submit.if_part_fails() {
            durable::IfPartFails::Unspecified if !view.has(version::JOINS_WAIT) => IfPartFails::Run,
            durable::IfPartFails::Unspecified | durable::IfPartFails::Wait => IfPartFails::Wait,
            durable::IfPartFails::Run => IfPartFails::Run,
            durable::IfPartFails::Cancel => IfPartFails::Cancel,
        };
        let (mut after, before) = (
            std::mem::take(&mut submit.after),
            std::mem::take(&mut submit.before),
        );
        let mut named = Self {
            after: BTreeSet::new(),
            parts: Vec::with_capacity(after.len()),
            before: BTreeSet::new(),
            if_part_fails,
            checked,
        };
        if submit.unique_mode != 0 && !after.is_empty() {
            return Err(Rejection::Malformed {
                reason: "a task with dependencies cannot replace another task",
            });
        }
        if let Some(part) = after.iter().find(|part| unseen.contains(part)) {
            return Err(Rejection::NoPart {
                uuid: parse_uuid(part)?,
            });
        }
        if let Some(join) = before.iter().find(|join| unseen.contains(join)) {
            return Err(Rejection::NotHeldBack {
                uuid: parse_uuid(join)?,
            });
        }
        for part in after.drain(..) {
            let part = parse_uuid(&part)?;
            if named.after.insert(part) {
                named.parts.push(part);
            }
        }
        named.before = before.iter().map(parse_uuid).collect::<Result<_, _>>()?;
        Ok(named)
    }

    /// Whether the task waits for others.
    pub fn is_join(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Links a new task to its parts and to the joins that wait for it. Appends the changes that must be recorded
    /// before its submit.
    ///
    /// `ending` is the live task that the same step archives first.
    pub fn link(
        self,
        view: &impl View,
        task: &mut Task,
        ending: Option<&Task>,
        changes: &mut Vec<Change>,
    ) -> Result<Result<(), Rejection>, StoreError> {
        for join in &self.before {
            if let Err(refusal) = self.block_join(view, task, (*join, ending), changes)? {
                return Ok(Err(refusal));
            }
        }
        // The only part that can have changed so far is a dead task whose unique key this submit takes over.
        let changed = changes
            .first()
            .and_then(|change| change.live_rows().1)
            .cloned();
        for part in &self.parts {
            let is_ending = ending.is_some_and(|ending| ending.uuid == *part);
            let live = match changed.as_ref().filter(|changed| changed.uuid == *part) {
                Some(changed) => Some(changed.clone()),
                None => view.live(*part)?,
            };
            let is_found = |task: &Arc<Task>| {
                queue_scope::is_authorized(view, &self.checked.after, &task.queue)
            };
            if live.as_ref().is_some_and(|live| !is_found(live)) {
                return Ok(Err(Rejection::NoPart { uuid: *part }));
            }
            match live.filter(|_| !is_ending) {
                Some(live) if live.extras.joins >= MAX_JOINS => {
                    return Ok(Err(too_many_links(*part, MAX_JOINS.into())));
                }
                Some(live) => {
                    inherit_run(task, &live);
                    changes.push(increment_join_count(&live));
                }
                None if is_ending => {}
                None => match view.archived(*part)?.filter(is_found) {
                    Some(archived) => inherit_run(task, &archived),
                    None => return Ok(Err(Rejection::NoPart { uuid: *part })),
                },
            }
            changes.push(link_to_join(*part, task));
        }
        for (to, number) in self.parts.chunks(PARTS_PER_LINK as usize).zip(0..) {
            changes.push(Change::Link {
                key: parts_key(task.uuid, number),
                before: None,
                after: Some(Link {
                    to: to.to_vec(),
                    is_over: false,
                }),
            });
        }
        self.set_join_fields(task);
        Ok(Ok(()))
    }

    /// Records how many joins the task is a part of, and blocks the task if it has parts of its own.
    fn set_join_fields(&self, task: &mut Task) {
        if self.parts.is_empty() && self.before.is_empty() {
            return;
        }
        let parts = self.parts.len() as u64;
        let join = Join {
            is_held: true,
            parts,
            left: parts,
            if_part_fails: self.if_part_fails,
            not_before_ns: task.not_before_ns,
            last_part: None,
        };
        task.extras = task.extras.with(|extras| {
            extras.joins = self.before.len().try_into().unwrap_or(MAX_JOINS);
            extras.join = Some(join).filter(|join| join.parts > 0);
        });
        if parts > 0 {
            task.block();
        }
    }

    /// Adds a new task as a part of an existing join.
    fn block_join(
        &self,
        view: &impl View,
        task: &mut Task,
        (join, ending): (Uuid, Option<&Task>),
        changes: &mut Vec<Change>,
    ) -> Result<Result<(), Rejection>, StoreError> {
        let ends = |uuid: Uuid| ending.is_some_and(|ending| ending.uuid == uuid);
        let is_held = |join: &Arc<Task>| {
            let is_found = queue_scope::is_authorized(view, &self.checked.before, &join.queue);
            is_found && join.blocked_join().is_some() && !ends(join.uuid)
        };
        let Some(before) = view.live(join)?.filter(is_held) else {
            return Ok(Err(Rejection::NotHeldBack { uuid: join }));
        };
        for part in &self.parts {
            let is_live = view.live(*part)?.is_some() && !ends(*part);
            if is_live && view.link(&join_key(*part, &before))?.is_none() {
                return Ok(Err(Rejection::WaitsElsewhere { part: *part, join }));
            }
        }
        inherit_run(task, &before);
        let parts = before.blocked_join().map_or(0, |join| join.parts);
        if parts >= MAX_PARTS {
            return Ok(Err(too_many_links(join, MAX_PARTS)));
        }
        let key = parts_key(join, parts / PARTS_PER_LINK);
        let link = view.link(&key)?;
        let mut longer = link.clone().unwrap_or_default();
        longer.to.push(task.uuid);
        changes.push(Change::Link {
            key,
            before: link,
            after: Some(longer),
        });
        changes.push(link_to_join(task.uuid, &before));
        changes.push(amend(before, |extras| {
            if let Some(join) = &mut extras.join {
                join.parts += 1;
                join.left += 1;
            }
        }));
        Ok(Ok(()))
    }
}

/// A task without a run inherits the run of a task that it is linked to.
fn inherit_run(task: &mut Task, linked: &Task) {
    if task.extras.run.is_empty() && !linked.extras.run.is_empty() {
        task.extras = task
            .extras
            .with(|extras| extras.run = linked.extras.run.clone());
    }
}

fn too_many_links(uuid: Uuid, limit: u64) -> Rejection {
    Rejection::TooManyLinks { uuid, limit }
}

/// Returns the change that increments the number of joins that a live task is a part of.
fn increment_join_count(before: &Arc<Task>) -> Change {
    amend(before.clone(), |extras| extras.joins += 1)
}
