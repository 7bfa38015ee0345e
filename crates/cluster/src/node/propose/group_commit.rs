//! Waits a moment for more commands before a log entry begins: an entry costs about as much with one as with twenty.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::yield_now;

use crate::clock;

/// How often all other tasks run first in any case: what clients have sent by then comes along. With 64 workers, the server takes a seventh
/// less processor time for each task.
const TURNS: u32 = 4;
/// Once nothing has come for so many turns, the entry begins. With 64 workers, 50 and 200 were slower.
const QUIET_TURNS: u32 = 100;
/// How long after an answer its client is expected back.
pub const SOON: Duration = Duration::from_millis(1);

/// The clients of the last entry, if no other was under way: most send their next command in a moment.
#[derive(Default)]
pub struct JustAnswered {
    /// When they were answered.
    pub at: Duration,
    /// How many items wait once they are back.
    pub all: usize,
}

/// Waits for the clients that were just answered, and takes up to `most` items. Clients that were answered by two entries would
/// otherwise stay in two groups, and each would wait for the other's entries: with 16 workers, that costs a fifth of the tasks a second.
pub async fn gather<T>(
    items: &mut mpsc::Receiver<T>,
    waiting: &mut Vec<T>,
    most: usize,
    answered: &JustAnswered,
) {
    let all = answered.all.min(most);
    let is_soon = || clock::monotonic().saturating_sub(answered.at) < SOON;
    let (mut turns, mut quiet_turns) = (0, 0);
    while turns < TURNS || waiting.len() < all && quiet_turns < QUIET_TURNS && is_soon() {
        yield_now().await;
        let before = waiting.len();
        take_more(items, waiting, most);
        turns += 1;
        quiet_turns = match waiting.len() > before {
            true => 0,
            false => quiet_turns + 1,
        };
    }
}

/// Takes what waits in the channel, until there are `most`.
pub fn take_more<T>(items: &mut mpsc::Receiver<T>, waiting: &mut Vec<T>, most: usize) {
    while waiting.len() < most
        && let Ok(item) = items.try_recv()
    {
        waiting.push(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One item waits, and another one comes after `turns` turns. Returns how many the entry gets.
    async fn gathered(answered: JustAnswered, turns: u32) -> usize {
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
        // However slow the test is, the answer was just now.
        let at = clock::monotonic() + Duration::from_secs(3600);
        let expected = |all| JustAnswered { at, all };
        assert_eq!(gathered(expected(2), 50).await, 2);
        assert_eq!(gathered(expected(1), 50).await, 1, "all are there");
        assert_eq!(gathered(expected(2), 2 * QUIET_TURNS).await, 1, "too late");
    }

    #[tokio::test]
    async fn nobody_is_waited_for_long_after_an_answer() {
        let at = Duration::ZERO;
        assert_eq!(gathered(JustAnswered { at, all: 2 }, 50).await, 1);
    }
}
