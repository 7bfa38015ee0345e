//! Parsers for durations and timestamps in human-readable formats, shared by flags, environment variables, files and
//! commands.

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, ZonedDateTime};

/// The longest duration: a longer one could overflow a count of nanoseconds.
const MAX_DURATION: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// Unix times in seconds between 2000 and 2100. Scaled to each of the units below, the ranges don't overlap.
const PLAUSIBLE_UNIX_SECONDS: std::ops::Range<i64> = 946_684_800..4_102_444_800;
const UNITS: [(&str, i64); 3] = [
    ("seconds", 1_000_000_000),
    ("milliseconds", 1_000_000),
    ("microseconds", 1000),
];

/// The year 2000 in nanoseconds since 1970. A smaller number is unlikely to be intended as a date.
const EARLIEST_NS: i64 = 946_684_800_000_000_000;
/// The time zone names of e-mail dates (RFC 2822).
const RFC2822_ZONES: [&str; 11] = [
    "GMT", "UT", "Z", "EST", "EDT", "CST", "CDT", "MST", "MDT", "PST", "PDT",
];

/// Parses a duration such as `500ms`, `1s`, `10m`, `1h30m`, `7d`, `90 minutes` or `PT10M`.
///
/// # Errors
/// A description of the expected format.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let reason = || "must be a duration such as 500ms, 1s, 10m, 1h30m or 7d".to_owned();
    let span = parse_span(text).ok_or_else(reason)?;
    let length = span
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| reason())?;
    let length = Duration::try_from(length).map_err(|_| reason())?;
    match length <= MAX_DURATION {
        true => Ok(length),
        false => Err("must be at most 36500d".to_owned()),
    }
}

/// Case-insensitive, as in `10 Minutes`. The exception is `6M`, which is rejected because many people read it as
/// months.
fn parse_span(text: &str) -> Option<Span> {
    let text = text.trim();
    let words = text.split(|c: char| !c.is_ascii_alphabetic());
    if words.filter(|word| !word.is_empty()).eq(["M"]) {
        return None;
    }
    text.to_ascii_lowercase().parse().ok()
}

/// The unit other than nanoseconds, if any, in which a number is a date between 2000 and 2100. The user then probably
/// meant that unit.
pub fn infer_timestamp_unit(number: i64) -> Option<(&'static str, i64)> {
    UNITS.into_iter().find(|(_, unit_ns)| {
        let per_second = 1_000_000_000 / unit_ns;
        PLAUSIBLE_UNIX_SECONDS.contains(&(number / per_second))
    })
}

/// How an unsigned duration is interpreted where a timestamp is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelativeDirection {
    /// That long before now.
    Past,
    /// That long after now.
    Future,
}

/// A parsed timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParsedTimestamp {
    /// Nanoseconds since 1970.
    pub at_ns: i64,
    /// Whether the text named no time zone, and so was read as UTC.
    pub has_no_zone: bool,
}

/// Parses a timestamp: RFC 3339, possibly with parts omitted; an e-mail or HTTP date; a Unix time, whose unit is
/// inferred from its magnitude; or a duration relative to now.
///
/// # Errors
/// A description of the expected format.
pub fn parse_timestamp(
    text: &str,
    now_ns: i64,
    from: RelativeDirection,
) -> Result<ParsedTimestamp, String> {
    let text = text.trim();
    let exact = |at_ns| ParsedTimestamp {
        at_ns,
        has_no_zone: false,
    };
    let text = text.strip_prefix('@').unwrap_or(text);
    if let Some(day) = expand_compact_date(text) {
        return parse_timestamp(&day, now_ns, from);
    }
    if let Ok(number) = text.parse::<i64>() {
        let unit_ns = match infer_timestamp_unit(number) {
            Some((_, unit_ns)) => unit_ns,
            None if (1..EARLIEST_NS).contains(&number) => {
                return Err(format!(
                    "{number} is not a plausible Unix timestamp in any unit; use {number}s for a duration in seconds, or a date"
                ));
            }
            None => 1,
        };
        return Ok(exact(number.saturating_mul(unit_ns)));
    }
    if let Some(at_ns) = parse_fractional_seconds(text) {
        return Ok(exact(at_ns));
    }
    if text.eq_ignore_ascii_case("now") {
        return Ok(exact(now_ns));
    }
    let too_far = || "must be between the years 1678 and 2262".to_owned();
    if let Some(time) = parse_zoned(text) {
        let at_ns = i64::try_from(time.as_nanosecond()).map_err(|_| too_far())?;
        return Ok(exact(at_ns));
    }
    if let Some(time) = parse_civil(text) {
        let time = time
            .to_zoned_datetime(TimeZone::UTC)
            .map_err(|_| too_far())?;
        return Ok(ParsedTimestamp {
            at_ns: i64::try_from(time.timestamp().as_nanosecond()).map_err(|_| too_far())?,
            has_no_zone: true,
        });
    }
    let reason = "must be a time such as 2026-01-31T12:00:00Z, a Unix timestamp, or a duration from now such as 10m";
    let text = text.strip_prefix("in ").unwrap_or(text);
    let span = parse_span(text).ok_or_else(|| reason.to_owned())?;
    let length = span.to_duration(SpanRelativeTo::days_are_24_hours());
    let length = length.map_err(|_| reason.to_owned())?;
    let length_ns = i64::try_from(length.as_nanos()).map_err(|_| too_far())?;
    Ok(exact(match from {
        // `10m ago` is negative.
        RelativeDirection::Past => now_ns.saturating_sub(length_ns.saturating_abs()),
        RelativeDirection::Future => now_ns.saturating_add(length_ns),
    }))
}

