//! Take over: a new worker stream continues a session, and the session's earlier streams end, on whichever node they are.
//!
//! A session's **fence** names its latest stream and counts that stream's delegated claims. It lets the leader claim for a
//! stream at most once, and lets a node release undelivered tasks only while no other stream can have delivered them.

use crate::now::Now;
use crate::proto::durable::{Fence, Fenced, TakeOver, fenced::Action};
use crate::queue::base::step::Step;
use crate::queue::{Outcome, cascade};
use crate::store::lease_events::canonical_name;
use crate::store::limit_capacity::{load_row, replace_row};
use crate::store::rows::{ExpiringKey, Name};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

use super::{claim_tasks, release};

/// Longer than any stream lives. Without its fence, a stream proposes its claims itself.
const FENCE_LIFETIME_NS: i64 = 1800 * 1_000_000_000;

pub(crate) fn step(view: &impl View, now: Now, take_over: TakeOver) -> Result<Step, StoreError> {
    let TakeOver { session, stream } = take_over;
    let mut changes = match view.has(version::DELEGATED_CLAIMS) {
        true => write_fence(view, now, &session, Fence { stream, number: 1 })?,
        false => Vec::new(),
    };
    let session = session.into();
    changes.push(Change::TakeOver { session, stream });
    Ok((Outcome::Task(None), changes))
}

/// The key of a session's fence. All aliases of a session share it, because a reconnecting worker may get another one.
pub fn fence_key(session: &str) -> Name {
    ExpiringKey::Fence(canonical_name(session)).name()
}

/// A session's fence, if `stream` is its latest stream.
///
/// # Errors
/// If the view can't be read.
pub fn fence_of(view: &dyn View, session: &str, stream: u64) -> Result<Option<Fence>, StoreError> {
    let fence: Fence = load_row(view, &fence_key(session))?;
    Ok((fence.number > 0 && fence.stream == stream).then_some(fence))
}

fn write_fence(
    view: &impl View,
    now: Now,
    session: &str,
    fence: Fence,
) -> Result<Vec<Change>, StoreError> {
    let expires_ns = now.steady_ns.saturating_add(FENCE_LIFETIME_NS);
    replace_row(view, fence_key(session), expires_ns, &fence)
}

/// Only a claim that passes the fence has the outcome [`Outcome::Tasks`].
pub(crate) fn apply_fenced<S: ViewMut>(
    store: &mut S,
    now: Now,
    fenced: Fenced,
) -> Result<Outcome, StoreError> {
    let expected = fenced.fence.unwrap_or_default();
    let Some(fence) = fence_of(store, &fenced.session, expected.stream)? else {
        return Ok(Outcome::Task(None));
    };
    let advance = |store: &mut S, steps| {
        let number = fence.number + steps;
        let changes = write_fence(store, now, &fenced.session, Fence { number, ..fence })?;
        cascade::record_all(store, changes)
    };
    match (fenced.action, fence.number.checked_sub(expected.number)) {
        (Some(Action::Claim(batch)), Some(0)) => {
            advance(store, 1)?;
            return claim_tasks::apply(store, now, batch);
        }
        (Some(Action::Release(undelivered)), Some(0)) => {
            let (_, changes) = release::step(store, now, undelivered)?;
            cascade::record_all(store, changes)?;
        }
        // Two steps pass both the claim's number and its release's.
        (Some(Action::Withdraw(_)), Some(0 | 1)) => advance(store, 2)?,
        _ => {}
    }
    Ok(Outcome::Task(None))
}
