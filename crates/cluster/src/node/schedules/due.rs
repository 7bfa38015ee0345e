//! Finds the ticks of a schedule that must be proposed now. Pure: uses no clock.

use sha2::{Digest, Sha256};
use uuid::Builder;

use super::calendar::{Calendar, rfc3339};
use crate::now::ClockReading;
use crate::proto::durable::{Missed, PlanTick, Schedule, Tick};

const NS_PER_S: i64 = 1_000_000_000;
const NS_PER_MS: i64 = 1_000_000;
/// The maximum number of missed ticks that one schedule catches up on.
const MAX_MISSED: usize = 1000;
/// A tick that is overdue by more than this counts as missed. A leader change takes less time, so it loses no tick.
const MISSED_AFTER_NS: i64 = 10 * NS_PER_S;
/// The maximum number of ticks of one schedule that are proposed together.
const MAX_TICKS_PER_STEP: usize = 100;

/// The ticks that are due at `now_ns` (since 1970), up to a limit. Each includes the time of the following tick.
///
/// If this version can't parse the schedule's calendar, for example its time zone, the due tick is the schedule's last.
pub fn ticks(name: &str, schedule: &Schedule, now_ns: i64) -> Vec<Tick> {
    let due = DueSchedule {
        name,
        schedule,
        calendar: Calendar::parse(&schedule.cron, &schedule.time_zone).ok(),
    };
    if schedule.next_ns == 0 || schedule.next_ns > now_ns {
        return Vec::new();
    }
    match schedule.missed() {
        Missed::Last => due.latest_ticks(now_ns, true),
        Missed::None => due.latest_ticks(now_ns, false),
        Missed::All => due.all_ticks(now_ns),
    }
}

/// Plans the next tick after the wall time was set. A tick that is already due stays due.
pub fn plan_next_tick(name: &str, schedule: &Schedule, reading: ClockReading) -> PlanTick {
    let (now_ns, planned_ns) = (reading.now.wall_ns, schedule.next_ns);
    let calendar = Calendar::parse(&schedule.cron, &schedule.time_zone).ok();
    let next_ns = match planned_ns {
        _ if schedule.is_paused => 0,
        1.. if planned_ns <= now_ns => planned_ns,
        // If this version can't parse the calendar, the planned tick is kept.
        _ => calendar.map_or(planned_ns, |calendar| {
            calendar.next_tick_after(now_ns).unwrap_or(0)
        }),
    };
    PlanTick {
        name: name.to_owned(),
        generation: schedule.generation,
        era: reading.era,
        next_ns,
    }
}

struct DueSchedule<'a> {
    name: &'a str,
    schedule: &'a Schedule,
    calendar: Option<Calendar>,
}

