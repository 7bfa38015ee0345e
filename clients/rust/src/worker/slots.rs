//! The scheduler for concurrency, prefetch and batches. A slot runs one batch, and a single task is a batch of one.
//!
//! It runs in the worker's own thread. A batch therefore wakes all of its tasks before the stream runs again, and their
//! completions share a message.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::handler::{AbortOnDrop, CLEAN_UP_TIMEOUT, Fault, Handler, sleep_if_set};
use super::handler_run::EndOnDrop;
use super::leases::HeldTask;
use super::session::{Arrival, Session};
use super::summary::TaskEnd;

/// How long a handler may take to start. If other handlers block all threads, another worker may take the task.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// In an ordered queue, a lingering task blocks the next tasks with its key.
const MAX_ORDERED_LINGER: Duration = Duration::from_millis(50);
/// The time for an abort to take effect, so that an aborted handler doesn't count as abandoned.
const ABORT_DELAY: Duration = Duration::from_millis(100);

pub struct Slots {
    session: Arc<Session>,
    handler: Handler,
    /// The application's runtime, in which handlers run.
    runtime: Handle,
    /// By the number of their arrival.
    waiting: Mutex<BTreeMap<u64, Waiting>>,
    arrived: Notify,
    /// An abandoned handler exchanges its slot for one of these permits.
    abandoned: Semaphore,
}

struct Waiting {
    task: Arc<HeldTask>,
    is_alone: bool,
    /// When the task stops waiting for a full batch.
    due: Instant,
    slot_deadline: Option<Instant>,
}

/// Once the oldest prefetched task is overdue, withdraws all of them, so that none overtakes it.
fn withdraw_overdue(waiting: &mut BTreeMap<u64, Waiting>) {
    let oldest = waiting.values().find_map(|each| each.slot_deadline);
    if oldest.is_some_and(|at| at <= Instant::now()) {
        waiting.retain(|_, each| {
            if each.slot_deadline.is_some() {
                each.task.withdraw();
            }
            each.slot_deadline.is_none()
        });
    }
}

