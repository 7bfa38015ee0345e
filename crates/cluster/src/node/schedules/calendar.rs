//! Computes the ticks of a cron expression in a time zone. Pure: uses no clock.
//!
//! At daylight saving transitions, local times are skipped or repeated. croner then behaves like crond: a tick at a
//! fixed hour and minute fires once a day, after the gap or at the first of the two occurrences, whereas ticks of `*`,
//! `/` and ranges fire whenever the local clock matches. A list such as `30 2,14` consists of fixed times.

use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::{interval, legacy_cron};

const NS_PER_S: i64 = 1_000_000_000;

/// Lists with more times of day than this tick like an interval.
const MAX_FIXED_TIMES: usize = 48;

/// A cron expression in a time zone.
pub struct Calendar {
    /// `None` for `@every`.
    cron: Option<Cron>,
    /// The interval of `@every`, in seconds.
    interval_s: Option<i64>,
    time_zone: TimeZone,
}

/// Which part of a calendar is malformed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CalendarError {
    /// The cron expression is malformed, for this reason.
    Cron(String),
    /// No time zone has this name.
    TimeZone,
}

impl Calendar {
    /// Parses an expression of five or six fields, or an alias such as `@daily`, and a time zone name. An empty name
    /// means UTC.
    ///
    /// # Errors
    /// If one of them is malformed.
    pub fn parse(expression: &str, time_zone: &str) -> Result<Self, CalendarError> {
        let interval_s = expression
            .strip_prefix(interval::PREFIX)
            .map(interval::parse);
        let interval_s = interval_s.transpose().map_err(CalendarError::Cron)?;
        let cron = interval_s.is_none().then(|| {
            parse_cron(expression).or_else(|error| {
                legacy_cron::rewrite(expression)
                    .and_then(|rewritten| parse_cron(&rewritten).ok())
                    .ok_or_else(|| CalendarError::Cron(error.to_string()))
            })
        });
        let cron = cron.transpose()?;
        let time_zone = match time_zone {
            "" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| CalendarError::TimeZone)?,
        };
        Ok(Self {
            cron,
            interval_s,
            time_zone,
        })
    }

    /// The first tick after `moment_ns`, both in nanoseconds since 1970; `None` if there is no further tick.
    pub fn next_tick_after(&self, moment_ns: i64) -> Option<i64> {
        let at = self.zoned_at(moment_ns)?;
        let next = |cron: &Cron| to_ns(&cron.find_next_occurrence(&at, false).ok()?);
        let nexts = self.cron.iter().filter_map(next);
        let nexts = nexts.chain(self.interval_ticks(&at));
        nexts.filter(|next_ns| *next_ns > moment_ns).min()
    }

    /// The last tick at or before `moment_ns`, both in nanoseconds since 1970; `None` if there was none.
    pub fn last_tick_until(&self, moment_ns: i64) -> Option<i64> {
        let at = self.zoned_at(moment_ns)?;
        let last = |cron: &Cron| to_ns(&cron.find_previous_occurrence(&at, true).ok()?);
        let lasts = self.cron.iter().filter_map(last);
        let lasts = lasts.chain(self.interval_ticks(&at));
        lasts.filter(|last_ns| *last_ns <= moment_ns).max()
    }

    fn interval_ticks(&self, at: &ZonedDateTime) -> impl Iterator<Item = i64> {
        let interval_s = self.interval_s.into_iter();
        interval_s.flat_map(move |interval_s| interval::ticks_around(interval_s, at))
    }

    /// The timestamp in the calendar's time zone, truncated to whole seconds.
    fn zoned_at(&self, moment_ns: i64) -> Option<ZonedDateTime> {
        let second = Timestamp::from_second(moment_ns.div_euclid(NS_PER_S)).ok()?;
        Some(second.to_zoned_datetime(self.time_zone.clone()))
    }
}

fn parse_cron(expression: &str) -> Result<Cron, CronError> {
    CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        .fixed_time_rule(fixed_time_rule(expression))
        .build()
        .parse(expression)
}

