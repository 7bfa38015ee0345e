//! The queue's default timeout, as a submit applies it.

use crate::proto::durable::Submit;
use crate::store::View;

/// Replaces the server's default timeout with the queue's. Returns the timeout that the task's claims start with: the
/// same one, or 0 if it is a default and the queue has its own default for claims.
pub(crate) fn apply_timeout_defaults(
    view: &impl View,
    submit: &mut Submit,
    is_default: bool,
) -> i64 {
    let settings = view.controls().get(&submit.queue);
    if let Some(settings) = settings
        .map(|control| &control.settings)
        .filter(|_| is_default)
    {
        if settings.default_timeout_s > 0 {
            submit.timeout_s = settings.default_timeout_s;
        }
        if settings.default_claim_timeout_s > 0 {
            return 0;
        }
    }
    submit.timeout_s.max(-1)
}