/// Formats a timestamp in the system's time zone; `None` if that is UTC.
pub fn format_in_system_zone(at_ns: i64) -> Option<String> {
    let here = Timestamp::from_nanosecond(at_ns.into())
        .ok()?
        .to_zoned_datetime(TimeZone::system());
    (!here.offset().is_zero()).then(|| here.strftime("%Y-%m-%d %H:%M:%S %Z").to_string())
}

/// Parses a Unix time in seconds with a fractional part.
fn parse_fractional_seconds(text: &str) -> Option<i64> {
    let (seconds, part) = text.split_once('.')?;
    let seconds: i64 = seconds.parse().ok()?;
    let is_date = PLAUSIBLE_UNIX_SECONDS.contains(&seconds)
        && part.bytes().all(|digit| digit.is_ascii_digit());
    let part_ns: i64 = format!("{part:0<9.9}").parse().ok()?;
    is_date.then(|| seconds * 1_000_000_000 + part_ns)
}

fn parse_zoned(text: &str) -> Option<Timestamp> {
    let zoned = || text.parse::<ZonedDateTime>().ok();
    // The parser would treat a zone name that the standard doesn't define as UTC.
    let last = text.rsplit(' ').next().unwrap_or_default();
    let is_known = !last.starts_with(|c: char| c.is_ascii_alphabetic())
        || RFC2822_ZONES.contains(&&*last.to_ascii_uppercase());
    let of_mail = || is_known.then(|| rfc2822::parse(text).ok()).flatten();
    let time = || Some(zoned().or_else(of_mail)?.timestamp());
    let parsed = text.parse().ok().or_else(time);
    parsed.or_else(|| normalize_zone_suffix(text)?.parse().ok())
}

/// Normalizes a timestamp whose zone follows a space, as git and databases print it.
fn normalize_zone_suffix(text: &str) -> Option<String> {
    let (time, zone) = text.rsplit_once(' ')?;
    match zone {
        "UTC" | "GMT" | "Z" => Some(format!("{time}Z")),
        _ if zone.starts_with(['+', '-']) => Some(format!("{time}{zone}")),
        _ => None,
    }
}

/// Inserts the hyphens into a date of the form `YYYYMMDD`.
fn expand_compact_date(text: &str) -> Option<String> {
    let is_day = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_digit());
    let day = is_day.then(|| format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..]))?;
    parse_civil(&day).map(|_| day)
}

