//! Normalizes cron expressions from users to the canonical form that the calendar parses.
//!
//! Schedules are stored in the canonical form, so an existing schedule keeps its ticks even if later versions interpret
//! input differently.

use corndogs_clock::durations;

use super::interval;

/// The error message that describes the expected format.
const FORMAT_HINT: &str = "must be minute, hour, day of month, month and day of week, such as '0 3 * * *', or a name such as @daily";
pub(super) const DAY_ABBREVIATIONS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
pub(super) const MONTH_ABBREVIATIONS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];
const DAY_NAMES: [&str; 7] = [
    "SUNDAY",
    "MONDAY",
    "TUESDAY",
    "WEDNESDAY",
    "THURSDAY",
    "FRIDAY",
    "SATURDAY",
];
const MONTH_NAMES: [&str; 12] = [
    "JANUARY",
    "FEBRUARY",
    "MARCH",
    "APRIL",
    "MAY",
    "JUNE",
    "JULY",
    "AUGUST",
    "SEPTEMBER",
    "OCTOBER",
    "NOVEMBER",
    "DECEMBER",
];

/// Converts an expression to its stored form.
///
/// # Errors
/// If the expression is malformed.
pub fn normalize(text: &str) -> Result<String, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    if let [name, duration @ ..] = &fields[..]
        && name.eq_ignore_ascii_case(interval::PREFIX.trim_end())
    {
        let seconds = interval::parse(&duration.join(" "))?;
        return Ok([interval::PREFIX, &durations::compact(seconds)].concat());
    }
    let [before @ .., day, month, weekday] = &fields[..] else {
        return normalize_alias(&fields);
    };
    if !(2..=3).contains(&before.len()) {
        return Err(FORMAT_HINT.to_owned());
    }
    for field in &fields {
        if field.split(',').any(str::is_empty) {
            return Err(format!(
                "the list {field:?} has an empty item, or a space after a comma"
            ));
        }
    }
    let month = normalize_names(month, &MONTH_ABBREVIATIONS, &MONTH_NAMES);
    let weekday = normalize_names(weekday, &DAY_ABBREVIATIONS, &DAY_NAMES);
    // As in crond: if either day field begins with `*`, both day fields must match, instead of either one.
    let is_part = |field: &str| field.starts_with('*') && field != "*";
    let is_both = (is_part(day) && weekday != "*") || (is_part(&weekday) && *day != "*");
    let sign = if is_both && !weekday.starts_with('+') {
        "+"
    } else {
        ""
    };
    let before = before.join(" ");
    Ok(format!("{before} {day} {month} {sign}{weekday}"))
}

fn normalize_alias(fields: &[&str]) -> Result<String, String> {
    match fields {
        [name] if name.eq_ignore_ascii_case("@midnight") => Ok("@daily".to_owned()),
        [name] if name.starts_with('@') => Ok(name.to_ascii_lowercase()),
        _ => Err(FORMAT_HINT.to_owned()),
    }
}

/// Normalizes a field with names: full names are abbreviated, and a range that wraps around becomes a list.
fn normalize_names(field: &str, short: &[&str], long: &[&str]) -> String {
    let items = field.split(',').map(|item| {
        let upper = item.to_ascii_uppercase();
        let (range, step) = match upper.split_once('/') {
            Some((range, step)) => (range, Some(step)),
            None => (&*upper, None),
        };
        let cut = |name: &str| match long.iter().position(|long| *long == name) {
            Some(at) => short.get(at).copied().unwrap_or_default().to_owned(),
            None => name.to_owned(),
        };
        let place = |name: &str| short.iter().position(|short| *short == name);
        let text = match range.split_once('-') {
            Some((from, to)) => {
                let (from, to) = (cut(from), cut(to));
                match (place(&from), place(&to), step) {
                    (Some(first), Some(last), None) if first > last => {
                        let (head, tail) = (short.get(first..), short.get(..=last));
                        [head.unwrap_or_default(), tail.unwrap_or_default()]
                            .concat()
                            .join(",")
                    }
                    _ => format!("{from}-{to}"),
                }
            }
            None => cut(range),
        };
        match step {
            Some(step) => format!("{text}/{step}"),
            None => text,
        }
    });
    let items: Vec<String> = items.collect();
    // If normalizing changed only the letter case, keep the original spelling.
    match items.join(",") {
        same if same.eq_ignore_ascii_case(field) => field.to_owned(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::super::calendar::{Calendar, parse_ns, rfc3339};
    use super::*;

    #[test]
    fn expressions_are_read_as_people_write_them() {
        for (written, stored) in [
            ("0 3 * * *", "0 3 * * *"),
            ("0\t3  * * *", "0 3 * * *"),
            ("0 9 * * Mon-fri", "0 9 * * Mon-fri"),
            ("0 9 * * Monday", "0 9 * * MON"),
            ("0 9 * January,Feb *", "0 9 * JAN,FEB *"),
            ("0 9 * * FRI-MON", "0 9 * * FRI,SAT,SUN,MON"),
            ("0 0 1-7 * */7", "0 0 1-7 * +*/7"),
            ("0 0 */2 * MON", "0 0 */2 * +MON"),
            ("0 0 */2 * *", "0 0 */2 * *"),
            ("0 0 1 * MON", "0 0 1 * MON"),
            ("30 0 0 1 * MON", "30 0 0 1 * MON"),
            ("0 0 * * MON-FRI#L", "0 0 * * MON-FRI#L"),
            ("*,5 * * * *", "*,5 * * * *"),
            ("@midnight", "@daily"),
            ("@Daily", "@daily"),
            ("@Every  90m", "@every 1h30m"),
            ("@every 1w 2d", "@every 9d"),
        ] {
            assert_eq!(normalize(written).as_deref(), Ok(stored), "{written}");
            assert_eq!(normalize(stored).as_deref(), Ok(stored), "{written}");
            assert!(Calendar::parse(stored, "").is_ok(), "{stored}");
        }
        for wrong in [
            "",
            "0, 30 3 * * *",
            "0 3 * *",
            "3:00",
            "@every",
            "@every 5",
            "@every 0s",
            "@every -5m",
            "@every 500ms",
            "@every 1.5h",
            "@every 1M",
            "@every 4294967295w",
            "0 0 0 1 1 * 2030",
            "0 3 , * *",
        ] {
            assert!(normalize(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_first_sunday_of_a_month() {
        let calendar = Calendar::parse(&normalize("0 0 1-7 * */7").unwrap(), "").unwrap();
        let mut at = parse_ns("2026-01-31T12:00:00Z");
        for expected in ["2026-02-01", "2026-03-01", "2026-04-05"] {
            at = calendar.next_tick_after(at).unwrap();
            assert_eq!(rfc3339(at), format!("{expected}T00:00:00Z"));
        }
    }
}
