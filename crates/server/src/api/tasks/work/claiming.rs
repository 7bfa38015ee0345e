//! When a worker stream claims, and how many tasks.
//!
//! During a backlog, each free slot is claimed for immediately, whatever other claims are in progress. Otherwise, one claim
//! waits behind those of the other workers.

use futures::FutureExt;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::leases::MAX_RESPONSE_BYTES;
use super::pending_claims::FinishedClaim;
use super::stream::{CLAIM_RETRY_DELAY, StopNotice, WorkerStream};
use crate::api::tasks::capabilities::queues_of;
use crate::clock;
use crate::node::{NodeError, STREAM_CLAIM_BYTES};
use crate::proto::durable::{Claim, ClaimTasks};
use crate::queue::Outcome;
use crate::store::View;

/// The maximum number of tasks per claim, so that other workers' claims are served in between.
const MAX_CLAIM_BATCH: u64 = 100;
/// Beyond one such batch, a stream's claims request at most the backlog divided by this, so that large workers share it.
const BACKLOG_SHARES: u64 = 8;
const MAX_PENDING_TASKS: u64 = 1000;
const MAX_UNREAD_BYTES: u64 = STREAM_CLAIM_BYTES / 2;

impl WorkerStream {
    /// Claims tasks for the worker's remaining credit, and for its buffer.
    pub(super) fn claim_more(&mut self) {
        if self.drained == StopNotice::Due && self.claims.is_empty() {
            self.release_unwanted();
        }
        self.extend_unwanted();
        if self.leases.has_redelivery() {
            return self.start_redelivery();
        }
        let is_ending =
            self.is_closed || self.drained != StopNotice::No || self.leaving != StopNotice::No;
        if is_ending || self.receipts.is_overdue() {
            return;
        }
        while self.claims.can_pipeline() && self.start_pipelined_claim().is_some() {}
        if self.claims.is_empty() {
            self.start_waiting_claim();
        }
    }

    fn start_redelivery(&mut self) {
        if self.claims.is_empty() {
            let (has_read, budget) = (self.wait_for_reader(), self.deliveries.budget.clone());
            self.claims.push_exclusive(async move {
                has_read.await;
                Some(budget.reserve_redelivery().await)
            });
        }
    }

    fn start_pipelined_claim(&mut self) -> Option<()> {
        let mut batch = self.next_pipelined_claim()?;
        let (account, limits) = (&self.known.account, &self.known.caller.limits);
        if !account.has_spare_claims(limits)
            || self.deliveries.unread().borrow().bytes >= MAX_UNREAD_BYTES
        {
            return None;
        }
        let memory = self
            .deliveries
            .budget
            .reserve_pipelined(&mut batch, self.claims.tasks())?;
        account.count_claim(limits).ok()?;

        let (wanted, has_free_slots) =
            (u64::from(batch.max_tasks), batch.max_tasks > batch.prefetch);
        let since = clock::monotonic();
        let outcome = self.backend.node.claim_batch(batch);
        self.claims.push_pipelined(wanted, async move {
            let claimed = match or_pause(outcome.await).await {
                Some(Outcome::Tasks(tasks)) => tasks.len() as u64,
                _ => 0,
            };
            FinishedClaim {
                memory: Some(memory),
                filled_after: (claimed == wanted).then(|| clock::monotonic().saturating_sub(since)),
                was_futile: has_free_slots && claimed == 0,
            }
        });
        Some(())
    }

