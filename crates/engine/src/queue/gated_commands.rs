//! The dispatch of commands that need a minimum cluster version.

use super::{Rejection, base, incidents, maintenance, rules, steps, tasks};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::store::{StoreError, View};
use crate::version;

/// Plans the commands that earlier cluster versions reject.
pub(super) fn plan_gated(
    view: &impl View,
    now: Now,
    kind: Option<Kind>,
    operations: &mut Vec<steps::children::ChildOperation>,
) -> Result<base::step::Step, StoreError> {
    let [has_steps, has_releases, has_recovery] =
        [version::STEPS, version::RELEASES, version::STEP_RECOVERY].map(|gate| view.has(gate));
    match kind {
        Some(Kind::SaveStep(save)) if has_steps => steps::save::save(view, &save),
        Some(Kind::Signal(signal)) if has_steps => steps::save::signal(view, &signal),
        Some(Kind::Suspend(suspend)) if has_steps => {
            tasks::suspend::step(view, &suspend, operations)
        }
        Some(Kind::Release(release)) if has_releases => tasks::release::step(view, now, release),
        Some(Kind::SetPayloadRetention(default)) if view.has(version::KEPT_PAYLOADS) => {
            Ok(rules::kept_payloads::set_default(view, default))
        }
        Some(Kind::PurgePayloads(purge)) if view.has(version::KEPT_PAYLOADS) => {
            rules::kept_payloads::purge(view, &purge)
        }
        Some(Kind::PurgeDead(purge)) if view.has(version::QUEUE_STORAGE_LIMITS) => {
            maintenance::purge_dead::step(view, now, &purge)
        }
        Some(Kind::FailOverdue(overdue)) if view.has(version::TIME_LIMITS) => {
            rules::time_limit::step(view, now, &overdue)
        }
        Some(Kind::RecordIncidents(record)) if view.has(version::INCIDENTS) => {
            incidents::step(view, now, record)
        }
        Some(Kind::BeginStep(begin)) if has_recovery => steps::save::begin(view, &begin),
        Some(Kind::SendMessage(send)) if has_recovery => tasks::send_message::step(view, now, send),
        _ => Ok(base::step::reject(Rejection::Malformed {
            reason: "this version does not support its kind",
        })),
    }
}
