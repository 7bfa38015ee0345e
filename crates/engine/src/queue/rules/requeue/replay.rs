//! The return states of cluster versions before 9, for replaying their logs.

use crate::queue::base::interned_names;
use crate::store::rows::{Name, Task};

/// Returns the state and auto target state that a dead or in-flight task had when it was claimed, or `None` if there is
/// no state to return to.
pub(super) fn states_before_claim(before: &Task) -> Option<(Name, Name)> {
    let dead = interned_names::dead();
    let back = before.auto_target_state.clone();
    if before.current_state != dead {
        let is_held = before.is_in_flight();
        return is_held.then(|| (back, before.current_state.clone()));
    }
    // A task that was claimed from `dead` for inspection was in the state `back` meanwhile, but didn't die there.
    let mut left = before.history.newest_first().map(|one| &one.from);
    let died_in = match left.find(|from| **from != dead && **from != back) {
        Some(died_in) => died_in.clone(),
        None => Name::from(format!("{back}-working")),
    };
    (back != dead).then_some((back, died_in))
}
