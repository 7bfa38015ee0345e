//! Histories of servers with planted bugs. Each must be found by its checker, with the fewest calls.

use crate::history::Operation;

use super::{Violation, check};
use history_builder::HistoryBuilder;
use writes::BUGS;

mod handlers;
mod history_builder;
mod joins;
mod keyed_limits;
mod messages;
mod queries;
mod results;
mod stages;
mod steps;
#[cfg(test)]
mod tests;
mod writes;

/// A bug of a server.
struct Bug {
    /// A description of the bug.
    name: &'static str,
    /// Adds the calls that reveal it to a correct history.
    plant: fn(&mut HistoryBuilder),
    /// The checker that must find it, and the calls of the violation.
    checker: &'static str,
    calls: &'static [u64],
}

const fn bug(
    name: &'static str,
    plant: fn(&mut HistoryBuilder),
    checker: &'static str,
    calls: &'static [u64],
) -> Bug {
    Bug {
        name,
        plant,
        checker,
        calls,
    }
}

/// A planted bug, and the result of the check.
#[derive(Debug)]
pub struct PlantedResult {
    /// A description of the bug.
    pub bug: &'static str,
    /// The checker that must find it.
    pub checker: &'static str,
    /// The calls that its violation must have.
    pub calls: &'static [u64],
    /// The history.
    pub history: Vec<Operation>,
    /// The result.
    pub found: Vec<Violation>,
}

impl PlantedResult {
    /// The violation that the right checker found.
    pub fn expected_violation(&self) -> Option<&Violation> {
        let mut found = self.found.iter();
        found.find(|one| one.checker == self.checker && one.calls == self.calls)
    }

    /// The other checkers that found a violation.
    pub fn other_checkers(&self) -> Vec<&str> {
        let others = self.found.iter().map(|one| one.checker.as_str());
        let mut others: Vec<&str> = others.filter(|name| *name != self.checker).collect();
        others.sort_unstable();
        others.dedup();
        others
    }
}

/// Plants each bug in a correct history, and checks the result.
pub fn check_planted_bugs() -> Vec<PlantedResult> {
    let bugs = BUGS.iter().chain(&queries::BUGS);
    let bugs = bugs
        .chain(&results::BUGS)
        .chain(&handlers::BUGS)
        .chain(&joins::BUGS)
        .chain(&steps::BUGS)
        .chain(&messages::BUGS)
        .chain(&keyed_limits::BUGS)
        .chain(&stages::BUGS);
    let planted = bugs.map(|bug| {
        let mut script = history_builder::valid_history();
        (bug.plant)(&mut script);
        let history = script.build();
        let found = check(&history).violations;
        PlantedResult {
            bug: bug.name,
            checker: bug.checker,
            calls: bug.calls,
            history,
            found,
        }
    });
    planted.collect()
}
