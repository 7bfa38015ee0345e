//! The durable operations of a handler: steps, waits, sleeps and child tasks.

use std::error::Error as StdError;
use std::pin::pin;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::job::Job;
use crate::proto::{SaveStepRequest, Step, StepRetry, Wait};
use crate::steps::{Awaited, Operation, Source, Winner};
use crate::submit::DEFAULT_MAX_ATTEMPTS;
use crate::{Error, RetryBackoff, Submit, json};

impl Job {
    /// Returns a job whose steps have their own retry policy; [`u32::MAX`] attempts means unlimited. Such a step returns
    /// [`Error::Suspended`] during its backoff, and [`Error::StepFailed`] after its last failure. Its function can
    /// override the policy by returning a [`crate::Failure`].
    #[must_use]
    pub fn retrying(&self, max_attempts: u32, backoff: impl Into<Option<RetryBackoff>>) -> Self {
        let mut job = self.clone();
        job.options.retry = Some(StepRetry {
            max_attempts: crate::convert::to_max_attempts(max_attempts),
            backoff: backoff.into().map(Into::into),
        });
        job
    }

    /// Returns a job whose steps drop their function's future after this duration, which must be positive. That try
    /// fails with the error type `TimeoutError`. Without [`Self::retrying`], such a step has the default retry policy.
    #[must_use]
    pub fn step_timeout(&self, timeout: Duration) -> Self {
        let mut job = self.clone();
        job.options.timeout = Some(timeout);
        job.options.retry.get_or_insert(StepRetry {
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            backoff: None,
        });
        job
    }

    /// Declares that this handler handles cancellation; call it before the first step. Once the task is canceled, only
    /// [`Self::uncancelable`] starts operations. Every other new step, wait, child, publish or reply returns
    /// [`Error::Canceled`], in every branch and replay.
    pub fn handle_cancel_strictly(&self) {
        self.journal.handle_cancel();
    }

    /// Returns a job whose steps and waits run although the task is canceled. Use it for compensations and cleanup.
    #[must_use]
    pub fn uncancelable(&self) -> Self {
        let mut job = self.clone();
        job.options.is_uncancelable = true;
        job
    }

    /// Whether a cancellation is pending, as of the last heartbeat. A long step can then return [`Error::Canceled`].
    #[must_use]
    pub fn cancel_requested(&self) -> bool {
        !self.options.is_uncancelable && self.journal.cancel_requested()
    }

    /// Runs `work` and saves its value as JSON, or returns the value that an earlier attempt saved under this name.
    /// A step is at-least-once: it runs again if the worker crashes before the value is saved.
    ///
    /// # Errors
    /// [`Error::Step`] if `work` fails; nothing is saved. [`Error::Invalid`] if the name is used twice or the value
    /// can't be saved or decoded; the task then becomes dead. [`Error::Suspended`] if the worker is stopping. Those of
    /// [`Self::retrying`], [`Self::handle_cancel_strictly`] and any [`crate::Client`] call.
    pub async fn step<T, E, F>(&self, name: &str, work: impl FnOnce() -> F) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Box<dyn StdError + Send + Sync>>,
        F: Future<Output = Result<T, E>>,
    {
        self.journal.step(name, self.options, work).await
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
        self.wait_for(Awaited::signal(name).timeout(timeout)).await
    }

    /// Sleeps without occupying a worker. The duration is rounded up to whole seconds.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the sleep has ended. Otherwise as [`Self::step`].
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Error> {
        self.wait_for(Awaited::sleep(name, duration)).await
    }

    /// Submits a child task once, and returns its result.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the child has ended, and [`Error::ChildFailed`] if it did not complete. Otherwise as
    /// [`Self::step`].
    pub async fn call<T: DeserializeOwned>(&self, name: &str, child: Submit) -> Result<T, Error> {
        self.wait_for(Awaited::child(name, child)).await
    }

