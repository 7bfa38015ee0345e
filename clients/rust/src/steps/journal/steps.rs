//! Runs the functions of steps, and saves their values and failures.

use std::error::Error as StdError;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::{CURRENT_STEP, Halt, Journal, OnDrop, Operation, current_step};
use crate::convert::truncate_utf8;
use crate::failure::MAX_MESSAGE_BYTES;
use crate::proto::{
    BeginStepRequest, CaughtError, OnCancel, SaveStepRequest, Step, StepFailure, StepOrder,
    StepRetry, SuspendTaskRequest, Wait,
};
use crate::steps::ledger::{Uncaught, failures, unrecognized_marker};
use crate::steps::roster::Phase;
use crate::steps::store::{MAX_VALUE_BYTES, MAX_VALUES, Source};
use crate::submit::DEFAULT_MAX_ATTEMPTS;
use crate::{Error, Failure, json};

type AnyError = Box<dyn StdError + Send + Sync>;

#[derive(Debug, Clone, Copy, Default)]
pub struct StepOptions {
    pub retry: Option<StepRetry>,
    pub timeout: Option<Duration>,
    pub is_uncancelable: bool,
    pub fallback_max_attempts: i64,
}

#[derive(Debug, thiserror::Error)]
#[error("the step has exceeded its timeout of {0:?}")]
struct TimedOut(Duration);

async fn within<T>(
    limit: Option<Duration>,
    work: impl Future<Output = Result<T, AnyError>>,
) -> Result<T, AnyError> {
    let Some(limit) = limit else {
        return work.await;
    };
    let (began, mut work, mut has_overrun) = (Instant::now(), pin!(work), false);
    // A function that blocks can return late. One that is only polled late may have finished in time.
    let watched = poll_fn(|context| {
        let was_in_time = began.elapsed() <= limit;
        let poll = work.as_mut().poll(context);
        has_overrun |= was_in_time && began.elapsed() > limit;
        poll
    });
    match timeout(limit, watched).await {
        Ok(result) if !has_overrun => result,
        _ => Err(TimedOut(limit).into()),
    }
}

impl Journal {
    /// Returns a step's saved value, or its saved error. If there is neither, it runs `work` first.
    pub async fn step<T, E, F>(
        self: &Arc<Self>,
        name: &str,
        options: StepOptions,
        work: impl FnOnce() -> F,
    ) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned,
        E: Into<AnyError>,
        F: Future<Output = Result<T, E>>,
    {
        self.reserve(name)?;
        if options.timeout == Some(Duration::ZERO) {
            return Err(self.fatal(name, "the timeout must be positive"));
        }
        if let Some(retry) = options.retry {
            if retry.max_attempts < 0 {
                return Err(self.fatal(name, crate::convert::NO_ATTEMPTS));
            }
            self.check_outside_step(name)?;
        }
        if self.halt() == Some(Halt::Suspended) && self.find(name).is_none() {
            tracing::warn!(
                name,
                "a step did not run, because its task is already suspended"
            );
        }
        let operation = Operation::new(self, name, vec![name.to_owned()]);
        let body = pin!(async {
            let mut work = Some(work);
            loop {
                match self.find(name).filter(|step| !self.may_run(step)) {
                    Some(step) if step.is_backing_off => {
                        let backoff = Wait {
                            name: step.name,
                            on_cancel: self.on_cancel(options.is_uncancelable).into(),
                            ..Default::default()
                        };
                        operation.wait(&[backoff]).await?;
                    }
                    Some(step) => return Ok(step),
                    None => self.try_once(&operation, options, work.take()).await?,
                }
            }
        });
        let step = operation.run(body).await;
        let step = step.map_err(|error| self.raise_unsaved::<E>(error, options))?;
        if [Source::FAILURE, Source::CANCELED].contains(&step.source.as_str()) {
            return Err(self.raise_saved(&step));
        }
        self.check_source(&step, Source::WORKER)?;
        self.decode(&step)
    }

    fn may_run(&self, step: &Step) -> bool {
        self.state().ledger.may_run(step)
    }

    /// Releases the task if its handler has failed with the copy of an error that it caught before. A failure without
    /// a message may be due to any copy.
    pub async fn replay_if_unrecognized(&self, message: Option<&str>) {
        let name = match message {
            Some(message) => self.uncaught(message).map(|(name, _)| name),
            None => self.state().ledger.unrecognized.first().cloned(),
        };
        let name = name.filter(|name| self.state().ledger.unrecognized.contains(name));
        let Some(name) = name.filter(|_| !self.cancelled.is_cancelled()) else {
            return;
        };
        tracing::warn!(
            name,
            "the handler did not recognize the saved copy of a step's error, so replays run that step again"
        );
        // A permanent error halts the journal, and after any other, the next run tries again.
        _ = self.mark(&unrecognized_marker(&name)).await;
        self.stop(Halt::Released);
    }

    pub(super) async fn mark(&self, name: &str) -> Result<(), Error> {
        let marker = SaveStepRequest {
            value: "true".into(),
            is_marker: true,
            ..Default::default()
        };
        self.write(name, marker, true).await.map(drop)
    }

