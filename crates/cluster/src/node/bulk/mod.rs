//! Bulk operations. They run as bounded log entries, each of which starts at the next matching task.

mod notices;

use bytes::Bytes;
use futures::future::BoxFuture;
use uuid::Uuid;

use super::list::SCAN_CHUNK_TASKS;
use super::step_throttle::StepThrottle;
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{self, BulkCursor, command::Kind};
use crate::queue::{Outcome, TaskRow};
use crate::read::list::{Order, Scope, Search};
use crate::store::rows::Direction;

/// The number of tasks in the first scan for the next match, which is usually among them.
const FIRST_SCAN_LIMIT: usize = 8;

impl Node {
    /// Changes all live tasks that match the filter, or as many as the command allows.
    ///
    /// Runs in bounded steps; the last step's outcome counts the tasks of all steps. If a step fails, earlier steps
    /// remain applied, and the error reports that. With an idempotency key, the last outcome is stored, and a retry
    /// receives it at its first step. Non-matching tasks cost no step, because this node looks up the next matching
    /// task in its local state. That lookup only positions the cursor: which tasks change is decided when the step is
    /// applied.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn bulk(
        &self,
        mut bulk: durable::Bulk,
        envelope: Envelope,
    ) -> BoxFuture<'_, Result<Outcome, NodeError>> {
        Box::pin(async move {
            self.read(|_| Ok(())).await?;
            let mut steps = StepThrottle::for_call(self);
            loop {
                let outcome = self.bulk_step(&mut steps, &bulk, envelope.clone()).await;
                let outcome =
                    outcome.map_err(|error| error.after_partial_change(bulk.already_changed))?;
                let (outcome, skipped) = outcome.split_skipped();
                let Outcome::Bulk {
                    matched,
                    changed,
                    after: Some(after),
                    is_done: false,
                } = outcome
                else {
                    return Ok(outcome.with_skipped(skipped));
                };
                bulk.already_matched = matched;
                bulk.already_changed = changed;
                bulk.already_skipped = skipped;
                bulk.after = Some(cursor(after.uuid, after.before_seq));
            }
        })
    }

    async fn bulk_step(
        &self,
        steps: &mut StepThrottle,
        bulk: &durable::Bulk,
        envelope: Envelope,
    ) -> Result<Outcome, NodeError> {
        let (after, mut matches) = self.next_cursor(bulk).await?;
        let mut bulk = durable::Bulk {
            after,
            ..bulk.clone()
        };
        if notices::are_needed(&bulk, &matches) {
            let filter = bulk.filter.clone().unwrap_or_default();
            let last = matches.last().map(|row| (0, row.uuid));
            let more = self.scan_chunk(live_tasks(&filter), last, SCAN_CHUNK_TASKS);
            matches.extend(more.await?.rows);
            notices::add(self, &mut bulk, &matches)?;
        }
        let step = |limit| Kind::Bulk(notices::with_limit(bulk, limit));
        steps.execute(self, envelope, step).await
    }

    /// The cursor for the next step: shortly before the next matching task, or after all tasks if none matches.
    /// Also returns the matches that it has found there.
    async fn next_cursor(
        &self,
        bulk: &durable::Bulk,
    ) -> Result<(Option<BulkCursor>, Vec<TaskRow>), NodeError> {
        let filter = bulk.filter.clone().unwrap_or_default();
        let before_seq = bulk.after.as_ref().map_or(0, |after| after.before_seq);
        let uuid = bulk
            .after
            .as_ref()
            .map(|after| Uuid::from_slice(&after.uuid));
        let mut after = uuid.and_then(Result::ok);
        let search = live_tasks(&filter);
        let mut limit = FIRST_SCAN_LIMIT;
        loop {
            let piece = self
                .scan_chunk(search, after.map(|uuid| (0, uuid)), limit)
                .await?;
            if !piece.rows.is_empty() {
                return Ok((after.map(|uuid| cursor(uuid, before_seq)), piece.rows));
            }
            after = piece.resume.map(|(_, uuid)| uuid);
            if after.is_none() {
                return Ok((Some(cursor(Uuid::max(), before_seq)), Vec::new()));
            }
            if limit == SCAN_CHUNK_TASKS && !filter.unique_key.is_empty() {
                let after = self.skip_to_key(search, after).await?;
                let first = self.scan_chunk(search, Some((0, after)), FIRST_SCAN_LIMIT);
                return Ok((Some(cursor(after, before_seq)), first.await?.rows));
            }
            limit = SCAN_CHUNK_TASKS;
        }
    }

    /// The uuid just before that of the next match, from the index of unique keys.
    async fn skip_to_key(
        &self,
        mut search: Search<'_>,
        after: Option<Uuid>,
    ) -> Result<Uuid, NodeError> {
        search.order = Order::SubmitTime;
        let (mut first, mut resume) = (u128::MAX, None);
        loop {
            let piece = self.scan_chunk(search, resume, SCAN_CHUNK_TASKS).await?;
            for row in piece.rows.iter().filter(|row| Some(row.uuid) > after) {
                first = first.min(row.uuid.as_u128().saturating_sub(1));
            }
            resume = piece.resume;
            if resume.is_none() {
                return Ok(Uuid::from_u128(first));
            }
        }
    }
}

fn live_tasks(filter: &durable::Filter) -> Search<'_> {
    Search {
        filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Forward,
    }
}

fn cursor(uuid: Uuid, before_seq: u64) -> BulkCursor {
    let uuid = Bytes::copy_from_slice(uuid.as_bytes());
    BulkCursor { uuid, before_seq }
}
