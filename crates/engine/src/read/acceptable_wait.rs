//! How long tasks may wait for a worker, as their stage or queue declares it.

use super::delay_analysis::LATE_AFTER_NS;
use crate::proto::durable::QueueSettings;

const NS_PER_S: i64 = 1_000_000_000;

/// The acceptable wait of a stage or a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcceptableWait {
    /// The server's default applies, which exempts the waits that appear intended.
    #[default]
    Undeclared,
    /// No wait is too long.
    Any,
    /// This many nanoseconds, whatever the reason for the wait.
    UpTo(i64),
}

impl AcceptableWait {
    /// The stage's setting, or else the queue's.
    pub fn of(settings: Option<&QueueSettings>, stage: &str) -> Self {
        match (Self::of_stage_alone(settings, stage), settings) {
            (Self::Undeclared, Some(settings)) => Self::of_queue_alone(settings),
            (own, _) => own,
        }
    }

    /// The stage's own setting.
    pub fn of_stage_alone(settings: Option<&QueueSettings>, stage: &str) -> Self {
        let stage = settings.and_then(|it| it.stages.get(stage));
        Self::from_seconds(stage.map_or(0, |it| it.acceptable_wait_s))
    }

    /// The setting for the stages without their own.
    pub fn of_queue_alone(settings: &QueueSettings) -> Self {
        Self::from_seconds(settings.acceptable_wait_s)
    }

    fn from_seconds(seconds: i64) -> Self {
        match seconds {
            ..0 => Self::Any,
            0 => Self::Undeclared,
            _ => Self::UpTo(seconds.saturating_mul(NS_PER_S)),
        }
    }

    /// Whether a setting determines it.
    pub fn is_declared(self) -> bool {
        self != Self::Undeclared
    }

    /// Whether a wait is too long; `None` if no setting decides that.
    pub fn is_exceeded_by(self, waited_ns: i64) -> Option<bool> {
        match self {
            Self::Undeclared => None,
            Self::Any => Some(false),
            Self::UpTo(limit_ns) => Some(waited_ns >= limit_ns),
        }
    }

    /// The longest acceptable wait, given the server's default; `None` if any wait is acceptable.
    pub fn limit_ns(self, default_ns: Option<i64>) -> Option<i64> {
        match self {
            Self::Undeclared => default_ns,
            Self::Any => None,
            Self::UpTo(limit_ns) => Some(limit_ns),
        }
    }

    /// The wait after which its cause is analyzed. Pauses and stranded tasks are reported from then on.
    pub fn analyzed_after_ns(self) -> i64 {
        match self {
            Self::UpTo(limit_ns) => limit_ns.min(LATE_AFTER_NS),
            Self::Undeclared | Self::Any => LATE_AFTER_NS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AcceptableWait::{Any, Undeclared, UpTo};
    use super::*;
    use crate::proto::durable::StageSettings;

    #[test]
    fn setting_of_a_stage_overrides_that_of_its_queue() {
        for (queue_s, stage_s, expected) in [
            (0, 0, Undeclared),
            (5, 0, UpTo(5 * NS_PER_S)),
            (5, 9, UpTo(9 * NS_PER_S)),
            (5, -1, Any),
            (-1, 0, Any),
            (-1, 9, UpTo(9 * NS_PER_S)),
        ] {
            let stage = StageSettings {
                acceptable_wait_s: stage_s,
                ..StageSettings::default()
            };
            let settings = QueueSettings {
                acceptable_wait_s: queue_s,
                stages: [("review".to_owned(), stage)].into(),
                ..QueueSettings::default()
            };
            assert_eq!(AcceptableWait::of(Some(&settings), "review"), expected);
            assert_eq!(
                AcceptableWait::of(Some(&settings), "other"),
                AcceptableWait::from_seconds(queue_s)
            );
        }
    }
}
