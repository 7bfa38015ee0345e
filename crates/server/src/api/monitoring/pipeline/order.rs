//! Orders stages so that every route leads to a later stage, unless it closes a loop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::stages::{Stage, StageKey};

/// Sorts stages in the reverse postorder of a depth-first search. The stages of other queues are omitted unless the
/// tasks of `queue` reach them.
pub fn sort(stages: Vec<Stage>, queue: &str) -> Vec<Stage> {
    let targets: BTreeSet<_> =
        (stages.iter().flat_map(|stage| stage.destinations.keys())).collect();
    let mut roots: Vec<_> = stages.iter().filter(|it| *it.key.0 == *queue).collect();
    roots.sort_by_key(|stage| {
        let is_source = !targets.contains(&stage.key);
        let has_routes = !stage.destinations.is_empty();
        (
            Reverse((has_routes, stage.submitted, is_source)),
            &stage.key,
        )
    });
    let roots: Vec<_> = roots.iter().map(|stage| stage.key.clone()).collect();
    let mut unvisited: BTreeMap<_, _> =
        (stages.into_iter().map(|it| (it.key.clone(), it))).collect();
    let mut ordered: Vec<Stage> = Vec::new();
    for root in roots {
        let mut tree = Vec::new();
        visit(&root, &mut unvisited, &mut tree);
        // A further entry point comes just before the first stage that it feeds.
        let is_fed = |stage: &Stage| {
            tree.iter()
                .any(|it| it.destinations.contains_key(&stage.key))
        };
        let at = ordered.iter().position(is_fed).unwrap_or(ordered.len());
        ordered.splice(at..at, tree.into_iter().rev());
    }
    ordered
}

/// Visits the busiest route first. Side branches then directly follow their fork, and the main path continues below them.
fn visit(key: &StageKey, unvisited: &mut BTreeMap<StageKey, Stage>, postorder: &mut Vec<Stage>) {
    if let Some(stage) = unvisited.remove(key) {
        for (next, _) in stage.busiest_destinations() {
            visit(next, unvisited, postorder);
        }
        postorder.push(stage);
    }
}
