//! The table of all calls, with the handler, required role and audit record of each.
//!
//! A call's metrics, authorization, audit record, and gRPC and Connect routes are all derived from its entry here.
//! `docs/rules/permissions.md` lists the calls and their roles, and a test compares that table with the server.
//! Only calls that require `COUNT` or `MONITOR` admit the role `monitor`, so their responses must omit the content of tasks.

use std::sync::Arc;

use super::admin::{backups, cluster};
use super::monitoring::incidents::notifications;
use super::monitoring::{
    annotations, connected_workers, dead_causes, live_causes, log_deletion, overview, pipeline,
    scaler, setting_changes, stats,
};
use super::queues::{counts, limit_changes, limit_usage, schedules, settings};
use super::raw_codec::{CallHandler, box_reply, box_reply_stream, decode_request};
use super::records;
use super::request::audit::{
    AuditContext, summarize_request, summarize_settings_request, summarize_update,
};
use super::request::authorization::{
    ADMIN, AccessControlled, CANCEL, COUNT, INSPECT, MONITOR, OPERATE, READ, RoleCheck, SUBMIT,
    WORK,
};
use super::request::backend::Backend;
use super::request::call_runner::CallRunner;
use super::tasks::{
    bulk, celery, completions, finish_attempt, id_lookup, inspect, lifecycle, list, logs, rerun,
    steps, submit, submit_each,
};
use super::wire::bulk_requests;
use super::workflows::{cancel_run, get_run, list_runs, parts};
use crate::access::{AccessDenied, RoleScope};
use crate::background::pin_in_place;
use crate::proto::cluster::*;
use crate::proto::v1alpha1::*;
use crate::queue::rules::notices;

/// How far a client's clock may be ahead. A timeout sweep for a later time would expire other workers' leases early.
const MAX_CLOCK_SKEW_NS: i64 = 10_000_000_000;

/// Each call is written as `Name: kind(function)`, where `kind` is the [`CallRunner`] method that runs the function.
/// The request type and the authorization check follow. Calls that operators make also specify their audit subject and,
/// if several calls can form one bulk operation, their bulk target. The checks for KEDA and worker stream requests are
/// in `scaler` and `work`.
macro_rules! calls {
    ($($service:literal { $(
        $name:ident: $kind:ident($function:path)
        $(, $request:ty: $needs:expr $(, audit: $subject:expr $(, act: $act:expr)?)?)?;
    )* })*) => {
        /// All calls except the worker stream, each with its metrics.
        #[expect(non_snake_case, reason = "the fields use the protocol's method names")]
        pub struct Calls {
            /// The state that all calls share.
            pub backend: Arc<Backend>,
            $($($name: CallRunner,)*)*
        }

        impl Calls {
            /// Registers the metrics of all calls.
            pub fn new(backend: Arc<Backend>) -> Self {
                Self {
                    $($($name: CallRunner::new(stringify!($name), &backend),)*)*
                    backend,
                }
            }
        }

        /// Returns the handler for a path, or `None` if there is no such call.
        pub fn answer(path: &str) -> Option<CallHandler<Calls>> {
            match path {
                $($(concat!("/", $service, "/", stringify!($name)) => {
                    Some(calls!(@answer $kind $name $function))
                })*)*
                _ => None,
            }
        }

        $($($(impl AccessControlled for $request {
            fn check(&self, needs: &mut RoleCheck) -> Result<(), AccessDenied> {
                let check: fn(&Self, &mut RoleCheck) -> Result<(), AccessDenied> = $needs;
                check(self, needs)
            }

            $(fn audit_subject(&self, act: &AuditContext) -> Option<String> {
                let subject: fn(&Self, &AuditContext) -> Option<String> = $subject;
                subject(self, act)
            }

            $(fn bulk_operation(&self) -> Option<&Act> {
                let act: fn(&Self) -> Option<&BulkTarget> = $act;
                act(self)?.act.as_ref()
            })?)?
        })?)*)*
    };
    (@answer stream $name:ident $function:path) => {
        CallHandler::Stream(|calls, request| Box::pin(async move {
            let answer = $function(&calls.backend, decode_request(request)?, &calls.$name);
            Ok(box_reply_stream(answer.await?))
        }))
    };
    (@answer $kind:ident $name:ident $function:path) => {
        CallHandler::One(|calls, request| pin_in_place(|| async move {
            bulk_requests::check_protobuf(stringify!($name), request.get_ref())?;
            let backend = &*calls.backend;
            let work = |request, more| $function(backend, request, more);
            Ok(box_reply(calls.$name.$kind(decode_request(request)?, work).await?))
        }))
    };
}

