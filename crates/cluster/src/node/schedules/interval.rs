//! The ticks of `@every`. They are counted from a fixed date, so no restart, pause or deployment postpones one.

use jiff::civil::{Date, date};
use jiff::{Span, ZonedDateTime};

/// The start of an expression with an interval.
pub const PREFIX: &str = "@every ";
const DAY_S: i64 = 86_400;
/// A Sunday, so that `@every 7d` equals `@weekly`.
const ORIGIN: Date = date(1970, 1, 4);
const ORIGIN_S: i64 = 3 * DAY_S;

/// Parses a duration such as `1h30m` into seconds.
pub(super) fn parse(text: &str) -> Result<i64, String> {
    let units = [
        ('w', 7 * DAY_S),
        ('d', DAY_S),
        ('h', 3600),
        ('m', 60),
        ('s', 1),
    ];
    let mut parts = text.split_inclusive(char::is_alphabetic);
    let seconds = parts.try_fold(0_i64, |sum, part| {
        let mut units = units.iter();
        let (count, unit_s) = units.find_map(|(unit, s)| Some((part.strip_suffix(*unit)?, s)))?;
        sum.checked_add(i64::from(count.trim().parse::<u32>().ok()?) * unit_s)
    });
    let seconds = seconds.filter(|seconds| (1..=3650 * DAY_S).contains(seconds));
    seconds.ok_or_else(|| "@every requires a duration from 1s to 3650d, such as 90m or 7d".into())
}

/// The ticks on both sides of `at`, in nanoseconds since 1970. Whole days tick at midnight in its time zone.
pub(super) fn ticks_around(interval_s: i64, at: &ZonedDateTime) -> impl Iterator<Item = i64> {
    // A clock change can repeat or skip a date, so the nearest two are not enough.
    (-1..=2).filter_map(move |offset: i64| {
        let aligned = |elapsed: i64, step: i64| (elapsed.div_euclid(step) + offset) * step;
        let second = if interval_s % DAY_S == 0 {
            let today = at.date().duration_since(ORIGIN).as_secs() / DAY_S;
            let days = Span::new().try_days(aligned(today, interval_s / DAY_S));
            let day = ORIGIN.checked_add(days.ok()?).ok()?;
            let midnight = day.to_zoned_datetime(at.time_zone().clone()).ok()?;
            midnight.timestamp().as_second()
        } else {
            ORIGIN_S + aligned(at.timestamp().as_second() - ORIGIN_S, interval_s)
        };
        second.checked_mul(1_000_000_000)
    })
}
