//! The order of the tasks that workers have declined.

use xxhash_rust::xxh3::xxh3_64;

use super::Deadline;
use crate::store::rows::task::Task;

/// The position of a declined task in its queue: by state (23 bits of a hash), class (8 bits) and priority (32 bits).
pub fn declined_position(state: &str, class: u8, priority: i64) -> i64 {
    let state = (xxh3_64(state.as_bytes()) >> 41).cast_signed();
    let rank = i64::from(i32::MAX) - priority.clamp(i32::MIN.into(), i32::MAX.into());
    (state << 40) | (i64::from(class) << 32) | rank
}

/// The class in a [`declined_position`].
pub fn declined_class(position: i64) -> u8 {
    position.to_le_bytes()[4]
}

impl Task {
    /// The task's place among the declined tasks; `None` unless a decline has caused its current delay.
    pub fn declined_place(&self) -> Option<Deadline> {
        let declined = self.current_decline()?;
        self.delay_reason().map(|_| Deadline {
            at_ns: declined_position(&self.current_state, declined.class, self.priority),
            seq: self.seq,
        })
    }
}
