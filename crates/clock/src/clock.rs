//! The only source of time, randomness and uuids.
//!
//! [`Clock`] provides the two timestamps of each log entry. The steady time follows the boot clock, which keeps running
//! while the machine is suspended. Wall clocks don't affect it, so a clock change can't expire a lease early. The wall
//! time advances at the same rate. After the wall clock jumps, the wall time slews towards it at between half and twice
//! that rate, so that a jump doesn't make everything due at the same moment.
//!
//! Every replication message carries the leader's time. The followers' clocks follow it, so that the next leader
//! continues from the same time.
//!
//! Only [`Clock::reset_wall_time`], which an operator requests, moves the wall time backwards. It starts a new era, and
//! readings from earlier eras are ignored from then on. Whichever node becomes the next leader, the wall time therefore
//! stays reset, or is unchanged if no other node learned of the reset.
//!
//! After all nodes restart, the wall time starts from the first leader's wall clock, so schedules aren't late after an
//! overnight shutdown. The steady time continues from the last log entry, so the downtime doesn't count against leases.

// clippy.toml forbids these methods everywhere else.
#![allow(clippy::disallowed_methods)]

use std::cmp::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use uuid::{ContextV7, Timestamp, Uuid};

use crate::now::{ClockReading, Now};
use crate::test_offset;

const NS_PER_S: i64 = 1_000_000_000;
/// The wall time is corrected only if it differs from the wall clock by more than this. It therefore stays exactly in
/// step with the steady time unless the wall clock jumps.
const TOLERANCE_NS: u64 = 100_000_000;
#[cfg(target_os = "linux")]
const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// Unlike Linux's, the monotonic clock of macOS keeps running while the machine sleeps.
#[cfg(not(target_os = "linux"))]
const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// The time since an arbitrary point. It never decreases, and includes time during which the machine is suspended.
pub fn monotonic() -> Duration {
    static HIGHEST: HighestReading = HighestReading::new();
    let now = clock_gettime(BOOT_CLOCK);
    let now = Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32);
    if cfg!(target_os = "linux") {
        return now;
    }
    // The clock of macOS can step back by a few microseconds.
    HIGHEST.raise_to(now)
}

struct HighestReading(Mutex<Duration>);

impl HighestReading {
    const fn new() -> Self {
        Self(Mutex::new(Duration::ZERO))
    }

    fn raise_to(&self, reading: Duration) -> Duration {
        let mut highest = self.0.lock();
        *highest = reading.max(*highest);
        *highest
    }
}

/// What drives a [`Clock`]: the monotonic time, plus the offset by which a test has advanced it.
fn elapsed() -> Duration {
    monotonic() + test_offset::current()
}

/// The wall clock in nanoseconds since 1970; 0 before that.
pub fn wall_ns() -> i64 {
    let since = (SystemTime::now() + test_offset::current()).duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
    })
}

/// A new random id, for example for a cluster. It is unpredictable, so it is also used to generate secrets.
pub fn random_uuid() -> Uuid {
    Uuid::new_v4()
}

/// A random number, for example for a session.
pub fn random_u64() -> u64 {
    Uuid::new_v4().as_u64_pair().0
}

/// A node's clock. The leader's clock stamps log entries; the other nodes' clocks follow it.
#[derive(Debug)]
pub struct Clock {
    hands: Mutex<ClockState>,
    uuids: Mutex<UuidSequence>,
}

impl Clock {
    /// Creates a clock whose wall time starts from the wall clock. The steady time starts at 0, and continues from the
    /// state's steady time after [`Clock::observe`].
    pub fn new() -> Self {
        let now = Now {
            wall_ns: wall_ns(),
            steady_ns: 0,
        };
        Self {
            hands: Mutex::new(ClockState::starting_at(now)),
            uuids: Mutex::default(),
        }
    }

    /// The current time.
    pub fn now(&self) -> Now {
        self.read().now
    }

    /// The current time, and the era of the wall time.
    pub fn read(&self) -> ClockReading {
        self.hands.lock().advance(elapsed(), wall_ns())
    }

    /// Nanoseconds that the wall clock is ahead of the wall time; negative if behind.
    pub fn wall_ahead_ns(&self) -> i64 {
        let now = self.now();
        wall_ns().saturating_sub(now.wall_ns)
    }

    /// Observes the replicated state's time. From then on, the clock never reports an earlier time, unless the wall
    /// time is reset.
    pub fn observe(&self, replicated: ClockReading) {
        let mut hands = self.hands.lock();
        let wall_clock_ns = wall_ns();
        hands.advance(elapsed(), wall_clock_ns);
        hands.observe(replicated, wall_clock_ns);
    }

    /// Adopts the leader's time, even if it is behind, so that time continues without a jump if this node becomes the
    /// leader.
    pub fn follow(&self, leader: ClockReading) {
        *self.hands.lock() = ClockState {
            reading: leader,
            read_at: elapsed(),
            has_followed: true,
        };
    }

