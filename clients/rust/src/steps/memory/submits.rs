//! The server's rules for new tasks: delays, unique keys, and what a child inherits.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::task::{MemoryTask, OpenWait};
use super::world::World;
use crate::logging::warnings::warn_once;
use crate::proto::{self, SubmitTaskRequest, UniqueMode, Wait};
use crate::shared_keys::{ADVICE, FUNCTION, Labels, SHARED_KEY, collision, is_same_function};

/// The labels of the last task with each queue and key. All runs share them, because one run has only one root.
fn key_users() -> MutexGuard<'static, BTreeMap<(String, String), Labels>> {
    static USERS: Mutex<BTreeMap<(String, String), Labels>> = Mutex::new(BTreeMap::new());
    USERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn record_key(request: &SubmitTaskRequest) {
    let (queue, key) = (&request.queue, &request.unique_key);
    if key.is_empty() {
        return;
    }
    let earlier = key_users().insert((queue.clone(), key.clone()), request.metadata.clone());
    if let Some((one, other)) = collision(&request.metadata, &earlier.unwrap_or_default()) {
        warn_once(&format!(
            "the functions {one:?} and {other:?} used the same unique key in queue {queue:?}, so a server would run only one of them; {ADVICE}"
        ));
    }
}

fn has_key(task: &proto::Task, request: &SubmitTaskRequest) -> bool {
    !task.unique_key.is_empty()
        && task.unique_key == request.unique_key
        && task.queue == request.queue
}

fn inherit(parent: &proto::Task, wait: &Wait, child: &mut SubmitTaskRequest) {
    if child.priority == 0 && !wait.has_own_priority {
        child.priority = parent.priority;
    }
    if child.run.is_empty() {
        child.run.clone_from(&parent.run);
    }
    for (key, value) in &parent.metadata {
        if ![FUNCTION, SHARED_KEY].contains(&key.as_str()) {
            child
                .metadata
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
}

impl World {
    pub fn submit_root(&mut self, request: SubmitTaskRequest) {
        record_key(&request);
        self.tasks = vec![MemoryTask::new(request, self.now)];
    }

    /// Records a next task, which may continue under the key of the task that ends, whatever its function.
    pub fn record_next(&self, id: usize, next: &SubmitTaskRequest) {
        if has_key(&self.tasks[id].task, next) {
            key_users().remove(&(next.queue.clone(), next.unique_key.clone()));
        }
        record_key(next);
    }

    /// Replaces a child with its next task.
    pub fn continue_with(&mut self, id: usize, next: SubmitTaskRequest) {
        self.record_next(id, &next);
        let parent = self.tasks[id].parent;
        self.tasks[id] = MemoryTask {
            parent,
            ..MemoryTask::new(next, self.now)
        };
    }

    /// Links a new wait to its child, or to the live task that has the child's uuid or unique key.
    pub(super) fn submit_child(&mut self, id: usize, wait: &Wait, open: &mut OpenWait) {
        let Some(mut request) = wait.child.clone() else {
            return;
        };
        inherit(&self.tasks[id].task, wait, &mut request);
        record_key(&request);
        if !request.after.is_empty() || !request.before.is_empty() {
            warn_once("a server rejects a child task that has `after` or `before`");
        }
        let is_holder = |each: &MemoryTask| {
            !each.has_ended && (each.task.uuid == request.uuid || has_key(&each.task, &request))
        };
        let holder = self.tasks.iter().rposition(is_holder);
        if let Some(why) = holder.and_then(|holder| self.rejection(id, holder, &request)) {
            self.tasks[id].rejection = Some(format!("the child {:?} {why}", wait.name));
        } else if self.runs_children {
            let count = self.tasks.len();
            let child = self.add(id, holder, request);
            (open.child, open.is_shared) = (Some(child), child < count);
        }
    }

    fn rejection(&self, parent: usize, holder: usize, child: &SubmitTaskRequest) -> Option<String> {
        let mut ancestors = std::iter::successors(Some(parent), |id| self.tasks[*id].parent);
        if ancestors.any(|id| id == holder) {
            return Some(
                "has the unique key or uuid of an ancestor, which would wait for itself".into(),
            );
        }
        let (_, other) = collision(&child.metadata, &self.tasks[holder].task.metadata)?;
        (child.unique_mode() == UniqueMode::Keep && !self.tasks[holder].is_canceling).then(|| {
            format!("has the unique key of a task of the function {other:?}, whose result it would get; {ADVICE}")
        })
    }

    /// Returns the task that the parent waits for.
    fn add(&mut self, parent: usize, holder: Option<usize>, request: SubmitTaskRequest) -> usize {
        let mode = request.unique_mode();
        let mut new = MemoryTask::new(request, self.now);
        (new.parent, new.follows) = (Some(parent), holder);
        if let Some(id) = holder {
            let old = &mut self.tasks[id];
            if (mode == UniqueMode::Keep && !old.is_canceling) || old.task.uuid == new.task.uuid {
                return id;
            }
            if old.task.attempt == 0 && is_same_function(&new.task.metadata, &old.task.metadata) {
                old.task.payload = new.task.payload;
                if let Some(function) = new.task.metadata.remove(FUNCTION) {
                    let labels = &mut old.task.metadata;
                    if labels.insert(FUNCTION.into(), function.clone()) != Some(function) {
                        labels.remove(SHARED_KEY);
                        labels.extend(new.task.metadata.remove_entry(SHARED_KEY));
                    }
                }
                if mode == UniqueMode::Debounce {
                    old.starts_at = new.starts_at;
                }
                return id;
            } else if old.task.attempt == 0 {
                new.follows = old.follows;
                self.cancel(id);
            }
        }
        self.tasks.push(new);
        self.tasks.len() - 1
    }
}
