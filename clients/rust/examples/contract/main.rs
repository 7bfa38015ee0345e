//! This client's adapter for the suite of the contract. `tests/clients/README.md` says what it is asked for.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corndogs_client::{Client, Error, Job, Options, RetryBackoff, Uuid, Worker};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use functions::{Act, GO, Values, bulk, handle, say};

mod functions;

#[derive(Deserialize)]
struct Request {
    id: u64,
    #[serde(flatten)]
    what: What,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum What {
    Open { addresses: Option<Vec<String>> },
    Submit(Wanted),
    SubmitConcurrently { submits: Vec<Wanted> },
    Result { uuid: Uuid, timeout_s: f64 },
    Work(Work),
    Signal(Signal),
    Go,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Signal {
    uuid: Option<Uuid>,
    queue: String,
    unique_key: String,
    name: String,
    value: i64,
}

#[derive(Deserialize)]
struct Wanted {
    function: String,
    arguments: Value,
    queue: String,
    uuid: Option<Uuid>,
    priority: Option<i64>,
    expires_in_s: Option<f64>,
    backoff_s: Option<f64>,
    timeout_s: Option<f64>,
}

#[derive(Deserialize)]
struct Work {
    queue: String,
    concurrency: u32,
    #[serde(default)]
    prefetch: u32,
    #[serde(default)]
    queue_weights: BTreeMap<String, u32>,
    #[serde(default)]
    max_attempts: u32,
    lease_s: f64,
    grace_s: f64,
    time_limit_s: Option<f64>,
    batch_size: Option<u32>,
    linger_s: Option<f64>,
    functions: Option<Vec<String>>,
}

/// Most programs have several threads for their handlers. With one, a handler that blocks holds up as much as it can.
#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Error> {
    let log = tracing_subscriber::fmt().with_ansi(false);
    log.with_writer(std::io::stderr).init();
    let mut client = Options::default().build()?;
    let (hand, mut requests) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let request: Request = match serde_json::from_str(&line) {
                Ok(request) => request,
                Err(error) => return eprintln!("{line}: {error}"),
            };
            if let What::Go = request.what {
                GO.store(true, Ordering::SeqCst);
                say(&json!({ "id": request.id, "ok": null }));
            } else if hand.send(request).is_err() {
                return;
            }
        }
        std::process::exit(0);
    });
    while let Some(Request { id, what }) = requests.recv().await {
        match what {
            What::Open { addresses } => {
                let options = addresses.map_or_else(Options::default, Options::new);
                let opened = options.build().map(|opened| {
                    client = opened;
                    let addresses = client.addresses().iter();
                    addresses
                        .map(|url| url.trim_start_matches("http://").trim_end_matches('/'))
                        .collect()
                });
                respond(id, opened);
            }
            What::Work(wanted) => {
                let worker = work(client.clone(), wanted);
                // In a thread of its own, as the program's `main` has one.
                let here = tokio::runtime::Handle::current();
                std::thread::spawn(move || std::process::exit(here.block_on(worker)));
                say(&json!({ "id": id, "ok": null }));
            }
            what => drop(tokio::spawn(answer(client.clone(), id, what))),
        }
    }
    Ok(())
}

async fn answer(client: Client, id: u64, what: What) {
    let answer = match what {
        What::Submit(wanted) => submit(&client, wanted).await,
        What::SubmitConcurrently { submits } => {
            let submits = submits.into_iter().map(|wanted| submit(&client, wanted));
            Ok(join_all(submits).await.into_iter().map(outcome).collect())
        }
        What::Result { uuid, timeout_s } => {
            let result = client.result(uuid, Duration::from_secs_f64(timeout_s));
            result.await.and_then(|found| match found {
                Some(found) => Ok(serde_json::from_slice(&found)?),
                None => Ok(Value::Null),
            })
        }
        What::Signal(Signal {
            uuid,
            queue,
            unique_key,
            name,
            value,
        }) => match uuid {
            Some(uuid) => client.signal(uuid, &name, &value).await,
            None => {
                client
                    .signal_by_key(&queue, &unique_key, &name, &value)
                    .await
            }
        }
        .map(Value::from),
        _ => return,
    };
    respond(id, answer);
}

