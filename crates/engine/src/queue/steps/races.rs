//! Decides races: the earliest event wins, and a message counts from the time at which it was sent.

use super::editor::{EditError, StepEditor};
use super::waits::{Condition, deadline_of};
use crate::store::StoreError;
use crate::store::rows::{StepOrder, StepRow, StepSource, StepValue, ValueDetails};

/// Each of these waits uses a name, and a loop that drains a backlog may have a new timer in each round.
const MAX_OPENED_LOSERS: u8 = 32;
/// Such timers must leave room for signals, which would otherwise pass on to the next task.
const MAX_WITH_SIGNALS: u8 = 64;

/// Saves the winner under the race's name, unless that has a value. Returns both values, or none while the race is open.
pub(crate) fn decide(
    editor: &mut StepEditor,
    name: &str,
    race: &Condition,
) -> Result<Vec<StepValue>, EditError> {
    race.register(editor)?;
    if !matches!(editor.get(name)?, Some(StepRow::Written(_))) {
        if let Some(at_ns) = race.decided_at_ns(editor)? {
            race.receive_sent_by(editor, at_ns)?;
        }
        let Some(winner) = earliest(editor, race)? else {
            return Ok(Vec::new());
        };
        save_winner(editor, name, &winner.name)?;
        open_losers(editor, race)?;
    }

    let mut values = Vec::from_iter(editor.get_value(name)?);
    let is_saved = |name: &str| values.iter().any(|saved| saved.value == to_json(name));
    if let Some(winner) = race.waits.iter().find(|wait| is_saved(&wait.name)) {
        values.extend(editor.get_value(&winner.name)?);
    }
    Ok(values)
}

/// A race receives a message only if that precedes its other values.
fn earliest(editor: &mut StepEditor, race: &Condition) -> Result<Option<StepValue>, StoreError> {
    let mut values = Vec::new();
    for wait in race.waits {
        if let Some(StepRow::Written(value)) = editor.get(&wait.name)? {
            values.push(value);
        }
    }
    let is_message = |value: &StepValue| matches!(value.source, StepSource::Message { .. });
    Ok(values
        .into_iter()
        .min_by_key(|value| (!is_message(value), value.number)))
}

/// Names have no control characters.
fn to_json(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

fn save_winner(editor: &mut StepEditor, name: &str, winner: &str) -> Result<(), EditError> {
    let value = to_json(winner);
    editor.check_fits(name, value.len())?;
    editor.state.reports_caught = true;
    let mut details = ValueDetails {
        is_marker: true,
        ..ValueDetails::default()
    };
    details.placement.order = StepOrder::Optional;
    Ok(editor.write_with(name, StepSource::Worker, value.into(), details)?)
}

/// Starts the deadlines of a race that did not have to wait, and records which signals have lost it.
fn open_losers(editor: &mut StepEditor, race: &Condition) -> Result<(), StoreError> {
    for (wait, known) in race.unresolved(editor)? {
        let is_signal_or_timer = wait.child.is_none()
            && wait.topic.is_empty()
            && wait.cancel_child.is_empty()
            && wait.timeout_s >= 0;
        let limit = match wait.is_sleep {
            true => MAX_OPENED_LOSERS,
            false => MAX_WITH_SIGNALS,
        };
        let fits = editor.waits.opened_losers < limit && editor.check_capacity(1, 0).is_ok();
        if known.is_none() && is_signal_or_timer && fits {
            let mut open = editor.new_wait(&wait.name);
            // It began before the winner was saved, so it must not keep a requeue from deciding the race again.
            open.values_before -= 1;
            (open.deadline, open.is_sleep) = (deadline_of(editor, wait), wait.is_sleep);
            editor.waits.opened_losers += 1;
            editor.put(StepRow::Open(open))?;
        }
    }
    Ok(())
}