    /// Like [`Self::call`], for children that run concurrently. Their names are `NAME/0`, `NAME/1` and so on.
    ///
    /// # Errors
    /// Once all have ended, a cancellation, or else the first failure in the list. Otherwise as [`Self::call`].
    pub async fn call_all<T: DeserializeOwned>(
        &self,
        name: &str,
        children: Vec<Submit>,
    ) -> Result<Vec<T>, Error> {
        let outcomes = self.call_all_settled(name, children).await?;
        match outcomes
            .iter()
            .any(|outcome| matches!(outcome, Err(Error::Canceled)))
        {
            true => Err(Error::Canceled),
            false => outcomes.into_iter().collect(),
        }
    }

    /// Like [`Self::call_all`], but returns each child's result or error, which may be [`Error::Canceled`].
    ///
    /// # Errors
    /// [`Error::Suspended`] until all have ended. Otherwise as [`Self::step`].
    pub async fn call_all_settled<T: DeserializeOwned>(
        &self,
        name: &str,
        children: Vec<Submit>,
    ) -> Result<Vec<Result<T, Error>>, Error> {
        let mut waits = Vec::new();
        for (at, child) in children.into_iter().enumerate() {
            waits.push(self.to_wait(Awaited::child(format!("{name}/{at}"), child))?);
        }
        let _operation = self.wait_all(name, &waits).await?;
        let outcome = |wait| Winner::of(&self.journal, wait)?.value();
        Ok(waits.iter().map(outcome).collect())
    }

    /// Submits a child task once, without waiting. Pass the result to [`Self::wait_for`] or [`Self::first`].
    ///
    /// # Errors
    /// As [`Self::step`].
    pub async fn start(&self, name: &str, child: Submit) -> Result<Awaited, Error> {
        let child = Awaited::child(name, child);
        self.journal.reserve(&format!("{name}/start"))?;
        let wait = self.to_wait(child.clone())?;
        let operation = self.operation(name, Vec::new());
        match operation.run(pin!(operation.start(wait))).await? {
            Some(step) => Err(self.journal.raise(&step, Error::Canceled)),
            None => Ok(child),
        }
    }

    /// Cancels a child, such as the loser of a race, and waits for its end. Returns false if it completed first.
    ///
    /// # Errors
    /// [`Error::Suspended`] until the child has ended. Otherwise as [`Self::step`].
    pub async fn cancel_child(&self, name: &str) -> Result<bool, Error> {
        let ended = self.ended(Awaited::cancel_child(name)).await?;
        Ok(!ended.has_completed())
    }

    /// Waits for any of the alternatives. The winner's name is saved under `name`, so every replay has the same winner.
    /// The losers can be awaited again.
    ///
    /// # Errors
    /// [`Error::Suspended`] until one of them has occurred. Otherwise as [`Self::step`].
    pub async fn first(
        &self,
        name: &str,
        alternatives: impl IntoIterator<Item = Awaited>,
    ) -> Result<Winner, Error> {
        let journal = &self.journal;
        let waits: Vec<_> = alternatives
            .into_iter()
            .map(|each| self.to_wait(each))
            .collect::<Result<_, _>>()?;
        if waits.is_empty() || waits.iter().any(|wait| wait.name == name) {
            let why = "at least one alternative is required, and none may have the race's name";
            return Err(journal.fatal(name, why));
        }
        journal.reserve(name)?;
        let operation = self.operation(name, names(&waits)).into_race();
        let wait = operation.run(pin!(operation.race(&waits))).await?;
        journal.check_winner(&wait.name)?;
        Winner::of(journal, wait)
    }

    /// Waits for one event, such as a child from [`Self::start`] or the loser of a race.
    ///
    /// # Errors
    /// As [`Self::wait`] and [`Self::call`].
    pub async fn wait_for<T: DeserializeOwned>(&self, awaited: Awaited) -> Result<T, Error> {
        self.ended(awaited).await?.value()
    }

    /// Takes the next [message](crate::Client::send) of a topic, and saves it under `name`.
    ///
    /// # Errors
    /// As [`Self::wait`].
    pub async fn receive<T: DeserializeOwned>(
        &self,
        name: &str,
        topic: &str,
        timeout: Option<Duration>,
    ) -> Result<T, Error> {
        self.wait_for(Awaited::message(name, topic).timeout(timeout))
            .await
    }

