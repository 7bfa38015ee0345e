//! A diagram of the smallest violating history, with one bar per call.

use std::collections::BTreeMap;

use super::svg::Svg;
use crate::history::{Event, EventKind, Request, Response};

const LEFT: f64 = 110.0;
const WIDTH: f64 = 930.0;
const RIGHT: f64 = 20.0;
const ROW_HEIGHT: f64 = 46.0;
const TOP: f64 = 10.0;

/// A call with its start and its end.
struct Bar<'a> {
    event: &'a Event,
    request: &'a Request,
    from: usize,
    to: Option<(usize, &'a Event)>,
}

/// The picture. The horizontal axis shows the order of starts and ends, not the time: only the order matters.
pub fn draw(events: &[Event]) -> String {
    let bars = bars(events);
    // Two calls of one client can overlap, so each call has its own lane.
    let height = TOP + ROW_HEIGHT * bars.len() as f64 + 10.0;
    let mut svg = Svg::new(LEFT + WIDTH + RIGHT, height);
    let x = |place: usize| LEFT + WIDTH * (place as f64 + 0.5) / events.len().max(1) as f64;
    for (row, bar) in bars.values().enumerate() {
        let top = TOP + ROW_HEIGHT * row as f64;
        let client = &bar.event.client;
        svg.text(0.0, top + 15.0, "label", client);
        let node = format!("node {}", bar.event.node);
        svg.text(0.0, top + 31.0, "small", &node);
        svg.line([LEFT, top + 38.0], [LEFT + WIDTH, top + 38.0], "grid");
        let from = x(bar.from);
        let (until, class) = match bar.to {
            Some((place, end)) => (x(place), end.what.name()),
            None => (LEFT + WIDTH, "unknown"),
        };
        let title = format!("call {}: {}", bar.event.call, describe_request(bar.request));
        svg.rect([from, top + 19.0, until - from, 14.0], class, &title);
        let answer = bar.to.map(|(_, end)| summarize_response(&end.what));
        let words = format!(
            "{}  →  {}",
            describe_request(bar.request),
            answer.unwrap_or_else(|| "no response".to_owned())
        );
        // A text that would leave the picture ends at the end of its bar.
        match from > LEFT + WIDTH * 0.55 {
            true => svg.text(until, top + 14.0, "end small", &words),
            false => svg.text(from, top + 14.0, "small", &words),
        }
    }
    svg.finish("the calls of the smallest history")
}

fn bars(events: &[Event]) -> BTreeMap<u64, Bar<'_>> {
    let mut bars: BTreeMap<u64, Bar> = BTreeMap::new();
    for (place, event) in events.iter().enumerate() {
        if let EventKind::Invoke { request, .. } = &event.what {
            let bar = Bar {
                event,
                request,
                from: place,
                to: None,
            };
            bars.insert(event.call, bar);
        } else if let Some(bar) = bars.get_mut(&event.call) {
            bar.to = Some((place, event));
        }
    }
    bars
}

/// A request in few words.
pub fn describe_request(request: &Request) -> String {
    let name = request.name();
    match request {
        Request::Submit(task) if task.uuid.is_empty() => format!("submit {}", task.payload),
        Request::Submit(task) => format!("submit {} as {}", task.payload, short_uuid(&task.uuid)),
        Request::Claim(claim) => format!("claim {} in {}", claim.state, claim.queue),
        Request::Act(act) => format!(
            "{name} {} in {} by attempt {}",
            short_uuid(&act.uuid),
            act.state,
            act.attempt
        ),
        Request::Get { uuid } | Request::Wait { uuid } => format!("{name} {}", short_uuid(uuid)),
        Request::List { queue } | Request::States { queue } | Request::Effects { queue } => {
            format!("{name} {queue}")
        }
        Request::CancelRun { run } => format!("{name} {run}"),
        Request::SetLimit(limit) | Request::SetStage(limit) => {
            format!("{name} {} to {}", limit.name, limit.amount)
        }
        Request::RemoveLimit { name: limit } | Request::Limits { name: limit } => {
            format!("{name} {limit}")
        }
        Request::Steps(one) => format!("{:?} on {}, attempt {}", one.call, one.uuid, one.attempt),
        Request::SetQueue { queue, .. } => format!("{name} {queue}"),
        Request::Totals { .. } | Request::Status => name.to_owned(),
    }
}

/// An answer, short enough for the picture.
fn summarize_response(what: &EventKind) -> String {
    match what {
        EventKind::Ok {
            answer: Response::Task {
                task: Some(task), ..
            },
        } => {
            let uuid = short_uuid(&task.uuid);
            format!("{uuid} in {}, attempt {}", task.state, task.attempt)
        }
        EventKind::Unknown { .. } => "in doubt".to_owned(),
        what => describe_response(what),
    }
}

/// An answer in few words.
pub fn describe_response(what: &EventKind) -> String {
    match what {
        EventKind::Invoke { .. } => String::new(),
        EventKind::Ok { answer } => match answer {
            Response::Task { task: None, .. } => "nothing".to_owned(),
            Response::Task {
                task: Some(task), ..
            } => task.to_string(),
            Response::List { tasks } => format!("{} tasks", tasks.len()),
            Response::Effects(names) => format!("{} entries", names.len()),
            Response::States { states, .. } => format!("{states:?}"),
            Response::Totals(totals) => format!(
                "{} live, {} submitted, {} archived",
                totals.live, totals.submitted, totals.archived
            ),
            Response::Steps(one) => match one.tasks.as_slice() {
                [] => format!("accepted: {}, {:?}", one.is_accepted, one.steps),
                [task] => format!("{task:?}"),
                tasks => format!("{} tasks", tasks.len()),
            },
            Response::Done | Response::Queue => "done".to_owned(),
            Response::Limits { uses, .. } => {
                let reserved: i64 = uses.iter().map(|one| one.reserved).sum();
                let spent: i64 = uses.iter().map(|one| one.spent).sum();
                format!("{reserved} reserved, {spent} spent")
            }
            Response::Run { is_known: true } => "canceled".to_owned(),
            Response::Run { is_known: false } => "no such run".to_owned(),
            Response::Status(view) => {
                format!("node {} is the leader in term {}", view.leader, view.term)
            }
        },
        EventKind::Fenced { .. } => "rejected: stale attempt".to_owned(),
        EventKind::Fail { why } => format!("failed: {why}"),
        EventKind::Unknown { why } => format!("in doubt: {why}"),
    }
}

fn short_uuid(uuid: &str) -> &str {
    uuid.get(..8).unwrap_or(uuid)
}
