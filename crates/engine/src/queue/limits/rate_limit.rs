//! A queue's rate limit: the ordinary limit `QUEUE-rate-limit`, which changes in one step with the queue's settings.

use super::set_limit;
use crate::proto::durable::{self, QueueSettings, RateLimit, SetLimit, SetQueue};
use crate::queue::base::document;
use crate::queue::base::step::{Step, reject};
use crate::queue::{Outcome, Rejection};
use crate::store::keyed_limits::Limit;
use crate::store::reserved::LIMITS;
use crate::store::{Change, StoreError, View, limit_capacity};
use crate::version;

const NAME_SUFFIX: &str = "-rate-limit";

/// A limit with this name but another definition is never changed: the caller may have no role for its queues.
fn find<'a>(view: &'a (impl View + ?Sized), queue: &str) -> Option<&'a Limit> {
    let mut limits = view.controls().limits().for_queue(queue);
    let limit = limits.find(|limit| limit.name.strip_suffix(NAME_SUFFIX) == Some(queue))?;
    let kept = &limit.kept;
    let is_own = kept.queues == [queue] && kept.by.is_empty() && kept.unit.is_empty();
    (is_own && kept.per_s > 0).then_some(&**limit)
}

/// A queue's rate limit, if it has one.
pub fn of(view: &(impl View + ?Sized), queue: &str) -> Option<RateLimit> {
    let durable::Limit { amount, per_s, .. } = find(view, queue)?.kept;
    (amount > 0).then_some(RateLimit { amount, per_s })
}

/// Whether a queue's rate limit can be set.
pub fn can_set(view: &(impl View + ?Sized), queue: &str) -> bool {
    let limits = view.controls().limits();
    let is_free = limits.get(&format!("{queue}{NAME_SUFFIX}")).is_none();
    find(view, queue).is_some() || is_free && set_limit::can_add(limits, queue)
}

/// Returns the rate limit that a command sets, and makes it replace `max_claims_per_s`.
pub(super) fn take_request(
    view: &impl View,
    before: &QueueSettings,
    set: &mut SetQueue,
) -> Option<RateLimit> {
    if !view.has(version::QUEUE_RATE_LIMITS) {
        return None;
    }
    if set.rate_limit.is_some() {
        set.max_claims_per_s.get_or_insert(0);
        return set.rate_limit.take();
    }
    // `--rate-limit N/s` sets both, and some clients know only `max_claims_per_s` to raise or remove it.
    let amount = before.max_claims_per_s;
    let is_replaced = set.max_claims_per_s.is_some_and(|new| new != amount)
        && of(view, &set.queue) == Some(RateLimit { amount, per_s: 1 });
    is_replaced.then(RateLimit::default)
}

/// Creates, changes or removes a queue's rate limit.
pub(super) fn step(view: &impl View, queue: &str, rate: RateLimit) -> Result<Step, StoreError> {
    let name = format!("{queue}{NAME_SUFFIX}");
    let removes = rate.amount == 0 || rate.per_s <= 0;
    let changes = match find(view, queue) {
        Some(_) if removes => vec![document::replace(view, LIMITS, name, None)],
        Some(limit) => update(view, limit, rate)?,
        None if removes => Vec::new(),
        None if view.controls().limits().get(&name).is_some() => {
            let (name, field) = (name.into(), "rate_limit".into());
            return Ok(reject(Rejection::OtherLimit { name, field }));
        }
        None => {
            let create = SetLimit {
                name,
                queues: vec![queue.to_owned()],
                amount: Some(rate.amount),
                per_s: rate.per_s,
                ..SetLimit::default()
            };
            return set_limit::step(view, create);
        }
    };
    Ok((Outcome::Limit { is_known: true }, changes))
}

/// Keeps the limit's pause and options. The claims in its current window count against the new one.
fn update(
    view: &impl View,
    before: &Limit,
    RateLimit { amount, per_s }: RateLimit,
) -> Result<Vec<Change>, StoreError> {
    let kept = durable::Limit {
        amount,
        per_s,
        ..before.kept.clone()
    };
    let mut changes = vec![document::write(view, LIMITS, before.name.clone(), &kept)];
    if per_s == before.kept.per_s {
        return Ok(changes);
    }

    let after = Limit::new(before.name.clone(), kept);
    let now_ns = view.header().now.steady_ns;
    let mut usage = limit_capacity::load_key_state(view, before, "")?;
    usage
        .spent
        .retain(|slot| now_ns < before.release_time_ns(slot.begin_ns));
    // A slot's claims may be as recent as its end, so a slot that gets shorter keeps its end.
    let shortened_ns = (before.slot_ns() - after.slot_ns()).max(0);
    for slot in &mut usage.spent {
        slot.begin_ns = slot.begin_ns.saturating_add(shortened_ns).min(now_ns);
    }
    changes.extend(limit_capacity::save_key_state(view, &after, "", &usage)?);
    Ok(changes)
}
