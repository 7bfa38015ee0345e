//! Determines whether a claim can find a task now, and when the next delayed task is due.

use crate::now::Now;
use crate::proto::durable::Claim;
use crate::queue::base::response_size::response_bytes;
use crate::queue::cascade;
use crate::queue::limits::{fair_queues, group_review, oversized, queue_limits};
use crate::queue::rules::declined;
use crate::queue::tasks::claim;
use crate::store::rows::Timer;
use crate::store::{StoreError, View, limit_capacity};

/// Whether a claim may now find a task in that queue and state.
fn may_claim(
    view: &(impl View + ?Sized),
    queue: &str,
    state: &str,
    now: Now,
) -> Result<bool, StoreError> {
    if claimable(view, queue, state, now)?.is_available() {
        return Ok(true);
    }
    // The claim's log entry first processes everything that is due: pauses, delays and start deadlines.
    let pause_end = view.controls().next_pause_end();
    let ends_pause = pause_end.is_some_and(|at_ns| at_ns <= now.steady_ns);
    if !queue_limits::allows_claim(view, queue, state, now) && !ends_pause {
        return Ok(false);
    }
    let lane = view.counts().lane(queue, state);
    if lane.delayed == 0 && lane.claimable() == 0 {
        return Ok(false);
    }
    let delay_ns = next_due_in_ns(view, now)?;
    Ok(delay_ns.is_some_and(|delay_ns| delay_ns <= 0))
}

/// Returns the time in nanoseconds until the next delay or pause ends or a start deadline passes, or `None` if
/// none is pending. Returns 0 while deferred work is pending.
///
/// # Errors
/// If the view can't be read.
pub fn next_due_in_ns(view: &(impl View + ?Sized), now: Now) -> Result<Option<i64>, StoreError> {
    if cascade::has_pending(view) || group_review::has_pending(view) {
        return Ok(Some(0));
    }
    let pause_ends = [
        view.controls().next_pause_end(),
        group_review::next_pause_end(view),
    ];
    let pause_end = pause_ends.into_iter().flatten().min();
    let mut first_ns = pause_end.map(|at_ns| at_ns.saturating_sub(now.steady_ns));
    for timer in Timer::BEFORE_COMMANDS {
        if let Some((due, _)) = view.next_timer(timer, None)? {
            let left_ns = due.at_ns.saturating_sub(timer.now_ns(now));
            first_ns = Some(first_ns.map_or(left_ns, |first_ns: i64| first_ns.min(left_ns)));
        }
    }
    Ok(first_ns)
}

/// How many claims of a queue and state can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claimable {
    /// The approximate number of claimable tasks.
    pub tasks: u64,
    /// How many claims the queue currently allows across all its states, or `None` if it has no limit.
    pub claims: Option<u64>,
    /// The steady time at which more claims are allowed without any other event, or `None` if there is no such time.
    pub next_claim_ns: Option<i64>,
}

impl Claimable {
    fn is_available(self) -> bool {
        self.tasks > 0 && self.claims != Some(0)
    }
}

/// Returns how many claims of the given queue and state can succeed now.
///
/// # Errors
/// If the view can't be read.
pub fn claimable(
    view: &(impl View + ?Sized),
    queue: &str,
    state: &str,
    now: Now,
) -> Result<Claimable, StoreError> {
    let mut claims = queue_limits::claims_left(view, queue, now);
    if view.controls().is_state_paused(queue, state) {
        return Ok(Claimable {
            tasks: 0,
            claims: (claims < u64::MAX).then_some(claims),
            next_claim_ns: None,
        });
    }
    let (fitting, changes_ns) = view.admissible(queue, state);
    let mut next_ns = queue_limits::next_claim_ns(view, queue, now);
    // The next log entry releases the capacity that is due by then.
    let is_due = changes_ns.is_some_and(|changes_ns| changes_ns <= now.steady_ns);
    // The next claim moves oversized and paused tasks aside, and may find others behind them.
    let may_uncover = !oversized::movable(view, (queue, state), now)?.is_empty();
    let mut tasks = fitting.now.saturating_add((is_due || may_uncover).into());
    if !is_due {
        next_ns = next_ns.into_iter().chain(changes_ns).min();
    }
    if !may_uncover
        && queue_limits::has_keyless_limits(view, queue)
        && let Some(first) = view.first_ready(queue, state)?
    {
        let (lane, costs) = ((&first.queue, state), first.costs());
        let now_ns = now.at_least(view.header().now).steady_ns;
        let shared = limit_capacity::shared_at_key(view, lane, "", costs, now_ns)?;
        // The claims that other stages are about to make don't use this capacity.
        let own = limit_capacity::of_stage(view, lane, "", costs, now_ns)?;
        (claims, tasks) = (claims.min(shared.tasks), tasks.min(own.tasks));
        let changes_ns = shared.intersect(own).changes_ns;
        next_ns = next_ns.into_iter().chain(changes_ns).min();
        if claims > 0
            && own.is_available()
            && let Some(until_ns) = fair_queues::yields_until(view, now, &first)?
        {
            claims = 0;
            next_ns = next_ns.into_iter().chain([until_ns]).min();
        }
    }
    Ok(Claimable {
        tasks,
        claims: (claims < u64::MAX).then_some(claims),
        next_claim_ns: next_ns,
    })
}

