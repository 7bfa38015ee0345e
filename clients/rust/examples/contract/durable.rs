//! Interprets the durable steps of `act`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_client::{Awaited, Error, Failure, Job, RetryBackoff, Submit};
use futures::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::events::{prompt, say};

tokio::task_local! {
    static SHARED: RefCell<Vec<Value>>;
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    name: String,
    tag: Value,
    value: Value,
    s: f64,
    after_s: f64,
    timeout_s: Option<f64>,
    backoff_s: Option<f64>,
    max_attempts: Option<u32>,
    queue: String,
    function: Option<String>,
    topic: String,
    steps: Vec<Value>,
    children: Vec<Value>,
    signals: Vec<String>,
    of: Vec<Value>,
    catch: BTreeMap<String, Vec<Value>>,
    then: BTreeMap<String, Vec<Value>>,
    swallow: bool,
    cooperative: bool,
    until_cancel: bool,
    throttles: bool,
    rethrow: bool,
    if_last: bool,
    settles: bool,
    by_item: bool,
    limit: Option<usize>,
}

/// A step as it was submitted.
pub type Durable = Value;

fn seconds(s: f64) -> Duration {
    Duration::from_secs_f64(s.max(0.0))
}

pub fn task(queue: &str, steps: &impl Serialize) -> Submit {
    let task = Submit::json(queue, &json!({ "steps": steps }));
    task.metadata("function", "act").keep_result()
}

pub fn run<'a>(job: &'a Job, step: &'a Durable) -> BoxFuture<'a, Result<Value, Error>> {
    Box::pin(async move {
        let (kind, step) = (
            step["do"].as_str().unwrap_or_default(),
            Fields::deserialize(step)?,
        );
        match kind {
            "return" => Ok(step.value),
            "list" => run_each(job, &step.steps).await.map(Value::Array),
            "together" => step.together(job).await,
            "shared" => {
                SHARED
                    .scope(RefCell::default(), run_all(job, &step.steps))
                    .await
            }
            "push" => {
                SHARED.with(|list| list.borrow_mut().push(step.value));
                Ok(Value::Null)
            }
            "pushed" => Ok(SHARED.get().into_inner().into()),
            "undo" => step.undo(job).await,
            "uncancelable" => run_all(&job.uncancelable(), &step.steps).await,
            "show" => {
                let value = run_all(job, &step.steps).await?;
                let _ = prompt(job, &step.tag, "value", value.clone()).await;
                Ok(value)
            }
            "try" => step.try_catch(job).await,
            "race" => step.race(job).await,
            "effect" => step.effect(job).await,
            _ => step.operation(job, kind).await,
        }
    })
}

async fn run_each(job: &Job, steps: &[Durable]) -> Result<Vec<Value>, Error> {
    let mut values = Vec::new();
    for step in steps {
        values.push(run(job, step).await?);
    }
    Ok(values)
}

async fn run_all(job: &Job, steps: &[Durable]) -> Result<Value, Error> {
    Ok(run_each(job, steps).await?.pop().unwrap_or_default())
}

impl Fields {
    fn child(&self, steps: &impl Serialize) -> Submit {
        task(&self.queue, steps)
            .metadata("function", self.function.as_deref().unwrap_or("act"))
            .max_attempts(self.max_attempts.unwrap_or(1))
    }

    async fn operation(&self, job: &Job, kind: &str) -> Result<Value, Error> {
        let (name, timeout) = (&self.name, self.timeout_s.map(seconds));
        let received = |value: Result<i64, Error>| match value {
            Err(Error::WaitTimedOut(_)) => Ok("timeout".into()),
            Err(_) if self.swallow => Ok(Value::Null),
            value => value.map(Value::from),
        };
        if self.after_s > 0.0 {
            sleep(seconds(self.after_s)).await;
        }
        match kind {
            "step" => {
                let work = || async {
                    let (task, key) = (job.task().uuid, job.step_key(name));
                    say(&json!({ "event": "step", "task": task, "name": name, "key": key }));
                    sleep(seconds(self.s)).await;
                    Ok::<_, Error>(self.value.clone())
                };
                job.step(name, work).await
            }
            "wait_signal" => received(job.wait(name, timeout).await),
            "receive" => received(job.receive(name, &self.topic, timeout).await),
            "sleep" => job.sleep(name, seconds(self.s)).await.map(Value::from),
            "call" => job.call(name, self.child(&self.steps)).await,
            "start" => job
                .start(name, self.child(&self.steps))
                .await
                .map(|_| Value::Null),
            "cancel_child" => job.cancel_child(name).await.map(Value::from),
            "call_all" => {
                let children = self
                    .children
                    .iter()
                    .map(|steps| self.child(steps))
                    .collect();
                job.call_all(name, children).await.map(Value::Array)
            }
            "first" => {
                let signals: Vec<_> = self.signals.iter().map(Awaited::signal).collect();
                let winner = job.first(name, signals).await?;
                Ok(json!({ "name": winner.name(), "value": winner.value::<i64>()? }))
            }
            "reply" => job.reply(name, &self.value).await.map(Value::from),
            "publish" => job.publish(name, &self.value).await.map(Value::from),
            "patched" => job.patched(name).await.map(Value::from),
            _ => Err(Error::Invalid(format!("unknown step {kind:?}"))),
        }
    }

