//! Finds tasks that go to a state without workers instead of to a stage that used to get them, as after a typo.

use std::collections::{BTreeMap, BTreeSet};

use super::history::QueueHistory;
use crate::store::rows::Name;
use crate::store::stats::{Event, Resolution};

/// A change of destination is no coincidence if the earlier shares make it less likely than this.
const MAX_CHANCE: f64 = 0.001;
/// Each task of an established branch is another opportunity for a coincidence.
const MAX_CHANCE_OF_BRANCH: f64 = 0.000_001;
/// A deployment and its rollback can each send tasks to both states in two different hours.
const MAX_MIXED_HOURS: usize = 4;
/// The first tasks of a rare branch may be the last ones of the day.
const MIN_TRIALS: u64 = 3;

/// The tasks that a source has sent on in one slot.
#[derive(Default)]
struct Sent<'a> {
    to: BTreeMap<&'a str, u64>,
    /// Includes the tasks that it has completed.
    total: u64,
}

/// What a working state or the queue's producers have sent, by the end of each slot.
type Source<'a> = BTreeMap<i64, Sent<'a>>;

impl<'a> QueueHistory<'a> {
    /// Each of the `resting` states that gets the tasks of one of the `served` stages, with that stage.
    pub fn diversions(&self, resting: &[&Name], served: &[&Name]) -> BTreeMap<Name, Name> {
        let mut found = BTreeMap::new();
        if resting.is_empty() || served.is_empty() {
            return found;
        }
        for source in self.sources() {
            for stage in served.iter().filter(|stage| !resting.contains(stage)) {
                let gets_tasks = |(_, sent): &(_, &Sent)| sent.to.contains_key(&***stage);
                let Some((last, _)) = source.iter().rfind(gets_tasks) else {
                    continue;
                };
                let later = self
                    .timeline(stage)
                    .filter(|(slot, _)| slot.end_ns() > *last);
                let claims = later.map(|(_, cell)| cell.count(Event::Claimed)).sum();
                let diverted = resting
                    .iter()
                    .filter(|state| has_replaced(&source, (state, stage), *last, claims));
                found.extend(diverted.map(|state| ((*state).clone(), (*stage).clone())));
            }
        }
        found
    }

    /// Whether a source routinely sends tasks both to `state` and to `stage`.
    pub fn is_branch(&self, state: &str, stage: &str) -> bool {
        self.sources().iter().any(|source| {
            let [ours, theirs]: [BTreeSet<i64>; 2] = [state, stage].map(|to| {
                let slots = source.iter().filter(|(_, sent)| sent.to.contains_key(to));
                slots
                    .map(|(end_ns, _)| (end_ns - 1) / Resolution::Hour.length_ns())
                    .collect()
            });
            ours.intersection(&theirs).count() > MAX_MIXED_HOURS
        })
    }

    fn sources(&self) -> Vec<Source<'a>> {
        let (mut sources, mut producers) = (Vec::new(), Source::new());
        for state in self.lanes.keys() {
            let mut source = Source::new();
            for (slot, cell) in self.timeline(state) {
                if let tasks @ 1.. = cell.count(Event::Submitted) {
                    producers
                        .entry(slot.end_ns())
                        .or_default()
                        .add(state, tasks);
                }
                if cell.work_times().count() > 0 {
                    let sent = source.entry(slot.end_ns()).or_default();
                    for flow in cell.flows().iter() {
                        let is_ours = *flow.queue == *self.queue;
                        sent.add(if is_ours { &flow.state } else { "" }, flow.count);
                    }
                }
            }
            sources.push(source);
        }
        sources.push(producers);
        sources.retain(|source| !source.is_empty());
        sources
    }
}

impl<'a> Sent<'a> {
    fn add(&mut self, state: &'a str, tasks: u64) {
        *self.to.entry(state).or_default() += tasks;
        self.total += tasks;
    }
}

/// Whether `state` has replaced `stage`, which got its last task in the slot that ends at `last_ns`, and has had `claims` since.
fn has_replaced(source: &Source, (state, stage): (&str, &str), last_ns: i64, claims: u64) -> bool {
    let (mut total, mut to_stage, mut to_state, mut tasks, mut slots) = (0, 0, 0, 0, 0);
    for (end_ns, sent) in source {
        let to = |state| sent.to.get(state).copied().unwrap_or(0);
        if *end_ns > last_ns {
            tasks += to(state);
            slots += u64::from(to(state) > 0);
        } else {
            // A deployment changes the destination within a slot.
            let early = if *end_ns == last_ns { 0 } else { to(state) };
            total += sent.total - to(state) + early;
            (to_stage, to_state) = (to_stage + to(stage), to_state + early);
        }
    }
    // An established branch gets its tasks in bursts, so each slot counts once.
    let (trials, max_chance) = match to_state {
        0 => (tasks, MAX_CHANCE),
        _ => (slots, MAX_CHANCE_OF_BRANCH),
    };
    let share_elsewhere = (total - to_stage + 1) as f64 / (total + 2) as f64;
    // Retries, or another source, may still occupy the stage's workers.
    claims * 2 < tasks
        && to_state < to_stage
        && trials >= MIN_TRIALS
        && share_elsewhere.powf(trials as f64) < max_chance
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each minute has the tasks that went to the stage, to the resting state, and elsewhere.
    fn is_diverted(minutes: &[[u64; 3]]) -> bool {
        let mut source = Source::new();
        for (counts, minute) in minutes.iter().zip(0..) {
            let slot = Resolution::Minute.slot_of(minute * 60_000_000_000);
            for (to, tasks) in ["stage", "state", ""]
                .iter()
                .zip(counts)
                .filter(|it| *it.1 > 0)
            {
                source.entry(slot.end_ns()).or_default().add(to, *tasks);
            }
        }
        let last = source.iter().rfind(|(_, it)| it.to.contains_key("stage"));
        has_replaced(&source, ("state", "stage"), *last.unwrap().0, 0)
    }

    #[test]
    fn state_that_gets_all_tasks_of_a_stage_has_replaced_it() {
        assert!(is_diverted(&[[20, 0, 0], [5, 5, 0], [0, 5, 0]]));
        assert!(is_diverted(&[[20, 0, 20], [0, 20, 20]]));
        assert!(is_diverted(&[
            [90, 2, 0],
            [9, 0, 0],
            [0, 9, 0],
            [0, 9, 0],
            [0, 9, 0],
            [0, 9, 0]
        ]));
    }

    #[test]
    fn branches_have_not_replaced_a_stage() {
        assert!(!is_diverted(&[[9000, 0, 0], [0, 2, 0]]));
        assert!(!is_diverted(&[[90, 10, 0], [9, 1, 0], [0, 50, 0]]));
        let streak = [[95, 5, 0], [5, 0, 0], [0, 1, 0], [0, 1, 0], [0, 1, 0]];
        assert!(!is_diverted(&streak));
        assert!(!is_diverted(&[[1, 0, 99], [0, 100, 0]]));
        assert!(!is_diverted(&[[20, 0, 0], [0, 20, 0], [1, 20, 0]]));
    }
}
