//! Converts between the history's types and the protocol's messages.

use std::collections::HashMap;

use tonic::Request as Message;
use tonic::metadata::AsciiMetadataValue;

use crate::history::{
    Claim, ClusterView, Handler, Limit, LimitUsage, NodeView, ObservedTask, Response, TaskSpec,
    WorkerOperation, payload,
};
use crate::proto::cluster::StatusResponse;
use crate::proto::v1alpha1::*;

pub fn submit_request(task: &TaskSpec) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: task.queue.clone(),
        payload: payload::expand(&task.payload),
        priority: task.priority,
        uuid: task.uuid.clone(),
        claim_timeout: task.lease_s,
        unique_key: task.newest_key.clone(),
        unique_mode: match task.newest_key.is_empty() {
            true => UniqueMode::Keep.into(),
            false => UniqueMode::Replace.into(),
        },
        queue_retry_backoff: (!task.has_default_backoff).then_some(false),
        keep_result: task.keeps_result,
        expires_in: task.expires_s,
        after: task.after.clone(),
        // The workload cancels some parts, and the check expects their joins to run.
        if_part_fails: match task.after.is_empty() {
            true => IfPartFails::Unspecified.into(),
            false => IfPartFails::Run.into(),
        },
        before: task.before.clone(),
        run: task.run.clone(),
        metadata: task.metadata.clone().into_iter().collect(),
        costs: task.costs.clone().into_iter().collect(),
        ..Default::default()
    }
}

pub fn claim_request(claim: &Claim) -> GetNextTaskRequest {
    let is_weighted = claim.weight > 0;
    GetNextTaskRequest {
        queues: Vec::from_iter(is_weighted.then(|| "empty".to_owned())),
        queue_weights: HashMap::from_iter(is_weighted.then(|| (claim.queue.clone(), claim.weight))),
        queue: claim.queue.clone(),
        current_state: claim.state.clone(),
        worker: claim.worker.clone(),
        wait_ms: claim.wait_ms,
        ..Default::default()
    }
}

pub fn update_request(act: &WorkerOperation, new_state: &str, priority: i64) -> UpdateTaskRequest {
    UpdateTaskRequest {
        uuid: act.uuid.clone(),
        queue: act.queue.clone(),
        current_state: act.state.clone(),
        attempt: act.attempt,
        new_state: new_state.to_owned(),
        priority: Some(priority),
        ..Default::default()
    }
}

pub fn complete_request(act: &WorkerOperation, next: Option<&TaskSpec>) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: act.uuid.clone(),
        queue: act.queue.clone(),
        current_state: act.state.clone(),
        attempt: act.attempt,
        next_task: next.map(submit_request),
        result: act.result.clone().map(String::into_bytes),
        handler: act.handler.map(handler_report),
        used: used_units(act),
        ..Default::default()
    }
}

pub fn cancel_request(act: &WorkerOperation) -> CancelTaskRequest {
    CancelTaskRequest {
        uuid: act.uuid.clone(),
        queue: act.queue.clone(),
        current_state: act.state.clone(),
        attempt: act.attempt,
        force: false,
    }
}

fn used_units(act: &WorkerOperation) -> HashMap<String, i64> {
    let reports = act.report.iter();
    reports.flat_map(|report| report.used.clone()).collect()
}

pub fn fail_request(act: &WorkerOperation) -> FailTaskRequest {
    let report = act.report.clone().unwrap_or_default();
    FailTaskRequest {
        uuid: act.uuid.clone(),
        queue: act.queue.clone(),
        current_state: act.state.clone(),
        attempt: act.attempt,
        message: "released".into(),
        used: used_units(act),
        pause_limits: report.pause_limits,
        retry_after: report.retry_after_s,
        handler: act.handler.map(handler_report),
        ..Default::default()
    }
}

pub fn release_request(act: &WorkerOperation) -> ReleaseTaskRequest {
    ReleaseTaskRequest {
        uuid: act.uuid.clone(),
        attempt: act.attempt,
        has_begun: act.handler != Some(Handler::Unstarted),
        handler: act.handler.map(handler_report),
        used: used_units(act),
        ..Default::default()
    }
}

