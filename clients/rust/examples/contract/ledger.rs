//! The step `work`, whose events are the ledger of the application fault suite.

use std::time::{Duration, UNIX_EPOCH};

use corndogs_client::Job;
use serde_json::json;

use crate::events::say;

struct Entry<'a> {
    jobs: &'a [&'a Job],
    finished: bool,
}

impl Entry<'_> {
    fn write(&self, event: &str) {
        let at = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        for task in self.jobs.iter().map(|job| job.task()) {
            say(
                &json!({ "event": event, "task": task.uuid, "attempt": task.attempt, "at": at, "finished": self.finished }),
            );
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.write("stop");
    }
}

pub async fn work(jobs: &[&Job], seconds: f64, mode: &str) -> Result<(), &'static str> {
    let mut entry = Entry {
        jobs,
        finished: false,
    };
    entry.write("start");
    let sleep = tokio::time::sleep(Duration::from_secs_f64(seconds));
    match (mode, jobs) {
        ("crash", _) => std::process::exit(9),
        ("cooperative", [job]) => job
            .cancelled()
            .run_until_cancelled(sleep)
            .await
            .ok_or("cancelled")?,
        _ => sleep.await,
    }
    entry.finished = true;
    drop(entry);
    Ok(())
}
