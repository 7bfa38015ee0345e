//! What a valid run of all workloads has failed to test.

use super::summary::Report;

const REQUIRED_CALLS: [&str; 13] = [
    "submit",
    "claim",
    "update",
    "complete",
    "cancel",
    "fail",
    "extend",
    "get",
    "list",
    "states",
    "totals",
    "status",
    "finish attempt",
];

impl Report {
    /// Describes each gap.
    pub fn coverage_gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for (is_missing, gap) in [
            (self.timeline.faults.is_empty(), "no fault was injected"),
            (self.worker_paths.reports == 0, "no handler was reported"),
            (self.worker_paths.prefetched == 0, "no task was prefetched"),
        ] {
            gaps.extend(is_missing.then(|| gap.to_owned()));
        }
        for call in REQUIRED_CALLS {
            if self.calls.get(call).is_none_or(|counts| counts.ok == 0) {
                gaps.push(format!("no call `{call}` succeeded"));
            }
        }
        for (name, checker) in &self.checkers {
            if checker.looked_at == 0 {
                gaps.push(format!("the checker `{name}` checked nothing"));
            }
            // A fault's timing can leave a case undecided on a correct server, for example if it fails a backup.
            if checker.undecided > checker.looked_at.div_ceil(100) {
                gaps.push(format!("the checker `{name}` left many cases undecided"));
            }
        }
        gaps
    }
}
