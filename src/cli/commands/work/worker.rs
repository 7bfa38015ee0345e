//! The event loop that connects the session, the leases and the slots.

use std::pin::pin;

use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use tokio::time::{MissedTickBehavior, interval};

use super::handler::{Handler, release};
use super::leases::{Leases, State, TICK};
use super::session::Session;
use super::shutdown::{FINAL_REPORT_TIMEOUT, ShutdownLevel, StopSignals, log_tasks_in_flight};
use super::slots::Slots;
use crate::clock;
use crate::proto::v1alpha1::work_act::Act;

/// Processes tasks until a signal stops the worker.
pub async fn run(
    handler: impl Handler,
    mut session: Session,
    leases: &mut Leases,
    mut signals: StopSignals,
) -> Result<(), CommandError> {
    let mut slots = Slots::new(&handler, session.slots);
    let mut maintenance = pin!(handler.maintain());
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut result, mut is_forced, mut exit_at) = (Ok(()), false, None);
    loop {
        let mut connection = Ok(());
        tokio::select! {
            received = session.receive(leases) => connection = received,
            Some(finished) = slots.finished() => for (task, outcome) in finished {
                let act = outcome.unwrap_or_else(|error| {
                    (result, slots.count) = (Err(error), 0);
                    Act::Release(release(&task, false))
                });
                leases.finish(&task, act);
            },
            level = signals.next() => {
                (slots.count, is_forced) = (0, is_forced || level == ShutdownLevel::Hurry);
                match is_forced {
                    true => leases.interrupt_all(),
                    false => log_tasks_in_flight(leases.uuids(State::Running).collect()),
                }
            }
            _ = ticks.tick() => connection = session.check_silence(clock::monotonic()),
            never = &mut maintenance => match never {},
        }
        if let Err(error) = connection.or_else(|status| session.recover(&status)) {
            (result, slots.count, is_forced) = (Err(error), 0, true);
            leases.interrupt_all();
        }

        let (now, is_stopping) = (clock::monotonic(), slots.count == 0);
        leases.maintain(now);
        let wanted = slots.fill(leases);
        session.send(leases, (!is_stopping).then_some(wanted));

        // Only a forced shutdown gives up on outcomes that the server has not acknowledged.
        if is_stopping && slots.is_idle() && (is_forced || !leases.has_begun()) {
            let is_overdue = now > *exit_at.get_or_insert(now + FINAL_REPORT_TIMEOUT);
            if is_overdue || (leases.is_settled() && !session.expects_tasks()) {
                break;
            }
        }
    }
    if !leases.is_empty() {
        print_note(
            "the server is not responding; other workers can claim the tasks when their leases expire",
        );
    }
    result
}
