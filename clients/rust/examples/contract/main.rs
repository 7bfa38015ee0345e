//! This client's adapter for the suite of the contract. `tests/clients/README.md` says what it is asked for.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corndogs_client::{
    Client, Error, IfPartFails, Job, Message, Options, Outcome, RetryBackoff, TaskRef, TestRun,
    Uuid, Worker,
};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use events::{Response, say};
use functions::{Act, GO, Values, bulk, handle};
use lookups::Lookup;

mod durable;
mod events;
mod functions;
mod ledger;
mod logging;
mod lookups;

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
    Signal(ToTask),
    Send(ToTask),
    Value(ToTask),
    Steps { uuid: Uuid },
    Cancel { uuid: Uuid, force: Option<bool> },
    Respond(Response),
    InPlace(InPlace),
    Get(Lookup),
    List(Lookup),
    CancelAll(Lookup),
    Requeue(Lookup),
    RunNow(Lookup),
    Rerun(Lookup),
    KeepPayloads(Lookup),
    Go,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ToTask {
    uuid: Option<Uuid>,
    queue: String,
    unique_key: String,
    name: String,
    value: i64,
    topic: String,
    idempotency_key: Option<String>,
    steps: Option<Value>,
    timeout_s: Option<f64>,
    prefix: bool,
}

#[derive(Deserialize)]
struct InPlace {
    function: String,
    steps: Value,
    #[serde(default)]
    inputs: Vec<Value>,
    #[serde(default)]
    replay: bool,
}

impl ToTask {
    fn task(&self) -> TaskRef {
        self.uuid.map_or_else(
            || TaskRef::by_key(&self.queue, &self.unique_key),
            TaskRef::from,
        )
    }

    fn within(&self) -> Duration {
        Duration::from_secs_f64(self.timeout_s.unwrap_or_default())
    }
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
    unique_key: Option<String>,
    unique_mode: Option<String>,
    #[serde(default)]
    shares_key: bool,
    #[serde(default)]
    after: Vec<Uuid>,
    if_part_fails: Option<String>,
    result_timeout_s: Option<f64>,
    timeout_s: Option<f64>,
}

#[derive(Deserialize)]
struct Work {
    queue: String,
    concurrency: u32,
    #[serde(default)]
    prefetch: Value,
    max_abandoned: Option<u32>,
    #[serde(default)]
    queue_weights: BTreeMap<String, u32>,
    #[serde(default)]
    max_attempts: u32,
    lease_s: f64,
    grace_s: f64,
    time_limit_s: Option<f64>,
    default_time_limit_s: Option<f64>,
    batch_size: Option<u32>,
    linger_s: Option<f64>,
    functions: Option<Vec<String>>,
}

/// Most programs have several threads for their handlers. With one, a handler that blocks holds up as much as it can.
#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Error> {
    logging::init();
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
            What::Respond(response) => {
                response.deliver();
                respond(id, Ok(Value::Null));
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
        What::Signal(ToTask {
            uuid,
            queue,
            unique_key,
            name,
            value,
            ..
        }) => match uuid {
            Some(uuid) => client.signal(uuid, &name, &value).await,
            None => {
                client
                    .signal_by_key(&queue, &unique_key, &name, &value)
                    .await
            }
        }
        .map(Value::from),
        What::InPlace(wanted) => run_in_place(&client, wanted).await,
        What::Send(to) => send(&client, to).await,
        What::Value(of) if of.prefix => client.latest_value(of.task(), &of.name, of.within()).await,
        What::Value(of) => client.value(of.task(), &of.name, of.within()).await,
        What::Steps { uuid } => client.steps(uuid).await.map(|all| {
            let steps = all.steps.iter();
            steps
                .map(|step| json!({ "name": step.name, "source": step.source }))
                .collect()
        }),
        What::Cancel { uuid, force } => client
            .cancel_task(uuid, force == Some(true))
            .await
            .map(|_| Value::Null),
        What::Get(wanted) => wanted.get(&client).await,
        What::List(wanted) => wanted.list(&client).await,
        What::CancelAll(wanted) => client.cancel_all(wanted.filter()).await.map(Value::from),
        What::Requeue(wanted) => client.requeue(wanted.filter()).await.map(Value::from),
        What::RunNow(wanted) => client.run_now(wanted.filter()).await.map(Value::from),
        What::Rerun(wanted) => wanted.rerun(&client).await,
        What::KeepPayloads(wanted) => wanted.keep_payloads(&client).await,
        _ => return,
    };
    respond(id, answer);
}

