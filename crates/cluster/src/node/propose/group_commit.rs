//! Group commit: briefly waits for more commands before starting a log entry, since an entry costs about as much with
//! one command as with twenty.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::yield_now;

use crate::clock;

/// The minimum number of yields to other async tasks, so that commands that clients have already sent join the entry.
/// With 64 workers, this reduces the server's CPU time per task by a seventh. After an entry with only one client, one
/// yield is enough.
const MIN_YIELDS: u32 = 4;
/// The entry starts once nothing has arrived for this many yields. With 64 workers, 50 and 200 were slower.
const MAX_IDLE_YIELDS: u32 = 100;
/// How soon after a response a client is expected to send its next command.
pub const CLIENT_TURNAROUND: Duration = Duration::from_millis(1);

/// The clients of the last entry, if no other entry was in flight. Most of them will send their next command shortly.
#[derive(Default)]
pub struct ExpectedClients {
    /// When they got their responses.
    pub at: Duration,
    /// The number of items that will be queued once all of them have sent a command.
    pub all: usize,
}

/// Waits for the clients that have just got their responses, and collects up to `most` items. Otherwise, clients served
/// by two different entries would stay in two groups, each waiting for the other's entries. With 16 workers, that costs
/// a fifth of the throughput.
pub async fn gather<T>(
    items: &mut mpsc::Receiver<T>,
    waiting: &mut Vec<T>,
    most: usize,
    answered: &ExpectedClients,
) {
    let all = answered.all.min(most);
    let is_soon = || clock::monotonic().saturating_sub(answered.at) < CLIENT_TURNAROUND;
    let (mut turns, mut quiet_turns) = (0, 0);
    let min_yields = if all == 1 { 1 } else { MIN_YIELDS };
    while turns < min_yields || waiting.len() < all && quiet_turns < MAX_IDLE_YIELDS && is_soon() {
        yield_now().await;
        let before = waiting.len();
        drain_available(items, waiting, most);
        turns += 1;
        quiet_turns = match waiting.len() > before {
            true => 0,
            false => quiet_turns + 1,
        };
    }
}

/// Moves the items that are available in the channel to `waiting`, until it holds `most`.
pub fn drain_available<T>(items: &mut mpsc::Receiver<T>, waiting: &mut Vec<T>, most: usize) {
    while waiting.len() < most
        && let Ok(item) = items.try_recv()
    {
        waiting.push(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One item is queued, and another arrives after `turns` yields. Returns the number of items in the entry.
    async fn gathered_count(answered: ExpectedClients, turns: u32) -> usize {
        let (sender, mut items) = mpsc::channel(1);
        tokio::spawn(async move {
            for _ in 0..turns {
                yield_now().await;
            }
            _ = sender.send(2).await;
        });
        let mut waiting = vec![1];
        gather(&mut items, &mut waiting, 9, &answered).await;
        waiting.len()
    }

    #[tokio::test]
    async fn an_entry_waits_for_those_who_were_just_answered() {
        // A future timestamp keeps the response recent, however slowly the test runs.
        let at = clock::monotonic() + Duration::from_secs(3600);
        let expected = |all| ExpectedClients { at, all };
        assert_eq!(gathered_count(expected(2), 50).await, 2);
        assert_eq!(gathered_count(expected(1), 50).await, 1, "all have arrived");
        assert_eq!(
            gathered_count(expected(2), 2 * MAX_IDLE_YIELDS).await,
            1,
            "too late"
        );
    }

    #[tokio::test]
    async fn nobody_is_waited_for_long_after_an_answer() {
        let at = Duration::ZERO;
        assert_eq!(gathered_count(ExpectedClients { at, all: 2 }, 50).await, 1);
    }
}
