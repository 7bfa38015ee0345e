//! Makes the calls that all operations share. It has its own task, because the handler may drop any of their futures,
//! or stop polling it.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::Journal;
use super::turns::Call;
use crate::Error;
use crate::proto::{Step, StepPoll, SuspendTaskRequest};
use crate::steps::ledger::BRANCHES;
use crate::steps::store::Source;

const MIN_TICK: Duration = Duration::from_millis(3);
const MAX_TICK: Duration = Duration::from_millis(500);
/// Enough for a lone operation to suspend, reload and resume.
const INLINE_ROUNDS: usize = 32;

impl Journal {
    pub(super) async fn schedule(self: &Arc<Self>, is_paused: impl Fn() -> bool) {
        if self.store.is_in_memory() && Box::pin(self.run_inline(is_paused)).await {
            return;
        }
        let scheduler = &mut self.state().scheduler;
        match scheduler {
            Some(task) if !task.is_finished() => self.changed.notify_one(),
            _ => *scheduler = Some(tokio::spawn(self.clone().run().in_current_span())),
        }
    }

    /// Serves tests that have no Tokio runtime, or no timers. Returns whether the operation has resumed.
    async fn run_inline(&self, is_paused: impl Fn() -> bool) -> bool {
        let (has_runtime, mut rounds) = (Handle::try_current().is_ok(), 0..INLINE_ROUNDS);
        while is_paused() {
            yield_now().await;
            if !has_runtime {
                self.ping_all();
            } else if self.state().ledger.order.has_branches || rounds.next().is_none() {
                return false;
            }
            self.advance().await;
        }
        true
    }

    /// Runs while any operation is paused.
    async fn run(self: Arc<Self>) {
        loop {
            let tick = {
                let mut state = self.state();
                if state
                    .roster
                    .entries
                    .values()
                    .all(|entry| entry.resumer.is_none())
                {
                    state.scheduler = None;
                    return;
                }
                (state.roster.quiet_time() / 4).clamp(MIN_TICK, MAX_TICK)
            };
            if !self.advance().await
                && timeout(tick, self.changed.notified()).await.is_err()
                && !self.state().roster.awaits_turn
            {
                self.ping_all();
            }
        }
    }

    fn ping_all(&self) {
        let state = &mut *self.state();
        let is_running =
            |name: &str| state.running.contains(name) && state.ledger.value(name).is_none();
        state.roster.ping_all(is_running);
    }

    /// Returns whether it has made a call.
    async fn advance(&self) -> bool {
        let Ok(_deciding) = self.deciding.try_lock() else {
            return false;
        };
        let (id, name, call) = {
            let mut state = self.state();
            state.roster.awaits_turn = false;
            if state.halt.is_some() || self.cancelled.is_cancelled() {
                state.unwind();
                return false;
            }
            let Some((id, call)) = state.advance(self.store.linger()) else {
                return false;
            };
            (id, state.roster.entries[&id].name.clone(), call)
        };
        if let Err(error) = self.call(&name, call).await
            && let Some(entry) = self.state().roster.entries.get_mut(&id)
        {
            entry.resume(Err(error));
        }
        true
    }

    async fn call(&self, name: &str, call: Call) -> Result<(), Error> {
        match call {
            Call::Load => self.load(name).await,
            Call::Poll(request) => self.poll(name, request).await,
            Call::Suspend(request) => self.suspend(name, request).await,
            Call::MarkBranches => self.mark(BRANCHES).await,
        }
    }

    async fn load(&self, name: &str) -> Result<(), Error> {
        let all = self.store.load().await;
        let all = all.map_err(|error| self.rejected(name, error))?;
        let state = &mut *self.state();
        state.ledger.load(all);
        state.is_loaded = true;
        Ok(())
    }

    async fn suspend(&self, name: &str, request: SuspendTaskRequest) -> Result<(), Error> {
        if !self.state().running.is_empty() {
            self.warn("waits without polling a step that has begun, so that step may run again");
        }
        // A backlog of messages must not cost a reload for each one.
        if let Ok([step]) = <[Step; 1]>::try_from(self.send_waits(name, request).await?)
            && step.source == Source::MESSAGE
        {
            let mut state = self.state();
            state.ledger.record(step);
            state.is_loaded = true;
        }
        Ok(())
    }

    /// Opens the waits, and fetches the values of other writers.
    pub(super) async fn poll(
        &self,
        name: &str,
        mut request: SuspendTaskRequest,
    ) -> Result<(), Error> {
        let known = self.state().ledger.order.next_number();
        let from_number = self.state().ledger.order.horizon as u32;
        (request.keeps_lease, request.poll) = (true, Some(StepPoll { from_number }));
        let mut opened: Vec<_> = request.waits.iter().map(|wait| wait.name.clone()).collect();
        let steps = self.send_waits(name, request).await?;

        let mut state = self.state();
        state.polled_at = Some(Instant::now());
        let ledger = &mut state.ledger;
        opened.retain(|name| !ledger.knows(name));
        ledger.open_waits.extend(opened);
        // The response may be truncated, but not to nothing.
        ledger
            .order
            .advance(steps.last().map_or(known, |last| last.number + 1));
        for step in steps {
            if ledger.value(&step.name).is_none() {
                ledger.record(step);
            }
        }
        Ok(())
    }
}
