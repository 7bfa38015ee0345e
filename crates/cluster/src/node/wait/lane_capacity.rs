//! How many claims a lane can serve now, and when the passage of time will allow more in its queue.

use std::collections::BTreeMap;

use crate::now::Now;
use crate::queue::limits::stage_order;
use crate::read::claims::{self, Claimable};
use crate::store::claim_wakeups::Lane;
use crate::store::rows::Name;
use crate::store::{StoreError, View, limit_capacity};

/// How many claims a lane can serve.
#[derive(Clone, Debug, Default)]
pub struct LaneCapacity {
    /// The claimable tasks in the lane.
    pub tasks: u64,
    /// Whether the lane has no task that more capacity could admit.
    pub is_empty: bool,
    /// How many claims the queue still allows, over all its lanes; none if it has no limit.
    pub claims: Option<u64>,
    /// The limits that this queue shares with others: each limit's number, and how many claims it allows across all its
    /// queues.
    pub shared: Vec<(u64, u64)>,
}

impl LaneCapacity {
    /// Computes a lane's remaining capacity. If more becomes available merely as time passes, records when in `paced`.
    pub fn compute(
        view: &impl View,
        (queue, state): &Lane,
        rivals: &[String],
        now: Now,
        paced: &mut BTreeMap<Name, i64>,
    ) -> Self {
        if view.claimable(queue, state) == 0 {
            return Self {
                is_empty: true,
                ..Self::default()
            };
        }
        // On a store error, wake one claim, which then encounters the error itself.
        let met_by_claim = |_| Claimable {
            tasks: 1,
            claims: None,
            next_claim_ns: None,
        };
        let mut room = claims::claimable(view, queue, state, now).unwrap_or_else(met_by_claim);
        if let Some(next_ns) = room.next_claim_ns {
            let first_ns = paced.entry(queue.clone()).or_insert(next_ns);
            *first_ns = next_ns.min(*first_ns);
        }
        let is_open = room.tasks > 0 && room.claims != Some(0);
        if is_open
            && rivals.len() > 1
            && must_yield(view, (queue, state), rivals, now).unwrap_or(false)
        {
            room.tasks = 0;
        }
        let shared = match room.tasks.min(room.claims.unwrap_or(u64::MAX)) {
            0 => Vec::new(),
            _ => shared_limit_capacity(view, queue, state, now).unwrap_or_default(),
        };
        Self {
            tasks: room.tasks,
            is_empty: false,
            claims: room.claims,
            shared,
        }
    }
}

fn must_yield(
    view: &impl View,
    (queue, state): (&str, &str),
    rivals: &[String],
    now: Now,
) -> Result<bool, StoreError> {
    let first = view.first_ready(queue, state)?;
    first.map_or(Ok(false), |first| {
        stage_order::must_yield(view, now, &first, rivals)
    })
}

/// The remaining capacity of the unkeyed limits that a queue shares with others. Per-key limits are omitted, since most
/// keys have tasks in few queues.
fn shared_limit_capacity(
    view: &impl View,
    queue: &Name,
    state: &str,
    now: Now,
) -> Result<Vec<(u64, u64)>, StoreError> {
    let limits = view.controls().limits().for_stage(queue, state);
    let limits = limits.filter(|limit| limit.depth() == 0 && limit.kept.queues.len() != 1);
    // Lanes are woken in name order, so sharing wakeups would give most of a rate limit to the first fair queue.
    let is_fair = view.controls().fair_queues().contains(queue);
    let limits: Vec<_> = limits
        .filter(|limit| !is_fair || limit.kept.per_s == 0)
        .collect();
    if limits.is_empty() {
        return Ok(Vec::new());
    }
    let first = view.first_ready(queue, state)?;
    let costs = first.as_ref().and_then(|first| first.costs());
    let now_ns = now.at_least(view.header().now).steady_ns;
    let left = limits.into_iter().map(|limit| {
        let room = limit_capacity::of_limit(view, limit, "", costs, now_ns)?;
        Ok((limit.kept.number, room.tasks))
    });
    left.collect()
}
