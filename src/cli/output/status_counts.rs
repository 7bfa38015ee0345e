//! The number of live tasks with each status, as lines or as columns.

use std::collections::BTreeMap;

use crate::proto::v1alpha1::QueueOverview;

/// Each status, and whether it is shown even if no task has it.
const COLUMNS: [(&str, bool); 8] = [
    ("waiting", true),
    ("running", true),
    ("scheduled", true),
    ("retrying", true),
    ("dead", true),
    ("blocked", false),
    ("suspended", false),
    ("delayed", false),
];

#[derive(Default, serde::Serialize)]
pub struct StatusCounts(BTreeMap<String, i64>);

impl StatusCounts {
    pub fn of(queue: &QueueOverview) -> Self {
        if !queue.statuses.is_empty() {
            return Self(queue.statuses.clone());
        }
        // Without an overview, scheduled and retrying tasks are counted together.
        let counts = [
            ("waiting", queue.waiting),
            ("running", queue.in_flight),
            ("dead", queue.dead),
            ("blocked", queue.blocked),
            ("suspended", queue.suspended),
            ("delayed", queue.delayed - queue.blocked),
        ];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        Self(
            counts
                .map(|(name, count)| (name.to_owned(), count))
                .collect(),
        )
    }

    fn get(&self, status: &str) -> i64 {
        self.0.get(status).copied().unwrap_or(0)
    }

    /// The statuses that a table of these rows shows.
    pub fn titles<'a>(rows: impl Iterator<Item = &'a Self> + Clone) -> Vec<&'static str> {
        let is_used = |status| rows.clone().any(|row| row.get(status) > 0);
        let is_unknown = |status| matches!(status, "scheduled" | "retrying") && is_used("delayed");
        let shown = COLUMNS.into_iter().filter(|&(status, is_always_shown)| {
            (is_always_shown && !is_unknown(status)) || is_used(status)
        });
        shown.map(|(status, _)| status).collect()
    }

    pub fn cells(&self, titles: &[&str]) -> Vec<String> {
        titles
            .iter()
            .map(|status| self.get(status).to_string())
            .collect()
    }

    pub fn pairs(&self) -> Vec<(&'static str, String)> {
        let titles = Self::titles(std::iter::once(self));
        titles.iter().copied().zip(self.cells(&titles)).collect()
    }
}
