//! Lets the news of a commit travel with the next entry, to a follower where nobody waits for it.
//!
//! openraft tells each follower of each commit at once, in a request of its own, which that answers: four of the ten messages of a lone submit.
//! It makes a request only when it is asked for one, with all that it knows by then. So after an entry, it is asked a moment later.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::clock;
use crate::raft::types::TypeConfig;

/// How long after an entry the news of its commit may wait for the next one.
const HOLD: Duration = Duration::from_millis(2);
/// A follower counts as having clients for this long after it has passed on a command or a read.
const LATELY: Duration = Duration::from_secs(10);

/// What ends the wait.
pub struct Reasons {
    /// The last index that was added to this node's log.
    pub appended: watch::Receiver<u64>,
    /// When the follower has last asked something for a client, by the monotonic clock.
    pub asked: watch::Receiver<Option<Duration>>,
}

impl Reasons {
    /// Returns once there is reason for another request, after the one that ended at `sent_index`.
    async fn after(&mut self, sent_index: u64) {
        let is_lately = |at: Duration| clock::monotonic().saturating_sub(at) < LATELY;
        if self.asked.borrow_and_update().is_some_and(is_lately) {
            return;
        }
        tokio::select! {
            biased;
            _ = self.appended.wait_for(|last| *last > sent_index) => {}
            _ = self.asked.changed() => {}
            () = sleep(HOLD) => {}
        }
    }
}

/// The same requests, but fewer.
pub fn carried_along<S>(requests: S, reasons: Reasons) -> impl Stream<Item = S::Item> + Send + Unpin
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    let next = |(mut requests, mut reasons, sent_index): (S, Reasons, Option<u64>)| async move {
        if let Some(sent_index) = sent_index {
            reasons.after(sent_index).await;
        }
        let request = requests.next().await?;
        let sent_index = request.entries.last().map(|entry| entry.log_id.index);
        Some((request, (requests, reasons, sent_index)))
    };
    Box::pin(stream::unfold((requests, reasons, None), next).fuse())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_commit_waits_for_an_entry_a_client_or_a_moment() {
        let (log, appended) = watch::channel(7);
        let (follower, asked) = watch::channel(None);
        let mut reasons = Reasons { appended, asked };
        assert!(
            reasons.after(6).now_or_never().is_some(),
            "the next entry is there"
        );
        reasons.after(7).await;
        {
            let mut held = Box::pin(reasons.after(7));
            assert!((&mut held).now_or_never().is_none());
            log.send_replace(8);
            assert!(held.now_or_never().is_some());
        }
        {
            let mut held = Box::pin(reasons.after(8));
            assert!((&mut held).now_or_never().is_none());
            // However slow the test is, it has asked just now.
            follower.send_replace(Some(clock::monotonic() + 100 * LATELY));
            assert!(held.now_or_never().is_some());
        }
        assert!(reasons.after(8).now_or_never().is_some(), "it has clients");
    }
}