    async fn effect(&self, job: &Job) -> Result<Value, Error> {
        let work = || async {
            let response = prompt(job, &self.tag, "key", job.step_key(&self.name).into());
            let response = match self.cooperative {
                true => job
                    .cancelled()
                    .run_until_cancelled(response)
                    .await
                    .unwrap_or(Ok(json!(-1))),
                false => response.await,
            };
            while self.until_cancel && !job.cancel_requested() {
                sleep(Duration::from_millis(20)).await;
            }
            response.map_err(|message| self.error(message))
        };
        let backoff = RetryBackoff::starting_at(seconds(self.backoff_s.unwrap_or(1.0)));
        let attempts = self.max_attempts.or(self.backoff_s.map(|_| 25));
        let retrying = attempts.map(|most| job.retrying(most, backoff));
        let mut job = retrying.unwrap_or_else(|| job.clone());
        if let Some(timeout_s) = self.timeout_s {
            job = job.step_timeout(seconds(timeout_s));
        }
        job.step(&self.name, work).await
    }

    fn error(&self, message: String) -> Box<dyn std::error::Error + Send + Sync> {
        if !self.throttles {
            return message.into();
        }
        let failure = Failure::because(message).not_tried();
        failure.retry_after(seconds(600.0)).into()
    }

    async fn together(&self, job: &Job) -> Result<Value, Error> {
        let permits = &Semaphore::new(self.limit.unwrap_or(self.steps.len()));
        let branches = self.steps.iter().map(|each| async move {
            let _permit = permits.acquire().await;
            match run(job, each).await {
                // A cancellation must not drop the other branches, which compensate too.
                Err(error) if !self.settles && !matches!(error, Error::Canceled) => Err(error),
                Err(Error::Suspended) => Err(Error::Suspended),
                outcome => Ok(outcome),
            }
        });
        try_join_all(branches).await?.into_iter().collect()
    }

    async fn undo(&self, job: &Job) -> Result<Value, Error> {
        for (at, item) in SHARED.get().into_inner().iter().rev().enumerate() {
            let suffix = if self.by_item { item } else { &json!(at) };
            let undo = Self {
                name: format!("{}-{suffix}", self.name),
                tag: format!("{}-{item}", self.tag.as_str().unwrap_or_default()).into(),
                max_attempts: Some(3),
                ..Self::default()
            };
            undo.effect(job).await?;
        }
        Ok(Value::Null)
    }

    async fn try_catch(&self, job: &Job) -> Result<Value, Error> {
        let tried = run_all(job, &self.steps).await;
        let kind = match tried {
            _ if self.if_last && !job.is_last_attempt() => return tried,
            Err(Error::Canceled) => "canceled",
            Err(Error::ChildFailed { .. }) => "child",
            Err(Error::Step { .. } | Error::StepFailed { .. }) => "step",
            _ => return tried,
        };
        let Some(steps) = self.catch.get(kind) else {
            return tried;
        };
        let value = run_all(job, steps).await?;
        if self.rethrow { tried } else { Ok(value) }
    }

    async fn race(&self, job: &Job) -> Result<Value, Error> {
        let mut alternatives = Vec::new();
        for each in &self.of {
            let step = Self::deserialize(each)?;
            alternatives.push(match each["do"].as_str() {
                Some("sleep") => Awaited::sleep(&step.name, seconds(step.s)),
                Some("call") => Awaited::child(&step.name, step.child(&step.steps)),
                Some("receive") => Awaited::message(&step.name, &step.topic),
                _ => Awaited::signal(&step.name),
            });
        }
        let winner = job.first(&self.name, alternatives).await?;
        let value: Value = winner.value()?;
        let then = self.then.get(winner.name()).map(Vec::as_slice);
        let then = run_all(job, then.unwrap_or_default()).await?;
        Ok(json!([winner.name(), value, then]))
    }
}
