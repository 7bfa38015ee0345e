//! Human-readable output for current and recent incidents.

use corndogs_console::escape::escape_control;

use crate::cli::output::table::format_paragraph;
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::group_digits;
use crate::cli::output::time_format::format_short_time;
use crate::proto::v1alpha1::{Cause, GetOverviewResponse, Incident};

/// The maximum number of causes shown for an incident.
const MAX_CAUSES: usize = 3;

/// Formats a paragraph for each incident with its largest causes, or a line stating that there are none. Returns an
/// empty string if the node has not scanned any tasks yet.
pub fn format_incidents(response: &GetOverviewResponse) -> String {
    let incidents = &response.incidents;
    let go_on = incidents.iter().any(|incident| incident.until == 0);
    let verdict = match (go_on, response.counted_percent) {
        (true, _) => "",
        (false, 0) if incidents.is_empty() => return String::new(),
        (false, _) if incidents.is_empty() => "no incidents\n",
        (false, _) => "no active incidents\n",
    };
    let told: String = incidents.iter().map(format_incident).collect();
    let counted = match response.counted_percent {
        percent @ 1..100 => {
            format!("the node started recently and has scanned only {percent} % of the tasks\n")
        }
        _ => String::new(),
    };
    format!("{verdict}{told}{counted}\n")
}

fn format_incident(incident: &Incident) -> String {
    let mut text = escape_control(&incident.text);
    if incident.since != 0 {
        text = format!("since {}: {text}", format_short_time(incident.since));
    }
    if incident.until != 0 {
        text += &format!("; resolved at {}", format_short_time(incident.until));
    }
    if incident.done_at != 0 {
        text += &format!(
            "; expected to clear at about {}",
            format_short_time(incident.done_at)
        );
    }
    if incident.is_minor && incident.until == 0 && is_terminal() {
        text += "; minor: not yet serious enough for a notification";
    }
    // Skip a sole cause that the incident's text already contains.
    let is_told =
        |cause: &Cause| incident.cause_count == 1 && text.contains(&*escape_control(&cause.cause));
    let causes = incident.causes.iter().take(MAX_CAUSES);
    let causes = causes.filter(|cause| !is_told(cause));
    let mut told = format_paragraph("", &text);
    told.extend(causes.map(|cause| format_paragraph("  ", &format_cause(cause))));
    if let [cause] = &incident.causes[..]
        && !incident.text.contains(&cause.last_error)
    {
        told += &format_paragraph(
            "  ",
            &format!("last error: {:.200}", escape_control(&cause.last_error)),
        );
    }
    let others = incident.cause_count - MAX_CAUSES as i64;
    if others > 0 && !incident.causes.is_empty() {
        let others = group_digits(others.unsigned_abs());
        told +=
            &format!("  {others} other causes; list them with `corndogs dead causes --retried`\n");
    }
    told
}

fn format_cause(cause: &Cause) -> String {
    // Prefer the number of failures, as the dashboard does, because a resolved incident may have no tasks left.
    let tasks = match cause.failures {
        0 => cause.dead + cause.retried,
        failures => failures,
    };
    let unit = match (is_terminal(), cause.failures, tasks) {
        (false, ..) => "",
        (_, 0, 1) => " task",
        (_, 0, _) => " tasks",
        (_, 1, _) => " failed attempt",
        _ => " failed attempts",
    };
    let tasks = group_digits(tasks.unsigned_abs()) + unit;
    match cause.cause.as_str() {
        "" => format!("{tasks} without an error"),
        text => format!("{tasks}: {}", escape_control(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(incidents: Vec<Incident>, counted_percent: i32) -> GetOverviewResponse {
        GetOverviewResponse {
            incidents,
            counted_percent,
            ..GetOverviewResponse::default()
        }
    }

    #[test]
    fn what_goes_wrong_comes_with_its_causes() {
        let cause = |cause: &str, dead| Cause {
            cause: cause.into(),
            dead,
            ..Cause::default()
        };
        let minute = |minute: i64| minute * 60_000_000_000;
        let fails = Incident {
            text: "60,000 tasks failed in charges: 5 causes".into(),
            since: minute(1),
            causes: vec![
                cause("timeout", 3793),
                Cause {
                    failures: 2,
                    ..cause("503", 0)
                },
                cause("", 1),
                cause("x", 1),
            ],
            cause_count: 5,
            ..Incident::default()
        };
        let over = Incident {
            until: minute(5),
            done_at: minute(9),
            causes: Vec::new(),
            ..fails.clone()
        };
        let told = format_incidents(&response(vec![fails], 100));
        let causes = "5 causes\n  3,793: timeout\n  2: 503\n  1 without an error\n  2 other causes";
        assert!(told.contains(causes), "{told}");
        let told = format_incidents(&response(vec![over], 100));
        for words in [
            "no active incidents\nsince 1970-01-01 ",
            "; resolved at 1970-",
            "; expected to clear at about 1970-",
        ] {
            assert!(told.contains(words), "{told}");
        }
    }

    #[test]
    fn all_is_well_only_if_somebody_has_looked() {
        assert_eq!(
            format_incidents(&response(Vec::new(), 100)),
            "no incidents\n\n"
        );
        assert_eq!(format_incidents(&response(Vec::new(), 0)), "");
        assert!(format_incidents(&response(Vec::new(), 7)).contains("7 %"));
    }
}
