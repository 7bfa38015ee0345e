//! The functions that the contract's workers run.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::fmt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use corndogs_client::{Client, Error, Failure, Job, Outcome, Progress, Submit, Uuid};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::durable::{self, Durable};
use crate::events::say;

/// Whether handlers that wait may go on.
pub static GO: AtomicBool = AtomicBool::new(false);

/// The arguments of `values`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Values {
    integer: i64,
    number: f64,
    text: String,
    truth: bool,
    day: String,
    moment: String,
    price: String,
    key: Uuid,
    color: Color,
    days: Vec<String>,
    keys: BTreeMap<String, Uuid>,
    nothing: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Color {
    Red,
}

/// The arguments of `act`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Act {
    steps: Vec<Step>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Step {
    Block,
    Spin {
        s: f64,
    },
    Wait,
    Stay,
    Work {
        s: f64,
        #[serde(skip_serializing_if = "Option::is_none")]
        first_s: Option<f64>,
        mode: String,
    },
    Child {
        s: f64,
    },
    Report {
        times: u64,
        s: f64,
    },
    Log {
        text: String,
        times: Option<u32>,
    },
    LogRecord {
        case: String,
    },
    Submit {
        queue: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        unique_key: String,
    },
    Next {
        queue: String,
        times: Option<u32>,
    },
    Fail {
        text: String,
        cause: String,
    },
    FailFirst {
        times: i64,
    },
    Use {
        tokens: u32,
    },
    Refuse {
        limit: String,
        s: f64,
        times: i64,
    },
    Parts,
    ReturnLong {
        bytes: usize,
    },
    Continue {
        queue: String,
        unique_key: String,
        steps: Value,
    },
    #[serde(untagged)]
    Durable(Durable),
}

/// An error with a cause.
#[derive(Debug)]
struct Failed {
    text: String,
    cause: Option<Box<Self>>,
}

impl fmt::Display for Failed {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.text)
    }
}

impl StdError for Failed {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        let cause = self.cause.as_deref()?;
        Some(cause)
    }
}

type AnyError = Box<dyn StdError + Send + Sync>;

pub async fn handle(
    client: Client,
    job: Job,
    function: Option<String>,
) -> Result<Outcome, AnyError> {
    let misfit = |error: Error| {
        let why = error.to_string();
        Ok(Outcome::InvalidArguments { why })
    };
    if function.as_deref() == Some("strict") {
        job.handle_cancel_strictly();
    }
    match function.as_deref() {
        Some("values") => match job.json::<Values>() {
            Ok(values) => Ok(result(&told(&values))),
            Err(error) => misfit(error),
        },
        Some(_) => match job.json::<Act>() {
            Ok(act) => run(&client, &job, act).await,
            Err(error) => misfit(error),
        },
        None => Ok(Outcome::NotTried {
            why: "this worker does not know the task's function".into(),
        }),
    }
}

fn result(value: &Value) -> Outcome {
    Outcome::Result(value.to_string().into())
}

fn told(values: &Values) -> Value {
    json!({
        "integer": values.integer.to_string(),
        "number": values.number * 2.0,
        "text": values.text.to_uppercase(),
        "truth": !values.truth,
        "day": values.day,
        "moment": values.moment,
        "price": values.price,
        "key": values.key,
        "color": values.color,
        "days": values.days,
        "keys": values.keys,
        "nothing": values.nothing,
    })
}