/// Whether a claim would certainly find no task now.
///
/// # Errors
/// If the view can't be read.
pub fn would_find_nothing(
    view: &(impl View + ?Sized),
    claim: &Claim,
    now: Now,
) -> Result<bool, StoreError> {
    for queue in claim::requested_queues(claim) {
        if may_claim(view, queue, &claim.current_state, now)? {
            return Ok(false);
        }
    }
    Ok(!finds_declined(view, claim, now)?)
}

/// Approximately how many tasks a claim could take now, and whether limits block further ones.
///
/// # Errors
/// If the view can't be read.
pub fn backlog(
    view: &(impl View + ?Sized),
    claim: &Claim,
    now: Now,
) -> Result<(u64, bool), StoreError> {
    claim::requested_queues(claim).try_fold((0u64, false), |(sum, is_limited), queue| {
        let lane = claimable(view, queue, &claim.current_state, now)?;
        let tasks = lane.tasks.min(lane.claims.unwrap_or(u64::MAX));
        Ok((
            sum.saturating_add(tasks),
            is_limited || tasks < view.claimable(queue, &claim.current_state),
        ))
    })
}

/// Whether a concurrency limit covers any of a claim's queues, so that other claims may be waiting for a task to end.
pub fn has_concurrency_limit(view: &(impl View + ?Sized), claim: &Claim) -> bool {
    let controls = view.controls();
    claim::requested_queues(claim).any(|queue| {
        let settings = controls.get(queue).map(|control| &control.settings);
        let mut limits = controls.limits().for_stage(queue, &claim.current_state);
        settings.is_some_and(|it| it.max_in_flight > 0 || it.max_in_flight_per_group > 0)
            || limits.any(|limit| limit.kept.per_s == 0)
    })
}

/// Whether a queue has a limit that its states share.
pub fn has_shared_limit(view: &(impl View + ?Sized), queue: &str) -> bool {
    let controls = view.controls();
    let settings = controls.get(queue).map(|control| &control.settings);
    controls.limits().for_stage(queue, "").next().is_some()
        || settings.is_some_and(|it| {
            it.max_in_flight > 0
                || it.max_in_flight_per_group > 0
                || it.max_claims_per_s > 0
                || !it.order_by.is_empty()
        })
}

/// The size in a response of the largest task that is first in one of a claim's queues; 0 if they are empty.
///
/// # Errors
/// If the view can't be read.
pub fn next_task_bytes(view: &(impl View + ?Sized), claim: &Claim) -> Result<u64, StoreError> {
    claim::requested_queues(claim).try_fold(0, |bytes: u64, queue| {
        let first = view.first_ready(queue, &claim.current_state)?;
        Ok(bytes.max(first.map_or(0, |task| response_bytes(&task))))
    })
}

/// Whether a claim can take a task that other workers have declined. [`claimable`] doesn't count such tasks.
///
/// # Errors
/// If the view can't be read.
pub fn finds_declined(
    view: &(impl View + ?Sized),
    claim: &Claim,
    now: Now,
) -> Result<bool, StoreError> {
    for queue in claim::requested_queues(claim) {
        if declined::find_for(view, now, claim, queue)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