calls! {
    "corndogs.v1alpha1.CorndogsService" {
        SubmitTask: delegate(submit::submit),
            SubmitTaskRequest: |r, needs| {
                needs.require_on_queue(SUBMIT, &r.queue)?;
                r.after.iter().try_for_each(|part| needs.require_on_task(INSPECT, part, "", 0))?;
                r.before.iter().try_for_each(|join| needs.require_on_task(SUBMIT, join, "", 0))
            };
        SubmitTasks: delegate(submit::submit_batch),
            SubmitTasksRequest: |r, needs| {
                needs.require(SUBMIT, RoleScope::AnyQueue)?;
                r.tasks.iter().try_for_each(|task| task.check(needs))
            };
        // Each submit is authorized separately.
        SubmitEach: delegate(submit_each::submit),
            SubmitEachRequest: |_, needs| needs.require(SUBMIT, RoleScope::AnyQueue);
        GetNextTask: delegate(lifecycle::claim),
            GetNextTaskRequest: |r, needs| {
                if r.queues.is_empty() || !r.queue.is_empty() {
                    needs.require_on_queue(WORK, &r.queue)?;
                }
                r.queues.iter().try_for_each(|queue| needs.require(WORK, RoleScope::Queue(queue)))
            };
        GetNextTasks: delegate(lifecycle::claim_batch),
            GetNextTasksRequest: |r, needs| match &r.next {
                Some(next) => next.check(needs),
                None => needs.require_on_queue(WORK, ""),
            };
        UpdateTask: delegate(lifecycle::update),
            UpdateTaskRequest: |r, needs| {
                needs.require_on_task(WORK, &r.uuid, &r.queue, r.attempt)?;
                r.claim_next.iter().try_for_each(|claim| claim.check(needs))
            };
        CompleteTask: delegate(completions::complete),
            CompleteTaskRequest: |r, needs| {
                needs.require_on_task(WORK, &r.uuid, &r.queue, r.attempt)?;
                r.claim_next.iter().try_for_each(|claim| claim.check(needs))?;
                let mut submits = r.further_tasks.iter().chain(&r.next_task);
                submits.try_for_each(|submit| submit.check(needs))
            };
        // Each task is authorized separately (`completions::batches::authorize_each`).
        CompleteTasks: delegate(completions::complete_batch),
            CompleteTasksRequest: |_, needs| needs.require(WORK, RoleScope::AnyQueue);
        ExtendTask: delegate(lifecycle::extend),
            ExtendTaskRequest: |r, needs| needs.require_on_task(WORK, &r.uuid, &r.queue, r.attempt);
        FailTask: run_audited(lifecycle::fail),
            FailTaskRequest: |r, needs| needs.require_on_task(WORK, &r.uuid, &r.queue, r.attempt),
            audit: |r, act| act.is_operator_change(r.attempt).then(|| summarize_request(r));
        ReleaseTask: delegate(lifecycle::release),
            ReleaseTaskRequest: |r, needs| needs.require_on_task(WORK, &r.uuid, "", r.attempt);
        CancelTask: run_audited(lifecycle::cancel),
            CancelTaskRequest: |r, needs| needs.require_on_task(CANCEL, &r.uuid, &r.queue, r.attempt),
            audit: |r, act| act.is_operator_change(r.attempt).then(|| summarize_request(r));
        CleanUpTimedOut: run_audited(lifecycle::sweep_timeouts),
            CleanUpTimedOutRequest: |r, needs| {
                let role = if is_in_future(r, needs.now_ns()) { OPERATE } else { WORK };
                needs.require_on_filter(role, &r.queue, RoleScope::AllQueues)
            },
            audit: |r, act| is_in_future(r, act.now_ns).then(|| summarize_request(r));

        BeginStep: run_write(steps::begin),
            BeginStepRequest: |r, needs| needs.require_on_task(WORK, &r.uuid, "", r.attempt);
        SaveStep: run_write(steps::save),
            SaveStepRequest: |r, needs| needs.require_on_task(WORK, &r.uuid, "", r.attempt);
        SuspendTask: run_write(steps::suspend),
            SuspendTaskRequest: |r, needs| {
                needs.require_on_task(WORK, &r.uuid, "", r.attempt)?;
                r.waits.iter().flat_map(|wait| &wait.child).try_for_each(|child| child.check(needs))
            };
        SignalTask: run_audited(steps::signal),
            SignalTaskRequest: |r, needs| {
                let role = if r.ends_wait { OPERATE } else { SUBMIT };
                match r.unique_key.is_empty() {
                    true => needs.require_on_task(role, &r.uuid, &r.queue, 0),
                    false => needs.require_on_queue(role, &r.queue),
                }
            },
            audit: |r, _| Some(summarize_request(&SignalTaskRequest { value: Default::default(), ..r.clone() }));
        SendMessage: run_audited(steps::send),
            SendMessageRequest: |r, needs| match &r.submit {
                Some(submit) => submit.check(needs),
                None if r.unique_key.is_empty() => needs.require_on_task(SUBMIT, &r.uuid, &r.queue, 0),
                None => needs.require_on_queue(SUBMIT, &r.queue),
            },
            audit: |r, _| Some(steps::audit_subject(r));
        GetStep: run_long_poll(steps::get_one),
            GetStepRequest: |r, needs| match r.unique_key.is_empty() {
                true => needs.require_on_task(INSPECT, &r.uuid, "", 0),
                false => needs.require_on_queue(INSPECT, &r.queue),
            };
        GetSteps: run_read(steps::get),
            GetStepsRequest: |r, needs| needs.require_on_task(INSPECT, &r.uuid, "", 0);

        GetTaskStateByID: run_read(inspect::get_state),
            GetTaskStateByIdRequest: |r, needs| needs.require_on_task(INSPECT, &r.uuid, "", 0);
        GetTask: run_long_poll(inspect::get_task),
            GetTaskRequest: |r, needs| match r.unique_key.is_empty() {
                true => needs.require_on_task(INSPECT, &r.uuid, "", 0),
                false => needs.require_on_filter(INSPECT, &r.queue, RoleScope::AnyQueue),
            };
        GetTaskHistory: run_read(inspect::get_history),
            GetTaskHistoryRequest: |r, needs| needs.require_on_task(INSPECT, &r.uuid, "", 0);
        // Each write is authorized separately. Repeating one is harmless, so the call stores no idempotency record.
        WriteTaskLogs: run_read(logs::write),
            WriteTaskLogsRequest: |_, needs| needs.require(WORK, RoleScope::AnyQueue);
        ReadTaskLogs: run_read(logs::read),
            ReadTaskLogsRequest: |r, needs| needs.require_on_task(READ, &r.uuid, "", 0);
        DeleteTaskLogs: run_audited(log_deletion::delete),
            DeleteTaskLogsRequest: |r, needs| match r.queue.is_empty() {
                true => needs.require_on_task(OPERATE, &r.uuid, "", 0),
                false => needs.require(OPERATE, RoleScope::Queue(&r.queue)),
            },
            audit: |r, _| Some(summarize_request(r));
        GetParts: run_read(parts::get),
            GetPartsRequest: |r, needs| needs.require_on_task(INSPECT, &r.uuid, "", 0);
        ListTasks: run_read(list::list),
            ListTasksRequest: |r, needs| {
                let queue = r.filter.as_ref().map_or("", |filter| &filter.queue);
                needs.require_on_filter(READ, queue, RoleScope::AnyQueue)
            };
        ListDeadCauses: run_read(dead_causes::list),
            ListDeadCausesRequest: |r, needs| needs.require_on_filter(READ, &r.queue, RoleScope::AnyQueue);
        ListCauses: run_read(live_causes::list),
            ListCausesRequest: |r, needs| needs.require_on_filter(READ, &r.queue, RoleScope::AnyQueue);

        GetRun: run_long_poll(get_run::get),
            GetRunRequest: |_, needs| needs.require(INSPECT, RoleScope::AnyQueue);
        ListRuns: run_read(list_runs::list),
            ListRunsRequest: |_, needs| needs.require(READ, RoleScope::AnyQueue);
        // The command carries the queues on which the caller has the role (`cancel_run`).
        CancelRun: run_audited(cancel_run::cancel),
            CancelRunRequest: |_, needs| needs.require(CANCEL, RoleScope::AnyQueue),
            audit: |r, act| (act.is_by_hand || act.is_operator_change(0)).then(|| format!("{}{}", r.run, if r.undo { ", undone" } else if r.force { ", forced" } else { "" }));

        CancelTasks: run_audited(bulk::cancel_tasks),
            CancelTasksRequest: |r, needs| needs.require_for_bulk(r.target.as_ref()),
            audit: |r, _| Some(summarize_request(r)), act: |r| r.target.as_ref();
        RequeueTasks: run_audited(bulk::requeue_tasks),
            RequeueTasksRequest: |r, needs| needs.require_for_bulk(r.target.as_ref()),
            audit: |r, _| Some(summarize_request(r)), act: |r| r.target.as_ref();
        RerunTask: run_audited(rerun::rerun),
            RerunTaskRequest: |r, needs| needs.require_on_task(OPERATE, &r.uuid, "", 0),
            audit: |r, _| Some(format!("{}{}", r.uuid, if r.payload.is_some() { ", with a new payload" } else { "" }));
        // Updating a single task requires the same role as UpdateTask, unless it is moved or rescheduled.
        UpdateTasks: run_audited(bulk::update_tasks),
            UpdateTasksRequest: |r, needs| {
                if !r.new_queue.is_empty() {
                    needs.require(OPERATE, RoleScope::Queue(&r.new_queue))?;
                }
                let roles = if r.new_queue.is_empty() && r.due_time.is_none() { WORK } else { OPERATE };
                match single_target(r) {
                    Some((uuid, queue)) => needs.require_on_task(roles, uuid, queue, 0),
                    None => needs.require_for_bulk(r.target.as_ref()),
                }
            },
            audit: |r, act| (act.may_operate || single_target(r).is_none()).then(|| summarize_update(r)), act: |r| r.target.as_ref();

        GetQueues: run_read(counts::get_queues),
            GetQueuesRequest: |_, needs| needs.require(COUNT, RoleScope::AnyQueue);
        GetQueueTaskCounts: run_read(counts::get_by_queue),
            GetQueueTaskCountsRequest: |_, needs| needs.require(COUNT, RoleScope::AnyQueue);
        GetTaskStateCounts: run_read(counts::get_by_state),
            GetTaskStateCountsRequest: |r, needs| needs.require_on_filter(COUNT, &r.queue, RoleScope::AnyQueue);
        GetQueueAndStateCounts: run_read(counts::get_by_queue_and_state),
            GetQueueAndStateCountsRequest: |_, needs| needs.require(COUNT, RoleScope::AnyQueue);

        GetOverview: run_read(overview::get),
            GetOverviewRequest: |_, needs| needs.require(MONITOR, RoleScope::AnyQueue);
        GetQueueFigures: run_read(stats::get_queues),
            GetQueueFiguresRequest: |r, needs| needs.require_on_filter(MONITOR, &r.queue, RoleScope::AnyQueue);
        GetPipeline: run_read(pipeline::get),
            GetPipelineRequest: |r, needs| needs.require(MONITOR, RoleScope::Queue(&r.queue));
        GetFunctions: run_read(stats::get_functions),
            GetFunctionsRequest: |r, needs| needs.require_on_filter(MONITOR, &r.queue, RoleScope::AnyQueue);
        GetWorkers: run_read(stats::get_workers),
            GetWorkersRequest: |r, needs| needs.require_on_filter(MONITOR, &r.queue, RoleScope::AnyQueue);
        ListConnectedWorkers: run_read(connected_workers::list),
            ListConnectedWorkersRequest: |r, needs| needs.require_on_filter(MONITOR, &r.queue, RoleScope::AnyQueue);
        GetHistory: run_read(stats::get_history),
            GetHistoryRequest: |r, needs| needs.require_on_filter(MONITOR, &r.queue, RoleScope::AnyQueue);

        SetQueue: run_audited(setting_changes::set_queue),
            SetQueueRequest: |r, needs| needs.require(OPERATE, RoleScope::Queue(&r.queue)),
            audit: |r, _| Some(summarize_settings_request(r));
        GetQueue: run_read(settings::get),
            GetQueueRequest: |r, needs| needs.require(COUNT, RoleScope::Queue(&r.queue));
        ListQueueSettings: run_read(settings::list),
            ListQueueSettingsRequest: |_, needs| needs.require(MONITOR, RoleScope::AnyQueue);

        // The queues of an existing limit are checked when the command is built (`limit_changes`).
        SetLimit: run_audited(setting_changes::set_limit),
            SetLimitRequest: |r, needs| {
                needs.require(OPERATE, RoleScope::AnyQueue)?;
                let queues = r.limit.iter().flat_map(|limit| &limit.queues);
                queues.into_iter().try_for_each(|queue| needs.require(OPERATE, RoleScope::Queue(queue)))
            },
            audit: |r, _| Some(limit_changes::audit_subject(r));
        GetLimits: run_read(limit_usage::get),
            GetLimitsRequest: |_, needs| needs.require(MONITOR, RoleScope::AnyQueue);
        PauseLimit: run_audited(setting_changes::pause_limit),
            PauseLimitRequest: |_, needs| needs.require(OPERATE, RoleScope::AnyQueue),
            audit: |r, _| Some(summarize_request(r));
    }

    "corndogs.v1alpha1.FrameworkService" {
        FinishAttempt: run_write(finish_attempt::finish),
            FinishAttemptRequest: |r, needs| {
                needs.require(WORK, RoleScope::AnyQueue)?;
                r.complete.iter().try_for_each(|complete| complete.check(needs))?;
                r.fail.iter().try_for_each(|fail| fail.check(needs))?;
                r.cancel.iter().try_for_each(|cancel| needs.require_on_task(WORK, &cancel.uuid, "", cancel.attempt))?;
                r.tasks.iter().try_for_each(|task| task.check(needs))?;
                r.records.iter().try_for_each(|writes| writes.check(needs))
            };
        FindTasks: run_read(id_lookup::find),
            FindTasksRequest: |_, needs| needs.require(INSPECT, RoleScope::AnyQueue);
    }

    "corndogs.v1alpha1.RecordService" {
        WriteRecords: run_audited(records::write),
            WriteRecordsRequest: |r, needs| {
                let has_notice = r.writes.iter().any(|write| write.key.starts_with(notices::KEY));
                needs.require(if has_notice { WORK } else { CANCEL }, RoleScope::Queue(&r.namespace))
            },
            audit: |r, _| celery::control::audit_subject(r);
        ReadRecords: run_long_poll(records::read),
            ReadRecordsRequest: |r, needs| {
                needs.require(INSPECT, RoleScope::Queue(&r.namespace))?;
                needs.require(records::reader_roles(r), RoleScope::Queue(&r.namespace))
            };
    }

    "corndogs.v1alpha1.ScheduleService" {
        // A schedule keeps submitting after its author has left, so the submit role is not sufficient.
        PutSchedule: run_audited(setting_changes::put_schedule),
            PutScheduleRequest: |_, needs| needs.require(OPERATE, RoleScope::AllQueues),
            audit: |r, _| Some(format!("{}: {}{}", r.name, r.cron, if r.paused { ", paused" } else { "" }));
        GetSchedule: run_read(schedules::get),
            GetScheduleRequest: |_, needs| needs.require(MONITOR, RoleScope::AllQueues);
        CheckSchedule: run_read(schedules::check),
            CheckScheduleRequest: |_, needs| needs.require(READ, RoleScope::AllQueues);
        ListSchedules: run_read(schedules::list),
            ListSchedulesRequest: |_, needs| needs.require(MONITOR, RoleScope::AllQueues);
        DeleteSchedule: run_audited(setting_changes::delete_schedule),
            DeleteScheduleRequest: |_, needs| needs.require(OPERATE, RoleScope::AllQueues),
            audit: |r, _| Some(r.name.clone());
        RunSchedule: run_audited(schedules::run),
            RunScheduleRequest: |_, needs| needs.require(OPERATE, RoleScope::AllQueues),
            audit: |r, _| Some(r.name.clone());
    }

    "corndogs.cluster.v1alpha1.ClusterService" {
        Status: run_read(cluster::get_status),
            StatusRequest: |_, needs| needs.require(MONITOR, RoleScope::AnyQueue);
        Change: run_admin(cluster::change),
            ChangeRequest: |_, needs| needs.require(ADMIN, RoleScope::AllQueues),
            audit: |r, _| Some(r.change.as_ref().map_or_else(String::new, |change| format!("{change:?}")));
        Backup: stream(backups::send),
            BackupRequest: |_, needs| needs.require(ADMIN, RoleScope::AllQueues),
            audit: |_, _| Some(String::new());
        NoteBackup: run_admin(backups::record_attempt),
            NoteBackupRequest: |_, needs| needs.require(ADMIN, RoleScope::AllQueues),
            audit: |r, _| Some(backups::audit_subject(r));
        Audit: run_read(cluster::list_audit_records),
            AuditRequest: |_, needs| needs.require(OPERATE, RoleScope::AllQueues);
        Mark: run_admin(annotations::put),
            MarkRequest: |_, needs| needs.require(OPERATE, RoleScope::AnyQueue),
            audit: |r, _| Some(r.text.clone());
        TestNotification: run_admin(notifications::send_test),
            TestNotificationRequest: |_, needs| needs.require(OPERATE, RoleScope::AllQueues),
            audit: |_, _| Some(String::new());
        WhoAmI: run_read(cluster::who_am_i),
            WhoAmIRequest: |_, needs| needs.require(COUNT, RoleScope::AnyQueue);
    }

    "externalscaler.ExternalScaler" {
        IsActive: delegate(scaler::is_active);
        StreamIsActive: stream(scaler::watch);
        GetMetricSpec: delegate(scaler::get_metric_spec);
        GetMetrics: delegate(scaler::get_metrics);
    }
}

