//! The cancellation of a run in cluster version 3, for replaying its logs.

use crate::proto::durable::{CancelRun, Canceling, Run};
use crate::queue::Outcome;
use crate::queue::base::document;
use crate::queue::base::step::Step;
use crate::queue::workflows::runs;
use crate::store::reserved::CANCELED_RUNS;
use crate::store::rows::Name;
use crate::store::{StoreError, View};

/// Cancels a run in all queues.
pub(super) fn cancel_whole_run(
    view: &impl View,
    cancel: CancelRun,
    run: Option<Run>,
) -> Result<Step, StoreError> {
    let Some(run) = run else {
        return Ok((Outcome::Run(None), Vec::new()));
    };
    let run = Run {
        is_canceled: true,
        ..run
    };
    let name = Name::from(cancel.run);
    let mut changes = runs::save(view, &name, &run)?;
    if view.documents().get(CANCELED_RUNS, &name).is_none() {
        let canceling = Canceling {
            operator: cancel.operator,
            ..Canceling::default()
        };
        changes.push(document::write(view, CANCELED_RUNS, name, &canceling));
    }
    Ok((Outcome::Run(Some(run)), changes))
}
