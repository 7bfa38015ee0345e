//! Warnings about submits whose unique key belongs to a task of another function, which is usually a mistake.
//!
//! Clients log each text once, so a text never contains a uuid or a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::node::Node;
use crate::proto::durable::{Submit, UniqueMode, command::Kind};
use crate::queue::rules::unique_keys::{SHARED_KEY, collides, function_of};
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::Task;
use crate::store::{StoreError, View};

const MAX_WARNINGS: usize = 10;

/// The submits of a command that have a function and a unique key.
#[derive(Default)]
pub struct KeyedSubmits(Vec<Keyed>);

struct Keyed {
    queue: String,
    key: String,
    function: String,
    shared_with: Option<String>,
    replaces: bool,
}

impl KeyedSubmits {
    pub fn of(command: &Kind) -> Self {
        let (many, one): (&[Submit], _) = match command {
            Kind::Submit(submit) => (&[], Some(submit)),
            Kind::SubmitTasks(batch) => (&batch.tasks, None),
            Kind::Complete(complete) => (&complete.further_tasks, complete.next_task.as_ref()),
            Kind::SendMessage(send) => (&[], send.submit.as_ref()),
            _ => return Self::default(),
        };
        Self(many.iter().chain(one).filter_map(Keyed::of).collect())
    }

    pub fn warnings(&self, node: &Node, outcome: &Outcome) -> Vec<String> {
        if self.0.is_empty() || matches!(outcome, Outcome::Refused(_)) {
            return Vec::new();
        }
        let tasks = returned_tasks(outcome).iter();
        let returned: BTreeMap<_, _> = tasks
            .map(|task| ((&*task.queue, &**task.original_unique_key()), task))
            .collect();
        let warnings = self.0.iter().filter_map(|submit| {
            let task = returned.get(&(&*submit.queue, &*submit.key));
            Some(submit.warning(&submit.other_function(node, task.copied())?))
        });
        let distinct: BTreeSet<_> = warnings.collect();
        distinct.into_iter().take(MAX_WARNINGS).collect()
    }
}

fn returned_tasks(outcome: &Outcome) -> &[TaskRow] {
    match outcome {
        Outcome::Task(task)
        | Outcome::Completed {
            next_task: task, ..
        } => task.as_slice(),
        Outcome::Held(task) => std::slice::from_ref(task),
        Outcome::Tasks(tasks) => tasks,
        _ => &[],
    }
}

impl Keyed {
    fn of(submit: &Submit) -> Option<Self> {
        if submit.unique_key.is_empty() {
            return None;
        }
        Some(Self {
            queue: submit.queue.clone(),
            key: submit.unique_key.clone(),
            function: function_of(submit)?.to_owned(),
            shared_with: submit.metadata.get(SHARED_KEY).cloned(),
            replaces: submit.unique_mode() != UniqueMode::Keep,
        })
    }

    /// The function of the task that the submit has met. Most submits don't need the state's lock.
    fn other_function(&self, node: &Node, returned: Option<&TaskRow>) -> Option<String> {
        let other = |task: &Task| {
            let is_collision = collides(task, &self.function, self.shared_with.as_ref());
            task.extras
                .function()
                .filter(|_| is_collision)
                .map(str::to_owned)
        };
        // The operation has succeeded, and must not fail for the sake of a warning.
        let found = match returned.map(|task| (task, &task.extras.behind)) {
            Some((task, ahead)) => match (other(task), ahead) {
                (None, Some(ahead)) if self.replaces => {
                    node.read_local(|view| find(view, ahead.uuid))
                }
                (function, _) => return function,
            },
            None => node.read_local(|view| {
                let holder = view.unique_key_holder(&self.queue, &self.key)?;
                let holder = holder.map_or(Ok(None), |uuid| view.live(uuid))?;
                Ok(holder.filter(|task| self.replaces || !task.extras.cancellation.is_requested))
            }),
        };
        other(&*found.ok()??)
    }

    fn warning(&self, other: &str) -> String {
        let Self {
            queue, function, ..
        } = self;
        let effect = match self.replaces {
            true => format!("{function:?} supersedes {other:?}"),
            false => format!("{function:?} was not submitted"),
        };
        format!(
            "the functions {function:?} and {other:?} used the same unique key in queue {queue:?}, so {effect}; \
             put the function's name into its keys, or declare them as shared"
        )
    }
}

fn find(view: &dyn View, uuid: uuid::Uuid) -> Result<Option<Arc<Task>>, StoreError> {
    view.live(uuid)?
        .map_or_else(|| view.archived(uuid), |task| Ok(Some(task)))
}