/// `NoWildcard` would also make ranges fixed times, so it applies only if the minutes and hours are lists of numbers.
fn fixed_time_rule(expression: &str) -> FixedTimeRule {
    let list_length = |field: &str| {
        let is_list = field.split(',').all(|item| item.parse::<u8>().is_ok());
        is_list.then(|| field.split(',').count())
    };
    let lengths: Vec<_> = expression.split_whitespace().map(list_length).collect();
    match lengths[..] {
        [Some(minutes), Some(hours), _, _, _] | [Some(1), Some(minutes), Some(hours), _, _, _]
            if minutes * hours <= MAX_FIXED_TIMES =>
        {
            FixedTimeRule::NoWildcard
        }
        _ => FixedTimeRule::SingleValue,
    }
}

fn to_ns(time: &ZonedDateTime) -> Option<i64> {
    i64::try_from(time.timestamp().as_nanosecond()).ok()
}

/// Formats a timestamp (nanoseconds since 1970) as RFC 3339 in UTC, such as `2026-01-31T12:00:00Z`.
pub fn rfc3339(moment_ns: i64) -> String {
    Timestamp::from_nanosecond(moment_ns.into())
        .map_or_else(|_| String::new(), |time| time.to_string())
}

/// Parses an RFC 3339 timestamp; for tests.
#[cfg(test)]
pub(super) fn parse_ns(text: &str) -> i64 {
    let time: Timestamp = text.parse().unwrap();
    i64::try_from(time.as_nanosecond()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next ticks after a timestamp.
    fn ticks<const N: usize>(cron: &str, time_zone: &str, after: &str) -> [String; N] {
        let calendar = Calendar::parse(cron, time_zone).unwrap();
        let mut at = parse_ns(after);
        std::array::from_fn(|_| {
            at = calendar.next_tick_after(at).unwrap();
            rfc3339(at)
        })
    }

    #[test]
    fn expressions_of_all_forms() {
        let after = "2026-01-31T12:00:00Z";
        for (cron, expected) in [
            ("* * * * *", "2026-01-31T12:01:00Z"),
            ("* * * * * *", "2026-01-31T12:00:01Z"),
            ("*/20 * * * * *", "2026-01-31T12:00:20Z"),
            ("30 6 * * MON-FRI", "2026-02-02T06:30:00Z"),
            ("0 0 29 2 *", "2028-02-29T00:00:00Z"),
            ("0 0 L * *", "2026-02-28T00:00:00Z"),
            ("@hourly", "2026-01-31T13:00:00Z"),
            ("@daily", "2026-02-01T00:00:00Z"),
            ("@weekly", "2026-02-01T00:00:00Z"),
            ("@monthly", "2026-02-01T00:00:00Z"),
            ("@yearly", "2027-01-01T00:00:00Z"),
        ] {
            assert_eq!(ticks(cron, "", after), [expected], "{cron}");
            assert_eq!(ticks(cron, "UTC", after), [expected], "{cron}");
        }
    }

    #[test]
    fn what_is_none_is_refused() {
        for cron in [
            "",
            " ",
            "*",
            "* * * *",
            "60 * * * *",
            "* 24 * * *",
            "* * 0 * *",
            "* * * 13 *",
            "0 0 0 1 1 * 2030",
            "@sometimes",
            "@reboot",
            "* * * * FRY",
            "*/0 * * * *",
        ] {
            let read = Calendar::parse(cron, "UTC");
            assert!(matches!(read, Err(CalendarError::Cron(_))), "{cron}");
        }
        for time_zone in ["Europe/Atlantis", "x", "../../etc/passwd", "+01:00"] {
            let read = Calendar::parse("* * * * *", time_zone).err();
            assert_eq!(read, Some(CalendarError::TimeZone), "{time_zone}");
        }
    }

    #[test]
    fn irregular_expressions_of_earlier_releases_keep_their_ticks() {
        let after = "2026-01-31T12:00:00Z";
        for (stored, meaning) in [
            ("0 8,20, * * *", "0 8,20 * * *"),
            ("0 0 * mon *", "0 0 * 1 *"),
            ("0 0 * * */FRI", "0 0 * * 0,5"),
            ("0 0 15W5 * *", "0 0 15W * *"),
            ("0 0 * * 1,L", "0 0 * * 1"),
            ("0 0 1 * L", "0 0 1 * *"),
            ("0 0 * * 5#2L", "0 0 * * 5L"),
        ] {
            let expected: [String; 6] = ticks(meaning, "", after);
            assert_eq!(ticks(stored, "", after), expected, "{stored}");
        }
        for never_accepted in ["0 0 * * L", "0 0 15Weekday * *", "0 0 1W/2 * *"] {
            assert!(
                Calendar::parse(never_accepted, "").is_err(),
                "{never_accepted}"
            );
        }
    }

    #[test]
    fn a_tick_that_never_comes() {
        let never = Calendar::parse("0 0 30 2 *", "Europe/Berlin").unwrap();
        assert_eq!(
            never.next_tick_after(parse_ns("2026-01-01T00:00:00Z")),
            None
        );
        assert_eq!(
            never.last_tick_until(parse_ns("2026-01-01T00:00:00Z")),
            None
        );
    }

    #[test]
    fn a_tick_is_after_and_until_is_not() {
        let calendar = Calendar::parse("0 * * * *", "").unwrap();
        let at = parse_ns("2026-01-31T12:00:00Z");
        let hour = 3600 * NS_PER_S;
        assert_eq!(calendar.next_tick_after(at), Some(at + hour));
        assert_eq!(calendar.next_tick_after(at - 1), Some(at));
        assert_eq!(calendar.next_tick_after(at + 1), Some(at + hour));
        assert_eq!(calendar.last_tick_until(at), Some(at));
        assert_eq!(calendar.last_tick_until(at - 1), Some(at - hour));
        assert_eq!(calendar.last_tick_until(at + 1), Some(at));
        assert_eq!(calendar.next_tick_after(i64::MAX), None);
        assert_eq!(
            calendar.next_tick_after(i64::MIN),
            calendar.next_tick_after(i64::MIN + 1)
        );
    }

    /// On 29 March 2026 clocks go from 02:00 to 03:00 in Berlin.
    #[test]
    fn the_hour_that_is_left_out() {
        let after = "2026-03-28T12:00:00Z";
        // 02:30 does not exist, so the tick fires at the end of the gap.
        let fixed = ticks("30 2 * * *", "Europe/Berlin", after);
        let expected = [
            "2026-03-29T01:00:00Z",
            "2026-03-30T00:30:00Z",
            "2026-03-31T00:30:00Z",
        ];
        assert_eq!(fixed, expected);
        // A wildcard follows the local clock: 01:30, 03:00.
        let after = "2026-03-29T00:00:00Z";
        let each = ticks("*/30 * * * *", "Europe/Berlin", after);
        let expected = [
            "2026-03-29T00:30:00Z",
            "2026-03-29T01:00:00Z",
            "2026-03-29T01:30:00Z",
        ];
        assert_eq!(each, expected);
    }

    /// On 25 October 2026 clocks go from 03:00 back to 02:00 in Berlin.
    #[test]
    fn the_hour_that_comes_twice() {
        let after = "2026-10-24T12:00:00Z";
        // 02:30 occurs twice, and the tick fires at the first occurrence.
        let fixed = ticks("30 2 * * *", "Europe/Berlin", after);
        let expected = ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"];
        assert_eq!(fixed, expected);
        // A wildcard ticks in both hours, so that no hour is without a tick.
        let after = "2026-10-25T00:00:00Z";
        let each = ticks("30 * * * *", "Europe/Berlin", after);
        let expected = [
            "2026-10-25T00:30:00Z",
            "2026-10-25T01:30:00Z",
            "2026-10-25T02:30:00Z",
        ];
        assert_eq!(each, expected);
    }

    #[test]
    fn ranges_follow_the_local_clock() {
        let spring = ticks("30 2-3 * * *", "Europe/Berlin", "2026-03-28T23:00:00Z");
        assert_eq!(spring, ["2026-03-29T01:30:00Z"]);
        let autumn = ticks("30 2-3 * * *", "Europe/Berlin", "2026-10-24T23:00:00Z");
        assert_eq!(autumn, ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"]);
    }

    #[test]
    fn lists_of_hours_are_fixed_times() {
        for (cron, tick) in [
            ("30 2,14 * * *", "30 2 * * *"),
            ("0,30 2,3 * * *", "30 2 * * *"),
        ] {
            for after in ["2026-03-28T23:00:00Z", "2026-10-24T23:00:00Z"] {
                let [expected, _] = ticks(tick, "Europe/Berlin", after);
                let all: [String; 8] = ticks(cron, "Europe/Berlin", after);
                let of_day = |tick: &&String| tick[..10] == expected[..10];
                assert!(all.contains(&expected), "{cron}: {all:?}");
                assert!(all.iter().filter(of_day).count() <= 4, "{cron}: {all:?}");
            }
        }
        let spring = ticks("30 2,14 * * *", "Europe/Berlin", "2026-03-28T23:00:00Z");
        assert_eq!(spring, ["2026-03-29T01:00:00Z", "2026-03-29T12:30:00Z"]);
        let autumn = ticks("30 2,14 * * *", "Europe/Berlin", "2026-10-24T23:00:00Z");
        assert_eq!(autumn, ["2026-10-25T00:30:00Z", "2026-10-25T13:30:00Z"]);
    }

    #[test]
    fn ticks_each_second_leave_out_none() {
        for start in [
            "2026-03-29T00:59:50Z",
            "2026-10-25T00:59:50Z",
            "2026-10-25T01:59:50Z",
        ] {
            let calendar = Calendar::parse("* * * * * *", "Europe/Berlin").unwrap();
            let mut at = parse_ns(start);
            for _ in 0..20 {
                let next = calendar.next_tick_after(at);
                assert_eq!(next, Some(at + NS_PER_S), "{start}");
                at += NS_PER_S;
                assert_eq!(calendar.last_tick_until(at), Some(at));
            }
        }
    }

    #[test]
    fn intervals_are_exact_across_midnight_and_clock_changes() {
        let calendar = Calendar::parse("@every 7h", "Europe/Berlin").unwrap();
        let start = parse_ns("2026-03-27T00:00:00Z");
        let mut at = calendar.next_tick_after(start).unwrap();
        for _ in 0..20 {
            let next = at + 7 * 3600 * NS_PER_S;
            for moment in [at, at + 1, next - 1] {
                assert_eq!(calendar.next_tick_after(moment), Some(next));
                assert_eq!(calendar.last_tick_until(moment), Some(at));
            }
            at = next;
        }
        assert_eq!(calendar.next_tick_after(i64::MAX), None);
    }

    /// Santiago skips a midnight, and Havana repeats one.
    #[test]
    fn intervals_of_whole_days_tick_at_local_midnight() {
        let after = "2026-01-01T12:00:00Z";
        for zone in ["", "Europe/Berlin", "America/Santiago", "America/Havana"] {
            let weekly: [String; 53] = ticks("0 0 * * SUN", zone, after);
            assert_eq!(ticks("@every 7d", zone, after), weekly, "{zone}");
        }
    }

    #[test]
    fn noon_stays_noon() {
        let after = "2026-03-28T00:00:00Z";
        let noon = ticks("0 12 * * *", "Europe/Berlin", after);
        let expected = ["2026-03-28T11:00:00Z", "2026-03-29T10:00:00Z"];
        assert_eq!(noon, expected);
    }
}
