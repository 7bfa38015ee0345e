//! One call of a job's method, from its first poll until it returns to the handler or is dropped.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::{Halt, Journal, current_step};
use crate::Error;
use crate::steps::roster::{Entry, PATIENCE, Phase, Poller};
use crate::steps::store::Source;

/// Enough for a branch to pass a lock or a semaphore to another one.
const YIELDS_PER_TURN: usize = 3;

pub struct Operation<'a> {
    pub(super) journal: &'a Arc<Journal>,
    pub(super) name: &'a str,
    /// `None` inside a step's function, where the enclosing operation stands for it.
    id: Option<u64>,
    pings: Arc<Notify>,
    earlier_errors: usize,
    settle_by: OnceLock<Instant>,
    has_ended: AtomicBool,
}

impl<'a> Operation<'a> {
    pub fn new(journal: &'a Arc<Journal>, name: &'a str, names: Vec<String>) -> Self {
        let entry = Entry {
            name: name.to_owned(),
            names,
            ..Entry::default()
        };
        let (pings, state) = (entry.pings.clone(), &mut *journal.state());
        let id = current_step().is_none().then(|| state.roster.touch());
        if let Some(id) = id {
            state.ledger.order.has_branches |= !state.roster.entries.is_empty();
            state.roster.insert(id, entry);
        }
        Self {
            journal,
            name,
            id,
            pings,
            earlier_errors: state.ledger.raised.len(),
            settle_by: OnceLock::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let (id, roster) = (self.id?, &mut self.journal.state().roster);
        roster.stale.insert(id);
        roster.entries.get_mut(&id).map(change)
    }

    pub fn skip_turn(&self) {
        self.update(|entry| entry.is_unordered = true);
    }

    /// Loads the values, runs `body`, and waits for the operation's turn. The caller must not await anything afterwards.
    pub async fn run<T>(
        &self,
        body: impl Future<Output = Result<T, Error>> + Unpin,
    ) -> Result<T, Error> {
        let mut work = pin!(async {
            let result = async {
                self.load().await?;
                let value = body.await?;
                self.take_turn().await.map(|()| value)
            };
            let result = result.await;
            match result {
                Ok(_) => {}
                Err(_) if self.journal.halt().is_some() => {
                    self.pause_for_others(Phase::Settling).await
                }
                Err(_) => self.settle(Phase::Settling).await,
            }
            self.has_ended.store(true, Relaxed);
            result
        });
        let mut responses = pin!(self.respond_to_pings());
        poll_fn(|context| {
            self.update(|entry| {
                entry.poller = Some(Poller::current());
                (entry.pinged_at, entry.is_parked) = (None, false);
            });
            _ = responses.as_mut().poll(context);
            work.as_mut().poll(context)
        })
        .await
    }

    async fn respond_to_pings(&self) {
        loop {
            self.pings.notified().await;
            let response = (Instant::now(), self.journal.state().roster.version);
            for _ in 0..YIELDS_PER_TURN {
                match self.update(|entry| entry.is_next) {
                    Some(true) => self.journal.yield_turn().await,
                    _ => yield_now().await,
                }
            }
            self.update(|entry| entry.response = Some(response));
            self.journal.changed.notify_one();
        }
    }

    async fn load(&self) -> Result<(), Error> {
        self.journal.check_open()?;
        if !self.journal.state().is_loaded {
            self.pause(Phase::Loading).await?;
        }
        Ok(())
    }

    /// Waits until the scheduler ends the phase.
    pub(super) async fn pause(&self, phase: Phase) -> Result<(), Error> {
        let (resumer, resumed) = oneshot::channel();
        let paused = self.update(|entry| (entry.phase, entry.resumer) = (phase, Some(resumer)));
        if paused.is_some() {
            self.journal.state().roster.touch();
            let is_paused = || self.update(|entry| entry.resumer.is_some()) == Some(true);
            self.journal.schedule(is_paused).await;
            resumed.await.map_err(|_| Halt::Lost)??;
        }
        self.journal.check_open()
    }

    /// `pause` lets the other branches of a join begin.
    async fn is_alone_after(&self, pause: impl Future<Output = ()>) -> bool {
        pause.await;
        self.id.is_none() || self.journal.state().roster.entries.len() == 1
    }

    pub(super) async fn pause_for_others(&self, phase: Phase) {
        if !self.is_alone_after(yield_now()).await {
            _ = self.pause(phase).await;
        }
    }

    /// Lets concurrent steps finish before an error, at which `try_join!` would drop them. The wait is bounded, because
    /// they may be waiting for this branch.
    pub(super) async fn settle(&self, phase: Phase) {
        if !self.is_alone_after(yield_now()).await {
            let deadline = self.settle_by.get_or_init(|| Instant::now() + PATIENCE);
            _ = timeout_at(*deadline, self.pause(phase)).await;
            self.update(|entry| entry.resume(Ok(())));
        }
    }

    async fn take_turn(&self) -> Result<(), Error> {
        let Some(id) = self.id else { return Ok(()) };
        let (position, is_canceled, has_failed) = {
            let state = self.journal.state();
            let entry = &state.roster.entries[&id];
            let position = state.position(entry);
            // A handled failure goes first, because the handler may have dropped and undone the unfinished steps.
            let mut values = state
                .values(entry)
                .filter(|step| !step.is_handled || position.is_none());
            (
                position,
                state
                    .values(entry)
                    .any(|step| step.source == Source::CANCELED),
                values.any(|step| step.source == Source::FAILURE || !step.child_error.is_empty()),
            )
        };
        if has_failed {
            self.settle(Phase::Settling).await;
        }
        let is_next = |number| {
            let state = self.journal.state();
            !state.ledger.order.expects_before(number) && state.roster.may_begin_turn()
        };
        let is_alone = self.is_alone_after(self.journal.yield_turn());
        match position {
            None if is_canceled => self.pause_for_others(Phase::Settling).await,
            None => {}
            Some((at, _)) if !is_canceled && is_alone.await && is_next(at) => {}
            Some(_) => self.pause(Phase::Ready).await?,
        }
        if position.is_some() {
            self.journal.begin_turn().await;
        }
        Ok(())
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut state = self.journal.state();
        state.roster.remove(id);
        state.roster.touch();
        let follows_error =
            state.ledger.raised.len() > self.earlier_errors || state.cancel.was_raised;
        let is_cut_short = follows_error && state.halt.is_none() && !self.has_ended.load(Relaxed);
        drop(state);
        self.journal.changed.notify_one();
        if is_cut_short && !self.journal.cancelled.is_cancelled() {
            self.journal.warn(
                "dropped a branch after an error or a cancellation, so that branch cannot compensate; use join! or join_all instead of try_join!",
            );
        }
    }
}
