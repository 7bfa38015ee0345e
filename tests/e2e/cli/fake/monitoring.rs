//! The fake server's incidents and their causes.

use corndogs::proto::v1alpha1::*;

use super::NONE;

/// A minute of 1970.
const fn minute(minute: i64) -> i64 {
    minute * 60_000_000_000
}

/// An outage that is over, and a queue that waits for somebody.
pub fn overview(request: &GetOverviewRequest) -> GetOverviewResponse {
    if request.search == NONE {
        return GetOverviewResponse::default();
    }
    let queue = QueueOverview {
        queue: "mail".to_owned(),
        waiting: 3,
        needs: vec!["unclaimed".to_owned()],
        ..QueueOverview::default()
    };
    let outage = Incident {
        kind: "failing".to_owned(),
        text: "60,000 tasks failed in charges and refunds: 2 causes".to_owned(),
        since: minute(1),
        until: minute(6),
        done_at: minute(25),
        queues: vec!["charges".to_owned(), "refunds".to_owned()],
        causes: vec![cause("timeout after *s", 3793)],
        cause_count: 1,
        ..Incident::default()
    };
    let paused = Incident {
        kind: "paused".to_owned(),
        text: "mail is paused, and 3 tasks wait".to_owned(),
        since: minute(2),
        queues: vec!["mail".to_owned()],
        ..Incident::default()
    };
    let incidents = match request.with_incidents {
        true => vec![paused, outage],
        false => Vec::new(),
    };
    GetOverviewResponse {
        queue_count: 1,
        waiting: 3,
        queues: vec![queue],
        incidents,
        counted_percent: 100,
        ..GetOverviewResponse::default()
    }
}

fn cause(text: &str, dead: i64) -> Cause {
    let queues = [("charges", dead - 1), ("refunds", 1)];
    let queues = queues.map(|(queue, dead)| CauseInQueue {
        queue: queue.to_owned(),
        dead,
        ..CauseInQueue::default()
    });
    let tenants = CauseValues {
        key: "tenant".to_owned(),
        count: 8,
        most: vec![ValueCount {
            value: "acme".to_owned(),
            tasks: 900,
        }],
    };
    Cause {
        cause: text.to_owned(),
        dead,
        queues: queues.into(),
        first_time: minute(1),
        last_time: minute(6),
        values: vec![tenants],
        ..Cause::default()
    }
}

/// Two causes, on a page each; with those that are still tried, the second has one more.
pub fn causes(request: &ListCausesRequest) -> ListCausesResponse {
    if request.queue == NONE {
        return ListCausesResponse {
            counted_percent: 100,
            ..ListCausesResponse::default()
        };
    }
    let is_first = request.page_token.is_empty();
    let mut cause = match is_first {
        true => cause("timeout after *s", 3793),
        false => cause("", 7),
    };
    cause.retried = i64::from(!is_first && !request.only_dead);
    ListCausesResponse {
        capabilities: Vec::new(),
        causes: vec![cause],
        next_page_token: if is_first { "second" } else { "" }.to_owned(),
        cause_count: 2,
        read_at: minute(7),
        counted_percent: 100,
        is_filtered: false,
    }
}

/// The same by queue.
pub fn dead_causes(request: &ListDeadCausesRequest) -> ListDeadCausesResponse {
    let cause = |queue: &str, tasks| DeadCause {
        queue: queue.to_owned(),
        cause: "timeout after *s".to_owned(),
        tasks,
        last_time: tasks,
        ..DeadCause::default()
    };
    let causes = match request.queue == NONE {
        true => Vec::new(),
        false => vec![cause("refunds", 1), cause("charges", 3792)],
    };
    ListDeadCausesResponse {
        causes,
        read_at: minute(7),
        ..ListDeadCausesResponse::default()
    }
}

/// A run that is stuck; its name is `nightly`.
pub fn runs(request: &ListRunsRequest) -> ListRunsResponse {
    let run = RunSummary {
        run: "nightly".to_owned(),
        state: "stuck".to_owned(),
        submitted: 9,
        completed: 7,
        dead: 1,
        stuck: "a part of it is dead".to_owned(),
        ..RunSummary::default()
    };
    let is_asked = |run: &RunSummary| {
        let is_state = request.state.is_empty() || request.state == run.state;
        is_state && run.run.contains(&request.search)
    };
    ListRunsResponse {
        runs: [run].into_iter().filter(is_asked).collect(),
        next_page_token: String::new(),
    }
}

/// Two minutes, and a deployment in the first.
pub fn stats_history(request: &GetHistoryRequest) -> GetHistoryResponse {
    let events = EventCounts {
        submitted: i64::from(request.queue != NONE),
        ..EventCounts::default()
    };
    let step = |at| HistoryStep {
        start: minute(at),
        events: Some(events),
        ..HistoryStep::default()
    };
    let mark = Mark {
        time: minute(1) + 7_500_000_000,
        kind: "mark".to_owned(),
        text: "shop 2.4.1".to_owned(),
        who: "ann".to_owned(),
    };
    GetHistoryResponse {
        steps: vec![step(1), step(2)],
        step_length_s: 60,
        is_complete: true,
        marks: vec![mark],
    }
}

/// The queue's tasks now; nobody has heard of `none`.
pub fn queue_stats(request: &GetQueueFiguresRequest) -> GetQueueFiguresResponse {
    let line = LineFigures {
        queue: match request.queue.as_str() {
            "" => "mail".to_owned(),
            queue => queue.to_owned(),
        },
        live: 1,
        ..LineFigures::default()
    };
    GetQueueFiguresResponse {
        lines: [line]
            .into_iter()
            .filter(|line| line.queue != NONE)
            .collect(),
        is_complete: true,
        ..GetQueueFiguresResponse::default()
    }
}