impl DueSchedule<'_> {
    /// The due ticks that were not missed. If all were missed, returns only the latest, which submits a task if
    /// `makes_up` is set. One skipped tick represents all earlier ones.
    fn latest_ticks(&self, now_ns: i64, makes_up: bool) -> Vec<Tick> {
        let first_ns = self.schedule.next_ns;
        let recent_ns = self.next_tick_after(now_ns.saturating_sub(MISSED_AFTER_NS + 1));
        let mut at_ns = match recent_ns != 0 && recent_ns <= now_ns {
            true => recent_ns.max(first_ns),
            false => self.last_tick_until(now_ns).max(first_ns),
        };
        let mut ticks = Vec::new();
        if at_ns > first_ns {
            ticks.push(self.tick(first_ns, at_ns, true));
        }
        while at_ns != 0 && at_ns <= now_ns {
            let is_missed = now_ns.saturating_sub(at_ns) > MISSED_AFTER_NS;
            let next_ns = self.next_tick_after(at_ns);
            ticks.push(self.tick(at_ns, next_ns, is_missed && !makes_up));
            at_ns = next_ns;
        }
        ticks
    }

    /// All due ticks in order; if there are too many, only the latest.
    fn all_ticks(&self, now_ns: i64) -> Vec<Tick> {
        let mut at_ns = self.schedule.next_ns;
        let mut ticks = Vec::new();
        if let Some(first_ns) = self.first_catch_up_tick(now_ns) {
            ticks.push(self.tick(at_ns, first_ns, true));
            at_ns = first_ns;
        }
        while at_ns != 0 && at_ns <= now_ns && ticks.len() < MAX_TICKS_PER_STEP {
            let next_ns = self.next_tick_after(at_ns);
            ticks.push(self.tick(at_ns, next_ns, false));
            at_ns = next_ns;
        }
        ticks
    }

    /// The first tick to catch up on, if too many were missed to catch up on all of them.
    fn first_catch_up_tick(&self, now_ns: i64) -> Option<i64> {
        let next_ns = self.schedule.next_ns;
        // There is at most one tick a second.
        if now_ns.saturating_sub(next_ns) / NS_PER_S < MAX_MISSED as i64 {
            return None;
        }
        let mut first_ns = self.last_tick_until(now_ns);
        for _ in 1..MAX_MISSED {
            if first_ns <= next_ns {
                return None;
            }
            first_ns = self.last_tick_until(first_ns - 1);
        }
        (first_ns > next_ns).then_some(first_ns)
    }

    fn next_tick_after(&self, moment_ns: i64) -> i64 {
        let calendar = self.calendar.as_ref();
        let next = calendar.and_then(|calendar| calendar.next_tick_after(moment_ns));
        next.unwrap_or(0)
    }

    fn last_tick_until(&self, moment_ns: i64) -> i64 {
        let calendar = self.calendar.as_ref();
        let last = calendar.and_then(|calendar| calendar.last_tick_until(moment_ns));
        last.unwrap_or(0)
    }

    fn tick(&self, tick_ns: i64, next_ns: i64, is_skipped: bool) -> Tick {
        let generation = self.schedule.generation;
        let uuid = tick_uuid(self.name, generation, tick_ns);
        Tick {
            name: self.name.to_owned(),
            generation,
            tick_ns,
            next_ns,
            uuid: bytes::Bytes::copy_from_slice(&uuid),
            tick_time: rfc3339(tick_ns),
            is_skipped,
            is_author_denied: false,
        }
    }
}

