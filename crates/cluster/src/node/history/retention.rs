//! Deletes archived tasks whose retention has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock;
use crate::node::step_throttle::StepThrottle;
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{PurgeArchive, command::Kind};
use crate::queue::Outcome;
use crate::store::rows::Name;

/// A purge rewrites the parts of live joins instead of deleting them. Without a pause, a retention of a few seconds
/// would rewrite them continuously.
const PAUSE_MS_PER_KEPT_TASK: u64 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Purger {
    /// By queue, on the monotonic clock.
    paused_until: BTreeMap<Name, Duration>,
}

impl Purger {
    pub(super) async fn purge(
        &mut self,
        node: &Node,
        steps: &mut StepThrottle,
    ) -> Result<(), NodeError> {
        let now = clock::monotonic();
        self.paused_until.retain(|_, until| *until > now);
        let mut due = node.archive_stats()?.past_retention();
        due.retain(|(queue, _)| !self.paused_until.contains_key(queue));
        for (queue, before_ns) in due {
            let kept = purge_queue(node, steps, &queue, before_ns).await?;
            let pause = Duration::from_millis(kept * PAUSE_MS_PER_KEPT_TASK).min(MAX_PAUSE);
            self.paused_until.insert(queue, clock::monotonic() + pause);
        }
        Ok(())
    }
}

/// Returns the number of tasks that had to be kept.
async fn purge_queue(
    node: &Node,
    steps: &mut StepThrottle,
    queue: &str,
    before_ns: i64,
) -> Result<u64, NodeError> {
    let step = |limit| {
        Kind::PurgeArchive(PurgeArchive {
            before_ns,
            limit,
            queue: queue.to_owned(),
        })
    };
    let mut all_kept = 0;
    loop {
        let outcome = steps.execute(node, Envelope::default(), step).await?;
        let Outcome::Purged { kept, more, .. } = outcome else {
            return Err(NodeError::unexpected_outcome());
        };
        all_kept += kept;
        if !more {
            return Ok(all_kept);
        }
    }
}
