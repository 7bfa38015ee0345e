//! Fair scheduling between fair queues: within a claim, and for a limit that they share.
//!
//! Within a claim, the least recently served queue is next, unless another one has had less of a limit that both share.
//! A claim's own weights replace that rule.
//!
//! Queues with separate workers compete only for a shared limit's last capacity. The state machine doesn't know which
//! workers are waiting, so the queue that has had more *offers* that capacity to the other, and takes it if the offer is
//! not used in time. A queue without workers therefore delays the others only briefly.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::queue_weights::QueueWeights;
use super::{fair_groups, queue_limits};
use crate::now::Now;
use crate::proto::durable::Turn;
use crate::store::keyed_limits::{Limit, NS_PER_S};
use crate::store::leaky_bucket::TOLERANCE_NS;
use crate::store::rows::{Task, VirtualClock};
use crate::store::{Change, StoreError, View, limit_capacity};
use crate::version;

type Result<T> = std::result::Result<T, StoreError>;

/// How long an offer is valid. A smooth limit makes up for a delay of this length.
const OFFER_NS: i64 = TOLERANCE_NS;
/// A queue that ignores an offer gets no other for this long.
const OFFER_INTERVAL_NS: i64 = 3 * NS_PER_S;
/// The `offered_ns` of a queue that has had no claim since it ignored an offer.
const IGNORED: i64 = -1;
/// The maximum number of queues that receive offers under a limit for all queues.
const MAX_QUEUES: usize = 100;

/// The result of selecting one of a claim's candidates.
#[derive(Default)]
pub(crate) struct Selection {
    pub task: Option<Arc<Task>>,
    /// The changes to virtual times and offers, to be recorded after the claim. There may be some without a task.
    pub changes: Vec<Change>,
}

/// Updated rows of [`VirtualClock::Share`]. One selection may change a row several times.
type Shares<'a> = BTreeMap<(u64, &'a str), Turn>;

/// Selects the task that a claim gets from the next tasks of its queues.
pub(crate) fn select(
    view: &impl View,
    now: Now,
    mut candidates: Vec<Arc<Task>>,
    weights: Option<&QueueWeights<'_>>,
) -> Result<Selection> {
    let (mut selection, mut shares) = (Selection::default(), Shares::new());
    let next = |candidates: &[Arc<Task>]| match weights {
        Some(weights) => preferred(view, now, weights.next(view, candidates)?),
        None => preferred(view, now, candidates),
    };
    while let Some((task, served_ns)) = next(&candidates)? {
        let mut rivals = rivals(view, now, &task)?;
        rivals.retain(|rival| candidates.iter().all(|other| *other.queue != *rival.queue));
        let yields = rivals.iter().any(|rival| rival.has_precedence(now));
        for rival in rivals {
            if let Some(offered_ns) = rival.updated_offer(now, yields) {
                shares.insert(
                    (rival.limit, rival.queue),
                    Turn {
                        offered_ns,
                        ..rival.share
                    },
                );
            }
        }
        if !yields {
            selection.changes = fair_groups::charge_claim(view, &task, served_ns)?;
            selection.changes.extend(charge_shares(view, now, &task)?);
            if let Some(weights) = weights {
                selection.changes.extend(weights.charge(view, &task.queue)?);
            }
            selection.task = Some(task);
            break;
        }
        candidates.retain(|other| other.uuid != task.uuid);
    }
    for ((limit, queue), share) in shares {
        selection
            .changes
            .extend(VirtualClock::Share(limit, queue).save(view, share)?);
    }
    Ok(selection)
}

/// If a claim of this task would yield to another queue without a new offer, returns the steady time at which to check
/// again.
pub(crate) fn yields_until(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
) -> Result<Option<i64>> {
    let now = now.at_least(view.header().now);
    let mut rivals = rivals(view, now, task)?;
    rivals.retain(|rival| rival.has_precedence(now));
    if rivals
        .iter()
        .all(|rival| rival.updated_offer(now, true).is_some())
    {
        return Ok(None);
    }
    let starts = rivals.iter().map(|rival| match rival.share.offered_ns {
        ..=0 => now.steady_ns,
        offered_ns => offered_ns,
    });
    Ok(starts
        .min()
        .map(|start_ns| start_ns.saturating_add(OFFER_NS)))
}