/// A version 7 uuid with the tick's timestamp. A digest that identifies the tick replaces the random bits.
fn tick_uuid(name: &str, generation: u64, tick_ns: i64) -> [u8; 16] {
    let digest: [u8; 32] = Sha256::new()
        .chain_update(generation.to_be_bytes())
        .chain_update(tick_ns.to_be_bytes())
        .chain_update(name)
        .finalize()
        .into();
    let mut rest = [0; 10];
    rest.copy_from_slice(&digest[..10]);
    let millis = (tick_ns / NS_PER_MS).max(0).unsigned_abs();
    let uuid = Builder::from_unix_timestamp_millis(millis, &rest).into_uuid();
    uuid.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::super::calendar::parse_ns;
    use super::*;
    use crate::now::Now;

    const NOON: &str = "2026-01-31T12:00:00Z";

    fn schedule(cron: &str, missed: Missed) -> Schedule {
        Schedule {
            next_ns: parse_ns(NOON),
            generation: 7,
            cron: cron.into(),
            missed: missed.into(),
            ..Schedule::default()
        }
    }

    /// For each due tick: its time and the next tick's, in seconds after noon, and whether it is skipped.
    fn due(schedule: &Schedule, now_s: i64) -> Vec<(i64, i64, bool)> {
        let second = |ns: i64| (ns - parse_ns(NOON)) / NS_PER_S;
        let ticks = ticks("n", schedule, parse_ns(NOON) + now_s * NS_PER_S);
        let ticks = ticks.iter();
        ticks
            .map(|tick| (second(tick.tick_ns), second(tick.next_ns), tick.is_skipped))
            .collect()
    }

    #[test]
    fn nothing_before_its_time() {
        for missed in [Missed::Last, Missed::All, Missed::None] {
            let minutely = schedule("* * * * *", missed);
            assert_eq!(due(&minutely, -1), []);
            assert_eq!(due(&minutely, 0), [(0, 60, false)]);
            assert_eq!(due(&minutely, 5), [(0, 60, false)]);
            let none = Schedule {
                next_ns: 0,
                ..minutely
            };
            assert_eq!(due(&none, 100), []);
        }
    }

    #[test]
    fn the_latest_of_those_that_were_missed() {
        let minutely = schedule("* * * * *", Missed::Last);
        assert_eq!(due(&minutely, 59), [(0, 60, false)]);
        let expected = [(0, 180, true), (180, 240, false)];
        assert_eq!(due(&minutely, 239), expected);
        // The same holds however many ticks were missed.
        let day = 86_400;
        let expected = [(0, 365 * day, true), (365 * day, 365 * day + 60, false)];
        assert_eq!(due(&minutely, 365 * day), expected);
    }

    /// A leader change takes seconds, and must not lose a tick.
    #[test]
    fn what_is_a_little_late_was_not_missed() {
        for missed in [Missed::Last, Missed::None, Missed::All] {
            let each_second = schedule("* * * * * *", missed);
            let expected: Vec<_> = (0..=7).map(|at| (at, at + 1, false)).collect();
            assert_eq!(due(&each_second, 7), expected, "{missed:?}");
        }
        let each_second = schedule("* * * * * *", Missed::Last);
        let late = due(&each_second, 100);
        assert_eq!(late[0], (0, 90, true));
        assert_eq!(late.len(), 12);
        assert!(late[1..].iter().all(|tick| !tick.2));
    }

    #[test]
    fn none_that_was_missed() {
        let minutely = schedule("* * * * *", Missed::None);
        assert_eq!(due(&minutely, 11), [(0, 60, true)]);
        assert_eq!(due(&minutely, 71), [(0, 60, true), (60, 120, true)]);
        assert_eq!(due(&minutely, 70), [(0, 60, true), (60, 120, false)]);
    }

    #[test]
    fn each_that_was_missed_up_to_a_limit() {
        let minutely = schedule("* * * * *", Missed::All);
        let expected = [(0, 60, false), (60, 120, false), (120, 180, false)];
        assert_eq!(due(&minutely, 150), expected);
        // Catching up proceeds in steps.
        assert_eq!(due(&minutely, 60 * 999).len(), MAX_TICKS_PER_STEP);
        assert_eq!(due(&minutely, 60 * 999)[0], (0, 60, false));
        // Exactly as many as the limit, and one more.
        let secondly = schedule("* * * * * *", Missed::All);
        assert_eq!(due(&secondly, 999)[0], (0, 1, false));
        let more = due(&secondly, 1000);
        assert_eq!(more[..2], [(0, 1, true), (1, 2, false)]);
        let more = due(&secondly, 5000);
        assert_eq!(more[..2], [(0, 4001, true), (4001, 4002, false)]);
    }

    #[test]
    fn after_the_wall_time_was_set_the_next_tick_is_the_next_by_it() {
        let planned = |schedule: &Schedule, now_s: i64| {
            let now = Now::from_ns(parse_ns(NOON) + now_s * NS_PER_S);
            let plan = plan_next_tick("n", schedule, ClockReading { now, era: 2 });
            assert_eq!((plan.generation, plan.era), (7, 2));
            match plan.next_ns {
                0 => None,
                next_ns => Some((next_ns - parse_ns(NOON)) / NS_PER_S),
            }
        };
        let hourly = schedule("0 * * * *", Missed::Last);
        let day = 86_400;
        assert_eq!(planned(&hourly, -30 * day - 1), Some(-30 * day));
        // After a forward jump, a due tick stays due. Whether it counts as missed is decided as after any downtime.
        assert_eq!(planned(&hourly, 30 * day), Some(0));
        let paused = Schedule {
            is_paused: true,
            ..hourly.clone()
        };
        assert_eq!(planned(&paused, -day), None);
        // A schedule that had no further tick has one again.
        let over = Schedule {
            next_ns: 0,
            ..hourly
        };
        assert_eq!(planned(&over, 1), Some(3600));
        assert_eq!(planned(&schedule("never", Missed::Last), -day), Some(0));
    }

    #[test]
    fn a_calendar_that_can_t_be_read_ends() {
        let strange = schedule("never", Missed::Last);
        let ticks = ticks("n", &strange, parse_ns(NOON));
        assert_eq!(ticks.len(), 1);
        assert_eq!((ticks[0].next_ns, ticks[0].is_skipped), (0, false));
    }

    /// Whichever node proposes a tick, its task has the same uuid.
    #[test]
    fn uuids_are_of_the_tick() {
        let uuid = |name, generation, tick_ns| {
            uuid::Uuid::from_bytes(tick_uuid(name, generation, tick_ns)).to_string()
        };
        let first = uuid("n", 1, parse_ns(NOON));
        assert_eq!(first, uuid("n", 1, parse_ns(NOON)));
        assert!(first.starts_with("019c13ec-9e00-7"), "{first}");
        assert_ne!(first, uuid("m", 1, parse_ns(NOON)));
        assert_ne!(first, uuid("n", 2, parse_ns(NOON)));
        assert_ne!(first, uuid("n", 1, parse_ns(NOON) + NS_PER_S));
    }
}
