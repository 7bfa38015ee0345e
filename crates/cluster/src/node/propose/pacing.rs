//! Chooses from measured times how many entries a cluster keeps in flight.
//!
//! A disk syncs one entry after another, so pipelining hides only the time that an entry spends in the network. Where
//! that is negligible, fewer and larger entries are faster: an entry costs as much CPU time as twenty commands.

use std::time::Duration;

use super::group_commit::CLIENT_TURNAROUND;

const MAX_WINDOW: u32 = 8;
/// Entries start at least this far apart, which bounds their CPU time.
const MIN_SPACING: Duration = Duration::from_millis(1);
/// The number of commits after which the pace is chosen again.
const SAMPLES: u32 = 16;
/// The commit time of an entry with more commands may be mostly CPU time.
const SMALL_ENTRY_COMMANDS: u32 = 4;
/// From this commit time on, a timer is precise enough to delay an entry by a fraction of it.
const SLOW_COMMIT: Duration = Duration::from_millis(4);

/// The pace of a leader's entries.
#[derive(Default)]
pub struct Pacing {
    /// The commit time without queueing: it follows the fastest recent commits.
    commit: Duration,
    /// The part of it that is not a sync.
    network: Duration,
    /// The fastest of the current samples, and its number of commands.
    fastest: Option<(Duration, u32)>,
    /// Until when the next entry waits, and for how many commands.
    linger: (Duration, u32),
    samples: u32,
}

impl Pacing {
    /// Records an entry's commit time. `sync` returns the duration of a fast sync.
    pub fn record(&mut self, took: Duration, commands: u32, sync: impl FnOnce() -> Duration) {
        let (fastest, commands) = self
            .fastest
            .unwrap_or((took, commands))
            .min((took, commands));
        (self.fastest, self.samples) = (Some((fastest, commands)), self.samples + 1);
        if self.samples < SAMPLES {
            return;
        }
        // The estimate rises slowly, because a busy CPU also delays commits, and more entries would make that worse.
        self.commit = match self.commit.is_zero() {
            true => fastest,
            false if commands > SMALL_ENTRY_COMMANDS => fastest.min(self.commit),
            false => fastest.min(self.commit + self.commit / 128),
        };
        self.network = self.commit.saturating_sub(sync());
        (self.fastest, self.samples) = (None, 0);
    }

    /// The maximum number of entries in flight.
    pub fn window(&self) -> u32 {
        if self.network < MIN_SPACING.max(self.commit / 4) {
            return 1;
        }
        (self.commit.div_duration_f32(MIN_SPACING) as u32).min(MAX_WINDOW)
    }

    /// The minimum interval between pipelined entries. Otherwise, a burst would fill the window and block later commands.
    pub fn spacing(&self) -> Duration {
        self.commit / self.window()
    }

    /// The age from which an entry in flight stops the pipeline.
    pub fn overdue(&self) -> Duration {
        self.commit * 3
    }

    /// Whether commits are so fast that an entry waits for clients by yielding rather than by a timer.
    pub fn is_fast(&self) -> bool {
        self.commit < SLOW_COMMIT && self.window() == 1
    }

    /// Called when the only entry in flight ends. On slow disks, its clients' next commands would just miss the next sync
    /// and wait for two, so a busy leader gives them a moment.
    pub fn expect_clients(&mut self, now: Duration, answered: u32, queued: u32) {
        let is_busy = queued > 0 || answered > SMALL_ENTRY_COMMANDS;
        if is_busy && self.commit >= SLOW_COMMIT && self.window() == 1 {
            let patience = (self.network + 2 * CLIENT_TURNAROUND).min(self.commit / 3);
            self.linger = (now + patience, answered + queued);
        }
    }

    /// How long an entry of `commands` still waits for those clients.
    pub fn linger(&self, now: Duration, commands: u32) -> Duration {
        match commands < self.linger.1 {
            true => self.linger.0.saturating_sub(now),
            false => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window_after(pacing: &mut Pacing, commits: u32, took_us: u64, sync_us: u64) -> u32 {
        for _ in 0..commits {
            pacing.record(Duration::from_micros(took_us), 1, || {
                Duration::from_micros(sync_us)
            });
        }
        pacing.window()
    }

    #[test]
    fn only_time_in_the_network_widens_the_window() {
        for (took_us, sync_us, window) in [
            (600, 200, 1),
            (44_000, 40_000, 1),
            (3_300, 2_000, 3),
            (40_000, 20_000, 8),
        ] {
            assert_eq!(
                window_after(&mut Pacing::default(), SAMPLES, took_us, sync_us),
                window
            );
        }
    }

    #[test]
    fn only_a_busy_leader_with_slow_disks_waits_for_clients() {
        let (mut pacing, now) = (Pacing::default(), Duration::ZERO);
        window_after(&mut pacing, SAMPLES, 44_000, 40_000);
        pacing.expect_clients(now, 2, 0);
        assert!(pacing.linger(now, 1).is_zero());
        pacing.expect_clients(now, 2, 3);
        assert_eq!(
            [4, 5].map(|queued| pacing.linger(now, queued).as_millis()),
            [6, 0]
        );
    }

    #[test]
    fn the_window_widens_slowly_and_narrows_at_once() {
        let mut pacing = Pacing::default();
        window_after(&mut pacing, SAMPLES, 600, 200);
        assert_eq!(window_after(&mut pacing, 1_000, 20_000, 200), 1);
        assert_eq!(window_after(&mut pacing, 10_000, 20_000, 200), 8);
        assert_eq!(window_after(&mut pacing, SAMPLES, 600, 200), 1);
    }
}