pub(crate) fn is_fair(view: &(impl View + ?Sized), queue: &str) -> bool {
    view.controls().fair_queues().contains(queue) && view.has(version::FAIR_QUEUES)
}

/// The fair queues that a limit covers.
fn queues_of<'a>(
    view: &'a (impl View + ?Sized),
    limit: &'a Limit,
) -> impl Iterator<Item = &'a str> {
    let fair = view.controls().fair_queues();
    let named = limit
        .kept
        .queues
        .iter()
        .filter_map(|queue| fair.get(queue.as_str()));
    let all = limit
        .kept
        .queues
        .is_empty()
        .then_some(fair)
        .into_iter()
        .flatten();
    named.chain(all).take(MAX_QUEUES).map(|queue| &**queue)
}

/// The limits for which a task competes with other fair queues.
fn contested_limits<'a>(view: &'a (impl View + ?Sized), task: &Task) -> Vec<&'a Limit> {
    if !is_fair(view, &task.queue) {
        return Vec::new();
    }
    let limits = view
        .controls()
        .limits()
        .for_stage(&task.queue, &task.current_state)
        .map(|limit| &**limit);
    let limits = limits.filter(|limit| limit.is_shared() && limit.cost_of(task.costs()) > 0);
    limits
        .filter(|limit| queues_of(view, limit).nth(1).is_some())
        .collect()
}

/// How much of a limit a queue has had, and its row. Under a concurrency limit, tasks in flight count first.
fn usage(view: &(impl View + ?Sized), limit: &Limit, queue: &str) -> Result<((u64, u64), Turn)> {
    let share = VirtualClock::Share(limit.kept.number, queue).load(view)?;
    let load = match limit.kept.per_s == 0 && limit.kept.unit.is_empty() {
        true if limit.has_stage() => {
            let groups = view.counts().running_in_stage(queue, &limit.kept.stage, "");
            groups.map(|(_, attempts)| attempts).sum()
        }
        true => view.counts().in_flight(queue),
        false => 0,
    };
    Ok(((load, share.turn), share))
}

/// The candidate that is next, and the new `served_ns` of its queue. If the oldest task belongs to a fair queue, any fair
/// queue at that priority may take its place.
fn preferred(
    view: &impl View,
    now: Now,
    candidates: &[Arc<Task>],
) -> Result<Option<(Arc<Task>, i64)>> {
    let Some(oldest) = candidates.iter().min_by_key(|task| task.claim_order()) else {
        return Ok(None);
    };
    if !is_fair(view, &oldest.queue) {
        return Ok(Some((oldest.clone(), 0)));
    }
    let is_peer =
        |task: &&Arc<Task>| task.priority == oldest.priority && is_fair(view, &task.queue);
    let (mut peers, mut least) = (Vec::new(), BTreeMap::new());
    let mut next_served_ns = now.steady_ns;
    for task in candidates.iter().filter(is_peer) {
        let mut usages = Vec::new();
        for limit in contested_limits(view, task) {
            let (used, _) = usage(view, limit, &task.queue)?;
            let lowest = least.entry(limit.kept.number).or_insert(used);
            *lowest = used.min(*lowest);
            usages.push((limit.kept.number, used));
        }
        let served_ns = VirtualClock::Queue(&task.queue).load(view)?.served_ns;
        next_served_ns = next_served_ns.max(served_ns.saturating_add(1));
        peers.push((task, served_ns, usages));
    }
    let best = peers.into_iter().min_by_key(|(task, served_ns, usages)| {
        // Being behind under one limit suffices. Otherwise, two queues could each wait for the other.
        let is_behind = usages.is_empty()
            || usages
                .iter()
                .any(|(limit, used)| least.get(limit) == Some(used));
        (!is_behind, *served_ns, task.claim_order())
    });
    Ok(best.map(|(task, ..)| (task.clone(), next_served_ns)))
}

