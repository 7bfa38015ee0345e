//! Runs a handler on the Rust client's worker, until a signal or an error stops it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use corndogs_client::{Job, Outcome, Summary, Uuid, Worker};
use corndogs_console::CommandError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use super::handler::{Handler, log, overrun_message};
use super::shutdown::{Shutdown, ShutdownLevel, StopSignals, log_tasks_in_flight};

/// How often the handler's capacity is checked, besides after each attempt.
const CAPACITY_INTERVAL: Duration = Duration::from_millis(100);
/// Half of the default lease, so that another node can still extend the leases.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

struct Runner<H> {
    handler: H,
    capacity: watch::Sender<u32>,
    shutdown: Arc<Shutdown>,
    running: Mutex<BTreeSet<(Uuid, i64)>>,
}

pub async fn run(
    worker: Worker,
    handler: impl Handler,
    shutdown: Arc<Shutdown>,
    signals: StopSignals,
) -> Result<Summary, CommandError> {
    let runner = Arc::new(Runner {
        capacity: watch::Sender::new(handler.capacity()),
        handler,
        shutdown: shutdown.clone(),
        running: Mutex::default(),
    });
    // The worker's thread may outlive this function, but the handler must clean up before the process exits.
    let shared = Arc::downgrade(&runner);
    let worker = worker
        .concurrency_limit(runner.capacity.subscribe())
        .wait_for_handlers()
        .idle_timeout(IDLE_TIMEOUT)
        .grace(Duration::MAX)
        .end_grace_on(shutdown.forced.clone())
        .run_until(shutdown.requested.cancelled(), move |job| {
            let runner = shared.upgrade().ok_or("the worker has stopped");
            async move { Ok::<_, &str>(runner?.run_attempt(job).await) }
        });

    let result = tokio::select! {
        result = worker => result,
        never = runner.handler.maintain() => match never {},
        never = runner.follow_capacity() => match never {},
        never = runner.follow_signals(signals) => match never {},
    };
    shutdown.take_error()?;
    result.map_err(|error| CommandError::Failed(error.to_string()))
}

impl<H: Handler> Runner<H> {
    async fn run_attempt(&self, job: Job) -> Outcome {
        let attempt = (job.task().uuid, job.task().attempt);
        self.running.lock().insert(attempt);
        let result = tokio::select! {
            biased;
            never = self.log_interruption(&job) => match never {},
            result = self.handler.run(&job) => result,
        };
        self.running.lock().remove(&attempt);
        self.update_capacity();

        match result {
            Ok(outcome) => outcome,
            Err(error) => {
                self.shutdown.fail(error, ShutdownLevel::Stop);
                // Until then, this worker would claim the task again.
                job.stopping().cancelled().await;
                Outcome::Release { has_begun: false }
            }
        }
    }

    async fn log_interruption(&self, job: &Job) -> Infallible {
        job.cancelled().cancelled().await;
        if let Some(limit) = job.exceeded_time_limit() {
            log(job.task(), &overrun_message(limit));
        } else if !self.shutdown.forced.is_cancelled() {
            let text = "the task was canceled or its lease was lost; aborting the attempt";
            log(job.task(), text);
        }
        pending().await
    }

    fn update_capacity(&self) {
        let capacity = self.handler.capacity();
        self.capacity
            .send_if_modified(|known| std::mem::replace(known, capacity) != capacity);
    }

    async fn follow_capacity(&self) -> Infallible {
        loop {
            sleep(CAPACITY_INTERVAL).await;
            self.update_capacity();
        }
    }

    async fn follow_signals(&self, mut signals: StopSignals) -> Infallible {
        loop {
            self.shutdown.request(signals.next().await);
            if !self.shutdown.forced.is_cancelled() {
                let running = self.running.lock();
                log_tasks_in_flight(running.iter().map(|(uuid, _)| uuid.to_string()).collect());
            }
        }
    }
}
