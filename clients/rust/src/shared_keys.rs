//! Recognizes a submit whose unique key belongs to another function's task, or to the task of the calling handler.

use std::collections::BTreeMap;

use crate::logging::warnings::warn_once;
use crate::proto::SubmitTaskRequest;
use crate::task::Origin;
use crate::{Error, Task, task_context};

pub const FUNCTION: &str = "function";
/// The label that lists the functions with which a task shares its unique key, separated by commas, or `*` for all.
pub const SHARED_KEY: &str = "corndogs.shared_key";
pub const ADVICE: &str = "put the function's name into its keys, or use Submit::shares_key";

pub type Labels = BTreeMap<String, String>;

pub fn function(labels: &Labels) -> Option<&str> {
    labels
        .get(FUNCTION)
        .map(String::as_str)
        .filter(|name| !name.is_empty())
}

fn lists(labels: &Labels, entry: &str) -> bool {
    let names = labels.get(SHARED_KEY);
    names.is_some_and(|names| names.split(',').any(|name| name == entry))
}

/// Whether a submit's function can take over a task's payload: it is the same, or one lists the other by name.
pub fn is_same_function(submit: &Labels, task: &Labels) -> bool {
    function(submit).is_none_or(|new| {
        function(task).is_some_and(|old| old == new || lists(submit, old) || lists(task, new))
    })
}

/// Returns the functions of two tasks if they differ, and neither shares its key with the other.
pub fn collision<'a>(one: &'a Labels, other: &'a Labels) -> Option<(&'a str, &'a str)> {
    let shares = |labels, function| lists(labels, "*") || lists(labels, function);
    let (first, second) = function(one).zip(function(other))?;
    (first != second && !shares(one, second) && !shares(other, first)).then_some((first, second))
}

/// The labels of a submit that has a unique key.
pub struct KeyedLabels(Option<Labels>);

impl KeyedLabels {
    pub fn of(request: &SubmitTaskRequest) -> Self {
        Self((!request.unique_key.is_empty()).then(|| request.metadata.clone()))
    }

    /// Marks the task that the submit has returned, if its result would be that of another function.
    pub fn check(&self, mut task: Task) -> Task {
        let Some(labels) = &self.0 else { return task };
        if task_context::is_current(task.uuid) && !lists(labels, "*") {
            warn_once(&format!(
                "{} submitted {} with its own task's unique key, so no task was created; return it as Outcome::Next instead, or give it another key",
                function(&task.metadata).unwrap_or("a handler"),
                function(labels).unwrap_or("a task"),
            ));
        }
        if let Some((wanted, holder)) = collision(labels, &task.metadata) {
            let (uuid, key) = (task.uuid, &task.unique_key);
            let why = format!(
                "{wanted} was not submitted, because task {uuid} of {holder} has its unique key {key:?}; {ADVICE}"
            );
            task.origin = Origin::Collision { why };
        }
        task
    }
}

pub fn check_result(task: &Task) -> Result<(), Error> {
    match &task.origin {
        Origin::Collision { why } => Err(Error::ResultMissing(why.clone())),
        _ => Ok(()),
    }
}
