//! Why is a queue late? Answered in a sentence, for the person on call.

use super::late::{LateQueue, Slower};
use super::overview::QueueSummary;
use crate::store::stats::Event;

const S_NS: i64 = 1_000_000_000;

/// Why a queue's tasks have waited for a minute or longer; empty if they haven't.
pub fn sentence(queue: &QueueSummary, now_ns: i64) -> String {
    let Some((since_ns, why)) = &queue.late else {
        return String::new();
    };
    let waited = length(now_ns.saturating_sub(*since_ns));
    let most = queue
        .settings
        .as_ref()
        .map_or(0, |settings| settings.max_in_flight);
    let in_flight = queue.tasks.in_flight;
    let busy = in_flight.max(why.busy);
    let claimed = queue.activity.cell.count(Event::Claimed);
    let who = match why.workers {
        _ if queue.needs.contains(&"paused") => "it is paused".to_owned(),
        _ if claimed == 0 && in_flight == 0 => {
            "nobody has taken a task in the last hour".to_owned()
        }
        _ if most > 0 && in_flight >= most => {
            format!("its limit of {most} tasks in flight is reached")
        }
        // Workers needn't give their names.
        0 => format!(
            "workers took {} in the last hour, and hold {in_flight} now",
            tasks(claimed)
        ),
        1 if busy >= 1 => "its only worker is busy".to_owned(),
        2 if busy >= 2 => "both workers are busy".to_owned(),
        1 => "its only worker took tasks in the last hour, and holds none now".to_owned(),
        workers if busy >= workers => format!("all {workers} workers are busy"),
        workers => {
            format!("{workers} workers took tasks in the last hour, and hold {in_flight} now")
        }
    };
    let pace = pace(why, now_ns);
    let limits = match queue.needs.contains(&"paused") {
        true => String::new(),
        false => limits(queue),
    };
    format!("{} is late by {waited}: {who}{pace}{limits}", queue.name)
}

/// Limits that hold back tasks although workers have time; which ones, only each claim knows.
fn limits(queue: &QueueSummary) -> String {
    let Some(settings) = &queue.settings else {
        return String::new();
    };
    let limits = [
        (settings.max_in_flight_per_group, "in flight a group"),
        (settings.max_claims_per_s, "claims a second"),
    ];
    let limits = limits.iter().filter(|(limit, _)| *limit > 0);
    let limits: Vec<String> = limits.map(|(limit, of)| format!("{limit} {of}")).collect();
    match &limits[..] {
        [] if !settings.order_by.is_empty() => {
            let keys = settings.order_by.join("/");
            let dead = match settings.dead_stops_order && queue.tasks.dead > 0 {
                true => ", and behind a dead one until somebody requeues or purges that",
                false => "",
            };
            format!("; its tasks of the same {keys} wait for each other{dead}")
        }
        [] => String::new(),
        limits => format!(
            "; its limit of {} may hold tasks back",
            limits.join(" and of ")
        ),
    }
}

fn pace(why: &LateQueue, now_ns: i64) -> String {
    let Some(Slower {
        since_ns,
        before_us,
        now_us,
    }) = why.slower
    else {
        return String::new();
    };
    let us = |us: u64| length(i64::try_from(us).unwrap_or(i64::MAX).saturating_mul(1000));
    let since = length(now_ns.saturating_sub(since_ns));
    format!(
        ", and for {since} work has taken {}, {} before",
        us(now_us),
        us(before_us)
    )
}

fn tasks(count: u64) -> String {
    match count {
        1 => "1 task".to_owned(),
        count => format!("{count} tasks"),
    }
}

/// A length of time as people say it.
fn length(ns: i64) -> String {
    let (ms, s) = (ns / 1_000_000, ns / S_NS);
    match s {
        ..1 => format!("{ms} ms"),
        1..10 => format!("{s}.{} s", ms % 1000 / 100),
        10..60 => format!("{s} s"),
        60..3600 => format!("{} min", s / 60),
        3600..86_400 => format!("{} h {} min", s / 3600, s % 3600 / 60),
        _ => format!("{} days", s / 86_400),
    }
}