/// A date, with or without a time.
fn parse_civil(text: &str) -> Option<DateTime> {
    let year = text.get(..4)?;
    let is_date = year.bytes().all(|digit| digit.is_ascii_digit());
    is_date.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const S: i64 = 1_000_000_000;
    /// 2026-01-31T12:00:00Z.
    const NOW: i64 = 1_769_860_800 * S;

    #[test]
    fn durations_are_read_in_all_spellings() {
        for (text, ms) in [
            ("500ms", 500),
            ("1s", 1000),
            ("10m", 600_000),
            ("1h30m", 5_400_000),
            ("1d2h3m4s", 93_784_000),
            ("90 minutes", 5_400_000),
            ("2 days", 172_800_000),
            ("10 Min", 600_000),
            ("1.5h", 5_400_000),
            (" 7d\r", 604_800_000),
            ("PT10M", 600_000),
            ("0s", 0),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_millis(ms)),
                "{text}"
            );
        }
        for wrong in [
            "",
            "10",
            "m",
            "-1s",
            "1s ago",
            "1 fortnight",
            "1mo",
            "1y",
            "36501d",
            "10m5",
            "6M",
            "6 M",
        ] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_size_of_a_number_tells_its_unit() {
        let at = |text: &str| {
            parse_timestamp(text, NOW, RelativeDirection::Past)
                .unwrap()
                .at_ns
        };
        for text in [
            "1769860800",
            "1769860800000",
            "1769860800000000",
            "1769860800000000000",
        ] {
            assert_eq!(at(text), NOW, "{text}");
        }
        // The distant past and the distant future.
        for number in [0, -5, EARLIEST_NS, i64::MAX] {
            assert_eq!(at(&number.to_string()), number);
            assert_eq!(infer_timestamp_unit(number), None);
        }
        // Durations, and numbers that are not a plausible date in any unit.
        for number in [1_i64, 600, 946_684_799, 4_102_444_800] {
            let refused =
                parse_timestamp(&number.to_string(), NOW, RelativeDirection::Past).unwrap_err();
            assert!(refused.contains(&format!("{number}s")), "{refused}");
        }
        assert_eq!(infer_timestamp_unit(946_684_800).unwrap().0, "seconds");
        assert_eq!(
            infer_timestamp_unit(4_102_444_799_999).unwrap().0,
            "milliseconds"
        );
    }

    #[test]
    fn times_are_read_in_all_spellings() {
        let at = |text: &str| parse_timestamp(text, NOW, RelativeDirection::Future);
        for (text, has_no_zone) in [
            ("2026-01-31T12:00:00Z", false),
            ("2026-01-31t12:00:00z", false),
            ("2026-01-31 12:00:00Z", false),
            ("2026-01-31T13:00+01:00", false),
            ("2026-01-31T13:00:00+0100", false),
            ("2026-01-31T13:00[Europe/Berlin]", false),
            ("2026-01-31T12:00:00", true),
            ("2026-01-31 12:00", true),
            ("Sat, 31 Jan 2026 13:00:00 +0100", false),
            ("Sat, 31 Jan 2026 12:00:00 GMT", false),
            ("1769860800.0", false),
            ("@1769860800", false),
            ("2026-01-31 13:00:00 +0100", false),
            ("2026-01-31 12:00:00 UTC", false),
            ("now", false),
        ] {
            let at_ns = NOW;
            assert_eq!(
                at(text),
                Ok(ParsedTimestamp { at_ns, has_no_zone }),
                "{text}"
            );
        }
        for day in ["2026-01-31", "20260131"] {
            assert_eq!(at(day).unwrap().at_ns, NOW - 12 * 3600 * S);
        }
        assert_eq!(at("1769860800.25").unwrap().at_ns, NOW + S / 4);
        for (text, from, seconds) in [
            ("10m", RelativeDirection::Future, 600),
            ("in 10 minutes", RelativeDirection::Future, 600),
            ("10m ago", RelativeDirection::Future, -600),
            ("10m", RelativeDirection::Past, -600),
            ("10m ago", RelativeDirection::Past, -600),
        ] {
            let read = parse_timestamp(text, NOW, from).unwrap();
            assert_eq!(read.at_ns, NOW + seconds * S, "{text}");
        }
        for wrong in [
            "",
            "soon",
            "31.01.2026",
            "01/31/2026",
            "2026-02-30",
            "12:00",
            "1769860800.x",
            "17.5",
            "2026",
            "20261331",
            "Sat, 31 Jan 2026 12:00:00 CET",
            "6M",
        ] {
            let read = at(wrong);
            assert!(read.is_err(), "{wrong}: {read:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

        /// Every timestamp and duration that the binary prints can be parsed back.
        #[test]
        fn what_is_printed_is_read(at_ns in any::<i64>(), seconds in 0..MAX_DURATION.as_secs()) {
            let printed = crate::proto::rfc3339(at_ns);
            prop_assert_eq!(parse_timestamp(&printed, 0, RelativeDirection::Past).unwrap().at_ns, at_ns);
            let number = parse_timestamp(&at_ns.to_string(), 0, RelativeDirection::Past).map(|moment| moment.at_ns);
            prop_assert_eq!(number.ok(), match infer_timestamp_unit(at_ns) {
                Some((_, unit_ns)) => Some(at_ns * unit_ns),
                None => (!(1..EARLIEST_NS).contains(&at_ns)).then_some(at_ns),
            });
            let length = Duration::from_secs(seconds);
            prop_assert_eq!(parse_duration(&format!("{length:?}")).ok(), Some(length));
        }
    }
}
