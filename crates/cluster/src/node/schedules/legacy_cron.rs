//! Rewrites the irregular cron expressions that versions up to 0.6.0 accepted, and that croner has rejected since its
//! version 5. Without this, their stored schedules would stop.

use super::cron::{DAY_ABBREVIATIONS, MONTH_ABBREVIATIONS};

/// A well-formed expression with the same ticks, or `None` if this one has the wrong number of fields or never ticked.
pub(super) fn rewrite(expression: &str) -> Option<String> {
    let expression = replace_names(expression);
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let [times @ .., day, month, weekday] = &fields[..] else {
        return None;
    };
    let (sign, weekday) = weekday.split_at(usize::from(weekday.starts_with('+')));
    if weekday.contains('+') {
        return None;
    }
    let mut fields: Vec<String> = times.iter().map(|field| list(field, keep)).collect();
    let (day, weekday) = (list(day, day_item), list(weekday, weekday_item));
    // If both day fields are restricted, either may match, so an empty one adds no day.
    let is_alternative = |other: &str| sign.is_empty() && !["", "*", "?"].contains(&other);
    let (day, weekday) = match (&*day, &*weekday) {
        ("", other) if is_alternative(other) => ("*", other),
        (other, "") if is_alternative(other) => (other, "*"),
        both => both,
    };
    fields.extend([day.to_owned(), list(month, keep)]);
    fields.push(format!("{sign}{weekday}"));
    (!fields.iter().any(String::is_empty)).then(|| fields.join(" "))
}

/// Names stood for their numbers in any field, and even next to other characters.
fn replace_names(expression: &str) -> String {
    let names = DAY_ABBREVIATIONS.iter().zip(0..);
    let names = names.chain(MONTH_ABBREVIATIONS.iter().zip(1..));
    let text = expression.to_uppercase().replace("-SUN", "-7");
    names.fold(text, |text, (name, number)| {
        text.replace(name, &number.to_string())
    })
}

/// Rewrites each item of a field, and omits the empty ones.
fn list(field: &str, rewrite_item: fn(&str) -> String) -> String {
    let items = field.split(',').map(rewrite_item);
    let items: Vec<String> = items.filter(|item| !item.is_empty()).collect();
    items.join(",")
}

fn keep(item: &str) -> String {
    item.to_owned()
}

/// Digits and symbols after `W` were ignored.
fn day_item(item: &str) -> String {
    match item.split_once('W') {
        Some((day, rest)) if has_only_digits_and(rest, "*?LW") => format!("{day}W"),
        _ => keep(item),
    }
}

/// Digits and symbols between a weekday and a final `L` were ignored, and so was an `L` without a weekday.
fn weekday_item(item: &str) -> String {
    match item.split_once(['#', 'L']) {
        _ if item == "L" => String::new(),
        Some((weekdays, rest)) if rest.ends_with('L') && has_only_digits_and(rest, "*?#L/-") => {
            format!("{weekdays}#L")
        }
        _ => keep(item),
    }
}

fn has_only_digits_and(text: &str, symbols: &str) -> bool {
    text.chars()
        .all(|one| one.is_ascii_digit() || symbols.contains(one))
}
