//! Counts the abandoned handlers, and the slots that they occupy.

use tonic::metadata::AsciiMetadataValue;
use uuid::Uuid;

use super::Session;
use crate::proto::AbandonedHandlers;
use crate::worker::MAX_HELD;

/// Counts a handler as abandoned until it is dropped.
pub struct Counted<'a>(&'a Session);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.state().abandoned_handlers -= 1;
        self.0.changed.notify_one();
    }
}

/// Counts a slot as blocked until it is dropped.
pub struct BlockedSlot<'a>(&'a Session);

impl Drop for BlockedSlot<'_> {
    fn drop(&mut self) {
        self.0.state().blocked_slots -= 1;
        self.0.changed.notify_one();
    }
}

impl Session {
    /// Records that a slot's handler finds no thread.
    pub fn block_slot(&self) -> BlockedSlot<'_> {
        self.state().blocked_slots += 1;
        self.changed.notify_one();
        BlockedSlot(self)
    }

    /// Stops holding the tasks of a handler that is still running.
    pub fn abandon_handler(&self, attempts: impl Iterator<Item = (Uuid, i64)>) -> Counted<'_> {
        let mut state = self.state();
        for attempt in attempts {
            if let Some(lost) = state.held.remove(&attempt) {
                lost.cancel();
            }
        }
        state.abandoned_handlers += 1;
        self.changed.notify_one();
        Counted(self)
    }

    pub(super) fn abandoned_handlers(&self) -> AbandonedHandlers {
        let state = self.state();
        let count = state.abandoned_handlers;
        let blocked = if count > 0 { state.blocked_slots } else { 0 };
        AbandonedHandlers {
            count,
            occupied_slots: count.saturating_sub(self.settings.max_abandoned) + blocked,
        }
    }

    /// The number of tasks that fill the allowed slots without abandoned handlers.
    pub(super) fn usable_capacity(&self) -> u32 {
        let count = self.state().abandoned_handlers;
        let occupied = count.saturating_sub(self.settings.max_abandoned);
        let slots = self.settings.allowed_slots().saturating_sub(occupied);
        MAX_HELD.min(slots * self.settings.batch_size)
    }
}

/// The header of a new stream, a claim or a heartbeat.
pub fn header(handlers: AbandonedHandlers) -> Option<(&'static str, AsciiMetadataValue)> {
    let value =
        (handlers.count > 0).then(|| format!("{},{}", handlers.count, handlers.occupied_slots))?;
    Some(("corndogs-abandoned", value.parse().ok()?))
}
