//! The Rust stage of `tests/python/languages/test_mixed_pipeline.py`, which describes the payload and the ledger.

use std::error::Error;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::time::Duration;

use corndogs_client::{Job, Options, Outcome, Update, Worker};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
struct Order {
    order: u64,
    trail: Vec<String>,
}

fn record(event: &str, order: u64, entry: &str) -> io::Result<()> {
    let line = format!("{event} {order} {entry}\n");
    OpenOptions::new()
        .append(true)
        .open("ledger")?
        .write_all(line.as_bytes())
}

async fn label(job: Job) -> Result<Outcome, Box<dyn Error + Send + Sync>> {
    let mut order: Order = job.json()?;
    let entry = format!("packed:{}", job.task().attempt);
    record("start", order.order, &entry)?;
    tokio::time::sleep(Duration::from_millis(20)).await;
    record("end", order.order, &entry)?;
    order.trail.push(entry);
    Ok(Outcome::Move(
        Update::to("labeled").json(&order)?.clear_steps(),
    ))
}

#[tokio::main]
async fn main() -> Result<(), corndogs_client::Error> {
    tracing_subscriber::fmt().init();
    let client = Options::default().build()?;
    Worker::new(client, "orders")
        .state("packed")
        .concurrency(2)
        .run(label)
        .await?;
    Ok(())
}