    /// `None` unless the worker wants more tasks, and there is a backlog.
    fn next_pipelined_claim(&mut self) -> Option<ClaimTasks> {
        let (claim, pending) = (self.claim.as_ref()?, self.claims.tasks());
        let free_slots = self.usable_credit(claim);
        let wanted = match self.prefetch.window(clock::monotonic()) {
            0 => free_slots,
            window => self.leases.credit_with(window).saturating_sub(pending),
        };
        if wanted == 0 {
            return None;
        }
        let (spare, is_contended) = self.backend.node.spare_tasks(claim);
        if spare <= pending {
            self.prefetch.suspend();
            return None;
        }
        self.prefetch.record_backlog(spare);
        let share = (spare / BACKLOG_SHARES).clamp(MAX_CLAIM_BATCH, MAX_PENDING_TASKS);
        // Without other claims, it may also take the tasks that arrive in the meantime.
        let share = if is_contended {
            share.min(spare)
        } else {
            share
        };
        let tasks = wanted
            .min(MAX_CLAIM_BATCH)
            .min(share.saturating_sub(pending));
        let prefetch = tasks.saturating_sub(free_slots) as u32;
        (tasks > 0).then(|| ClaimTasks {
            prefetch,
            short_functions: if prefetch > 0 {
                self.prefetch.short_functions()
            } else {
                Vec::new()
            },
            ..batch_of(claim, tasks)
        })
    }

    fn start_waiting_claim(&mut self) {
        let Some(claim) = &self.claim else {
            return;
        };
        let batch = match self.usable_credit(claim).min(MAX_CLAIM_BATCH) {
            0 => return,
            wanted => batch_of(claim, wanted),
        };
        if let Err(why) = self.known.account.count_claim(&self.known.caller.limits) {
            tracing::debug!("worker stream claim postponed: {why}");
            return self
                .claims
                .push_exclusive(sleep(CLAIM_RETRY_DELAY).map(|()| None));
        }
        let (stop, mut stopped) = oneshot::channel::<()>();
        let (node, id, has_read) = (self.backend.node.clone(), self.id, self.wait_for_reader());
        self.stop = Some(stop);
        self.claims.push_exclusive(async move {
            tokio::select! {
                biased;
                () = has_read => {}
                _ = &mut stopped => return None,
            }
            or_pause(node.claim_for_stream(batch, id, stopped.map(drop)).await).await?
        });
    }

    /// Waits while the worker reads so slowly that more tasks would only fill the node's memory.
    fn wait_for_reader(&self) -> impl Future<Output = ()> + use<> {
        let mut unread = self.deliveries.unread();
        async move {
            drop(
                unread
                    .wait_for(|unread| unread.bytes < MAX_UNREAD_BYTES)
                    .await,
            )
        }
    }

    /// A rate limit counts claims, so prefetched tasks could later start in a burst. The worker's other queues aren't
    /// prefetched either, because they would then take all credit before a slot becomes idle.
    fn usable_credit(&self, claim: &Claim) -> u64 {
        let credit = self
            .leases
            .available_credit()
            .saturating_sub(self.claims.tasks());
        if self.fixed_prefetch == 0 || credit == 0 {
            return credit;
        }
        let any_limited = |view: &dyn View| {
            Ok(queues_of(claim).any(|queue| is_rate_limited(view, queue, &claim.current_state)))
        };
        match self.backend.node.read_local(any_limited) {
            // A worker without tasks has an idle slot, whatever its header says.
            Ok(true) => credit
                .saturating_sub(self.fixed_prefetch)
                .max((self.leases.is_empty() && self.claims.is_empty()).into()),
            _ => credit,
        }
    }
}

fn batch_of(claim: &Claim, tasks: u64) -> ClaimTasks {
    ClaimTasks {
        next: Some(claim.clone()),
        max_tasks: tasks as u32,
        max_bytes: MAX_RESPONSE_BYTES,
        ..ClaimTasks::default()
    }
}

/// Delays the next claim after an error.
async fn or_pause<T>(result: Result<T, NodeError>) -> Option<T> {
    if let Err(why) = &result {
        tracing::debug!("worker stream claim failed, retrying: {why}");
        sleep(CLAIM_RETRY_DELAY).await;
    }
    result.ok()
}

fn is_rate_limited(view: &dyn View, queue: &str, state: &str) -> bool {
    let controls = view.controls();
    let mut limits = controls.limits().for_stage(queue, state);
    limits.any(|limit| limit.charges_on_claim() || limit.kept.is_smooth)
        || controls
            .get(queue)
            .is_some_and(|control| control.settings.max_claims_per_s > 0)
}