    /// Runs the function, unless the server delivers a cancellation, and stores its outcome.
    async fn try_once<T: Serialize, E: Into<AnyError>, F: Future<Output = Result<T, E>>>(
        &self,
        operation: &Operation<'_>,
        options: StepOptions,
        work: Option<impl FnOnce() -> F>,
    ) -> Result<(), Error> {
        let name = operation.name;
        if self.task.step_count > 0 {
            // If the step has lost a `select!`, the replay drops it here.
            operation.pause_for_others(Phase::Starting).await;
            self.check_open()?;
        }
        // The backoff has ended without a suspension, but only another run can call the function again.
        let work = work.ok_or_else(|| self.stop(Halt::Released))?;
        if self.stopping.is_cancelled() && current_step().is_none() {
            self.report_caught(name).await?;
            return Err(self.stop(Halt::Released));
        }
        let _running = self.mark_running(name)?;
        let on_cancel = self.on_cancel(options.is_uncancelable);
        self.begin(name, on_cancel).await?;
        if self.find(name).is_some_and(|step| !self.may_run(&step)) {
            return Ok(());
        }

        let work = async {
            work()
                .await
                .map(|value| json::encode(&value))
                .map_err(Into::into)
        };
        let work = CURRENT_STEP.scope(name.to_owned(), within(options.timeout, Box::pin(work)));
        let result = work.instrument(tracing::info_span!("step", name)).await;
        let is_watcher = |step| self.state().watchers.contains(&step);
        if self.cancelled.is_cancelled() && (is_watcher(None) || is_watcher(Some(name.into())))
            || matches!(self.halt(), Some(Halt::Lost | Halt::Released)) && result.is_err()
        {
            return Err(self.stop(Halt::Lost));
        }
        let request = match result {
            Ok(value) => SaveStepRequest {
                value: value.map_err(|error| self.fatal(name, error))?.into(),
                ..Default::default()
            },
            Err(error) => SaveStepRequest {
                failure: Some(self.describe::<E>(name, &error)),
                retry: Some(self.policy_for(name, options, error)?),
                ..Default::default()
            },
        };
        if let Some((failure, retry)) = request.failure.as_ref().zip(request.retry)
            && (1..=failure.count).contains(&retry.max_attempts)
        {
            // The values of concurrent steps must precede the failure, or `try_join!` would drop them unseen.
            operation.settle(Phase::Failing).await;
        }
        self.save(name, request).await.map(drop)
    }

    fn mark_running(&self, name: &str) -> Result<OnDrop<impl FnMut() + Send>, Error> {
        let mut state = self.state();
        let ledger = &state.ledger;
        let unsaved = state.running.iter().filter(|name| !ledger.knows(name));
        let count = ledger.steps.len() + ledger.open_waits.len() + unsaved.count();
        if count >= MAX_VALUES && !ledger.knows(name) {
            drop(state);
            return Err(self.fatal(name, format!("a task has at most {MAX_VALUES} values")));
        }
        state.running.insert(name.to_owned());
        Ok(OnDrop(move || {
            self.state().running.remove(name);
        }))
    }

    /// The errors that must be durable before this step begins.
    fn caught_before(&self, name: &str) -> Vec<CaughtError> {
        let mut state = self.state();
        let ledger = &mut state.ledger;
        ledger.unreported.remove(name);
        let has_unsaved = ledger
            .unreported
            .values()
            .any(|each| each.failure.is_some());
        let is_due = has_unsaved || !ledger.knows(name);
        ledger
            .unreported
            .values()
            .filter(|_| is_due)
            .cloned()
            .collect()
    }

    /// Reports the errors before a step that won't run. If it were begun, it would run despite a cancellation.
    async fn report_caught(&self, name: &str) -> Result<(), Error> {
        let caught = self.caught_before(name);
        if caught.is_empty() {
            return Ok(());
        }
        let request = SuspendTaskRequest {
            caught,
            ..Default::default()
        };
        self.poll(name, request).await
    }

    /// Makes the caught errors durable before a step begins. With `Stop`, nothing is sent unless there are some.
    async fn begin(&self, name: &str, on_cancel: OnCancel) -> Result<(), Error> {
        let caught = self.caught_before(name);
        if caught.is_empty() && on_cancel == OnCancel::Stop {
            return Ok(());
        }
        let request = BeginStepRequest {
            name: name.to_owned(),
            on_cancel: on_cancel.into(),
            caught: caught.clone(),
            ..Default::default()
        };
        let begun = self.store.begin(request).await;
        let step = begun.map_err(|error| self.rejected(name, error))?;
        self.reported(caught);
        self.state().ledger.record(step);
        Ok(())
    }

    pub(super) fn reported(&self, caught: Vec<CaughtError>) {
        if caught.iter().any(|each| each.failure.is_some()) {
            self.warn("continued after a step failed, so replays may run that step again; give it a retry policy with Job::retrying");
        }
        self.state().ledger.reported(caught);
    }