async fn run(client: &Client, job: &Job, act: Act) -> Result<Outcome, AnyError> {
    let (uuid, attempt) = (job.task().uuid, job.task().attempt);
    let last = job.is_last_attempt();
    say(&json!({ "event": "begun", "task": uuid, "attempt": attempt, "last": last }));
    let mut outcome = Outcome::Done;
    let nothing = json!({ "steps": [] });
    for step in act.steps {
        match step {
            Step::Block => {
                while !GO.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
            Step::Spin { s } => spin(Duration::from_secs_f64(s)),
            Step::Work { s, first_s, mode } => {
                let first_s = first_s.filter(|_| job.task().failed_attempts == 0);
                crate::ledger::work(&[job], first_s.unwrap_or(s), &mode).await?;
            }
            Step::Wait => wait(job, false).await?,
            Step::Stay => wait(job, true).await?,
            Step::Child { s } => {
                let child = Command::new("sleep").arg(s.to_string()).spawn()?;
                say(&json!({ "event": "child", "pid": child.id() }));
            }
            Step::Report { times, s } => report(job, times, s).await,
            Step::Log { text, times } => log(&text, times.unwrap_or(1)).await,
            Step::LogRecord { case } => crate::logging::record(&case),
            Step::Submit { queue, unique_key } => {
                let task = client.submit(queue, &nothing).unique_key(unique_key);
                task.send().await?;
            }
            Step::Next { queue, times } => {
                let keys = (0..times.unwrap_or(0)).map(|number| format!("key{number}"));
                let next = Submit::json(queue, &nothing);
                outcome = Outcome::Next(keys.fold(next, |next, key| next.metadata(key, "value")));
            }
            Step::Fail { text, cause } => {
                let cause = Failed {
                    text: cause,
                    cause: None,
                };
                let cause = Some(Box::new(cause));
                return Err(Failed { text, cause }.into());
            }
            Step::FailFirst { times } if attempt <= times => return Err("not yet".into()),
            Step::Use { tokens } => job.used("tokens", tokens),
            Step::Refuse { limit, s, times } if attempt <= times => {
                let failure = Failure::because("too many requests").not_tried();
                let failure = failure.pause_limits([limit], Duration::from_secs_f64(s.max(0.0)));
                return Ok(Outcome::Failed(failure));
            }
            Step::FailFirst { .. } | Step::Refuse { .. } => {}
            Step::Durable(step) => outcome = result(&durable::run(job, &step).await?),
            Step::Continue {
                queue,
                unique_key,
                steps,
            } => {
                outcome = Outcome::Next(durable::task(&queue, &steps).unique_key(unique_key));
            }
            Step::Parts => outcome = result(&part_results(client, job).await?),
            Step::ReturnLong { bytes } => outcome = result(&"x".repeat(bytes).into()),
        }
    }
    say(&json!({ "event": "ended", "task": uuid }));
    Ok(outcome)
}

async fn part_results(client: &Client, job: &Job) -> Result<Value, Error> {
    let parts = client.parts(job.task().uuid).await?;
    let results = parts.iter().map(|part| match part.result()? {
        Some(result) => Ok(serde_json::from_slice(&result)?),
        None => Ok(Value::Null),
    });
    results.collect()
}

async fn report(job: &Job, times: u64, s: f64) {
    for done in 1..=times {
        let (total, text) = (times, "rows".into());
        job.report(Progress { done, total, text });
        sleep(Duration::from_secs_f64(s / times as f64)).await;
    }
}

async fn log(text: &str, times: u32) {
    for number in 0..times {
        tracing::info!("{text} {number}");
        tokio::task::yield_now().await;
    }
}

fn spin(duration: Duration) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        std::hint::spin_loop();
    }
}

/// Says that a handler was cancelled: when it is told so, or at the latest when it is dropped.
struct SayOnDrop(Option<Uuid>);

impl Drop for SayOnDrop {
    fn drop(&mut self) {
        if let Some(uuid) = self.0.take() {
            say(&json!({ "event": "cancelled", "task": uuid }));
        }
    }
}

/// Waits until the test lets handlers go on. One that stays does so though it is cancelled.
async fn wait(job: &Job, stays: bool) -> Result<(), AnyError> {
    let mut cancelled = SayOnDrop(Some(job.task().uuid));
    let gone = async {
        while !GO.load(Ordering::SeqCst) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::pin!(gone);
    tokio::select! {
        () = &mut gone => cancelled.0 = None,
        () = job.cancelled().cancelled() => {
            drop(cancelled);
            match stays {
                true => gone.await,
                false => return Err("cancelled".into()),
            }
        }
    }
    Ok(())
}

/// The arguments of `bulk`.
#[derive(Deserialize)]
pub struct Item {
    n: u32,
    mode: String,
}

pub async fn bulk(items: Vec<(Item, Job)>) -> Result<Vec<Outcome>, AnyError> {
    let numbers: Vec<u32> = items.iter().map(|(item, _)| item.n).collect();
    say(&json!({ "event": "batch", "items": numbers }));
    if let Some((Item { n, .. }, _)) = items.first().filter(|(item, _)| item.mode == "work") {
        let jobs: Vec<_> = items.iter().map(|(_, job)| job).collect();
        crate::ledger::work(&jobs, f64::from(*n) / 1000.0, "stubborn").await?;
    }
    let mut outcomes = Vec::new();
    for (Item { n, mode }, job) in items {
        job.used("tokens", n);
        if mode == "wait" {
            wait(&job, false).await?;
        }
        outcomes.push(match mode.as_str() {
            "raise" => return Err("bad batch".into()),
            "error" => Outcome::Failed(Failure::because(format!("bad item {n}"))),
            "retry" => Outcome::Retry {
                after: Some(Duration::from_secs(100)),
            },
            _ => result(&json!(2 * n)),
        });
    }
    Ok(outcomes)
}
