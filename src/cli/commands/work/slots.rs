//! The scheduler. An attempt occupies a slot until its handler has ended, even after its lease is lost.

use std::rc::Rc;

use corndogs_console::CommandError;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use super::handler::{Handler, release};
use super::leases::{Leases, State};
use crate::proto::v1alpha1::Task;
use crate::proto::v1alpha1::work_act::Act;

/// The number of outcomes that are collected for one message.
const MAX_OUTCOMES: usize = 64;

type Finished = (Rc<Task>, Result<Act, CommandError>);

pub struct Slots<'a, H> {
    handler: &'a H,
    /// The concurrency, or 0 during shutdown.
    pub count: usize,
    running: FuturesUnordered<LocalBoxFuture<'a, Finished>>,
}

impl<'a, H: Handler> Slots<'a, H> {
    pub fn new(handler: &'a H, count: usize) -> Self {
        Self {
            handler,
            count,
            running: FuturesUnordered::new(),
        }
    }

    /// Starts the tasks that are ready, releases those without a slot, and returns the number of tasks to request.
    pub fn fill(&mut self, leases: &mut Leases) -> usize {
        let (handler, capacity) = (self.handler, self.count.min(self.handler.capacity()));
        if self.count == 0 {
            for task in leases.unconfirmed() {
                leases.finish(&task, Act::Release(release(&task, false)));
            }
        }
        for (task, interrupt) in leases.start_ready() {
            if self.running.len() < capacity {
                let attempt = async move { (task.clone(), handler.run(&task, interrupt).await) };
                self.running.push(attempt.boxed_local());
            } else {
                leases.finish(&task, Act::Release(release(&task, false)));
            }
        }
        // A slot is free before its outcome is acknowledged, so that the next claim shares a log entry with the
        // outcome. A larger backlog of outcomes stops the claims.
        let count = |state| leases.uuids(state).count();
        let backlog = count(State::Reporting).saturating_sub(self.count);
        capacity.saturating_sub(self.running.len() + count(State::Unconfirmed) + backlog)
    }

    /// Waits for an attempt to end, and returns it with others that have ended.
    pub async fn finished(&mut self) -> Option<Vec<Finished>> {
        self.running
            .by_ref()
            .ready_chunks(MAX_OUTCOMES)
            .next()
            .await
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }
}
