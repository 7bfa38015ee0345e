//! Changes many tasks, in bounded log entries that each start at the next matching task.

use bytes::Bytes;
use futures::future::BoxFuture;
use uuid::Uuid;

use super::list::PIECE;
use super::steps::Steps;
use super::{Envelope, Node, NodeError};
use crate::proto::durable::{self, BulkCursor, command::Kind};
use crate::queue::Outcome;
use crate::queue::read::list::{Scope, Search};
use crate::store::rows::Direction;

/// How many tasks are looked at first for the next one that matches: mostly it is among them.
const NEAR: usize = 8;

impl Node {
    /// Changes all live tasks that match the filter, or as many as the command allows.
    ///
    /// Works in bounded steps; the last step's outcome counts the tasks of all steps. If a step fails, earlier
    /// steps stay done, and the error says so. With a key, the last outcome is remembered, and a retry gets it
    /// at its first step. Tasks that don't match cost no step: this node looks up the next matching task in
    /// its own state. That only finds the place; which tasks are changed is decided when the step is applied.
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
            let mut steps = Steps::of_call(self);
            loop {
                let outcome = self.bulk_step(&mut steps, &bulk, envelope.clone()).await;
                let outcome = outcome.map_err(|error| error.after(bulk.already_changed))?;
                let Outcome::Bulk {
                    matched,
                    changed,
                    after: Some(after),
                    is_done: false,
                } = outcome
                else {
                    return Ok(outcome);
                };
                bulk.already_matched = matched;
                bulk.already_changed = changed;
                bulk.after = Some(cursor(after.uuid, after.before_seq));
            }
        })
    }

    async fn bulk_step(
        &self,
        steps: &mut Steps,
        bulk: &durable::Bulk,
        envelope: Envelope,
    ) -> Result<Outcome, NodeError> {
        let after = self.before_next(bulk).await?;
        let step = |limit| {
            Kind::Bulk(durable::Bulk {
                after,
                limit,
                ..bulk.clone()
            })
        };
        steps.take(self, envelope, step).await
    }

    /// Where the next step starts: shortly before the next matching task, or behind all tasks if none matches.
    async fn before_next(&self, bulk: &durable::Bulk) -> Result<Option<BulkCursor>, NodeError> {
        let filter = bulk.filter.clone().unwrap_or_default();
        let before_seq = bulk.after.as_ref().map_or(0, |after| after.before_seq);
        let uuid = bulk
            .after
            .as_ref()
            .map(|after| Uuid::from_slice(&after.uuid));
        let mut after = uuid.and_then(Result::ok);
        let search = Search {
            filter: &filter,
            scope: Scope::Live,
            direction: Direction::Forward,
        };
        let mut limit = NEAR;
        loop {
            let piece = self.piece(search, after, limit).await?;
            limit = PIECE;
            if !piece.rows.is_empty() {
                return Ok(after.map(|uuid| cursor(uuid, before_seq)));
            }
            after = piece.resume;
            if after.is_none() {
                return Ok(Some(cursor(Uuid::max(), before_seq)));
            }
        }
    }
}

fn cursor(uuid: Uuid, before_seq: u64) -> BulkCursor {
    let uuid = Bytes::copy_from_slice(uuid.as_bytes());
    BulkCursor { uuid, before_seq }
}
