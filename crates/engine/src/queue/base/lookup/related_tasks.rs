//! Looks up the holder of a unique key, and a child task's ancestors.

use std::collections::VecDeque;
use std::sync::Arc;

use super::load_indexed;
use crate::queue::base::payloads;
use crate::store::rows::Task;
use crate::store::{StoreError, View};

/// Returns the live task that holds a unique key.
pub(crate) fn find_by_key(
    view: &(impl View + ?Sized),
    queue: &str,
    key: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    let holder = view.unique_key_holder(queue, key)?;
    holder
        .map(|uuid| load_indexed(view, "unique keys", uuid))
        .transpose()
}

/// Returns the nearest tasks that wait for a task, directly or through others, without their payloads.
pub(crate) fn ancestors(
    view: &(impl View + ?Sized),
    task: &Task,
) -> Result<Vec<Arc<Task>>, StoreError> {
    const MAX_LINKS: usize = 100;
    let mut links = VecDeque::from(task.extras.parents.clone());
    let mut found = Vec::new();
    for _ in 0..MAX_LINKS {
        let Some(link) = links.pop_front() else {
            break;
        };
        if let Some(parent) = view
            .live(link.uuid)?
            .filter(|parent| parent.seq == link.seq)
        {
            links.extend(parent.extras.parents.iter().cloned());
            found.push(payloads::strip(&parent));
        }
    }
    Ok(found)
}
