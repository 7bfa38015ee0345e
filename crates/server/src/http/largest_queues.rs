//! Lists the largest queues and aggregates the rest, because 200,000 queues are too many for Prometheus or for a page.

use std::cmp::Reverse;

use crate::read::lane_heads::has_unexamined_states;
use crate::store::counts::Queues;
use crate::store::rows::is_reply_queue;

/// The maximum average number of states listed per queue.
const MAX_STATES_PER_QUEUE: usize = 10;

/// The largest queues, and a sum for the others.
pub struct LargestQueues<'a> {
    /// The listed lanes, largest queue first. Queues with very many states come last, so that they displace no others.
    pub lines: Vec<LaneSize<'a>>,
    /// The number of live tasks that none of the lines covers.
    pub other_tasks: u64,
}

/// The number of live tasks in one queue and state.
pub struct LaneSize<'a> {
    /// The queue.
    pub queue: &'a str,
    /// The state.
    pub state: &'a str,
    /// The number of tasks.
    pub tasks: u64,
}

/// Lists the states of the largest queues, at most `most_queues` of them.
pub fn select_largest(queues: &Queues, most_queues: usize) -> LargestQueues<'_> {
    let mut all: Vec<_> = queues.iter().collect();
    let total: u64 = all.iter().map(|(_, counts)| counts.total).sum();
    all.retain(|(name, _)| !is_reply_queue(name));
    if all.len() > most_queues {
        all.select_nth_unstable_by_key(most_queues, |(name, counts)| {
            (Reverse(counts.total), *name)
        });
        all.truncate(most_queues);
    }
    all.sort_by_cached_key(|(name, counts)| {
        (has_unexamined_states(counts), Reverse(counts.total), *name)
    });
    let lines = all.into_iter().flat_map(|(queue, counts)| {
        let states = counts.states.iter();
        states.map(move |(state, count)| LaneSize {
            queue,
            state,
            tasks: count.live,
        })
    });
    let lines: Vec<LaneSize<'_>> = lines.take(most_queues * MAX_STATES_PER_QUEUE).collect();
    let named: u64 = lines.iter().map(|line| line.tasks).sum();
    LargestQueues {
        lines,
        other_tasks: total - named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{counts::Counts, rows::LaneCount};

    fn counts(lines: &[(&str, &str, u64)]) -> Counts {
        let mut counts = Counts::default();
        for (queue, state, live) in lines {
            let count = LaneCount {
                live: *live,
                ..LaneCount::default()
            };
            counts.add(&(*queue).into(), &(*state).into(), count);
        }
        counts
    }

    #[test]
    fn the_largest_are_named_and_the_rest_is_summed_up() {
        let counts = counts(&[
            ("a", "new", 1),
            ("b", "new", 3),
            ("c", "new", 2),
            ("c", "old", 2),
        ]);
        let largest = select_largest(counts.queues(), 2);
        let lines = largest.lines.iter();
        let lines: Vec<_> = lines
            .map(|line| (line.queue, line.state, line.tasks))
            .collect();
        assert_eq!(lines, [("c", "new", 2), ("c", "old", 2), ("b", "new", 3)]);
        assert_eq!(largest.other_tasks, 1);
    }

    #[test]
    fn queue_with_a_state_for_each_task_displaces_no_other_queue() {
        let states: Vec<String> = (0..2000).map(|state| state.to_string()).collect();
        let mut lines: Vec<_> = states.iter().map(|state| ("a", &**state, 1)).collect();
        lines.push(("b", "new", 7));
        let counts = counts(&lines);
        let largest = select_largest(counts.queues(), 2);
        assert_eq!((largest.lines[0].queue, largest.lines[0].tasks), ("b", 7));
        assert_eq!((largest.lines.len(), largest.other_tasks), (20, 1981));
    }

    #[test]
    fn a_queue_of_very_many_states_is_cut_too() {
        let states: Vec<String> = (0..30).map(|state| state.to_string()).collect();
        let lines: Vec<_> = states.iter().map(|state| ("a", &**state, 2)).collect();
        let counts = counts(&lines);
        let largest = select_largest(counts.queues(), 1);
        assert_eq!((largest.lines.len(), largest.other_tasks), (10, 40));
    }
}
