//! Runs a handler and its durable steps without a server.

use std::fmt;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::proto::Step;
use crate::steps::memory::{MemoryStore, ROOT, child_step, step};
use crate::steps::{Halt, Journal, Source, Uncaught, catch_panic};
use crate::{Completion, Error, Job, Outcome, Submit, json, task_context};

/// One attempt at a task in the test's own process. Whenever the task waits, a virtual clock jumps to the next deadline
/// or input. Delays and unique keys apply as on a server, but a task is never retried.
#[derive(Debug)]
#[must_use = "a test run does nothing until you call `run`"]
pub struct TestRun {
    task: Submit,
    store: MemoryStore,
    time: Duration,
    encoding_error: Option<serde_json::Error>,
}

impl TestRun {
    /// Prepares a run of this task.
    pub fn of(task: Submit) -> Self {
        Self {
            task,
            store: MemoryStore::default(),
            time: Duration::ZERO,
            encoding_error: None,
        }
    }

    /// Makes the inputs that follow arrive at this virtual time after the submit. The default is immediately.
    pub fn at(self, time: Duration) -> Self {
        Self { time, ..self }
    }

    /// Supplies a signal.
    pub fn signal<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Self {
        self.supply(step(name, Source::SIGNAL), value)
    }

    /// Supplies a message.
    pub fn message<T: Serialize + ?Sized>(self, topic: &str, value: &T) -> Self {
        let mut message = step("", Source::MESSAGE);
        topic.clone_into(&mut message.topic);
        self.supply(message, value)
    }

    /// Supplies the result of a child task.
    pub fn child_result<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Self {
        self.supply(child_step(name, "completed"), value)
    }

    /// Cancels the task.
    pub fn cancel(self) -> Self {
        self.supply(step("", Source::CANCELED), &())
    }

    /// Restarts the handler after each step, which exposes side effects outside of steps.
    pub fn replay(self) -> Self {
        self.store.lock().replays = true;
        self
    }

    fn supply<T: Serialize + ?Sized>(mut self, mut input: Step, value: &T) -> Self {
        match json::encode(value) {
            Ok(value) => input.value = value.into(),
            Err(error) => self.encoding_error = Some(error),
        }
        self.store.lock().inputs.push((self.time, input));
        self
    }

    /// Runs the handler until it ends without being suspended. Neither children nor next tasks run.
    ///
    /// # Errors
    /// The handler's error. [`Error::Invalid`] if a step is misused, or the task would wait indefinitely.
    /// [`Error::Canceled`] if the task ends as canceled.
    pub async fn run<F, E>(self, handler: impl Fn(Job) -> F) -> Result<Outcome, E>
    where
        F: Future<Output = Result<Outcome, E>>,
        E: From<Error>,
    {
        self.run_tasks(handler, |_| String::new()).await
    }

    /// Like [`Self::run`], but the handler also runs the task's children, on the same clock.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_with_children<F, E>(self, handler: impl Fn(Job) -> F) -> Result<Outcome, E>
    where
        F: Future<Output = Result<Outcome, E>>,
        E: From<Error> + fmt::Display,
    {
        self.store.lock().runs_children = true;
        self.run_tasks(handler, |error| format!("{error:#}")).await
    }

    async fn run_tasks<F, E>(
        self,
        handler: impl Fn(Job) -> F,
        describe: fn(&E) -> String,
    ) -> Result<Outcome, E>
    where
        F: Future<Output = Result<Outcome, E>>,
        E: From<Error>,
    {
        if let Some(error) = self.encoding_error {
            return Err(Error::Payload(error).into());
        }
        let (store, mut root_result) = (self.store, None);
        store.lock().submit_root(self.task.into_request()?);
        store.lock().take_inputs();
        let next_ready = || store.lock().next_ready();
        while let Some(id) = next_ready() {
            let task = Arc::new(store.lock().tasks[id].claim()?);
            let job = Job::new(Journal::new(
                store.of_task(id),
                task,
                CancellationToken::new(),
            ));
            let handling = pin!(task_context::scope(job.task(), async {
                handler(job.clone()).await
            }));
            let result = job.journal.drive(catch_panic(handling)).await;
            job.journal.finish().await;
            let result = result.unwrap_or_else(|panic| resume_unwind(panic));
            let message = match &result {
                Err(error) => Some(describe(error)),
                Ok(Outcome::Failed(failure)) => Some(failure.to_string()),
                Ok(_) => None,
            };
            if let Some(message) = message {
                let known = Some(message.as_str()).filter(|text| !text.is_empty());
                job.journal.replay_if_unrecognized(known).await;
            }
            let mut world = store.lock();
            let result = match (job.journal.halt(), result) {
                (Some(Halt::Suspended | Halt::Released), _) => continue,
                (Some(Halt::Failed(_, failure)), _) => Ok(Outcome::Failed(failure)),
                (Some(halt), _) => Err(Error::from(halt).into()),
                (None, Ok(outcome)) if world.tasks[id].was_told && completes(&outcome) => {
                    Err(Error::Canceled.into())
                }
                (None, Ok(outcome)) if let Some(next) = next_task(&outcome) => {
                    let request = next.into_request();
                    if id != ROOT {
                        world.continue_with(id, request?);
                        continue;
                    }
                    request.iter().for_each(|next| world.record_next(id, next));
                    Ok(outcome)
                }
                (None, result) => result,
            };
            world.end(id, to_child_step(&job, result.as_ref().map_err(describe)));
            if id == ROOT {
                root_result = Some(result);
            }
        }

        let why = "the task would wait indefinitely; use TestRun::signal or TestRun::child_result";
        root_result.unwrap_or_else(|| match store.lock().tasks[ROOT].has_ended {
            true => Err(Error::Canceled.into()),
            false => Err(Error::Invalid(why.into()).into()),
        })
    }
}

const fn completes(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Done
            | Outcome::Result(_)
            | Outcome::Next(_)
            | Outcome::Complete(_)
            | Outcome::Gather { .. }
    )
}

fn next_task(outcome: &Outcome) -> Option<Submit> {
    match outcome {
        Outcome::Next(next) => Some(next.clone()),
        Outcome::Complete(completion) => completion.next.clone(),
        _ => None,
    }
}

fn to_child_step(job: &Job, result: Result<&Outcome, String>) -> Step {
    let child_error = match result {
        Ok(
            Outcome::Result(value)
            | Outcome::Complete(Completion {
                result: Some(value),
                ..
            }),
        ) => {
            return Step {
                value: value.clone(),
                ..child_step("", "completed")
            };
        }
        Ok(outcome) if completes(outcome) => return child_step("", "completed"),
        Ok(Outcome::Failed(failure)) => failure.to_string(),
        Ok(outcome) => format!("the handler returned {outcome:?}"),
        Err(message) => message,
    };
    match job.journal.uncaught(&child_error) {
        Some((_, Uncaught::Canceled)) => child_step("", "canceled"),
        _ => Step {
            child_error,
            ..child_step("", "dead")
        },
    }
}
