//! How long it takes to apply the steps of long work, and when a call last came between them.

use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;
use crate::proto::durable::{Command, command::Kind};

/// What this node has applied.
#[derive(Debug, Default, Clone, Copy)]
pub struct StepTimes {
    /// The sum over all steps.
    pub worked: Duration,
    /// When the last step will have been over for as long as it took, by the monotonic clock.
    pub rested_at: Duration,
    /// When any other command was last applied, by the monotonic clock.
    pub called_at: Option<Duration>,
}

/// Times the commands of one log entry.
#[derive(Default)]
pub struct Stopwatch {
    step_began: Option<Duration>,
    worked: Duration,
    has_calls: bool,
}

impl Stopwatch {
    /// This command is applied next.
    pub fn begin(&mut self, command: &Command) {
        self.end_step();
        match command.kind {
            Some(
                Kind::Bulk(_)
                | Kind::Forget(_)
                | Kind::ForgetEarly(_)
                | Kind::PurgeArchive(_)
                | Kind::Regroup(_)
                | Kind::Ripen(_)
                | Kind::RunTimers(_)
                | Kind::TimeOut(_)
                | Kind::TrimArchive(_),
            ) => self.step_began = Some(clock::monotonic()),
            // Work on many tasks writes these itself.
            Some(Kind::Audit(_)) => {}
            _ => self.has_calls = true,
        }
    }

    /// The entry is applied.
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
            let mut stopwatch = Stopwatch::default();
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
