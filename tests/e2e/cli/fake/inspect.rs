//! Responses that echo the request's fields, for calls that inspect tasks.

use corndogs::proto::v1alpha1::*;

use super::{ENDLESS, NONE, echo_task};

/// The transitions of a task that was submitted and claimed.
pub fn task_history(request: &GetTaskHistoryRequest) -> GetTaskHistoryResponse {
    let transition = |kind: &str, from: &str, to: &str, attempt| Transition {
        time: attempt * 1_000_000_000,
        kind: kind.into(),
        from_state: from.into(),
        to_state: to.into(),
        worker: request.uuid.clone(),
        attempt,
        ..Transition::default()
    };
    let transitions = [
        transition("submitted", "", "a", 0),
        transition("claimed", "a", "a-working", 1),
    ];
    let transitions = transitions.into_iter().filter(|_| request.uuid != NONE);
    GetTaskHistoryResponse {
        transitions: transitions.collect(),
        dropped: 0,
    }
}

/// One part, which repeats the request's fields.
pub fn parts(request: GetPartsRequest) -> GetPartsResponse {
    if request.uuid == NONE {
        return GetPartsResponse::default();
    }
    let part = Part {
        uuid: request.uuid,
        state: request.page_token,
        is_over: true,
        result: Some("42".into()),
        ..Part::default()
    };
    GetPartsResponse {
        parts: vec![part],
        next_page_token: String::new(),
        total: request.page_size.into(),
    }
}

/// A run with one task.
pub fn run(request: &GetRunRequest) -> GetRunResponse {
    if request.run == NONE {
        return GetRunResponse::default();
    }
    let line = RunLine {
        queue: request.run.clone(),
        state: "a".into(),
        live: 1,
        ..RunLine::default()
    };
    let stuck = match request.run.as_str() {
        "nightly" => "a part of it is dead",
        _ => "",
    };
    GetRunResponse {
        is_known: true,
        submitted: 1,
        lines: vec![line],
        stuck: stuck.into(),
        ..GetRunResponse::default()
    }
}

/// Two pages of one task each, by the token. The task repeats the filter's fields.
pub fn list(request: ListTasksRequest) -> ListTasksResponse {
    let filter = request.filter.unwrap_or_default();
    if filter.uuids.iter().any(|uuid| uuid == NONE) {
        return ListTasksResponse::default();
    }
    let Some(mut task) = echo_task(&request.page_token, &filter.queue, &filter.current_state)
    else {
        return ListTasksResponse::default();
    };
    task.worker = filter.worker;
    task.metadata = filter.metadata;
    task.priority = request.page_size.into();
    let listed = ListedTask {
        task: Some(task),
        is_archived: filter.is_archived.unwrap_or(filter.or_archived),
        is_delayed: filter.is_delayed.unwrap_or(false),
        is_in_flight: filter.is_in_flight.unwrap_or(false),
        ..ListedTask::default()
    };
    let next_page_token = match request.page_token.as_str() {
        "" => "second",
        _ => "",
    };
    ListTasksResponse {
        tasks: vec![listed],
        next_page_token: next_page_token.into(),
        ..ListTasksResponse::default()
    }
}

/// The response to a bulk operation: there are seven tasks, or in one queue always more. A page token there is the act that it belongs to.
pub fn bulk(target: Option<BulkTarget>) -> (i64, i64, String) {
    let target = target.unwrap_or_default();
    let max_tasks = target.max_tasks.unwrap_or(0);
    let filter = target.filter.unwrap_or_default();
    let act = target.act.unwrap_or_default();
    if filter.queue == ENDLESS {
        let is_same = target.page_token.is_empty() || target.page_token == act.id;
        return (max_tasks, max_tasks * i64::from(is_same), act.id);
    }
    let matched = i64::from(filter.queue != NONE) * 7;
    let changed = match max_tasks {
        0 => matched,
        most => matched.min(most),
    };
    let has_more = changed > 0 && changed == max_tasks;
    let token = if has_more {
        filter.current_state
    } else {
        String::new()
    };
    (matched, changed, token)
}