/// The uuid and queue in the request's filter, if the filter selects exactly one uuid.
fn single_target(request: &UpdateTasksRequest) -> Option<(&str, &str)> {
    let filter = request.target.as_ref()?.filter.as_ref()?;
    let [uuid] = &filter.uuids[..] else {
        return None;
    };
    Some((uuid, &filter.queue))
}

/// Whether a timeout sweep would expire leases early.
fn is_in_future(request: &CleanUpTimedOutRequest, now_ns: i64) -> bool {
    request.at_time.saturating_sub(now_ns) > MAX_CLOCK_SKEW_NS
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;
    use crate::api::grpc_router::GrpcRouter;
    use crate::proto::{PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS};

    #[test]
    fn each_call_of_the_protocol_is_answered() {
        for descriptors in [PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS] {
            let pool = DescriptorPool::decode(descriptors).unwrap();
            for service in pool.services() {
                for method in service.methods() {
                    let path = format!("/{}/{}", service.full_name(), method.name());
                    assert!(
                        GrpcRouter::has_route(&path),
                        "{path} is missing from `calls!`"
                    );
                    let is_stream = matches!(answer(&path), Some(CallHandler::Stream(_)));
                    let is_work = method.is_client_streaming();
                    assert_eq!(
                        is_stream,
                        method.is_server_streaming() && !is_work,
                        "{path}"
                    );
                }
            }
        }
    }
}
