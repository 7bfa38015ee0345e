//! Joins (fan-in): tasks that are blocked until their dependencies, called parts, have finished.
//!
//! A part counts as finished while it is archived or dead. A join's row stores only counts. Links lead from a join to
//! its parts, in order, and from each part to its joins. When a part ends, dies or is requeued, the same step
//! re-evaluates its joins by comparing the status stored in the links with the part's actual status. Re-evaluation is
//! therefore idempotent.

use std::sync::Arc;

use uuid::Uuid;

use super::links::{join_links, linked_join};
use super::{results, retained_parts};
use crate::now::Now;
use crate::queue::TaskRow;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::{interned_names, lookup};
use crate::queue::rules::archive::to_archived;
use crate::queue::rules::release::with_error;
use crate::queue::rules::{stage, transition};
use crate::store::rows::{IfPartFails, Join, Link, LinkDirection, LinkKey, Task, TransitionKind};
use crate::store::{Change, StoreError, View};

/// The status of a part.
pub(crate) enum PartStatus {
    Unfinished,
    Completed,
    Dead,
    /// The part was archived without being completed.
    Ended,
}

impl PartStatus {
    pub fn of(part: &TaskRow) -> Self {
        match part {
            TaskRow::Live(task) if task.is_dead() => Self::Dead,
            TaskRow::Live(_) => Self::Unfinished,
            TaskRow::Archived(task) if task.current_state == interned_names::completed() => {
                Self::Completed
            }
            TaskRow::Archived(_) => Self::Ended,
        }
    }

    pub fn is_finished(&self, if_part_fails: IfPartFails) -> bool {
        match self {
            Self::Unfinished => false,
            Self::Dead => if_part_fails != IfPartFails::Wait,
            Self::Completed | Self::Ended => true,
        }
    }
}

/// Returns the part whose joins must be re-evaluated after a change, if there is one.
pub(crate) fn changed_part(view: &impl View, change: &Change) -> Result<Option<Uuid>, StoreError> {
    if let Change::Link {
        key,
        before: None,
        after: Some(_),
    } = change
    {
        let is_over = match view.live(key.from)? {
            Some(part) => part.is_dead(),
            None => view.archived(key.from)?.is_some(),
        };
        return Ok((key.leads == LinkDirection::ToJoin && is_over).then_some(key.from));
    }
    let (before, after) = change.live_rows();
    let Some(before) = before.filter(|before| before.extras.joins > 0) else {
        return Ok(None);
    };
    let is_news = after.is_none_or(|after| after.is_dead() != before.is_dead());
    Ok(is_news.then_some(before.uuid))
}

/// Re-evaluates a part's joins, starting at the sequence number `from`. Returns the changes that follow from the part's
/// status, and the sequence number at which to continue if the budget was spent first.
pub(crate) fn evaluate_joins(
    view: &impl View,
    part: Uuid,
    from: u64,
    budget: &mut PayloadBudget,
) -> Result<(Vec<Change>, Option<u64>), StoreError> {
    let links = join_links(view, part)?.into_iter();
    let mut links = links.filter(|(key, _)| key.number >= from);
    let changes = evaluate_links(view, part, &mut links, budget)?;
    Ok((changes, links.next().map(|(key, _)| key.number)))
}

/// Evaluates only the join of a new link from a finished part, which may have any number of other joins.
pub(crate) fn evaluate_new_link(view: &impl View, key: LinkKey) -> Result<Vec<Change>, StoreError> {
    let link = view.link(&key)?.map(|link| (key, link));
    evaluate_links(view, key.from, link, &mut PayloadBudget::for_step(view))
}

