//! The durable operations of a handler: steps, waits, sleeps and child tasks.

use std::error::Error as StdError;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::Instrument;

use super::job::Job;
use crate::proto::Wait;
use crate::steps::{Awaited, Source, Winner};
use crate::{Error, Submit};

tokio::task_local! {
    static IN_STEP: ();
}

impl Job {
    /// Runs `work` and saves its value as JSON, or returns the value that an earlier attempt saved under this name.
    /// A step is at-least-once: it runs again if the worker crashes before the value is saved.
    ///
    /// # Errors
    /// [`Error::Step`] if `work` fails; nothing is saved. [`Error::Invalid`] if the name is used twice or the value
    /// can't be saved or decoded; the task then becomes dead. The errors of any [`crate::Client`] call.
    pub async fn step<T, E, F>(&self, name: &str, work: impl FnOnce() -> F) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Box<dyn StdError + Send + Sync>>,
        F: Future<Output = Result<T, E>>,
    {
        let journal = &self.journal;
        journal.reserve(name)?;
        let _running = journal.begin_step(name).await?;
        let step = match journal.find(name) {
            Some(step) => step,
            None => {
                let work = IN_STEP
                    .scope((), work())
                    .instrument(tracing::info_span!("step", name));
                let value = work.await.map_err(|error| {
                    journal.release(name);
                    Error::Step {
                        name: name.to_owned(),
                        source: error.into(),
                    }
                })?;
                journal.save(name, value).await?
            }
        };
        journal.check_source(&step, Source::WORKER)?;
        journal.decode(&step)
    }

    /// An idempotency key for the step with this name, which is the same in all attempts.
    #[must_use]
    pub fn step_key(&self, name: &str) -> String {
        format!("{}/{name}", self.task.uuid)
    }

    /// Returns the value of a [signal](crate::Client::signal). The timeout is rounded up to whole seconds.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the signal arrives, and [`Error::WaitTimedOut`] after the timeout. Otherwise as
    /// [`Self::step`].
    pub async fn wait<T: DeserializeOwned>(
        &self,
        name: &str,
        timeout: Option<Duration>,
    ) -> Result<T, Error> {
        self.wait_for(name, Awaited::signal(name).timeout(timeout))
            .await
    }

    /// Sleeps without occupying a worker. The duration is rounded up to whole seconds.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the sleep has ended. Otherwise as [`Self::step`].
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Error> {
        if duration.is_zero() {
            return self.journal.reserve(name);
        }
        self.wait_for(name, Awaited::sleep(name, duration)).await
    }

    /// Submits a child task once, and returns its result.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the child has ended, and [`Error::ChildFailed`] if it did not complete. Otherwise as
    /// [`Self::step`].
    pub async fn call<T: DeserializeOwned>(&self, name: &str, child: Submit) -> Result<T, Error> {
        self.wait_for(name, Awaited::child(name, child)).await
    }

    /// Like [`Self::call`], for children that run concurrently. Their names are `NAME/0`, `NAME/1` and so on.
    ///
    /// # Errors
    /// Once all have ended, the first failure in the list. Otherwise as [`Self::call`].
    pub async fn call_all<T: DeserializeOwned>(
        &self,
        name: &str,
        children: Vec<Submit>,
    ) -> Result<Vec<T>, Error> {
        let named = |(at, child)| Awaited::child(format!("{name}/{at}"), child);
        let waits = self.reserve_waits(name, children.into_iter().enumerate().map(named))?;
        self.journal.reserve(name)?;
        self.journal.wait(name, &waits, true).await?;
        waits
            .iter()
            .map(|wait| Winner::of(&self.journal, wait)?.value())
            .collect()
    }

    /// Waits for any of the alternatives. The winner's name is saved under `name`, so every replay has the same winner.
    ///
    /// # Errors
    /// [`Error::Suspended`] until one of them has occurred. Otherwise as [`Self::step`].
    pub async fn first(
        &self,
        name: &str,
        alternatives: impl IntoIterator<Item = Awaited>,
    ) -> Result<Winner, Error> {
        let (journal, waits) = (&self.journal, self.reserve_waits(name, alternatives)?);
        if waits.is_empty() {
            return Err(journal.fatal(name, "at least one alternative is required"));
        }
        let running = journal.begin_step(name).await?;
        if journal.find(name).is_none() {
            drop(running);
            journal.wait(name, &waits, false).await?;
        }
        let earliest = journal
            .earliest(&waits)
            .ok_or_else(|| "no alternative has a value".to_owned());
        let winner: String = self.step(name, || std::future::ready(earliest)).await?;
        match waits.iter().find(|wait| wait.name == winner) {
            Some(wait) => Winner::of(journal, wait),
            None => Err(journal.unusable(
                name,
                format!("the winner {winner:?} is no longer an alternative"),
            )),
        }
    }

    async fn wait_for<T: DeserializeOwned>(
        &self,
        name: &str,
        awaited: Awaited,
    ) -> Result<T, Error> {
        let waits = self.reserve_waits(name, [awaited])?;
        self.journal.wait(name, &waits, true).await?;
        Winner::of(&self.journal, &waits[0])?.value()
    }

    fn reserve_waits(
        &self,
        name: &str,
        all: impl IntoIterator<Item = Awaited>,
    ) -> Result<Vec<Wait>, Error> {
        if IN_STEP.try_with(|()| ()).is_ok() {
            return Err(self.journal.fatal(name, "a task cannot wait inside a step"));
        }
        let reserve = |awaited: Awaited| {
            let wait = awaited.into_wait(&self.journal)?;
            // A signal may take part in several races.
            if wait.name != name && Source::of(&wait) == Source::SIGNAL {
                return Ok(wait);
            }
            self.journal.reserve(&wait.name).map(|()| wait)
        };
        all.into_iter().map(reserve).collect()
    }
}