    /// Replies to the message that was received under `name`. Its sender calls [`crate::Client::reply`].
    ///
    /// # Errors
    /// As [`Self::step`].
    pub async fn reply<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<(), Error> {
        let message = self
            .journal
            .find(name)
            .filter(|step| step.source == Source::MESSAGE);
        let message = message.ok_or_else(|| {
            self.journal
                .fatal(name, "no message was received under this name")
        })?;
        let (name, mut request) = (format!("{name}/reply"), self.to_request(name, value)?);
        request.reply_to = message.message_id;
        self.journal.reserve(&name)?;
        self.write(&name, || request).await.map(drop)
    }

    /// Saves a value that [`crate::Client::value`] returns even after the task has finished.
    ///
    /// # Errors
    /// As [`Self::step`].
    pub async fn publish<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<(), Error> {
        self.journal.reserve(name)?;
        let mut request = self.to_request(name, value)?;
        request.is_published = true;
        self.write(name, || request).await.map(drop)
    }

    /// Returns false, now and in every replay, if the task passed this point before this call was deployed.
    ///
    /// # Errors
    /// As [`Self::step`].
    pub async fn patched(&self, name: &str) -> Result<bool, Error> {
        self.journal.ask(name)?;
        let request = || SaveStepRequest {
            value: (!self.journal.is_replaying()).to_string().into(),
            is_marker: true,
            ..Default::default()
        };
        self.journal.decode(&self.write(name, request).await?)
    }

    /// Calls `request` once the values are loaded.
    async fn write(
        &self,
        name: &str,
        request: impl FnOnce() -> SaveStepRequest,
    ) -> Result<Step, Error> {
        let operation = self.operation(name, vec![name.to_owned()]);
        let body = pin!(async {
            let mut request = request();
            request.set_order(self.journal.step_order(false));
            let is_patch = request.is_marker;
            let step = self
                .journal
                .write(name, request, self.options.is_uncancelable)
                .await?;
            // Such a patch was saved later than the values that follow it in the code.
            if is_patch && step.value == "false" {
                operation.skip_turn();
            }
            Ok(step)
        });
        match operation.run(body).await? {
            step if step.source == Source::CANCELED => {
                Err(self.journal.raise(&step, Error::Canceled))
            }
            step => Ok(step),
        }
    }

    async fn ended(&self, awaited: Awaited) -> Result<Winner, Error> {
        let waits = [self.to_wait(awaited)?];
        let _operation = self.wait_all(&waits[0].name, &waits).await?;
        Winner::of(&self.journal, &waits[0])
    }

    /// The operation's turn lasts until it is dropped.
    async fn wait_all<'a>(&'a self, name: &'a str, waits: &[Wait]) -> Result<Operation<'a>, Error> {
        for wait in waits {
            if wait.name != name {
                self.journal.reserve(&wait.name)?;
            }
        }
        self.journal.reserve(name)?;
        let operation = self.operation(name, names(waits));
        operation.run(pin!(operation.wait(waits))).await?;
        Ok(operation)
    }

    fn operation<'a>(&'a self, name: &'a str, names: Vec<String>) -> Operation<'a> {
        Operation::new(&self.journal, name, names)
    }

    fn to_wait(&self, awaited: Awaited) -> Result<Wait, Error> {
        awaited.into_wait(&self.journal, self.options.is_uncancelable)
    }

    fn to_request<T: Serialize + ?Sized>(
        &self,
        name: &str,
        value: &T,
    ) -> Result<SaveStepRequest, Error> {
        let value = json::encode(value).map_err(|error| self.journal.fatal(name, error))?;
        Ok(SaveStepRequest {
            value: value.into(),
            ..Default::default()
        })
    }
}

fn names(waits: &[Wait]) -> Vec<String> {
    waits.iter().map(|wait| wait.name.clone()).collect()
}
