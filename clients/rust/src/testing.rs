//! Runs a handler and its durable steps without a server.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::proto::{Step, Wait};
use crate::steps::{Halt, Journal, Pending, Source, Store};
use crate::{Error, Job, Outcome, Submit, Task, Uuid, json, proto};

/// A task that runs in the test's own process. Sleeps are skipped, and a wait without a signal times out immediately.
#[derive(Debug)]
#[must_use = "a test run does nothing until you call `run`"]
pub struct TestRun {
    task: Submit,
    store: MemoryStore,
    encoding_error: Option<serde_json::Error>,
}

impl TestRun {
    /// Prepares a run of this task.
    pub fn of(task: Submit) -> Self {
        Self {
            task,
            store: MemoryStore::default(),
            encoding_error: None,
        }
    }

    /// Supplies a signal.
    pub fn signal<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Self {
        self.supply(name, Source::SIGNAL, value)
    }

    /// Supplies the result of a child task.
    pub fn child_result<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Self {
        self.supply(name, Source::CHILD, value)
    }

    /// Restarts the handler after each step, which exposes side effects outside of steps.
    pub fn replay(mut self) -> Self {
        self.store.replays = true;
        self
    }

    fn supply<T: Serialize + ?Sized>(mut self, name: &str, source: &str, value: &T) -> Self {
        match json::encode(value) {
            Ok(value) => drop(self.store.write(name, source, value.into())),
            Err(error) => self.encoding_error = Some(error),
        }
        self
    }

    /// Runs the handler until it ends without being suspended.
    ///
    /// # Errors
    /// The handler's error. [`Error::Invalid`] if a step is misused, or the task would wait indefinitely.
    pub async fn run<F, E>(self, handler: impl Fn(Job) -> F) -> Result<Outcome, E>
    where
        F: Future<Output = Result<Outcome, E>>,
        E: From<Error>,
    {
        if let Some(error) = self.encoding_error {
            return Err(Error::Payload(error).into());
        }
        let request = self.task.into_request()?;
        let mut task = Task::try_from(proto::Task {
            uuid: Uuid::try_parse(&request.uuid)
                .unwrap_or_else(|_| Uuid::new_v4())
                .to_string(),
            queue: request.queue,
            payload: request.payload,
            metadata: request.metadata,
            unique_key: request.unique_key,
            max_attempts: request.max_attempts,
            run: request.run,
            costs: request.costs,
            ..Default::default()
        })?;
        loop {
            task.attempt += 1;
            let never = CancellationToken::new();
            let journal = Journal::new(self.store.clone(), true, never.clone());
            let job = Job::new(Arc::new(task.clone()), journal, never.clone(), never);
            let result = handler(job.clone()).await;
            match job.journal.halt() {
                None => return result,
                Some(Halt::Suspended) => {}
                Some(halt) => return Err(Error::from(halt).into()),
            }
        }
    }
}

/// The server's limit, which also ends the replays of a handler whose step names keep changing.
const MAX_VALUES: usize = 1000;

#[derive(Debug, Clone, Default)]
struct MemoryStore {
    steps: Arc<Mutex<Vec<Step>>>,
    replays: bool,
}

impl MemoryStore {
    fn steps(&self) -> MutexGuard<'_, Vec<Step>> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, name: &str, source: &str, value: Bytes) -> Result<Step, Error> {
        if self.steps().len() >= MAX_VALUES {
            return Err(Error::Invalid(format!(
                "a task has at most {MAX_VALUES} values"
            )));
        }
        let step = Step {
            name: name.to_owned(),
            source: source.to_owned(),
            value,
            ..Default::default()
        };
        self.steps().push(step.clone());
        Ok(step)
    }
}

impl Store for MemoryStore {
    fn load(&self) -> Pending<'_, Vec<Step>> {
        Box::pin(async { Ok(self.steps().clone()) })
    }

    fn save(&self, name: String, value: Bytes) -> Pending<'_, Step> {
        Box::pin(async move {
            let step = self.write(&name, Source::WORKER, value)?;
            if self.replays {
                Err(Error::Suspended)
            } else {
                Ok(step)
            }
        })
    }

    fn suspend(&self, waits: Vec<Wait>, _: bool) -> Pending<'_, bool> {
        Box::pin(async move {
            let timed = waits.iter().filter(|wait| wait.timeout > 0);
            let Some(wait) = timed.min_by_key(|wait| wait.timeout) else {
                let why = "the task would wait indefinitely; use TestRun::signal or TestRun::child_result";
                return Err(Error::Invalid(why.into()));
            };
            self.write(&wait.name, Source::TIMEOUT, Bytes::new())?;
            Ok(self.replays)
        })
    }
}
