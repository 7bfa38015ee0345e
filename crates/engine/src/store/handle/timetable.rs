//! Whether a checkpoint has time to [rest](crate::pace).
//!
//! A checkpoint should be done shortly before the next memtable is full, and get there evenly: then it takes the same small share of disk and
//! processor all the time, instead of all of them now and then. How far it is, it knows by how long the last one took.

use std::time::Duration;

/// How full the next memtable is when a checkpoint ends that has taken all its time.
pub const AT_END: f64 = 0.85;
/// And when its redo file is written: until then, new changes have room for only half a memtable.
pub const AT_REDO: f64 = 0.4;
/// A lead at which a checkpoint only cares for its speed.
pub const FAR_BEHIND: f64 = -0.1;
/// What the first checkpoint expects.
const FIRST_S_PER_BYTE: f64 = 10e-9;
/// A checkpoint of fewer bytes says little about the next: most of its time goes into its last syncs.
const TELLING_BYTES: u64 = 1 << 20;

/// How long checkpoints take, without their rests.
#[derive(Debug, Clone, Copy)]
pub struct Timetable {
    s_per_byte: f64,
}

impl Default for Timetable {
    fn default() -> Self {
        Self {
            s_per_byte: FIRST_S_PER_BYTE,
        }
    }
}

impl Timetable {
    /// How far a checkpoint of `bytes` is ahead of the next memtable, which is full at a `fill` of 1. From `latest` on, it is behind in any case.
    pub fn lead(self, bytes: u64, worked: Duration, fill: f64, latest: f64) -> f64 {
        let done = worked.as_secs_f64() / (bytes as f64 * self.s_per_byte);
        latest.min(AT_END * done) - fill
    }

    /// A checkpoint is done.
    pub fn learn(&mut self, bytes: u64, worked: Duration) {
        if bytes >= TELLING_BYTES {
            self.s_per_byte = worked.as_secs_f64() / bytes as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 64 << 20;

    /// A checkpoint in portions of a millisecond, each with a rest of 20 if there is time, while a memtable fills in `fills_ms`. Returns
    /// how full that is in the end, and the most portions in a row.
    fn run(timetable: &mut Timetable, takes_ms: u64, fills_ms: f64) -> (f64, u32) {
        let (mut now_ms, mut in_a_row, mut most) = (0.0, 0, 0);
        for worked_ms in 1..=takes_ms {
            (now_ms, in_a_row) = (now_ms + 1.0, in_a_row + 1);
            most = in_a_row.max(most);
            if 0.0
                < timetable.lead(
                    BYTES,
                    Duration::from_millis(worked_ms),
                    now_ms / fills_ms,
                    AT_END,
                )
            {
                (now_ms, in_a_row) = (now_ms + 20.0, 0);
            }
        }
        timetable.learn(BYTES, Duration::from_millis(takes_ms));
        (now_ms / fills_ms, most)
    }

    #[test]
    fn a_checkpoint_spreads_evenly_until_the_next_is_almost_due() {
        for takes_ms in [200, 500, 1000] {
            let mut timetable = Timetable::default();
            run(&mut timetable, takes_ms, 3000.0);
            let (fill, in_a_row) = run(&mut timetable, takes_ms, 3000.0);
            assert!((0.8..0.9).contains(&fill), "{fill}");
            assert!(in_a_row <= 15, "{in_a_row}");
        }
    }

    #[test]
    fn one_that_is_behind_takes_no_rest() {
        let (fill, in_a_row) = run(&mut Timetable::default(), 900, 600.0);
        assert_eq!((fill, in_a_row), (1.5, 900));
    }
}
