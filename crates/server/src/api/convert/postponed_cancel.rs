//! The warning for a step that begins after its task's cancellation, because the handler has caught an error.

use uuid::Uuid;

use crate::node::Node;
use crate::proto::durable::{OnCancel, command::Kind};

/// The task of a command that begins a step, if a caught error can postpone its cancellation.
pub fn candidate(command: &Kind) -> Option<Uuid> {
    let Kind::BeginStep(begin) = command else {
        return None;
    };
    let may_postpone = matches!(begin.on_cancel(), OnCancel::Raise | OnCancel::Always);
    Uuid::from_slice(&begin.target.as_ref().filter(|_| may_postpone)?.uuid).ok()
}

/// Workers log each text once, so it names only the function.
pub fn warning(node: &Node, uuid: Uuid) -> Option<String> {
    let task = node.read_local(|view| view.live(uuid)).ok()??;
    let is_postponed = task.extras.cancellation.is_undelivered()
        && task.extras.step_state.as_ref()?.is_compensating;
    is_postponed.then(|| {
        format!(
            "a canceled task of {:?} continues with its steps, because its handler has caught an error; \
             choose strict cancellation, and put compensations inside `uncancelable`",
            task.extras.function().unwrap_or(&task.queue)
        )
    })
}
