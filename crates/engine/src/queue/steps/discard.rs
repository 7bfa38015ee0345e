//! Deletes the steps and messages of an archived task, or moves its values next to its kept payload.

use std::collections::BTreeMap;

use super::{children, inbox, published, rows};
use crate::proto::durable::EndedSteps;
use crate::queue::base::document;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::rules::kept_payloads;
use crate::store::reserved::ENDED_STEPS;
use crate::store::rows::StepRow;
use crate::store::{Change, StoreError, View};
use crate::version;

/// Changing this requires a new cluster version.
const MAX_ENTRY_VALUE_BYTES: usize = 16 << 20;

/// Whether the current log entry may move more values. They stay in memory until the next checkpoint, and each of an
/// entry's commands has its own budget.
pub(crate) fn fits_in_entry(view: &impl View) -> bool {
    view.ledger().entry_value_bytes() < MAX_ENTRY_VALUE_BYTES || !view.has(version::ENTRY_BUDGETS)
}

/// Returns the steps to delete if a change archives a task that has some.
pub(crate) fn ended_by(change: &Change) -> Option<EndedSteps> {
    let (Change::Complete { after, .. } | Change::Cancel { after, .. }) = change else {
        return None;
    };
    let state = after.extras.step_state.as_ref();
    Some(EndedSteps {
        seq: after.seq,
        names: after.extras.steps.as_ref()?.names,
        is_canceled: matches!(change, Change::Cancel { .. }),
        is_forced: after.extras.cancellation.is_forced,
        inbox: state.map_or(0, |state| state.inbox.id),
        messages: state.map_or(0, |state| state.inbox.count()),
        kept_key: kept_payloads::row_key(after).map_or_else(String::new, |key| key.to_string()),
        publisher: published::publisher_of(after),
    })
}

/// Returns the changes that delete an archived task's steps and, if it was canceled, cancel its children.
/// The steps that exceed the budget are deferred.
pub(crate) fn delete_all(
    view: &impl View,
    mut ended: EndedSteps,
    budget: &mut PayloadBudget,
) -> Result<Vec<Change>, StoreError> {
    let (mut changes, mut live_children, mut kept) = (Vec::new(), BTreeMap::new(), Vec::new());
    for message in inbox::scan(view, ended.inbox, std::mem::take(&mut ended.messages))? {
        budget.charge_bytes(message.bytes());
        changes.push(rows::remove(&message.key(ended.inbox), &message)?);
    }

    for row in rows::scan(view, ended.seq, ended.names)? {
        if budget.is_spent() {
            changes.push(defer(view, &ended));
            break;
        }
        ended.names -= 1;
        changes.push(rows::remove(&rows::row_key(ended.seq, row.name()), &row)?);
        if !ended.kept_key.is_empty() && matches!(row, StepRow::Written(_)) {
            changes.push(rows::insert(
                rows::kept_row_key(&ended.kept_key, row.name()),
                &row,
            )?);
        }
        let child = row
            .child()
            .filter(|child| child.is_owned && ended.is_canceled);
        if let Some(child) = child
            && let Some(task) = view.live(child.uuid)?
        {
            budget.charge(&task);
            live_children.insert(task.uuid, task);
        }
        if let StepRow::Written(step) = row {
            budget.charge_bytes(step.value.len());
            kept.extend(step.details.is_published.then_some(step));
        }
    }
    if let Some(publisher) = &ended.publisher {
        changes.extend(published::retain(view, publisher, ended.seq, kept)?);
    }

    let options = CancelOptions {
        force: ended.is_forced,
        reason: "its parent task was canceled",
        ..CancelOptions::default()
    };
    for child in live_children.into_values() {
        if !child.is_dead() && children::has_only_parent(view, &child, ended.seq)? {
            changes.extend(cancellation::cancel(view, child, options));
        }
    }
    Ok(changes)
}

/// The change that leaves the deletion to a later log entry.
pub(crate) fn defer(view: &impl View, ended: &EndedSteps) -> Change {
    document::write(view, ENDED_STEPS, format!("{:016x}", ended.seq), ended)
}

/// Returns deferred deletions of about `limit` rows in total, each with the change that removes its document.
pub(crate) fn take_deferred(
    view: &impl View,
    limit: usize,
) -> Result<Vec<(EndedSteps, Change)>, StoreError> {
    let (mut taken, mut names) = (Vec::new(), 0);
    for (name, value) in view.documents().of_kind(ENDED_STEPS) {
        let ended: EndedSteps = document::decode(ENDED_STEPS, value)?;
        names += (ended.names + ended.messages).max(1) as usize;
        taken.push((
            ended,
            document::replace(view, ENDED_STEPS, name.clone(), None),
        ));
        if names >= limit {
            break;
        }
    }
    Ok(taken)
}
