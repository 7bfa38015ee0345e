//! Begins and ends the pauses of a queue's functions and states.

use std::collections::BTreeMap;

use super::pause_limit;
use crate::now::Now;
use crate::proto::durable::{PartialPause, QueueSettings, SetQueue};
use crate::queue::Rejection;

/// The maximum number of a queue's paused functions, and of its paused states.
const MAX_PER_QUEUE: usize = 100;

pub(super) fn apply(
    now: Now,
    settings: &mut QueueSettings,
    set: &SetQueue,
) -> Result<(), Rejection> {
    if let Some(it) = &set.pause_function {
        let pauses = &mut settings.paused_functions;
        let pause = it.is_paused.then_some((it.pause_s, &*it.reason));
        replace(pauses, &it.function, pause, now);
        check_count(pauses, "functions")?;
    }
    if let Some(it) = &set.pause_state {
        let pauses = &mut settings.paused_states;
        let pause = it.is_paused.then_some((it.pause_s, &*it.reason));
        replace(pauses, &it.state, pause, now);
        check_count(pauses, "states")?;
    }
    Ok(())
}

/// Sets the duration and reason of a pause, or removes it.
fn replace(
    pauses: &mut BTreeMap<String, PartialPause>,
    name: &str,
    request: Option<(i64, &str)>,
    now: Now,
) {
    let Some((pause_s, reason)) = request else {
        pauses.remove(name);
        return;
    };
    let pause = pauses.entry(name.to_owned()).or_insert(PartialPause {
        since_ns: now.wall_ns,
        ..PartialPause::default()
    });
    pause.until_ns = pause_limit::new_pause(now, pause_s, "").map_or(0, |it| it.until_ns);
    if !reason.is_empty() {
        reason.clone_into(&mut pause.reason);
    }
}

fn check_count(pauses: &BTreeMap<String, PartialPause>, kind: &str) -> Result<(), Rejection> {
    match pauses.len() > MAX_PER_QUEUE {
        true => Err(Rejection::TooManyLimits {
            what: format!("paused {kind} per queue").into(),
            limit: MAX_PER_QUEUE as u64,
        }),
        false => Ok(()),
    }
}
