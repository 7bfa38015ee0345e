//! The adapter's output, and the prompts to which the suite responds.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use corndogs_client::Job;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;

type Prompts = BTreeMap<u64, oneshot::Sender<Response>>;

fn prompts() -> MutexGuard<'static, Prompts> {
    static PROMPTS: Mutex<Prompts> = Mutex::new(BTreeMap::new());
    PROMPTS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn say(said: &Value) {
    let mut out = std::io::stdout().lock();
    // If stdout has no reader, the test has finished.
    if writeln!(out, "{said}").and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Response {
    prompt: u64,
    value: Value,
    error: Option<String>,
}

impl Response {
    pub fn deliver(self) {
        if let Some(handler) = prompts().remove(&self.prompt) {
            let _ = handler.send(self);
        }
    }
}

pub async fn prompt(job: &Job, tag: &Value, field: &str, value: Value) -> Result<Value, String> {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    let (id, (sender, response)) = (COUNT.fetch_add(1, Ordering::Relaxed), oneshot::channel());
    prompts().insert(id, sender);
    let (task, attempt) = (job.task().uuid, job.task().attempt);
    say(
        &json!({ "event": "prompt", "prompt": id, "task": task, "attempt": attempt, "tag": tag, field: value }),
    );
    let response = response.await.unwrap_or_default();
    response.error.map_or(Ok(response.value), Err)
}
