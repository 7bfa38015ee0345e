//! Measures from periodic samples how long disk operations have been pending, and decides what follows.

use std::collections::BTreeMap;
use std::time::Duration;

/// The interval between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A stall is tolerated this many times as long if no other node can take over, or if it delays only background work.
const PATIENCE_FACTOR: u32 = 5;
/// The liveness probe fails after this many times the limit.
const LIVENESS_FACTOR: u32 = 15;

/// Something that has begun, identified by a number that changes with any progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pending {
    /// A write or sync of the log.
    Log(u64),
    /// Any other disk operation, by thread.
    File(u64, u64),
    /// The next report of the node's thread.
    NodeThread(u64),
}

/// What the node's thread reported last.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// Whether log entries are waiting for a checkpoint.
    pub awaits_checkpoint: bool,
    /// Whether the node is the only voter.
    pub is_alone: bool,
    /// Whether the other voters have a quorum with much faster disks.
    pub is_dispensable: bool,
}

/// The condition of the node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// How long the oldest pending operation has taken so far.
    pub wait: Duration,
    /// The longest recent wait, by which nodes compare their disks.
    pub recent_wait: Duration,
    /// Whether an operation is over its limit right now.
    pub is_overdue: bool,
    /// The kind of operation that is stalled, or was a moment ago.
    pub stalled: Option<&'static str>,
    /// Whether the node is unready because of the stall.
    pub rejects_calls: bool,
    /// Whether the node must neither lead nor campaign.
    pub is_withdrawn: bool,
    /// Whether the node's thread is blocked by the stall, so that another thread must respond to requests.
    pub needs_standby: bool,
    /// Whether the stall has lasted so long that the process should be restarted.
    pub fails_liveness: bool,
}

impl DiskStatus {
    /// Describes the stall, if there is one.
    pub fn stall_message(&self) -> Option<String> {
        let operation = self.stalled?;
        Some(format!(
            "the disk is stalled: {operation} is not completing"
        ))
    }
}

/// Derives the disk's status from samples.
#[derive(Debug, Default)]
pub struct Detector {
    limit: Duration,
    /// The time observed so far.
    now: Duration,
    first_seen: BTreeMap<Pending, Duration>,
    recent_until: Duration,
    stalled_until: Duration,
    rejects_until: Duration,
    withdrawn_until: Duration,
    status: DiskStatus,
}

impl Detector {
    /// Operations that calls depend on are stalled after `limit`.
    pub fn new(limit: Duration) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// The status at the last sample.
    pub fn status(&self) -> DiskStatus {
        self.status
    }

    /// Adds a sample that was taken `elapsed` after the previous one.
    pub fn observe(&mut self, elapsed: Duration, pending: &[Pending], node: Circumstances) {
        // A suspended process must not blame its disk for that time.
        self.now += elapsed.min(2 * SAMPLE_INTERVAL);
        let [log, file, silence] = self.measure(pending);
        let (wait, patience) = (log.max(file), PATIENCE_FACTOR * self.limit);
        let blocked = wait.min(silence);
        let overdue = if log >= self.limit {
            Some("a write to the log")
        } else if blocked >= self.limit {
            Some("a read or write in the data directory")
        } else {
            (file >= patience || file >= self.limit && node.awaits_checkpoint)
                .then_some("a read or write of a checkpoint or snapshot")
        };
        let needs_standby = blocked >= if node.is_alone { patience } else { self.limit };
        let withdraws = overdue.is_some() && node.is_dispensable;
        let rejects = withdraws || needs_standby || wait >= patience;
        // Longer than the limit, so that a series of slow operations is a single stall.
        let (now, until) = (self.now, self.now + self.limit * 3 / 2);
        let hold = |end: &mut Duration, is_renewed: bool| {
            if is_renewed {
                *end = until;
            }
            now < *end
        };
        let is_stalled = hold(&mut self.stalled_until, overdue.is_some());
        self.status = DiskStatus {
            wait,
            recent_wait: self.recent_wait(wait),
            is_overdue: overdue.is_some(),
            stalled: overdue.or(self.status.stalled).filter(|_| is_stalled),
            rejects_calls: hold(&mut self.rejects_until, rejects),
            is_withdrawn: hold(&mut self.withdrawn_until, withdraws),
            needs_standby,
            fails_liveness: wait >= LIVENESS_FACTOR * self.limit,
        };
    }