async fn run_in_place(client: &Client, wanted: InPlace) -> Result<Value, Error> {
    let task = durable::task("test", &wanted.steps).metadata("function", wanted.function);
    let mut run = TestRun::of(task.max_attempts(1));
    if wanted.replay {
        run = run.replay();
    }
    for input in wanted.inputs {
        run = run.at(Duration::from_secs_f64(
            input["at_s"].as_f64().unwrap_or_default(),
        ));
        run = match (input["signal"].as_str(), input["topic"].as_str()) {
            (Some(name), _) => run.signal(name, &input["value"]),
            (_, Some(topic)) => run.message(topic, &input["value"]),
            _ => run.cancel(),
        };
    }
    let handler = |job: Job| {
        let function = job.task().metadata.get("function").cloned();
        let handling = handle(client.clone(), job, function);
        async {
            handling.await.map_err(|error| {
                error
                    .downcast()
                    .map_or_else(|other| Error::Invalid(other.to_string()), |own| *own)
            })
        }
    };
    Ok(match run.run_with_children(handler).await {
        Ok(Outcome::Result(result)) => {
            json!({ "state": "completed", "result": serde_json::from_slice::<Value>(&result)? })
        }
        Ok(_) => json!({ "state": "completed", "result": null }),
        Err(Error::Canceled) => json!({ "state": "canceled" }),
        Err(error) => json!({ "state": "dead", "error": error.to_string() }),
    })
}

async fn send(client: &Client, to: ToTask) -> Result<Value, Error> {
    let mut message = Message::json(&to.topic, &to.value);
    if let Some(key) = &to.idempotency_key {
        message = message.idempotency_key(key);
    }
    let receipt = match &to.steps {
        Some(steps) => {
            let task = durable::task(&to.queue, steps).unique_key(&to.unique_key);
            client.send_or_submit(task, message).await?
        }
        None => client.send(to.task(), message).await?,
    };
    let reply = match to.timeout_s {
        Some(_) => client.reply(&receipt, to.within()).await?,
        None => Value::Null,
    };
    Ok(json!({ "uuid": receipt.uuid, "reply": reply }))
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
    task = task.unique_key(wanted.unique_key.unwrap_or_default());
    task = match wanted.unique_mode.as_deref() {
        Some("replace") => task.replace(),
        Some("debounce") => task.debounce(),
        _ => task,
    };
    task = match wanted.if_part_fails.as_deref() {
        Some("cancel") => task.if_part_fails(IfPartFails::Cancel),
        Some("run") => task.if_part_fails(IfPartFails::Run),
        _ => task,
    };
    task = task.after(wanted.after);
    if wanted.shares_key {
        task = task.shares_key();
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
    let task = task.map_err(late)??;
    if let Some(within) = wanted.result_timeout_s.map(Duration::from_secs_f64) {
        client.result_of(&task, within).await?;
    }
    Ok(json!(task.uuid))
}

/// Works until a signal comes, and returns the exit code.
async fn work(client: Client, wanted: Work) -> i32 {
    let mut worker = Worker::new(client.clone(), wanted.queue)
        .concurrency(wanted.concurrency)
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
    if let Ok(tasks) = u32::deserialize(&wanted.prefetch) {
        worker = worker.prefetch(tasks);
    } else if wanted.prefetch == "auto" {
        worker = worker.auto_prefetch();
    }
    if let Some(handlers) = wanted.max_abandoned {
        worker = worker.max_abandoned(handlers);
    }
    if let Some(limit_s) = wanted.time_limit_s.or(wanted.default_time_limit_s) {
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