fn respond(id: u64, answer: Result<Value, Error>) {
    let mut response = outcome(answer);
    response["id"] = id.into();
    say(&response);
}

fn outcome(answer: Result<Value, Error>) -> Value {
    match answer {
        Ok(value) => json!({ "ok": value }),
        Err(error) => {
            let (kind, reason) = (kind(&error), error.reason());
            json!({ "error": { "kind": kind, "reason": reason, "message": error.to_string() } })
        }
    }
}

const fn kind(error: &Error) -> &'static str {
    match error {
        Error::Invalid(_) => "invalid",
        Error::AlreadyExists(_) => "exists",
        Error::Exhausted(_) => "full",
        Error::Unavailable { .. } => "unavailable",
        Error::TaskFailed { .. } => "failed",
        Error::ResultMissing(_) => "missing",
        Error::Payload(_) => "arguments",
        _ => "other",
    }
}

async fn submit(client: &Client, wanted: Wanted) -> Result<Value, Error> {
    let mut task = match wanted.function.as_str() {
        "values" => client.submit(
            wanted.queue,
            &serde_json::from_value::<Values>(wanted.arguments)?,
        ),
        _ => client.submit(
            wanted.queue,
            &serde_json::from_value::<Act>(wanted.arguments)?,
        ),
    };
    task = task.metadata("function", wanted.function).keep_result();
    if let Some(uuid) = wanted.uuid {
        task = task.uuid(uuid);
    }
    if let Some(priority) = wanted.priority {
        task = task.priority(priority);
    }
    if let Some(expires_in_s) = wanted.expires_in_s {
        task = task.expires_in(Duration::from_secs_f64(expires_in_s));
    }
    if let Some(backoff_s) = wanted.backoff_s {
        let backoff = RetryBackoff::starting_at(Duration::from_secs_f64(backoff_s));
        task = task.retry_backoff(backoff);
    }
    let limit = wanted
        .timeout_s
        .map_or(Duration::MAX, Duration::from_secs_f64);
    let late = |_| Error::Unavailable {
        tries: 1,
        elapsed: limit,
        last: Box::new(tonic::Status::deadline_exceeded("the caller's deadline")),
    };
    let task = tokio::time::timeout(limit, task.send()).await;
    Ok(json!(task.map_err(late)??.uuid))
}

/// Works until a signal comes, and returns the exit code.
async fn work(client: Client, wanted: Work) -> i32 {
    let mut worker = Worker::new(client.clone(), wanted.queue)
        .concurrency(wanted.concurrency)
        .prefetch(wanted.prefetch)
        .queue_weights(wanted.queue_weights)
        .max_attempts(wanted.max_attempts)
        .lease(Duration::from_secs_f64(wanted.lease_s))
        .grace(Duration::from_secs_f64(wanted.grace_s));
    let functions = wanted.functions;
    let functions = functions.unwrap_or_else(|| vec!["act".into(), "values".into()]);
    let handler = move |job: Job| {
        let name = job.task().metadata.get("function");
        let name = name.filter(|name| functions.contains(name)).cloned();
        handle(client.clone(), job, name)
    };
    if let Some(limit_s) = wanted.time_limit_s {
        worker = worker.time_limit(Duration::from_secs_f64(limit_s));
    }
    let ended = match wanted
        .batch_size
        .zip(wanted.linger_s.map(Duration::from_secs_f64))
    {
        Some((size, linger)) => worker.batches(size, linger).run(bulk).await,
        None => worker.run(handler).await,
    };
    match ended {
        Ok(_) => 0,
        Err(error) => {
            eprintln!("{error}");
            1
        }
    }
}