fn evaluate_links(
    view: &impl View,
    part: Uuid,
    links: impl IntoIterator<Item = (LinkKey, Link)>,
    budget: &mut PayloadBudget,
) -> Result<Vec<Change>, StoreError> {
    let now = view.header().now;
    let row = lookup::find_by_uuid(view, part)?.inspect(|row| budget.charge(row));
    let fate = row.as_ref().map_or(PartStatus::Ended, PartStatus::of);
    let is_live = matches!(row, Some(TaskRow::Live(_)));
    let stays = is_live || results::exists(view, part)?;
    let mut changes = Vec::new();
    for link in links {
        let join = linked_join(view, &link)?.inspect(|join| budget.charge(join));
        let stays = stays || (join.is_some() && retained_parts::is_enabled(view));
        let (key, before) = link;
        let mut after = before.clone();
        if let Some(task) = join
            && let Some(join) = task.blocked_join()
        {
            after.is_over = fate.is_finished(join.if_part_fails);
            match (&fate, join.if_part_fails) {
                (PartStatus::Dead | PartStatus::Ended, IfPartFails::Cancel) => {
                    changes.push(cancel_join(view, now, task.clone(), row.as_ref(), part));
                }
                (PartStatus::Ended, IfPartFails::Wait) => {
                    changes.push(dead_letter_join(
                        view,
                        now,
                        task.clone(),
                        row.as_ref(),
                        part,
                    ));
                }
                _ if after.is_over != before.is_over => {
                    let left = match after.is_over {
                        true => join.left.saturating_sub(1),
                        false => join.left + 1,
                    };
                    let join = Join {
                        last_part: Some(part),
                        ..join.clone()
                    };
                    let after = Arc::new(with_remaining_parts(now, &task, join, left));
                    changes.push(Change::Replace {
                        before: task.clone(),
                        after,
                    });
                }
                _ => {}
            }
        }
        let after = stays.then_some(after);
        if after.as_ref() != Some(&before) {
            changes.push(Change::Link {
                key,
                before: Some(before),
                after,
            });
        }
        if budget.is_spent() {
            break;
        }
    }
    Ok(changes)
}

/// Returns the join with `left` unfinished parts. If none remain, it becomes claimable immediately, or after its own
/// delay.
fn with_remaining_parts(now: Now, before: &Task, join: Join, left: u64) -> Task {
    let mut after = before.clone();
    let join = Join {
        left,
        is_held: left > 0,
        ..join
    };
    let is_held = join.is_held;
    if !is_held {
        // Time spent waiting for parts doesn't count as waiting for a worker.
        after.delay(now, join.not_before_ns.max(now.wall_ns));
    }
    if before.extras.behind.is_some() {
        after.block();
    }
    let (from, to) = (before.timed_from, after.timed_from);
    after.extras = after.extras.with(|extras| {
        extras.join = Some(join);
        if let Some(start_by) = extras.start_by.as_mut().filter(|_| !is_held) {
            let later = |at_ns: i64, from_ns: i64, to_ns: i64| {
                at_ns.saturating_add(to_ns.saturating_sub(from_ns))
            };
            start_by.wall_ns = later(start_by.wall_ns, from.wall_ns, to.wall_ns);
            start_by.steady_ns = later(start_by.steady_ns, from.steady_ns, to.steady_ns);
        }
    });
    after
}

/// Builds the error message of a join that ends because of a part.
fn describe_part_failure(row: Option<&TaskRow>, part: Uuid) -> String {
    let became = row.map_or("was forgotten".to_owned(), |row| match row {
        TaskRow::Live(task) if task.extras.last_error.is_empty() => "is dead".to_owned(),
        TaskRow::Live(task) => format!("is dead: {}", task.extras.last_error),
        TaskRow::Archived(task) => format!("is {}", task.current_state),
    });
    let mut reason = format!("its part {part} {became}");
    reason.truncate(reason.floor_char_boundary(1000));
    reason
}

fn cancel_join(
    view: &impl View,
    now: Now,
    before: Arc<Task>,
    row: Option<&TaskRow>,
    part: Uuid,
) -> Change {
    let after = to_archived(
        view,
        now,
        &before,
        TransitionKind::Canceled,
        interned_names::canceled(),
    );
    let after = Arc::new(with_error(after, &describe_part_failure(row, part)));
    Change::Cancel { before, after }
}

/// Moves a join that can never become claimable to `dead`, from where an operator may requeue it.
fn dead_letter_join(
    view: &impl View,
    now: Now,
    before: Arc<Task>,
    row: Option<&TaskRow>,
    part: Uuid,
) -> Change {
    let mut after = Task {
        current_state: interned_names::dead(),
        auto_target_state: before.current_state.clone(),
        timeout_s: 0,
        update_time_ns: now.wall_ns,
        timed_from: now,
        is_delayed: false,
        not_before_ns: 0,
        history: transition::append(&before, TransitionKind::Failed, now.wall_ns),
        ..Task::clone(&before)
    };
    after.extras = after.extras.with(|extras| {
        if let Some(join) = &mut extras.join {
            join.is_held = false;
        }
        extras.behind = None;
    });
    stage::record_death(view, &before, &mut after);
    let after = Arc::new(with_error(after, &describe_part_failure(row, part)));
    Change::Amend { before, after }
}
