//! Wakes the waiting claims that can take a task that other workers have declined.
//!
//! That depends on each claim's worker, which the leader's wait lists don't know. Each node therefore checks its own
//! claims, periodically while there are declined tasks, because a limit may admit them at any time.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::tickets::Tickets;
use crate::clock::Clock;
use crate::read::claims;
use crate::store::rows::Timer;
use crate::store::{Store, View};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of claims per check. The next check continues after them.
const MAX_CHECKED: usize = 256;
/// The maximum number of claims that a check wakes, since all of them may have found the same task.
const MAX_WOKEN: usize = 8;

pub async fn wake_claims(tickets: Tickets, store: Store, clock: Arc<Clock>) {
    let mut after = 0;
    loop {
        let decline = store.lock().await_decline();
        // Claims and log entries encounter a store error themselves.
        let queues = store.lock().due_queues(Timer::Declined, i64::MAX);
        if queues.as_ref().is_ok_and(Vec::is_empty) {
            decline.notified_or_closed().await;
            continue;
        }

        let queues = HashSet::from_iter(queues.unwrap_or_default());
        let waiting = tickets.waiting_in(&queues, after, MAX_CHECKED);
        after = waiting
            .get(MAX_CHECKED - 1)
            .map_or(0, |(ticket, _)| *ticket);
        let served = waiting.iter().filter(|(_, claim)| {
            claims::finds_declined(&*store.lock(), claim, clock.now()).unwrap_or(false)
        });
        for (ticket, _) in served.take(MAX_WOKEN) {
            tickets.wake(*ticket, 1);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
