//! The events that a task can wait for, and their values.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::journal::Journal;
use super::store::Source;
use crate::convert::to_s;
use crate::proto::{Step, Wait};
use crate::{Error, Submit};

/// An alternative for [`Job::first`](crate::Job::first).
#[derive(Debug, Clone)]
#[must_use = "pass it to `Job::first`"]
pub struct Awaited {
    wait: Wait,
    child: Option<Submit>,
}

impl Awaited {
    /// The signal with this name.
    pub fn signal(name: impl Into<String>) -> Self {
        let wait = Wait {
            name: name.into(),
            ..Default::default()
        };
        Self { wait, child: None }
    }

    /// The end of a sleep, which is rounded up to whole seconds.
    pub fn sleep(name: impl Into<String>, duration: Duration) -> Self {
        let mut sleep = Self::signal(name).timeout(Some(duration));
        sleep.wait.is_sleep = true;
        if duration.is_zero() {
            sleep.wait.timeout = -1;
        }
        sleep
    }

    /// The end of a child task, which keeps running if another alternative wins.
    pub fn child(name: impl Into<String>, task: Submit) -> Self {
        Self {
            child: Some(task.keep_result()),
            ..Self::signal(name)
        }
    }

    /// The next message of a topic, which stays in the inbox if another alternative wins.
    pub fn message(name: impl Into<String>, topic: impl Into<String>) -> Self {
        let mut message = Self::signal(name);
        message.wait.topic = topic.into();
        message
    }

    pub(crate) fn cancel_child(name: &str) -> Self {
        let mut cancel = Self::signal(format!("{name}/cancel"));
        name.clone_into(&mut cancel.wait.cancel_child);
        cancel
    }

    pub(crate) fn timeout(mut self, timeout: Option<Duration>) -> Self {
        self.wait.timeout = timeout.map_or(0, to_s);
        self
    }

    pub(crate) fn into_wait(
        mut self,
        journal: &Journal,
        is_uncancelable: bool,
    ) -> Result<Wait, Error> {
        let wait = &mut self.wait;
        journal.ask(&wait.name)?;
        journal.check_outside_step(&wait.name)?;
        wait.on_cancel = journal
            .on_cancel(is_uncancelable || !wait.cancel_child.is_empty())
            .into();
        wait.has_own_priority = self.child.as_ref().is_some_and(|child| child.has_priority);
        let child = self.child.map(Submit::into_request).transpose();
        let child = child.map_err(|error| journal.fatal(&self.wait.name, error))?;
        Ok(Wait { child, ..self.wait })
    }
}

/// The alternative of [`Job::first`](crate::Job::first) that occurred first.
#[derive(Debug, Clone)]
pub struct Winner {
    step: Step,
    has_timed_out: bool,
    journal: Arc<Journal>,
}

impl Winner {
    /// Looks up the value of a wait that has ended.
    pub(crate) fn of(journal: &Arc<Journal>, wait: &Wait) -> Result<Self, Error> {
        let step = journal.find(&wait.name);
        let step = step.ok_or_else(|| journal.unusable(&wait.name, "it has no value"))?;
        match step.source.as_str() {
            Source::CANCELED => return Err(journal.raise(&step, Error::Canceled)),
            _ if journal.passes_cancel(wait, &step) => {
                return Err(journal.raise(&step, Error::Canceled));
            }
            Source::TIMEOUT => {}
            _ => journal.check_source(&step, Source::of(wait))?,
        }
        if step.source == Source::SIGNAL {
            journal.mark_read(&step.name);
        }
        Ok(Self {
            has_timed_out: step.source != Source::of(wait),
            step,
            journal: journal.clone(),
        })
    }

    pub(crate) fn has_completed(&self) -> bool {
        self.step.child_outcome == "completed"
    }

    /// The alternative's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.step.name
    }

    /// The value of the signal or message, or the child's result; `()` for a sleep.
    ///
    /// # Errors
    /// As [`Job::wait`](crate::Job::wait) and [`Job::call`](crate::Job::call).
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let Self { step, journal, .. } = self;
        let (name, message) = (step.name.clone(), step.child_error.clone());
        let error = match step.child_outcome.as_str() {
            _ if self.has_timed_out => Error::WaitTimedOut(name),
            "" | "completed" if message.is_empty() => return journal.decode(step),
            "completed" => Error::ResultMissing(format!("child {name:?}: {message}")),
            state => Error::ChildFailed {
                name,
                state: state.to_owned(),
                message,
            },
        };
        Err(journal.raise(step, error))
    }
}