pub fn extend_request(act: &WorkerOperation) -> ExtendTaskRequest {
    let (only_handler, timeout) = match act.handler {
        Some(Handler::Receipt { lease_s }) => (true, lease_s),
        _ => (false, 0),
    };
    ExtendTaskRequest {
        handler: act.handler.map(handler_report),
        only_handler,
        timeout,
        uuid: act.uuid.clone(),
        queue: act.queue.clone(),
        current_state: act.state.clone(),
        attempt: act.attempt,
        ..Default::default()
    }
}

fn handler_report(handler: Handler) -> HandlerReport {
    let (state, running_attempt, run_time_us) = match handler {
        Handler::Starting { running_attempt } => (HandlerState::Starting, running_attempt, 0),
        Handler::Receipt { .. } | Handler::Running => (HandlerState::Running, 0, 0),
        Handler::Ended { run_time_us } => (HandlerState::Ended, 0, run_time_us),
        Handler::Unstarted => (HandlerState::Ended, 0, 0),
    };
    HandlerReport {
        state: state.into(),
        running_attempt,
        run_time_us,
        ..Default::default()
    }
}

pub fn set_limit_request(limit: &Limit) -> SetLimitRequest {
    let limit = crate::proto::v1alpha1::Limit {
        name: limit.name.clone(),
        queues: limit.queues.clone(),
        stage: limit.stage.clone(),
        by: limit.by.clone(),
        unit: limit.unit.clone(),
        amount: Some(if limit.amount == 0 { -1 } else { limit.amount }),
        per: limit.per_s,
        amounts: limit.amounts.clone().into_iter().collect(),
        ..Default::default()
    };
    SetLimitRequest {
        limit: Some(limit),
        remove: false,
    }
}

pub fn set_stage_request(limit: &Limit) -> SetQueueRequest {
    let (amount, per) = (limit.amount, limit.per_s);
    let stage = SetStage {
        stage: limit.stage.clone(),
        max_in_flight: (per == 0).then_some(amount),
        rate_limit: (per > 0).then_some(RateLimit { amount, per }),
        ..Default::default()
    };
    SetQueueRequest {
        queue: limit.queues.first().cloned().unwrap_or_default(),
        stage: Some(stage),
        ..Default::default()
    }
}

/// A response about one limit.
pub fn limits_response(answer: GetLimitsResponse) -> Response {
    let uses = answer.uses.into_iter().map(|one| LimitUsage {
        limit: one.limit,
        key: one.key,
        reserved: one.reserved,
        spent: one.spent,
    });
    Response::Limits {
        holds: !answer.limits.is_empty() && answer.preparing.is_empty(),
        uses: uses.collect(),
    }
}

/// The task as the history shows it.
pub fn to_observed_task(task: Task) -> ObservedTask {
    ObservedTask {
        uuid: task.uuid,
        queue: task.queue,
        payload: payload::name_of(&task.payload),
        is_archived: matches!(
            task.current_state.as_str(),
            "completed" | "canceled" | "expired"
        ),
        state: task.current_state,
        auto_target_state: task.auto_target_state,
        attempt: task.attempt,
        priority: task.priority,
        submit_time_ns: task.submit_time,
        update_time_ns: task.update_time,
        timeout_s: task.timeout,
        is_reserved: task.is_reserved,
        is_prefetched: false,
        result: None,
    }
}

pub fn task_response(task: Option<Task>, next: Option<Task>) -> Response {
    let [task, next] = [task, next].map(|task| task.map(|task| Box::new(to_observed_task(task))));
    Response::Task { task, next }
}

pub fn from_listed_task(listed: ListedTask) -> Option<ObservedTask> {
    let is_archived = listed.is_archived;
    listed.task.map(|task| ObservedTask {
        is_archived,
        ..to_observed_task(task)
    })
}

/// Nodes that did not answer are left out.
pub fn to_cluster_view(status: StatusResponse) -> ClusterView {
    let nodes = status.nodes.into_iter();
    let nodes = nodes.filter(|node| node.role != "unreachable");
    ClusterView {
        leader: status.leader,
        term: status.term,
        cluster_id: status.cluster_id,
        nodes: nodes
            .map(|node| NodeView {
                id: node.id,
                applied: node.applied_index,
                hash: format!("{:016x}", node.state_hash),
            })
            .collect(),
    }
}

pub fn with_idempotency_key<T>(message: T, key: Option<&str>) -> Message<T> {
    let mut message = Message::new(message);
    let value = key.and_then(|key| AsciiMetadataValue::try_from(key).ok());
    if let Some(value) = value {
        message.metadata_mut().insert("idempotency-key", value);
    }
    message
}