impl Slots {
    pub fn new(session: Arc<Session>, handler: Handler, runtime: Handle) -> Self {
        let max_abandoned = session.settings.max_abandoned as usize;
        Self {
            session,
            handler,
            runtime,
            waiting: Mutex::default(),
            arrived: Notify::new(),
            abandoned: Semaphore::new(max_abandoned.min(Semaphore::MAX_PERMITS)),
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<u64, Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a task for a slot, and holds it until its outcome is reported.
    pub async fn process(self: Arc<Self>, number: u64, arrival: Arrival) -> TaskEnd {
        let (session, settings) = (&self.session, &self.session.settings);
        let held = Arc::new(HeldTask::new(
            session.clone(),
            arrival.task,
            arrival.lost,
            arrival.run,
        ));
        if arrival.is_late {
            held.confirm_lease().await;
        }

        let linger = match session.has_ordered_queues() {
            true => settings.linger.min(MAX_ORDERED_LINGER),
            false => settings.linger,
        };
        let waiting = Waiting {
            task: held.clone(),
            is_alone: settings.batch_size == 1 || held.job.task().failed_attempts > 0,
            due: Instant::now() + linger,
            slot_deadline: arrival.slot_deadline,
        };
        self.waiting().insert(number, waiting);
        self.arrived.notify_one();

        let end = tokio::select! {
            biased;
            never = self.withdraw_at(arrival.slot_deadline) => match never {},
            end = held.hold() => end,
        };
        self.waiting().remove(&number);
        end
    }

    /// Withdraws a task that has no slot at its deadline.
    async fn withdraw_at(&self, deadline: Option<Instant>) -> Infallible {
        if let Some(deadline) = deadline {
            sleep_until(deadline).await;
            withdraw_overdue(&mut self.waiting());
        }
        pending().await
    }

    /// Starts a batch whenever one is ready and a slot is free.
    pub async fn schedule(self: Arc<Self>) {
        let settings = &self.session.settings;
        let free = Arc::new(Semaphore::new(settings.concurrency as usize));
        while let Ok(slot) = free.clone().acquire_owned().await {
            let (slots, batch) = (self.clone(), self.next_batch().await);
            if settings.concurrency - free.available_permits() as u32 > settings.allowed_slots() {
                batch.iter().for_each(|task| _ = task.withdraw());
                continue;
            }
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = slots.run(&batch) => {}
                    never = slots.occupy(slot, &batch) => match never {},
                }
            });
        }
    }

    async fn next_batch(&self) -> Vec<Arc<HeldTask>> {
        loop {
            match self.take_batch() {
                Ok(batch) => return batch,
                Err(Some(linger)) => _ = timeout(linger, self.arrived.notified()).await,
                Err(None) => self.arrived.notified().await,
            }
        }
    }

    /// Fails if no batch is ready, with the remaining linger of the oldest task.
    fn take_batch(&self) -> Result<Vec<Arc<HeldTask>>, Option<Duration>> {
        let (mut waiting, size) = (self.waiting(), self.session.settings.batch_size as usize);
        if self.session.settings.prefetch.is_none() {
            // Timers are late after a stall.
            withdraw_overdue(&mut waiting);
        }
        let oldest = waiting.values().next().ok_or(None)?;
        let linger = oldest.due.saturating_duration_since(Instant::now());
        let numbers = |is_alone: bool| {
            let matching = waiting
                .iter()
                .filter(move |(_, each)| each.is_alone == is_alone);
            matching.map(|(number, _)| *number)
        };

        let is_ready = || linger.is_zero() || numbers(false).nth(size - 1).is_some();
        let chosen = match !oldest.is_alone && is_ready() {
            true => numbers(false).take(size).collect(),
            false => vec![numbers(true).next().ok_or(Some(linger))?],
        };
        let batch = chosen.iter().filter_map(|number| waiting.remove(number));
        Ok(batch.map(|each| each.task).collect())
    }

    /// Returns the time limit once it has elapsed without a saved step.
    async fn time_limit(&self, batch: &[Arc<HeldTask>]) -> Duration {
        let limit = sleep_if_set(self.session.settings.time_limit).await;
        let saved_at = || {
            batch
                .iter()
                .filter_map(|task| task.job.journal.saved_at())
                .max()
        };
        while let Some(saved_at) = saved_at().filter(|time| time.elapsed() < limit) {
            sleep_until(saved_at + limit).await;
        }
        limit
    }

    /// Keeps the slot until the handler is abandoned, whatever has ended its attempts. It is dropped when the handler ends.
    async fn occupy(&self, slot: OwnedSemaphorePermit, batch: &[Arc<HeldTask>]) -> Infallible {
        if self.session.settings.waits_for_handlers {
            pending::<!>().await
        }
        for task in batch {
            task.run.attempt_ended.cancelled().await;
        }
        sleep(CLEAN_UP_TIMEOUT + ABORT_DELAY).await;
        let Some(begun) = batch.iter().find(|task| task.run.began.get().is_some()) else {
            // Other handlers block all threads, so no further task could start either.
            pending::<!>().await
        };

        let uuid = begun.job.task.uuid;
        if self.abandoned.available_permits() == 0 {
            tracing::error!(
                %uuid,
                max_abandoned = self.session.settings.max_abandoned,
                "a handler is still running after its attempt ended, and keeps its slot because the limit of abandoned \
                 handlers is reached; restart the worker, and add timeouts to the calls that hang"
            );
        } else {
            tracing::warn!(%uuid, "a handler is still running after its attempt ended; abandoning it and reusing its slot");
        }
        for task in batch {
            task.run.is_abandoned.store(true, Ordering::Relaxed);
        }
        let attempts = batch
            .iter()
            .map(|held| (held.job.task.uuid, held.job.task.attempt));
        let _counted = self.session.abandon_handler(attempts);
        let _permit = self.abandoned.acquire().await;
        drop(slot);
        pending().await
    }

    /// Runs the handler on those tasks that may still start. Returns when it has ended.
    async fn run(&self, batch: &[Arc<HeldTask>]) {
        let reserved = batch.iter().filter(|task| task.needs_confirmation());
        let confirmations: JoinSet<()> = reserved.cloned().map(HeldTask::confirm_start).collect();
        confirmations.join_all().await;

        let (handler, tasks) = (self.handler.clone(), batch.to_vec());
        let (starting, mut started) = oneshot::channel::<()>();
        let mut running = AbortOnDrop(self.runtime.spawn(async move {
            let begun = tasks.into_iter().filter(|task| task.begin());
            let (jobs, _ends): (_, Vec<_>) = begun
                .map(|task| (task.job.clone(), EndOnDrop(task.run.clone())))
                .unzip();
            drop(starting);
            handler(jobs).await
        }));

        let time_limit = async {
            if timeout(START_TIMEOUT, &mut started).await.is_err() {
                let _blocked = self.session.block_slot();
                for task in batch.iter().filter(|task| task.withdraw()) {
                    tracing::warn!(uuid = %task.job.task.uuid, "task released: other handlers block all threads");
                }
                let _ = started.await;
            }
            self.time_limit(batch).await
        };
        let handle = running.0.abort_handle();
        let abort_when_abandoned = async {
            for task in batch {
                task.abandoned.cancelled().await;
            }
            // As at the worker's own time limit, the handler may clean up first.
            if let Some(fault) = batch.iter().find_map(|task| task.run.overrun()) {
                return fault;
            }
            handle.abort();
            pending().await
        };
        let results = tokio::select! {
            biased;
            results = &mut running.0 => results.map_err(Fault::panic),
            limit = time_limit => {
                for task in batch {
                    task.run.has_timed_out.store(true, Ordering::Relaxed);
                    task.run.attempt_ended.cancel();
                    task.job.journal.cancelled.cancel();
                }
                Err(Fault::time_limit(limit))
            }
            fault = abort_when_abandoned => Err(fault),
        };

        let results = results.unwrap_or_else(|fault| vec![Err(fault); batch.len()]);
        for (task, result) in batch.iter().filter(|task| task.is_running()).zip(results) {
            task.end(result);
        }
        // A runtime that is shutting down drops the handler without starting it.
        batch.iter().for_each(|task| _ = task.withdraw());
        if !handle.is_finished() {
            self.abort_after_clean_up(batch, running).await;
        }
    }

    /// Returns when the handler has ended. One that blocks its thread outlasts the abort.
    async fn abort_after_clean_up<T>(&self, batch: &[Arc<HeldTask>], mut running: AbortOnDrop<T>) {
        let clean_up = timeout(CLEAN_UP_TIMEOUT, &mut running.0);
        if let Some(Ok(_)) = self.session.closed.run_until_cancelled(clean_up).await {
            return;
        }
        tracing::warn!("a handler is still running after its time limit; aborting it");
        for task in batch {
            self.session.abandon(task.job.task());
        }
        running.0.abort();
        _ = (&mut running.0).await;
    }
}
