//! Tasks that are already dead when they are submitted, as in an import from another system.

use crate::now::Now;
use crate::proto::durable::Submit;
use crate::store::View;
use crate::store::rows::{DEAD, Name, Task};
use crate::version;

/// Whether a submit creates a task that is already dead. Dead tasks don't count towards `max_waiting`.
pub(crate) fn starts_dead(view: &impl View, now: Now, submit: &Submit) -> bool {
    let is_dead = *submit.current_state == *DEAD && submit.not_before_ns <= now.wall_ns;
    is_dead && view.has(version::EXACT_WAITING_COUNTS)
}

/// A task that died in another system has its error in a label, and the time of its death in `not_before`.
pub(crate) fn adopt_imported_death(view: &impl View, task: &mut Task) {
    if !task.is_dead() || !view.has(version::IMPORTED_DEATHS) {
        return;
    }
    let Some(error) = task.extras.metadata.get("imported_error") else {
        return;
    };
    let error = Name::from(error.as_str());
    task.extras.edit(|extras| extras.last_error = error);
    if task.not_before_ns > 0 && !task.is_delayed {
        let died_ns = std::mem::take(&mut task.not_before_ns);
        (task.submit_time_ns, task.update_time_ns) = (died_ns, died_ns);
    }
}
