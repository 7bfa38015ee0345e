//! The yielding scan, for every read whose work grows with the data.
//!
//! A read is divided into steps, each of which does a bounded amount of work. The scan runs steps under the state's lock
//! until its time slice is spent, then releases the lock and the thread. The state may change between any two steps.

use std::ops::ControlFlow;
use std::time::Duration;

use super::{Node, NodeError};
use crate::clock;
use crate::store::{StoreError, View};

/// How long a read runs before other work does. A concurrent write waits for several such slices.
const SLICE_TIME: Duration = Duration::from_micros(200);
/// A slice also ends after this many steps, since a simulated clock stands still while they run.
const SLICE_STEPS: usize = 1024;

/// The time for which a read may keep the node's thread. [`Node::scan`] has its own; use one directly in a long loop that
/// doesn't need the lock.
#[derive(Debug)]
pub struct TimeSlice {
    until: Duration,
    steps_left: usize,
}

impl TimeSlice {
    /// A slice that starts now.
    pub fn start() -> Self {
        Self {
            until: clock::monotonic() + SLICE_TIME,
            steps_left: SLICE_STEPS,
        }
    }

    /// Counts a step. If the slice is spent, lets other work run and starts the next slice.
    pub async fn step(&mut self) {
        if !self.take_step() {
            tokio::task::yield_now().await;
            *self = Self::start();
        }
    }

    /// Counts a step, and returns whether there is time for another.
    fn take_step(&mut self) -> bool {
        self.steps_left = self.steps_left.saturating_sub(1);
        self.steps_left > 0 && clock::monotonic() < self.until
    }
}

impl Node {
    /// Repeats `step` on this node's local state until it breaks. For a linearizable read, call [`Node::read`] first.
    ///
    /// Yields before each slice, so that consecutive scans don't add up.
    ///
    /// # Errors
    /// If the state can't be read.
    pub async fn scan<T>(
        &self,
        mut step: impl FnMut(&dyn View) -> Result<ControlFlow<T>, StoreError>,
    ) -> Result<T, NodeError> {
        loop {
            tokio::task::yield_now().await;
            let flow = self.read_local(|view| {
                let mut slice = TimeSlice::start();
                loop {
                    let flow = step(view)?;
                    if flow.is_break() || !slice.take_step() {
                        return Ok(flow);
                    }
                }
            })?;
            if let ControlFlow::Break(result) = flow {
                return Ok(result);
            }
        }
    }

    /// A [`Node::scan`] with one step for each item. Returns the steps' results in order.
    ///
    /// # Errors
    /// If the state can't be read.
    pub async fn scan_each<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        mut step: impl FnMut(&dyn View, I) -> Result<T, StoreError>,
    ) -> Result<Vec<T>, NodeError> {
        let (mut items, mut results) = (items.into_iter(), Vec::new());
        self.scan(|view| {
            let Some(item) = items.next() else {
                return Ok(ControlFlow::Break(()));
            };
            results.push(step(view, item)?);
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(results)
    }
}
