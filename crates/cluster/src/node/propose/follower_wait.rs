//! Briefly delays a small entry, so that it can include the next commands of the followers' clients.
//!
//! These clients get their responses two messages later than the leader's own clients, and their next commands take one
//! more message. Without this delay, they would always miss the next entry, and wait both for that entry and for their
//! own.
//!
//! With 16 workers, the delay adds a fifth to the throughput and saves a fifth of the CPU time per task.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::group_commit::CLIENT_TURNAROUND;
use crate::clock;

/// An entry with this many commands is not delayed: the nodes are then busy enough with two alternating groups of
/// clients.
const ENOUGH_COMMANDS: u32 = 20;
/// The maximum number of waits that are skipped after waits have timed out.
const MAX_SKIPPED_WAITS: u32 = 1024;

/// An item that is queued for a log entry.
pub trait EntryItem {
    /// The number of commands in the item.
    fn commands_count(&self) -> u32;

    /// The session of the follower that sent the item; `None` if it is the leader's own.
    fn follower_session(&self) -> Option<u64>;
}

/// Tracks which followers the next entry waits for.
#[derive(Default)]
pub struct FollowerWait {
    /// The followers that had commands in the last entry, and the deadline for their next commands.
    expected: Option<(BTreeSet<u64>, Duration)>,
    /// The number of items that were already queued when that entry completed. They belong to other clients.
    earlier: usize,
    /// The number of waits to skip after one times out, and how many of those remain. Many clients don't send another
    /// command after a response.
    skipped: u32,
    to_skip: u32,
}

impl FollowerWait {
    /// Records that an entry with commands from `followers` completed at time `at`, with `waiting` items queued.
    pub fn expect_followers(&mut self, followers: BTreeSet<u64>, at: Duration, waiting: usize) {
        self.expected = (!followers.is_empty()).then_some((followers, at + CLIENT_TURNAROUND));
        self.earlier = waiting;
    }

    /// Receives items until each expected follower has sent one, there are enough commands, or the deadline passes.
    pub async fn wait<T: EntryItem>(
        &mut self,
        items: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
    ) {
        self.wait_with_timer(items, waiting, sleep).await;
    }

    async fn wait_with_timer<T: EntryItem, F: Future<Output = ()>>(
        &mut self,
        items: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
        timer: impl FnOnce(Duration) -> F,
    ) {
        let Some((followers, until)) = self.expected.take() else {
            return;
        };
        let earlier = self.earlier;
        let is_complete = |waiting: &[T]| {
            let new = waiting.iter().skip(earlier);
            let is_back = |follower: &u64| {
                new.clone()
                    .any(|item| item.follower_session() == Some(*follower))
            };
            let count: u32 = waiting.iter().map(T::commands_count).sum();
            count >= ENOUGH_COMMANDS || followers.iter().all(is_back)
        };
        let left = until.saturating_sub(clock::monotonic());
        if is_complete(waiting) || left.is_zero() {
            return;
        }
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return;
        }
        let all_back = async {
            while !is_complete(waiting)
                && let Some(item) = items.recv().await
            {
                waiting.push(item);
            }
        };
        tokio::select! {
            biased;
            // A wait that times out costs about as much as five successful ones save.
            () = all_back => self.skipped = self.skipped * 7 / 8,
            () = timer(left) => {
                self.skipped = (self.skipped * 2 + 2).min(MAX_SKIPPED_WAITS);
                self.to_skip = self.skipped;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// The follower's session and the number of commands.
    type Batch = (Option<u64>, u32);

    impl EntryItem for Batch {
        fn commands_count(&self) -> u32 {
            self.1
        }

        fn follower_session(&self) -> Option<u64> {
            self.0
        }
    }

    const OWN: Batch = (None, 1);

    /// After an entry with commands from followers 1 and 2, `earlier` is queued, then a command of the leader arrives,
    /// and then `later`. Returns how many items of `later` were waited for, and whether the wait timed out.
    fn measure_wait(
        stragglers: &mut FollowerWait,
        earlier: &[Batch],
        later: &[Batch],
    ) -> (usize, bool) {
        let (sender, mut items) = mpsc::channel(9);
        later
            .iter()
            .for_each(|batch| sender.try_send(*batch).unwrap());
        // A future timestamp keeps the response recent, however slowly the test runs.
        let at = clock::monotonic() + Duration::from_secs(3600);
        stragglers.expect_followers([1, 2].into(), at, earlier.len());
        let (mut waiting, to_skip) = ([earlier, &[OWN]].concat(), stragglers.to_skip);
        let wait = stragglers.wait_with_timer(&mut items, &mut waiting, |_| async {});
        wait.now_or_never().unwrap();
        (
            waiting.len() - earlier.len() - 1,
            stragglers.to_skip > to_skip,
        )
    }

    #[test]
    fn an_entry_waits_for_each_follower_unless_it_is_large() {
        let (one, two) = ((Some(1), 1), (Some(2), 1));
        for (earlier, later, expected) in [
            (&[][..], &[one, OWN, one, two, OWN][..], (4, false)),
            (&[two], &[one, two], (2, false)),
            (&[two], &[one], (1, true)),
            (&[], &[(Some(1), ENOUGH_COMMANDS), two], (1, false)),
            (&[(None, ENOUGH_COMMANDS)], &[one], (0, false)),
        ] {
            let found = measure_wait(&mut FollowerWait::default(), earlier, later);
            assert_eq!(found, expected, "{earlier:?} {later:?}");
        }
    }

    #[test]
    fn few_entries_wait_for_clients_that_often_stay_away() {
        let (mut stragglers, back) = (FollowerWait::default(), [(Some(1), 1), (Some(2), 1)]);
        let mut in_vain = 0;
        for entry in 0..10_000 {
            let later = if entry % 3 == 0 { &[][..] } else { &back };
            in_vain += u32::from(measure_wait(&mut stragglers, &[], later).1);
        }
        assert!(in_vain < 100, "{in_vain}");
        for _ in 0..MAX_SKIPPED_WAITS {
            measure_wait(&mut stragglers, &[], &back);
        }
        assert_eq!(measure_wait(&mut stragglers, &[], &back), (2, false));
    }
}