/// A queue that has had less of a shared limit, and whose next task would not fit after another queue's claim.
struct Rival<'a> {
    limit: u64,
    queue: &'a str,
    share: Turn,
    /// Whether its next task fits now.
    fits: bool,
}

impl Rival<'_> {
    fn has_precedence(&self, now: Now) -> bool {
        match self.share.offered_ns {
            // Capacity accumulates for an expensive task, unless its queue seems to have no workers.
            0 => true,
            IGNORED => self.fits,
            offered_ns => now.steady_ns < offered_ns.saturating_add(OFFER_NS),
        }
    }

    /// Its new `offered_ns` after the other queue has yielded or claimed. Only a claim clears an expired offer, so that a
    /// worker that polls rarely doesn't start a new offer each time.
    fn updated_offer(&self, now: Now, yields: bool) -> Option<i64> {
        match self.share.offered_ns {
            ..=0 => self.fits.then_some(now.steady_ns.max(1)),
            offered_ns => (!yields
                && now.steady_ns >= offered_ns.saturating_add(OFFER_INTERVAL_NS))
            .then_some(IGNORED),
        }
    }
}

fn rivals<'a>(view: &'a (impl View + ?Sized), now: Now, task: &Task) -> Result<Vec<Rival<'a>>> {
    let mut rivals = Vec::new();
    for limit in contested_limits(view, task) {
        let cost = limit.cost_of(task.costs());
        let leaves = |other| limit_capacity::admits_both(view, limit, (cost, other), now.steady_ns);
        if limit.kept.unit.is_empty() && leaves(1)? {
            continue;
        }
        let (ours, _) = usage(view, limit, &task.queue)?;
        for queue in queues_of(view, limit) {
            let (theirs, share) = usage(view, limit, queue)?;
            if theirs < ours
                && queue_limits::allows_claim(view, queue, &task.current_state, now)
                && let Some(first) = view.first_ready(queue, &task.current_state)?
                && first.priority >= task.priority
                && !leaves(limit.cost_of(first.costs()))?
            {
                let blocking = blocking_limits(view, now, &first)?;
                let (limit, fits) = (limit.kept.number, blocking.is_empty());
                if fits || blocking == [limit] {
                    rivals.push(Rival {
                        limit,
                        queue,
                        share,
                        fits,
                    });
                }
            }
        }
    }
    Ok(rivals)
}

/// The numbers of the limits without keys that have no capacity for a task.
fn blocking_limits(view: &(impl View + ?Sized), now: Now, task: &Task) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let limits = view
        .controls()
        .limits()
        .for_stage(&task.queue, &task.current_state);
    for limit in limits.filter(|limit| limit.depth() == 0) {
        if !limit_capacity::of_limit(view, limit, "", task.costs(), now.steady_ns)?.is_available() {
            numbers.push(limit.kept.number);
        }
    }
    Ok(numbers)
}

/// Returns the changes that advance a claimed task's queue in each contested limit.
fn charge_shares(view: &impl View, now: Now, task: &Task) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    for limit in contested_limits(view, task) {
        let (number, cost) = (limit.kept.number, limit.cost_of(task.costs()));
        let (of_limit, of_queue) = (
            VirtualClock::Limit(number),
            VirtualClock::Share(number, &task.queue),
        );
        let mut share = of_queue.load(view)?;
        let turn = share.turn.max(of_limit.load(view)?.turn);
        share.turn = turn.saturating_add(fair_groups::step_for(limit, cost));
        // A queue that leaves a concurrency slot unused has too few workers. Renewing its offer would keep the slot idle.
        if limit.kept.per_s > 0
            || share.offered_ns == IGNORED
            || !limit_capacity::admits_both(view, limit, (cost, cost), now.steady_ns)?
        {
            share.offered_ns = 0;
        }
        changes.extend(of_limit.save(
            view,
            Turn {
                turn,
                ..Turn::default()
            },
        )?);
        changes.extend(of_queue.save(view, share)?);
    }
    Ok(changes)
}
