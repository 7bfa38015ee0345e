//! Finds the queues and states in which workers hold tasks.

use crate::node::{Node, NodeError, TimeSlice};
use crate::store::counts::Queues;
use crate::store::rows::Name;

/// A queue and a state, with the number of their live tasks.
pub type InFlightLane = ((Name, Name), u64);

/// The lanes in the order of their names. They are read from a copy of the counts, without the state's lock.
pub async fn find(node: &Node) -> Result<Vec<InFlightLane>, NodeError> {
    let queues = node.read_local(|view| Ok(view.counts().queues().clone()))?;
    Ok(select(&queues).await)
}

async fn select(queues: &Queues) -> Vec<InFlightLane> {
    let (mut lanes, mut slice) = (Vec::new(), TimeSlice::start());
    for lane in steps(queues) {
        slice.step().await;
        lanes.extend(lane);
    }
    lanes
}

/// One item for each state of a queue with tasks in flight, and one for each other queue.
fn steps(queues: &Queues) -> impl Iterator<Item = Option<InFlightLane>> + Send {
    queues.iter().flat_map(|(queue, counts)| {
        let limit = if counts.in_flight > 0 { usize::MAX } else { 1 };
        counts.states.iter().take(limit).map(move |(state, count)| {
            (count.in_flight > 0).then(|| ((queue.clone(), state.clone()), count.live))
        })
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::store::counts::Counts;
    use crate::store::rows::LaneCount;

    #[tokio::test]
    async fn search_among_many_states_yields_and_omits_none() {
        let (mut counts, queue) = (Counts::default(), Name::from("orders"));
        for number in 0..5000 {
            let count = LaneCount {
                live: 1,
                in_flight: u64::from(number == 4999),
                ..LaneCount::default()
            };
            counts.add(&queue, &format!("state-{number:04}").into(), count);
        }
        assert!(select(counts.queues()).now_or_never().is_none());
        let last = ((queue, Name::from("state-4999")), 1);
        assert_eq!(select(counts.queues()).await, [last]);
    }
}
