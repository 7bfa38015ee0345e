//! Parses amounts of units as users type them.

use std::collections::BTreeMap;

use corndogs_console::CommandError;
use corndogs_engine::store::rows::group_key::from_display;
use corndogs_protocol::queue_settings::OFF;

use crate::config::value::{is_keyword, parse_seconds};

/// Words that users type for periods, each with the equivalent duration.
const PERIOD_ALIASES: [(&[&str], &str); 7] = [
    (&["s", "sec", "second"], "1s"),
    (&["m", "min", "minute"], "1m"),
    (&["h", "hr", "hour"], "1h"),
    (&["d", "day", "daily"], "1d"),
    (&["w", "week", "weekly"], "7d"),
    (&["mo", "month", "monthly"], "30d"),
    (&["y", "year", "yearly"], "365d"),
];

/// Parses a whole number of units.
pub fn parse_units(text: &str) -> Result<i64, String> {
    match text.trim().parse() {
        Ok(number @ 0..) => return Ok(number),
        Ok(_) => return Err("must be 0 or more".to_owned()),
        Err(_) => {}
    }
    if let Some((amount, length)) = parse_rate(text) {
        return Err(format!(
            "the period is a separate option; use --amount {amount} --per {length}"
        ));
    }
    Err(match parse_human_number(text) {
        Some(number) => format!("must be a whole number; write {number}"),
        None => "must be a whole number, such as 100".to_owned(),
    })
}

/// Parses a limit with `parse`, or `off` as [`OFF`]. 0 is rejected with the remedy for "none", which it may have meant.
pub fn parse_limit(
    text: &str,
    remedy: &str,
    parse: impl Fn(&str) -> Result<i64, String>,
) -> Result<i64, String> {
    if is_keyword(text, "off") || is_keyword(text, "unlimited") {
        return Ok(OFF);
    }
    match text.trim().parse().or_else(|_| parse(text))? {
        limit @ 1.. => Ok(limit),
        _ => Err(format!(
            "must be greater than 0; {remedy}; for no limit, use off"
        )),
    }
}

/// Parses the amount of a named limit.
pub fn parse_amount(text: &str) -> Result<i64, String> {
    parse_limit(
        text,
        "to stop work, use `corndogs limit pause`",
        parse_units,
    )
}

/// Parses a maximum of attempts.
pub fn parse_attempts(text: &str) -> Result<i64, String> {
    parse_limit(text, "for no retries, use 1", parse_units)
}

/// Parses a rate such as `100/m` or `100 per minute` into an amount and a duration.
fn parse_rate(text: &str) -> Option<(i64, String)> {
    let (amount, length) = text.split_once('/').or_else(|| text.split_once("per"))?;
    let amount = amount.trim();
    let amount = amount.parse().ok().or_else(|| parse_human_number(amount))?;
    let length = length.trim();
    let length = period_for_word(length).map(str::to_owned);
    Some((amount, length.unwrap_or_else(|| "1m".to_owned())))
}

/// Parses numbers such as `100k`, `2M`, `1.5m`, `1,000` and `1_000`.
fn parse_human_number(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(['k', 'm']);
    let zeros = match &text[digits.len()..] {
        "" => return digits.replace([',', '_', ' ', '\''], "").parse().ok(),
        "k" => 3,
        "m" => 6,
        _ => return None,
    };
    let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
    whole.parse::<u32>().ok()?;
    let missing = usize::checked_sub(zeros, part.len())?;
    format!("{whole}{part}{}", "0".repeat(missing)).parse().ok()
}

/// Returns the duration for a word such as `minute`.
pub fn period_for_word(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    let mut known = PERIOD_ALIASES.iter();
    let known = known
        .find(|(words, _)| words.contains(&&*word) || words.contains(&word.trim_end_matches('s')));
    known.map(|(_, length)| *length)
}

/// Parses a limit's period, after which used units are released.
pub fn parse_period(text: &str) -> Result<i64, String> {
    parse_seconds(text).map_err(|why| match period_for_word(text.trim()) {
        Some(length) => format!("{why}; write {length}"),
        None => why,
    })
}

/// Parses the duration of a pause.
pub fn parse_pause_duration(text: &str) -> Result<i64, String> {
    match parse_seconds(text)? {
        length @ 1.. => Ok(length),
        _ => Err("must be greater than 0; use `resume` to end a pause".to_owned()),
    }
}

/// Parses the amount for one key, such as `acme=500`. The key may itself contain `=`. As in a response, 0 is unlimited.
pub fn parse_override(text: &str) -> Result<(String, i64), String> {
    let (key, amount) = text
        .rsplit_once('=')
        .ok_or("must be KEY=UNITS, such as acme=500")?;
    let amount = match amount {
        "default" | "-1" => -1,
        amount => parse_amount(amount)?.max(0),
    };
    Ok((from_display(key), amount))
}

/// Parses a task's cost, such as `tokens=5000`.
pub fn parse_cost(text: &str) -> Result<(String, i64), String> {
    let (unit, cost) = text
        .rsplit_once('=')
        .ok_or("must be UNIT=NUMBER, such as tokens=5000")?;
    Ok((unit.to_owned(), parse_units(cost)?))
}

/// Collects an option's pairs into a map, and rejects duplicate names.
pub fn collect_units(
    option: &str,
    pairs: Vec<(String, i64)>,
) -> Result<BTreeMap<String, i64>, CommandError> {
    let mut units = BTreeMap::new();
    for (name, count) in pairs {
        if units.contains_key(&name) {
            return Err(CommandError::Usage(format!(
                "{option}: duplicate key {name:?}"
            )));
        }
        units.insert(name, count);
    }
    Ok(units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_amount_says_what_to_write() {
        for (typed, advice) in [
            ("100/m", "--amount 100 --per 1m"),
            ("100/minute", "--amount 100 --per 1m"),
            ("30 per hour", "--amount 30 --per 1h"),
            ("2M/day", "--amount 2000000 --per 1d"),
            ("100k", "write 100000"),
            ("1.5M", "write 1500000"),
            ("2,000,000", "write 2000000"),
            ("2_000", "write 2000"),
            ("-5", "0 or more"),
            ("many", "such as 100"),
            ("k", "such as 100"),
            ("", "such as 100"),
        ] {
            let why = parse_units(typed).unwrap_err();
            assert!(why.contains(advice), "{typed}: {why}");
        }
        assert_eq!(parse_units("0"), Ok(0));
    }

    #[test]
    fn a_refused_time_says_what_to_write() {
        for (typed, advice) in [
            ("minute", "write 1m"),
            ("Minutes", "write 1m"),
            ("month", "write 30d"),
        ] {
            let why = parse_period(typed).unwrap_err();
            assert!(why.contains(advice), "{typed}: {why}");
        }
        assert_eq!(
            (parse_period("90"), parse_period("1d")),
            (Ok(90), Ok(86_400))
        );
        assert!(parse_pause_duration("0s").unwrap_err().contains("resume"));
    }

    #[test]
    fn a_key_may_have_the_sign_that_ends_it() {
        assert_eq!(parse_override("a=b=5"), Ok(("a=b".to_owned(), 5)));
        assert_eq!(parse_override("acme=default"), Ok(("acme".to_owned(), -1)));
        assert!(parse_override("acme").is_err());
        assert_eq!(parse_override("acme=off"), Ok(("acme".to_owned(), 0)));
        assert!(parse_override("acme=0").unwrap_err().contains("pause"));
    }
}
