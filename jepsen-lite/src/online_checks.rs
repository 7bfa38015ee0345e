//! Checks that run against the live cluster, because a history cannot show their result.

use std::fmt;

use crate::RunError;
use crate::check::{CheckerSummary, Verdict, Violation};

/// A check of the live cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnlineCheck {
    /// Every member catches up with the leader.
    Liveness,
    /// A majority accepts writes while the other nodes have a fault.
    Availability,
    /// A node that serves after a corruption has all its rows.
    CompleteState,
    /// A backlog that fills the disks can be drained.
    Drain,
}

impl OnlineCheck {
    /// Its name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Liveness => "liveness",
            Self::Availability => "availability",
            Self::CompleteState => "complete state",
            Self::Drain => "drain",
        }
    }

    fn guarantee(self) -> &'static str {
        match self {
            Self::Liveness => "after a fault is repaired, every member catches up with the leader",
            Self::Availability => "a healthy, connected majority accepts writes",
            Self::CompleteState => "a node that serves after a corruption has all its rows",
            Self::Drain => "a backlog that fills the disks can be drained, and submits then resume",
        }
    }

    /// The check's counters in a verdict.
    pub fn counters(self, verdict: &mut Verdict) -> &mut CheckerSummary {
        let looked = verdict.checkers.entry(self.name().to_owned()).or_default();
        self.guarantee().clone_into(&mut looked.promise);
        looked
    }

    /// An error that ends the run with a violation instead of without a verdict.
    pub fn violation(self, message: String) -> RunError {
        Box::new(OnlineViolation {
            check: self,
            message,
        })
    }
}

/// A failed [`OnlineCheck`].
#[derive(Debug)]
pub struct OnlineViolation {
    check: OnlineCheck,
    message: String,
}

impl OnlineViolation {
    /// Adds the violation to a verdict.
    pub fn add_to(self, verdict: &mut Verdict) {
        let counters = self.check.counters(verdict);
        counters.looked_at += 1;
        counters.violations += 1;
        verdict.violations.push(Violation {
            checker: self.check.name().to_owned(),
            says: self.message,
            tasks: Vec::new(),
            calls: Vec::new(),
            rests_on_all: false,
        });
    }
}

impl fmt::Display for OnlineViolation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.check.name(), self.message)
    }
}

impl std::error::Error for OnlineViolation {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Report;

    #[test]
    fn violation_without_calls_makes_the_report_invalid() {
        let error = OnlineCheck::Liveness.violation("node 2 is stalled".into());
        let mut verdict = Verdict::default();
        let violation = error.downcast::<OnlineViolation>().unwrap();
        violation.add_to(&mut verdict);
        let mut report = Report::default();
        report.add_round(&[], verdict);
        assert!(!report.is_valid);
        assert!(report.verdict().ends_with("liveness: node 2 is stalled"));
        report.write(tempfile::tempdir().unwrap().path()).unwrap();
    }
}