    /// Resets the wall time to the wall clock, even if that moves it backwards, and starts a new era.
    pub fn reset_wall_time(&self) {
        let mut hands = self.hands.lock();
        let wall_clock_ns = wall_ns();
        let mut reading = hands.advance(elapsed(), wall_clock_ns);
        reading.now.wall_ns = wall_clock_ns;
        reading.era = reading.era.saturating_add(1);
        hands.reading = reading;
    }

    /// A new task's uuid: version 7, ordered by time and, within a process, by call.
    pub fn task_uuid(&self) -> Uuid {
        let ClockReading { now, era } = self.read();
        let seconds = (now.wall_ns / NS_PER_S).unsigned_abs();
        let nanos = (now.wall_ns % NS_PER_S).unsigned_abs() as u32;
        let mut uuids = self.uuids.lock();
        if uuids.era != era {
            // Otherwise, the sequence would continue from the latest time that it has seen.
            *uuids = UuidSequence {
                era,
                context: ContextV7::new(),
            };
        }
        Uuid::new_v7(Timestamp::from_unix(&uuids.context, seconds, nanos))
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

/// Keeps uuids that are generated within the same millisecond in order.
#[derive(Debug, Default)]
struct UuidSequence {
    era: u64,
    context: ContextV7,
}

/// The state of the clock when it was last read.
#[derive(Debug)]
struct ClockState {
    reading: ClockReading,
    read_at: Duration,
    /// Whether the time comes from a leader. Before that, it comes from this machine's wall clock.
    has_followed: bool,
}

impl ClockState {
    fn starting_at(now: Now) -> Self {
        Self {
            reading: ClockReading { now, era: 0 },
            read_at: elapsed(),
            has_followed: false,
        }
    }

    fn advance(&mut self, at: Duration, wall_clock_ns: i64) -> ClockReading {
        let elapsed = at.saturating_sub(self.read_at);
        let elapsed_ns = i64::try_from(elapsed.as_nanos()).unwrap_or(i64::MAX);
        self.read_at = self.read_at.max(at);
        let Now { wall_ns, steady_ns } = &mut self.reading.now;
        *steady_ns = steady_ns.saturating_add(elapsed_ns);
        *wall_ns = wall_ns.saturating_add(elapsed_ns);
        let off_ns = wall_clock_ns.saturating_sub(*wall_ns);
        if off_ns.unsigned_abs() > TOLERANCE_NS {
            *wall_ns = wall_ns.saturating_add(off_ns.clamp(-elapsed_ns / 2, elapsed_ns));
        }
        self.reading
    }

    fn observe(&mut self, replicated: ClockReading, wall_clock_ns: i64) {
        let ClockReading { now, era } = &mut self.reading;
        let steady_ns = now.steady_ns.max(replicated.now.steady_ns);
        let wall_ns = match replicated.era.cmp(era) {
            Ordering::Less => now.wall_ns,
            Ordering::Equal => now.wall_ns.max(replicated.now.wall_ns),
            // The wall time was reset, and this node missed it.
            Ordering::Greater if self.has_followed => replicated.now.wall_at(steady_ns),
            Ordering::Greater => wall_clock_ns.max(replicated.now.wall_ns),
        };
        *now = Now { wall_ns, steady_ns };
        *era = replicated.era.max(*era);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: i64 = NS_PER_S;

    #[test]
    fn reading_that_steps_back_is_raised_to_the_highest_one() {
        let highest = HighestReading::new();
        let readings = [20, 10, 21].map(|us| highest.raise_to(Duration::from_micros(us)));
        assert_eq!(readings, [20, 20, 21].map(Duration::from_micros));
    }

    /// A clock that was last read ten seconds after boot.
    fn clock_at(wall_s: i64) -> ClockState {
        ClockState {
            read_at: Duration::from_secs(10),
            ..ClockState::starting_at(seconds(wall_s, 7))
        }
    }

    fn seconds(wall_s: i64, steady_s: i64) -> Now {
        Now {
            wall_ns: wall_s * S,
            steady_ns: steady_s * S,
        }
    }

    fn initial_reading(now: Now) -> ClockReading {
        ClockReading { now, era: 0 }
    }

    /// Reads the wall time and the steady time, in seconds, at `at_s` seconds after boot.
    fn read(clock: &mut ClockState, at_s: u64, wall_clock_s: i64) -> (i64, i64) {
        let ClockReading { now, .. } = clock.advance(Duration::from_secs(at_s), wall_clock_s * S);
        assert_eq!((now.wall_ns % S, now.steady_ns % S), (0, 0));
        (now.wall_ns / S, now.steady_ns / S)
    }

    #[test]
    fn both_times_keep_step_exactly_while_the_wall_clock_behaves() {
        let mut clock = clock_at(100);
        for (ms, jitter_ns) in [
            (1, 5),
            (700, -900),
            (701, 40_000_000),
            (60_000, -99_000_000),
        ] {
            let at = Duration::from_secs(10) + Duration::from_millis(ms);
            let elapsed_ns = ms as i64 * 1_000_000;
            let ClockReading { now, .. } = clock.advance(at, 100 * S + elapsed_ns + jitter_ns);
            assert_eq!(now.steady_ns, 7 * S + elapsed_ns);
            assert_eq!(now.wall_ns, 100 * S + elapsed_ns);
        }
    }

    #[test]
    fn a_jump_forward_is_caught_up_at_twice_the_speed_and_moves_no_length() {
        let mut clock = clock_at(100);
        assert_eq!(read(&mut clock, 11, 5000), (102, 8));
        assert_eq!(read(&mut clock, 21, 5010), (122, 18));
        // The wall time has caught up, and does not overshoot.
        assert_eq!(read(&mut clock, 100_021, 105_010), (105_010, 100_018));
    }

    #[test]
    fn a_jump_back_slows_the_wall_time_alone_and_never_turns_it() {
        let mut clock = clock_at(100);
        assert_eq!(read(&mut clock, 12, 50), (101, 9));
        assert_eq!(read(&mut clock, 12, 50), (101, 9));
        assert_eq!(read(&mut clock, 8, 50), (101, 9));
    }

    #[test]
    fn a_start_believes_the_wall_clock_and_goes_on_from_the_states_steady_time() {
        let clock = Clock::new();
        let night_ns = 8 * 3600 * S;
        let evening = Now {
            wall_ns: wall_ns() - night_ns,
            steady_ns: 500 * S,
        };
        clock.observe(initial_reading(evening));
        let now = clock.now();
        assert!(now.wall_ns - evening.wall_ns > night_ns / 2, "{now:?}");
        assert!((500 * S..560 * S).contains(&now.steady_ns), "{now:?}");
    }

    #[test]
    fn what_the_state_has_seen_is_never_taken_back() {
        let clock = Clock::new();
        let hour_ns = 3600 * S;
        let ahead = Now {
            wall_ns: wall_ns() + hour_ns,
            steady_ns: 5,
        };
        clock.observe(initial_reading(ahead));
        let now = clock.now();
        assert!(now.wall_ns >= ahead.wall_ns && now.steady_ns >= 5);
        assert!(clock.wall_ahead_ns() < -hour_ns / 2);
    }

    #[test]
    fn a_follower_goes_on_from_the_leaders_clock() {
        let clock = Clock::new();
        clock.observe(initial_reading(seconds(0, 9000)));
        let leader = Now {
            wall_ns: wall_ns(),
            steady_ns: 100 * S,
        };
        clock.follow(initial_reading(leader));
        let now = clock.now();
        assert!((100 * S..160 * S).contains(&now.steady_ns), "{now:?}");
    }

    #[test]
    fn setting_it_turns_the_wall_time_back_and_moves_no_length() {
        let clock = Clock::new();
        let month_ns = 30 * 24 * 3600 * S;
        clock.observe(initial_reading(Now {
            wall_ns: wall_ns() + month_ns,
            steady_ns: 500 * S,
        }));
        assert!(clock.wall_ahead_ns() < -month_ns / 2);
        let ahead = clock.task_uuid();
        clock.reset_wall_time();
        let ClockReading { now, era } = clock.read();
        assert!(clock.wall_ahead_ns().abs() < 60 * S);
        assert!((500 * S..560 * S).contains(&now.steady_ns), "{now:?}");
        assert_eq!(era, 1);
        // Uuids reflect the current time again, and are ordered.
        let uuids = [clock.task_uuid(), clock.task_uuid()];
        assert!(uuids.is_sorted() && uuids[1] < ahead);
        // Observing a state from before the reset does not undo it.
        clock.observe(initial_reading(Now {
            wall_ns: wall_ns() + month_ns,
            steady_ns: 600 * S,
        }));
        assert!(clock.wall_ahead_ns().abs() < 60 * S);
        assert!(clock.now().steady_ns >= 600 * S);
    }

    /// The node's own clock may be wrong, and the state's time is slightly out of date.
    #[test]
    fn a_node_that_missed_the_setting_takes_it_from_the_state() {
        let mut clock = ClockState {
            has_followed: true,
            ..clock_at(9000)
        };
        let set = ClockReading {
            now: seconds(100, 5),
            era: 3,
        };
        clock.observe(set, 7777 * S);
        assert_eq!(clock.reading.now, seconds(102, 7));
        assert_eq!(clock.reading.era, 3);
        // After a restart, hours may have passed, so the wall clock is used.
        let mut clock = clock_at(9000);
        clock.observe(set, 7777 * S);
        assert_eq!(clock.reading.now, seconds(7777, 7));
    }

    #[test]
    fn random_ids_have_no_time_in_them() {
        let (one, other) = (random_uuid(), random_uuid());
        assert_eq!(one.get_version_num(), 4);
        assert_ne!(one.as_bytes()[..6], other.as_bytes()[..6]);
    }

    #[test]
    fn uuids_are_ordered() {
        let clock = Clock::new();
        let uuids: Vec<_> = (0..1000).map(|_| clock.task_uuid()).collect();
        assert!(uuids.is_sorted());
        assert!(uuids.iter().all(|uuid| uuid.get_version_num() == 7));
    }
}