    fn describe<E>(&self, name: &str, error: &AnyError) -> StepFailure {
        StepFailure {
            error_type: match error.is::<TimedOut>() {
                true => "TimeoutError".to_owned(),
                false => std::any::type_name::<E>().to_owned(),
            },
            message: truncate_utf8(error.to_string(), MAX_MESSAGE_BYTES),
            count: self.find(name).as_ref().map_or(0, failures) + 1,
            ..Default::default()
        }
    }

    /// Fails if the error is not saved as a failure of the step.
    fn policy_for(
        &self,
        name: &str,
        options: StepOptions,
        error: AnyError,
    ) -> Result<StepRetry, Error> {
        // The server delivers the cancellation at the wait for the backoff.
        if matches!(error.downcast_ref(), Some(Error::Canceled))
            && self.on_cancel(options.is_uncancelable) == OnCancel::Strict
            && self.cancel_requested()
        {
            return Ok(StepRetry {
                max_attempts: DEFAULT_MAX_ATTEMPTS,
                backoff: None,
            });
        }
        match (options.retry, error.downcast_ref::<Failure>()) {
            (None, _) => Err(Error::Step {
                name: name.to_owned(),
                source: error,
            }),
            (Some(retry), None) => Ok(retry),
            (Some(retry), Some(failure)) => failure
                .apply_to_step(retry)
                .ok_or_else(|| self.stop(Halt::Failed(name.to_owned(), failure.clone()))),
        }
    }

    /// Records the failure of a step without a policy, and frees its name, so that the handler can retry it.
    fn raise_unsaved<E>(&self, error: Error, options: StepOptions) -> Error {
        let Error::Step { name, source } = &error else {
            return error;
        };
        let caught = CaughtError {
            name: name.clone(),
            failure: Some(self.describe::<E>(name, source)),
            fallback_max_attempts: options.fallback_max_attempts,
            ..Default::default()
        };
        let failure = source.downcast_ref::<Failure>().cloned();
        let raised = (
            name.clone(),
            error.to_string(),
            failure.map_or(Uncaught::Retry, Uncaught::Fail),
        );
        let is_reported = current_step().is_none();
        let mut state = self.state();
        state.used_names.remove(name);
        state.ledger.raised.push(raised);
        let saved = state.ledger.steps.get(name);
        state.ledger.replays_last_attempt =
            saved.is_some_and(|step| step.source == Source::FAILURE);
        if is_reported {
            state.ledger.unreported.insert(name.clone(), caught);
        }
        error
    }

    fn raise_saved(&self, step: &Step) -> Error {
        let (name, failure) = (step.name.clone(), step.failure.clone().unwrap_or_default());
        let error = if step.source == Source::CANCELED {
            Error::Canceled
        } else if failure.has_policy {
            Error::StepFailed {
                name,
                error_type: failure.error_type,
                message: failure.message,
                count: failure.count,
            }
        } else {
            let mut state = self.state();
            state.used_names.remove(&name);
            state.ledger.replays_last_attempt = true;
            state.ledger.unrecognized.insert(name.clone());
            let source = failure.message.into();
            Error::Step { name, source }
        };
        self.raise(step, error)
    }

    /// Saves a value that no function computes, unless the reserved name has one. Returns the stored step, which may be
    /// a cancellation unless the value is a marker.
    pub async fn write(
        &self,
        name: &str,
        request: SaveStepRequest,
        is_uncancelable: bool,
    ) -> Result<Step, Error> {
        self.check_open()?;
        let is_marker = request.is_marker;
        if !is_marker && !self.has_value(name) {
            self.begin(name, self.on_cancel(is_uncancelable)).await?;
        }
        let step = match self
            .find(name)
            .filter(|step| step.source != Source::PENDING)
        {
            Some(step) => step,
            None => self.save(name, request).await?,
        };
        if is_marker || step.source != Source::CANCELED {
            self.check_source(&step, Source::WORKER)?;
        }
        Ok(step)
    }

    async fn save(&self, name: &str, mut request: SaveStepRequest) -> Result<Step, Error> {
        let bytes = request.value.len();
        if bytes > MAX_VALUE_BYTES {
            let why = format!("the value is too large: {bytes} bytes, maximum {MAX_VALUE_BYTES}");
            return Err(self.fatal(name, why));
        }
        let is_previous =
            |step: &Step| step.source == Source::WORKER && step.attempt == self.task.attempt - 1;
        request.name = name.to_owned();
        if request.order() == StepOrder::None {
            request.set_order(self.step_order(request.is_marker));
        }
        request.has_diverged =
            self.task.failed_attempts > 0 && self.state().ledger.unasked().any(is_previous);
        let is_work = !request.is_marker && request.failure.is_none();
        let (has_diverged, has_policy) = (request.has_diverged, request.retry.is_some());

        let saved = self.store.save(request).await;
        let mut step = saved.map_err(|error| self.rejected(name, error))?;
        // A stored failure that still permits a run must not start one that the handler didn't ask for.
        if let Some(failure) = &mut step.failure {
            failure.has_policy |= has_policy;
        }
        let mut state = self.state();
        state.ledger.record(step.clone());
        if is_work {
            state.saved_at = Some(Instant::now());
            state.ledger.has_progress |= !has_diverged && !state.ledger.has_caught;
        }
        Ok(step)
    }
}
