//! Measures the time spent applying steps of long-running work, and when a client call was last applied.

use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;
use crate::proto::durable::{Command, command::Kind};

/// The timings of the commands that this node has applied.
#[derive(Debug, Default, Clone, Copy)]
pub struct StepTimes {
    /// The total time spent applying steps.
    pub worked: Duration,
    /// The end of the last step plus its duration, on the monotonic clock.
    pub rested_at: Duration,
    /// When any other command was last applied, on the monotonic clock.
    pub called_at: Option<Duration>,
}

/// Times the commands of one log entry.
#[derive(Default)]
pub struct EntryTimer {
    step_began: Option<Duration>,
    worked: Duration,
    has_calls: bool,
}

impl EntryTimer {
    /// Called before `command` is applied.
    pub fn begin(&mut self, command: &Command) {
        self.end_step();
        match command.kind {
            Some(
                Kind::Bulk(_)
                | Kind::EraseErrors(_)
                | Kind::FailOverdue(_)
                | Kind::Forget(_)
                | Kind::ForgetEarly(_)
                | Kind::PurgeArchive(_)
                | Kind::PurgeDead(_)
                | Kind::PurgePayloads(_)
                | Kind::Regroup(_)
                | Kind::Ripen(_)
                | Kind::RunTimers(_)
                | Kind::TimeOut(_)
                | Kind::TrimArchive(_),
            ) => self.step_began = Some(clock::monotonic()),
            // Bulk operations write these themselves, so they don't count as client calls.
            Some(Kind::Audit(_)) => {}
            _ => self.has_calls = true,
        }
    }

    /// Adds this entry's timings to `times`, once the entry is applied.
    pub fn add_to(mut self, times: &Mutex<StepTimes>) {
        self.end_step();
        let mut times = times.lock();
        times.worked += self.worked;
        if !self.worked.is_zero() {
            times.rested_at = clock::monotonic() + self.worked;
        }
        if self.has_calls {
            times.called_at = Some(clock::monotonic());
        }
    }

    fn end_step(&mut self) {
        if let Some(began) = self.step_began.take() {
            self.worked += clock::monotonic().saturating_sub(began);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_count_as_work_and_other_commands_as_calls() {
        let (times, moment) = (Mutex::default(), Duration::from_millis(2));
        let apply = |kind| {
            let mut stopwatch = EntryTimer::default();
            let kind = Some(kind);
            stopwatch.begin(&Command {
                kind,
                key: None,
                audit_record: None,
            });
            std::thread::sleep(moment);
            stopwatch.add_to(&times);
            *times.lock()
        };
        let began = clock::monotonic();
        let stepped = apply(Kind::Forget(Default::default()));
        assert!(stepped.worked >= moment && stepped.called_at.is_none());
        assert!(stepped.rested_at >= began + 2 * moment);
        assert_eq!(apply(Kind::Audit(Default::default())).called_at, None);
        let called = apply(Kind::Claim(Default::default()));
        assert!(called.worked == stepped.worked && called.called_at.is_some());
    }
}