    /// The longest waits for the log, for other files, and for the node's thread.
    fn measure(&mut self, pending: &[Pending]) -> [Duration; 3] {
        self.first_seen.retain(|seen, _| pending.contains(seen));
        let [mut log, mut file, mut silence] = [Duration::ZERO; 3];
        for operation in pending {
            let since = *self.first_seen.entry(*operation).or_insert(self.now);
            let longest = match operation {
                Pending::Log(_) => &mut log,
                Pending::File(..) => &mut file,
                Pending::NodeThread(_) => &mut silence,
            };
            *longest = (self.now - since).max(*longest);
        }
        [log, file, silence]
    }

    /// Remembers a wait for half its duration, so that a slow disk does not seem fast early in its next operation.
    fn recent_wait(&mut self, wait: Duration) -> Duration {
        if wait < self.status.recent_wait && self.now < self.recent_until {
            return self.status.recent_wait;
        }
        self.recent_until = self.now + (wait / 2).clamp(self.limit, PATIENCE_FACTOR * self.limit);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);
    const DISPENSABLE: Circumstances = Circumstances {
        awaits_checkpoint: false,
        is_alone: false,
        is_dispensable: true,
    };

    fn wait(
        disk: &mut Detector,
        seconds: u32,
        pending: &[Pending],
        node: Circumstances,
    ) -> DiskStatus {
        for _ in 0..seconds * 10 {
            disk.observe(SAMPLE_INTERVAL, pending, node);
        }
        disk.status()
    }

    #[test]
    fn series_of_slow_syncs_is_one_stall() {
        let disk = &mut Detector::new(LIMIT);
        assert_eq!(wait(disk, 1, &[Pending::Log(0)], DISPENSABLE).stalled, None);
        assert!(wait(disk, 2, &[Pending::Log(0)], DISPENSABLE).is_withdrawn);
        for second in 3..30 {
            assert!(wait(disk, 1, &[Pending::Log(second / 3)], DISPENSABLE).is_withdrawn);
        }
        assert_eq!(wait(disk, 4, &[], DISPENSABLE), DiskStatus::default());
    }

    #[test]
    fn indispensable_node_reports_then_rejects_then_fails_liveness() {
        let disk = &mut Detector::new(LIMIT);
        for (seconds, expected) in [(3, (false, false)), (8, (true, false)), (20, (true, true))] {
            let status = wait(disk, seconds, &[Pending::Log(0)], Circumstances::default());
            assert!(status.stalled.is_some() && !status.is_withdrawn);
            assert_eq!((status.rejects_calls, status.fails_liveness), expected);
        }
    }

    #[test]
    fn slow_checkpoint_is_tolerated_until_entries_wait_for_it() {
        let (disk, pending) = (&mut Detector::new(LIMIT), [Pending::File(0, 0)]);
        assert_eq!(wait(disk, 5, &pending, DISPENSABLE).stalled, None);
        let mut waiting = DISPENSABLE;
        waiting.awaits_checkpoint = true;
        assert!(wait(disk, 1, &pending, waiting).is_withdrawn);
    }

    #[test]
    fn busy_or_suspended_process_has_no_stall() {
        let disk = &mut Detector::new(LIMIT);
        assert_eq!(
            wait(disk, 60, &[Pending::NodeThread(0)], DISPENSABLE).stalled,
            None
        );
        wait(disk, 1, &[Pending::Log(0)], DISPENSABLE);
        disk.observe(100 * LIMIT, &[Pending::Log(0)], DISPENSABLE);
        assert_eq!(disk.status().stalled, None);
    }
}
