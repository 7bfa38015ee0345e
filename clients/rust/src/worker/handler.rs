//! Adapts the application's handlers to one type, and formats their errors and panics.

use std::any::Any;
use std::collections::HashMap;
use std::error::Error as StdError;
use std::fmt;
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::sleep;

use super::job::{Job, Outcome};
use crate::steps::catch_panic;
use crate::{Error, Uuid, task_context, task_logs};

/// How long a handler may take to end after it is cancelled or aborted.
pub const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(5);
const TIME_LIMIT: &str = "time limit";

pub type HandlerResult = Result<Outcome, Fault>;
/// A type-erased handler, which returns one result for each job.
pub type Handler =
    Arc<dyn Fn(Vec<Job>) -> Pin<Box<dyn Future<Output = Vec<HandlerResult>> + Send>> + Send + Sync>;

pub fn single<H, F, E>(handler: H) -> Handler
where
    H: Fn(Job) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Outcome, E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let handler = Arc::new(handler);
    Arc::new(move |mut jobs| {
        let handler = handler.clone();
        Box::pin(async move {
            let Some(job) = jobs.pop() else {
                return Vec::new();
            };
            let (journal, task) = (job.journal.clone(), job.task.clone());
            let handling = task_logs::capture(job.log.clone(), async { handler(job).await });
            let handling = pin!(task_context::scope(&task, handling));
            let result = journal.drive(catch_panic(handling)).await;
            journal.finish().await;
            let result = result.unwrap_or_else(|panic| resume_unwind(panic));
            vec![result.map_err(|error| Fault::of(&error))]
        })
    })
}

/// A task whose payload can't be decoded is left out of the batch, and released.
pub fn batch<T, H, F, E>(handler: H) -> Handler
where
    T: DeserializeOwned,
    H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    Arc::new(move |jobs| {
        let mut items = Vec::new();
        let decode = |job: Job| job.json().map(|value| items.push((value, job)));
        let decoded: Vec<Result<(), Error>> = jobs.into_iter().map(decode).collect();
        let tasks: Vec<Uuid> = items.iter().map(|(_, job)| job.task.uuid).collect();
        let journals: Vec<_> = items.iter().map(|(_, job)| job.journal.clone()).collect();
        let handling = (!items.is_empty()).then(|| handler(items));

        Box::pin(async move {
            let outcomes = match handling {
                Some(handling) => catch_panic(pin!(handling)).await,
                None => Ok(Ok(Vec::new())),
            };
            for journal in journals {
                journal.finish().await;
            }
            let outcomes = outcomes.unwrap_or_else(|panic| resume_unwind(panic));
            let outcomes = outcomes.map_err(|error| Fault::of(&error));
            let outcomes = outcomes.and_then(|outcomes| in_order(&tasks, outcomes));
            let mut outcomes = outcomes.map(Vec::into_iter);
            let result = |decoded| match (decoded, &mut outcomes) {
                (Err(error), _) => Some(Ok(Outcome::InvalidArguments {
                    why: format!("{error}"),
                })),
                (Ok(()), Ok(outcomes)) => outcomes.next().map(Ok),
                (Ok(()), Err(fault)) => Some(Err(fault.clone())),
            };
            decoded.into_iter().filter_map(result).collect()
        })
    })
}

/// Puts outcomes in the order of their tasks. One that names no task belongs to the task at its position.
fn in_order(tasks: &[Uuid], outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, Fault> {
    let fault = |what: String| Fault::of(&Error::Invalid(format!("the handler returned {what}")));
    let (count, expected) = (outcomes.len(), tasks.len());
    if count != expected {
        return Err(fault(format!("{count} outcomes for {expected} tasks")));
    }

    let named = tasks.iter().zip(outcomes).map(|pair| match pair {
        (_, Outcome::For { task, outcome }) => (task, *outcome),
        (task, outcome) => (*task, outcome),
    });
    let mut named: HashMap<_, _> = named.collect();
    let outcomes: Option<_> = tasks.iter().map(|task| named.remove(task)).collect();
    outcomes.ok_or_else(|| fault("no outcome for one of its tasks".into()))
}

/// Why a handler failed.
#[derive(Debug, Clone)]
pub struct Fault {
    pub message: String,
    pub error_type: &'static str,
}

impl Fault {
    pub fn of<E: fmt::Display + Send + 'static>(error: &E) -> Self {
        Self {
            message: format_error_chain(error),
            error_type: std::any::type_name::<E>(),
        }
    }

    pub fn panic(error: JoinError) -> Self {
        Self {
            message: panic_message(error),
            error_type: "panic",
        }
    }

    pub fn time_limit(limit: Duration) -> Self {
        Self {
            message: format!("the attempt exceeded its time limit of {limit:?}"),
            error_type: TIME_LIMIT,
        }
    }

    pub fn queue_time_limit(limit: Duration) -> Self {
        Self {
            message: format!("the attempt exceeded its queue's time limit of {limit:?}"),
            error_type: TIME_LIMIT,
        }
    }

    pub fn is_time_limit(&self) -> bool {
        self.error_type == TIME_LIMIT
    }
}

/// Returns the duration once it has elapsed; never, if there is none.
pub async fn sleep_if_set(duration: Option<Duration>) -> Duration {
    let Some(duration) = duration else {
        return std::future::pending().await;
    };
    sleep(duration).await;
    duration
}

pub struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Formats an error with its chain of causes.
fn format_error_chain<E: fmt::Display + Send + 'static>(error: &E) -> String {
    let any: &(dyn Any + Send) = error;
    let Some(boxed) = any.downcast_ref::<Box<dyn StdError + Send + Sync>>() else {
        // Libraries such as anyhow include the causes in the alternate format.
        return format!("{error:#}");
    };
    let mut text = boxed.to_string();
    let mut cause = boxed.source();
    while let Some(known) = cause {
        let said = known.to_string();
        // Many errors already include their cause in their message.
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
        cause = known.source();
    }
    text
}

/// The message of a handler's panic.
fn panic_message(error: JoinError) -> String {
    let Ok(panic) = error.try_into_panic() else {
        return "the handler was aborted".to_owned();
    };
    let panic: Box<dyn Any + Send> = panic;
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    format!("the handler panicked: {}", text.unwrap_or_default())
}
