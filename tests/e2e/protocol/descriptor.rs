//! An independent copy of the protocol definition: no existing part may change, and every new part must be added here.

use std::collections::{BTreeMap, BTreeSet};

use corndogs::proto::{PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS};
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    ServiceDescriptorProto,
};

/// The contract's tables: `message: name number [type], …`; the type is string if none is given.
const MESSAGES: &str = "
Task: uuid 1, queue 2, current_state 3, auto_target_state 4, submit_time 5 int64, update_time 6 int64, timeout 7 int64, payload 8 bytes, priority 9 int64
SubmitTaskRequest: queue 1, current_state 2, auto_target_state 3, timeout 4 int64, payload 5 bytes, priority 6 int64
GetTaskStateByIDRequest: uuid 1, queue 2
GetNextTaskRequest: queue 1, current_state 2, override_timeout 3 int64, override_current_state 4, override_auto_target_state 5
UpdateTaskRequest: uuid 1, queue 2, current_state 3, auto_target_state 4, timeout 5 int64, new_state 6, payload 7 bytes, priority 8 int64
CompleteTaskRequest: uuid 1, queue 2, current_state 3
CancelTaskRequest: uuid 1, queue 2, current_state 3
CleanUpTimedOutRequest: at_time 1 int64, queue 2
SubmitTaskResponse: task 1 Task, existing 2 bool
GetTaskStateByIDResponse: task 1 Task
GetNextTaskResponse: task 1 Task
UpdateTaskResponse: task 1 Task
CompleteTaskResponse: task 1 Task
CancelTaskResponse: task 1 Task
CleanUpTimedOutResponse: timed_out 1 int64
GetQueuesRequest:
GetQueuesResponse: queues 1 repeated string, total_task_count 2 int64
GetQueueTaskCountsRequest:
GetQueueTaskCountsResponse: queue_counts 1 map string int64, total_task_count 2 int64
GetTaskStateCountsRequest: queue 1
GetTaskStateCountsResponse: queue 1, count 2 int64, state_counts 3 map string int64
QueueAndStateCounts: queue 1, count 2 int64, state_counts 3 map string int64
GetQueueAndStateCountsRequest:
GetQueueAndStateCountsResponse: queue_and_state_counts 1 map string QueueAndStateCounts

Task: attempt 10 int64, worker 11, expires_at 12 int64, not_before 13 int64, metadata 14 map string string, unique_key 15, claim_timeout 16 int64, max_attempts 17 int64
SubmitTaskRequest: uuid 7, not_before 8 int64, unique_key 9, metadata 10 map string string, claim_timeout 11 int64, max_attempts 12 int64
GetNextTaskRequest: worker 6, wait_ms 7 int64, queues 8 repeated string
CompleteTaskRequest: next_task 4 SubmitTaskRequest, attempt 5 int64
CompleteTaskResponse: next_task 2 Task, code 3 int32, message 4
UpdateTaskRequest: attempt 9 int64
CancelTaskRequest: attempt 4 int64
Task: retry_backoff 18 RetryBackoff, last_error 19
SubmitTaskRequest: retry_backoff 13 RetryBackoff, queue_max_attempts 14 optional bool, queue_retry_backoff 15 optional bool
Task: costs 25 map string int64, used 26 map string int64
SubmitTaskRequest: costs 23 map string int64
CompleteTaskRequest: used 9 map string int64
FailTaskRequest: used 8 map string int64, pause_limits 9 repeated string
Waiting: blocked_by 9 repeated LimitUse
RetryBackoff: initial 1 int64, cap 2 int64, factor_percent 3 int64, jitter_percent 4 int64
Task: keep_result 20 bool, start_by 21 int64, progress 22 Progress, join 23 Join, run 24
Join: parts 1 int64, left 2 int64, is_held_back 3 bool, if_part_fails 4 IfPartFails
Progress: done 1 int64, total 2 int64, text 3
SubmitTaskRequest: keep_result 16 bool, expires_in 17 int64, unique_mode 18 UniqueMode
SubmitTaskRequest: after 19 repeated string, before 20 repeated string, if_part_fails 21 IfPartFails, run 22
GetRunRequest: run 1, wait_ms 2 int64
GetRunResponse: is_known 1 bool, is_over 2 bool, is_canceled 3 bool, submitted 4 int64, completed 5 int64, canceled 6 int64, expired 7 int64, lines 8 repeated RunLine, first_time 9 int64, last_time 10 int64, waits_for 11 repeated RunTask, slowest_way 12 repeated RunTask
GetRunResponse: canceled_queues 13 repeated string
RunLine: queue 1, state 2, live 3 int64, in_flight 4 int64, delayed 5 int64
RunTask: uuid 1, queue 2, state 3, worker 4, since 5 int64, is_in_flight 6 bool, ended 7 int64
CancelRunRequest: run 1, undo 2 bool
CancelRunResponse: is_known 1 bool, others_left 2 bool
GetPartsRequest: uuid 1, page_size 2 int32, page_token 3
GetPartsResponse: parts 1 repeated Part, next_page_token 2, total 3 int64
Part: uuid 1, state 2, is_over 3 bool, last_error 4, result 5 optional bytes, result_missing 6
CompleteTaskRequest: result 6 optional bytes, result_missing 7, further_tasks 8 repeated SubmitTaskRequest
FailTaskRequest: uuid 1, queue 2, current_state 3, attempt 4 int64, retry_after 5 int64, message 6, not_tried 7 bool
FailTaskResponse: task 1 Task
ExtendTaskRequest: uuid 1, queue 2, current_state 3, attempt 4 int64, timeout 5 int64, progress 6 Progress, only_progress 7 bool
ExtendTaskResponse: task 1 Task
SubmitTasksRequest: tasks 1 repeated SubmitTaskRequest
SubmitTasksResponse: tasks 1 repeated Task
GetNextTasksRequest: next 1 GetNextTaskRequest, max_tasks 2 int32
GetNextTasksResponse: tasks 1 repeated Task
CompleteTasksRequest: tasks 1 repeated CompleteTaskRequest
CompleteTasksResponse: results 1 repeated CompleteTaskResponse
GetTaskRequest: uuid 1, explain 2 bool, wait_ms 3 int64
GetTaskResponse: task 1 Task, is_archived 2 bool, is_delayed 3 bool, is_in_flight 4 bool, previous_uuid 5, next_uuid 6, waiting 7 Waiting, result 8 optional bytes, result_missing 9
Waiting: delayed_until 1 int64, limits 2 repeated string, ahead 3 int64, ahead_by_priority 4 int64, claims_in_last_hour 5 int64, behind_uuid 6, parts_left 7 int64, unfinished_parts 8 repeated string
GetTaskHistoryRequest: uuid 1
GetTaskHistoryResponse: transitions 1 repeated Transition, dropped 2 int64
Transition: time 1 int64, kind 2, from_state 3, to_state 4, worker 5, attempt 6 int64, error 7, operator 8
TaskFilter: queue 1, current_state 2, worker 3, metadata 4 map string string, submitted_from 5 int64, submitted_before 6 int64
TaskFilter: updated_from 7 int64, updated_before 8 int64, is_in_flight 9 optional bool, is_delayed 10 optional bool, is_archived 11 optional bool, or_archived 12 bool
TaskFilter: uuids 13 repeated string, attempt 14 int64, last_error 15 optional string, run 16
ListTasksRequest: filter 1 TaskFilter, page_size 2 int32, page_token 3, with_payload 4 bool, newest_first 5 bool, uuid_prefix 6, metadata_value 7, cause 8 optional string, max_payload_bytes 9 int64, is_dead 10 optional bool
ListDeadCausesRequest: queue 1, page_token 2, max_causes 3 int32
ListDeadCausesResponse: causes 1 repeated DeadCause, next_page_token 2, read_at 3 int64, more_causes 4 int64
DeadCause: queue 1, cause 2, tasks 3 int64, last_error 4, last_time 5 int64, last_uuid 6
ListTasksResponse: tasks 1 repeated ListedTask, next_page_token 2
WorkRequest: hello 1 WorkHello, credit 2 int64, acts 3 repeated WorkAct, drain 4 bool
WorkHello: claim 1 GetNextTaskRequest, held 2 repeated WorkLease, session 3
WorkLease: uuid 1, attempt 2 int64
WorkAct: id 1 int64, submit 2 SubmitTaskRequest, complete 3 CompleteTaskRequest, fail 4 FailTaskRequest, extend 5 ExtendTaskRequest, update 6 UpdateTaskRequest, cancel 7 CancelTaskRequest, key 8
WorkResponse: tasks 1 repeated Task, answers 2 repeated WorkAnswer, lost 3 repeated WorkLease, is_drained 4 bool, is_leaving 5 bool, takes_further_tasks 6 bool
WorkAnswer: id 1 int64, code 2 int32, message 3, uuid 4
ListedTask: task 1 Task, is_archived 2 bool, is_delayed 3 bool, is_in_flight 4 bool
BulkTarget: filter 1 TaskFilter, include_in_flight 2 bool, max_tasks 3 int64, page_token 4
CancelTasksRequest: target 1 BulkTarget
CancelTasksResponse: matched 1 int64, changed 2 int64, next_page_token 3
RequeueTasksRequest: target 1 BulkTarget, new_state 2, auto_target_state 3
RequeueTasksResponse: matched 1 int64, changed 2 int64, next_page_token 3
UpdateTasksRequest: target 1 BulkTarget, new_state 2, auto_target_state 3, priority 4 optional int64, timeout 5 optional int64, payload 6 optional bytes
UpdateTasksResponse: matched 1 int64, changed 2 int64, next_page_token 3

GetOverviewRequest: search 1, max_queues 2 int32, by_name 3 bool, after_queue 4, queue 5
GetOverviewResponse: queue_count 1 int64, waiting 2 int64, in_flight 3 int64, delayed 4 int64, dead 5 int64, events 6 EventCounts, queues 7 repeated QueueOverview, has_more 8 bool
QueueOverview: queue 1, waiting 2 int64, in_flight 3 int64, delayed 4 int64, dead 5 int64, oldest_age_ms 6 int64, events 7 EventCounts, waited 8 Lengths, worked 9 Lengths, late 14
QueueOverview: submitted 10 repeated int64, ended 11 repeated int64, settings 12 QueueSettings, needs 13 repeated string
GetQueueFiguresRequest: queue 1, since 2 int64, until 3 int64, max_lines 4 int32, after_queue 5, after_state 6
GetQueueFiguresResponse: lines 1 repeated LineFigures, has_more 2 bool, window_start 3 int64, window_end 4 int64, is_complete 5 bool
LineFigures: queue 1, state 2, live 3 int64, waiting 4 int64, in_flight 5 int64, delayed 6 int64, oldest_submit_time 7 int64, oldest_age_ms 8 int64, is_oldest_exact 9 bool, events 10 EventCounts, waited 11 Lengths, worked 12 Lengths, flows 13 repeated Flow
Flow: queue 1, state 2, count 3 int64
EventCounts: submitted 1 int64, claimed 2 int64, completed 3 int64, canceled 4 int64, timed_out 5 int64, dead 6 int64, failed 7 int64, expired 8 int64
Lengths: count 1 int64, mean_us 2 int64, p50_us 3 int64, p90_us 4 int64, p99_us 5 int64, max_us 6 int64
GetWorkersRequest: queue 1, since 2 int64, until 3 int64, max_workers 4 int32, after_queue 5, after_worker 6, after_state 7
GetWorkersResponse: workers 1 repeated WorkerFigures, has_more 2 bool, window_start 3 int64, window_end 4 int64, is_complete 5 bool
WorkerFigures: queue 1, worker 2, state 3, last_seen 4 int64, claimed 5 int64, completed 6 int64, timed_out 7 int64, failed 8 int64
GetHistoryRequest: queue 1, current_state 2, since 3 int64, until 4 int64, step_length_s 5 int64
GetHistoryResponse: steps 1 repeated HistoryStep, step_length_s 2 int64, is_complete 3 bool
HistoryStep: start 1 int64, events 2 EventCounts, unfinished 3 optional int64, waited_p50_us 4 int64, worked_p50_us 5 int64

PutScheduleRequest: name 1, cron 2, time_zone 3, paused 4 bool, missed 5 MissedTicks, task 6 SubmitTaskRequest
PutScheduleResponse: schedule 1 Schedule
Schedule: name 1, cron 2, time_zone 3, paused 4 bool, missed 5 MissedTicks, task 6 SubmitTaskRequest, next_tick 7 int64, last_tick 8 int64, last_task_uuid 9, submitted 10 int64, skipped 11 int64, next_ticks 12 repeated int64
GetScheduleRequest: name 1, ticks 2 int32
GetScheduleResponse: schedule 1 Schedule
ListSchedulesRequest: after 1, limit 2 int32
ListSchedulesResponse: schedules 1 repeated Schedule, more 2 bool
DeleteScheduleRequest: name 1
DeleteScheduleResponse: schedule 1 Schedule
RunScheduleRequest: name 1
RunScheduleResponse: task 1 Task

BulkTarget: act 5 Act
EventCounts: refused 9 int64
GetRunResponse: stuck 14
GetHistoryResponse: marks 4 repeated Mark
GetOverviewRequest: with_incidents 6 bool
GetOverviewResponse: incidents 9 repeated Incident, counted_percent 10 int32, lately 11 EventCounts, last_failure 12 int64, archive 13 ArchiveStatus
ArchiveStatus: tasks 1 int64, bytes 2 int64, max_bytes 3 int64, reach_s 4 int64, is_trimmed 5 bool
ListTasksRequest: error_part 11
Schedule: last_skipped 13 int64, skip_reason 14
";

/// What goes wrong, and why.
const INCIDENT_MESSAGES: &str = "
Act: id 1, about 2, continues 3 bool
Incident: kind 1, text 2, since 3 int64, until 4 int64, tasks 5 int64, dead 6 int64, queues 7 repeated string, causes 8 repeated Cause, cause_count 9 int64, subject 10, done_at 11 int64
Cause: cause 1, dead 2 int64, retried 3 int64, queues 4 repeated CauseInQueue, first_time 5 int64, last_time 6 int64, last_error 7, last_uuid 8, values 9 repeated CauseValues, failures 10 int64
CauseInQueue: queue 1, dead 2 int64, retried 3 int64
CauseValues: key 1, count 2 int64, most 3 repeated ValueCount
ValueCount: value 1, tasks 2 int64
ListCausesRequest: queue 1, only_dead 2 bool, page_size 3 int32, page_token 4, cause 5 optional string
ListCausesResponse: causes 1 repeated Cause, next_page_token 2, cause_count 3 int64, read_at 4 int64, counted_percent 5 int32
ListRunsRequest: state 1, search 2, page_size 3 int32, page_token 4
ListRunsResponse: runs 1 repeated RunSummary, next_page_token 2
RunSummary: run 1, state 2, submitted 3 int64, completed 4 int64, canceled 5 int64, expired 6 int64, in_flight 7 int64, dead 8 int64, first_time 9 int64, last_time 10 int64, stuck 11
Mark: time 1 int64, kind 2, text 3, who 4
";

/// The messages of `queues.proto`.
const QUEUE_MESSAGES: &str = "
QueueSettings: queue 1, paused 2 bool, max_in_flight 3 int64, group_by 4, max_in_flight_per_group 5 int64, max_claims_per_s 6 int64, max_waiting 7 int64, default_timeout 8 int64, default_claim_timeout 9 int64, retention 10 int64, default_max_attempts 11 int64, default_retry_backoff 12 RetryBackoff
SetQueueRequest: queue 1, paused 2 optional bool, max_in_flight 3 optional int64, group_by 4 optional string, max_in_flight_per_group 5 optional int64, max_claims_per_s 6 optional int64, max_waiting 7 optional int64, default_timeout 8 optional int64, default_claim_timeout 9 optional int64, retention 10 optional int64, default_max_attempts 11 optional int64, default_retry_backoff 12 RetryBackoff
QueueSettings: fair 13 bool, weights 14 map string int64, order_by 15 repeated string, dead_stops_order 16 bool, paused_until 17 int64, pause_reason 18
SetQueueRequest: fair 13 optional bool, weights 14 map string int64, order_by 15 repeated string, dead_stops_order 16 optional bool, pause_for 17 int64, pause_reason 18 optional string
SetQueueResponse: settings 1 QueueSettings
GetQueueRequest: queue 1, max_groups 2 int32, after_group 3, largest_first 4 bool
GetQueueResponse: settings 1 QueueSettings, figures 2 QueueFigures, groups 3 repeated GroupFigures, has_more_groups 4 bool, retention 5 int64, trimmed_retention 6 int64
GroupFigures: group 1, waiting 2 int64, in_flight 3 int64, delayed 4 int64
QueueFigures: waiting 1 int64, in_flight 2 int64, delayed 3 int64, claims_used 4 int64, paused_since 5 int64, regrouping 6 bool
ListQueueSettingsRequest: after_queue 1, limit 2 int64
ListQueueSettingsResponse: queues 1 repeated QueueSettings, more 2 bool
";

/// Limits by keys, and what came with them.
const LIMIT_MESSAGES: &str = "
Limit: name 1, queues 2 repeated string, by 3 repeated string, unit 4, amount 5 optional int64, per 6 int64, amounts 7 map string int64
SetLimitRequest: limit 1 Limit, remove 2 bool
GetLimitsRequest: name 1, max_keys 2 int32, find 3
PauseLimitRequest: name 1, key 2, pause_for 3 int64, reason 4
GetLimitsResponse: limits 1 repeated Limit, uses 2 repeated LimitUse, preparing 3 repeated string
LimitUse: limit 1, key 2, amount 3 int64, reserved 4 int64, spent 5 int64, waiting 6 int64, paused_until 7 int64, pause_reason 8, next_back 9 int64, first_uuid 10, first_needs 11 int64, queue 12
";

/// What KEDA has decided. It is served for its sake, and may change only as KEDA's own does.
const SCALER_MESSAGES: &str = "
ScaledObjectRef: name 1, namespace 2, scalerMetadata 3 map string string
IsActiveResponse: result 1 bool
GetMetricSpecResponse: metricSpecs 1 repeated MetricSpec
MetricSpec: metricName 1, targetSize 2 int64, targetSizeFloat 3 double
GetMetricsRequest: scaledObjectRef 1 ScaledObjectRef, metricName 2
GetMetricsResponse: metricValues 1 repeated MetricValue
MetricValue: metricName 1, metricValue 2 int64, metricValueFloat 3 double
";

const SCALER_CALLS: &str = "
/externalscaler.ExternalScaler/IsActive ScaledObjectRef IsActiveResponse
/externalscaler.ExternalScaler/StreamIsActive ScaledObjectRef stream IsActiveResponse
/externalscaler.ExternalScaler/GetMetricSpec ScaledObjectRef GetMetricSpecResponse
/externalscaler.ExternalScaler/GetMetrics GetMetricsRequest GetMetricsResponse
";

const CALLS: &str = "SubmitTask GetTaskStateByID GetNextTask UpdateTask CompleteTask CancelTask CleanUpTimedOut \
                     GetQueues GetQueueTaskCounts GetTaskStateCounts GetQueueAndStateCounts \
                     ExtendTask SubmitTasks SubmitEach GetNextTasks CompleteTasks FailTask Work \
                     GetTask GetTaskHistory GetParts GetRun ListRuns CancelRun ListTasks ListDeadCauses ListCauses CancelTasks RequeueTasks UpdateTasks \
                     GetOverview GetQueueFigures GetWorkers GetHistory \
                     SetQueue GetQueue ListQueueSettings SetLimit GetLimits PauseLimit \
                     SaveStep SignalTask SuspendTask GetSteps ListConnectedWorkers ReleaseTask BeginStep GetStep SendMessage \
                     RerunTask GetFunctions";

/// The messages and fields that came with cluster version 5.
const VERSION_5_FIELDS: &str = "
Task: failed_attempts 27 int64, step_count 28 int64
SubmitEachRequest: submits 1 repeated KeyedSubmit
KeyedSubmit: task 1 SubmitTaskRequest, key 2
SubmitEachResponse: results 1 repeated SubmitResult
SubmitResult: task 1 Task, existing 2 bool, code 3 int32, message 4
CompleteTaskResponse: warnings 5 repeated string
FailTaskRequest: error_details 10 ErrorDetails
ErrorDetails: error_type 1, location 2, stack_trace 3
SuspendTaskRequest: uuid 1, attempt 2 int64, waits 3 repeated Wait, wait_for_all 4 bool, used 5 map string int64
Wait: name 1, timeout 2 int64, child 3 SubmitTaskRequest, is_sleep 4 bool
SuspendTaskResponse: task 1 Task, suspended 2 bool, steps 3 repeated Step
FailTaskResponse: warnings 2 repeated string
GetTaskResponse: is_suspended 10 bool, error_details 11 ErrorDetails
ListedTask: is_suspended 5 bool, claim_time 6 int64
WorkAct: save_step 9 SaveStepRequest, suspend 10 SuspendTaskRequest
WorkAnswer: warnings 5 repeated string, steps 6 repeated Step, suspended 7 bool
LineFigures: suspended 14 int64
EventCounts: throttled 10 int64
GetOverviewResponse: suspended 14 int64, blocked 15 int64
QueueOverview: suspended 15 int64, blocked 16 int64, trend 17 BacklogTrend, workers 18 optional int64, may_be_older 19 bool
BacklogTrend: direction 1, added_per_minute 2 int64, finished_per_minute 3 int64, since 4 int64, done_at 5 int64, text 6
Limit: smooth 8 optional bool, count_from_end 9 optional bool, tiers 10 map string int64
GetLimitsRequest: key 4
PauseLimitRequest: all_keys 5 bool
GetLimitsResponse: uncounted 4 repeated UncountedClaims
UncountedClaims: limit 1, missing_key 2 int64, missing_cost 3 int64, last_uuid 4
LimitUse: oversized_uuid 13, oversized_needs 14 int64
Waiting: awaited 10 repeated string
GetRunResponse: stuck_on_uuid 15
RunLine: suspended 6 int64
CancelRunResponse: tasks 3 int64
ListTasksRequest: payload_part 12, status 13
RequeueTasksRequest: from_step 4
QueueSettings: max_waiting_per_group 19 int64
SetQueueRequest: max_waiting_per_group 19 optional int64
Step: name 1, value 2 bytes, source 3, time 4 int64, attempt 5 int64, child_uuid 6, child_outcome 7, child_error 8, caller 9
SaveStepRequest: uuid 1, attempt 2 int64, name 3, value 4 bytes
SaveStepResponse: step 1 Step
SignalTaskRequest: uuid 1, queue 2, unique_key 3, name 4, value 5 bytes
SignalTaskResponse: step 1 Step, accepted 2 bool
GetStepsRequest: uuid 1, page_size 2 int32, page_token 3
GetStepsResponse: steps 1 repeated Step, waits 2 repeated OpenWait, next_page_token 3
OpenWait: name 1, deadline 2 int64, child_uuid 3, is_sleep 4 bool, since 5 int64, is_awaited 6 bool
ListConnectedWorkersRequest: queue 1, search 2, with_disconnected 3 bool, page_size 4 int32, page_token 5
ListConnectedWorkersResponse: workers 1 repeated ConnectedWorker, next_page_token 2, connected 3 int64, slots 4 int64, running 5 int64, missing_nodes 6 repeated uint64, is_truncated 7 bool, read_at 8 int64
ConnectedWorker: name 1, instance 2, client 3, address 4, queues 5 repeated string, states 6 repeated string, slots 7 int64, status 8, is_polling 9 bool, node_id 10 uint64, since 11 int64, last_seen 12 int64, running 13 int64, tasks 14 repeated RunningTask
RunningTask: uuid 1, queue 2, function 3, attempt 4 int64, claim_time 5 int64, usual_us 6 int64, is_overdue 7 bool
";

/// The messages and fields that came with cluster version 6.
const VERSION_6_FIELDS: &str = "
GetNextTaskRequest: queue_weights 9 map string int64, reports_lost_attempts 10 bool
GetNextTaskResponse: capabilities 2 repeated string
GetNextTasksResponse: capabilities 2 repeated string
CompleteTaskResponse: reason 6
SubmitResult: reason 5
FailTaskRequest: fallback_backoff 11 RetryBackoff, fallback_max_attempts 12 int64
WriteRecordsRequest: namespace 1, writes 2 repeated RecordWrite
RecordWrite: key 1, entry 2, append 3 bool, value 4 bytes, ttl 5 int64, amount 6 int64, is_final 7 bool
WriteRecordsResponse: results 1 repeated RecordWriteResult
RecordWriteResult: is_applied 1 bool, total 2 int64
ReadRecordsRequest: namespace 1, queries 2 repeated RecordQuery, wait_ms 3 int64
RecordQuery: key 1, after_revision 2 int64, entries 3 bool, after_entry 4
ReadRecordsResponse: records 1 repeated Record, has_more 2 bool
Record: key 1, entry 2, value 3 bytes, revision 4 int64
ReleaseTaskRequest: uuid 1, attempt 2 int64, has_begun 3 bool, used 4 map string int64, cause 5 ReleaseCause, message 6
ReleaseTaskResponse: task 1 Task, warnings 2 repeated string
WorkAct: release 11 ReleaseTaskRequest
WorkResponse: capabilities 7 repeated string
WorkAnswer: reason 8, state 9
RateLimit: amount 1 int64, per 2 int64
QueueSettings: rate_limit 20 RateLimit
SetQueueRequest: rate_limit 20 RateLimit
GetQueueResponse: accepts_rate_limit 7 bool
Task: is_canceling 29 bool
CompleteTaskRequest: read_signals 10 ReadSignals
CancelTaskRequest: force 5 bool
FailTaskRequest: failed_step 13
SuspendTaskRequest: caught 6 repeated CaughtError, keeps_lease 7 bool, progress 8 Progress
Wait: topic 5, cancel_child 6, on_cancel 7 OnCancel, has_own_priority 8 bool
SendMessageRequest: uuid 1, queue 2, unique_key 3, submit 4 SubmitTaskRequest, topic 5, value 6 bytes
SendMessageResponse: uuid 1, queue 2, unique_key 3, message_id 4, submitted 5 bool
WorkAct: begin_step 12 BeginStepRequest
WorkAnswer: is_canceling 10 bool
CancelRunRequest: force 3 bool
CancelTasksRequest: force 2 bool
Step: number 10 int64, failure 11 StepFailure, is_handled 12 bool, was_awaited 13 bool, topic 14, message_id 15, is_backing_off 16 bool
StepFailure: error_type 1, message 2, count 3 int64, has_policy 4 bool
StepRetry: max_attempts 1 int64, backoff 2 RetryBackoff
CaughtError: name 1, failure 2 StepFailure, fallback_max_attempts 3 int64, value 4 bytes
BeginStepRequest: uuid 1, attempt 2 int64, name 3, on_cancel 4 OnCancel, caught 5 repeated CaughtError
BeginStepResponse: step 1 Step
SaveStepRequest: failure 5 StepFailure, retry 6 StepRetry, is_marker 7 bool, has_diverged 8 bool, is_published 9 bool, reply_to 10
SignalTaskRequest: ends_wait 6 bool
GetStepsRequest: from_step 4
GetStepsResponse: unread 4 repeated Unread, dropped 5 DroppedSteps
OpenWait: topic 7
Unread: name 1, source 2, count 3 int64
ReadSignals: names 1 repeated string
GetStepRequest: uuid 1, queue 2, unique_key 3, name 4, is_prefix 5 bool, message_id 6, wait_ms 7 int64
GetStepResponse: step 1 Step, uuid 2, state 3, has_ended 4 bool
DroppedSteps: names 1 repeated string, canceled_children 2 repeated string
GetTaskResponse: status 12, has_custom_state 13 bool, run_time_us 14 int64, is_payload_kept 15 bool
ListTasksResponse: notes 3 repeated string, capabilities 4 repeated string
ListedTask: status 7, has_custom_state 8 bool, run_time_us 9 int64
LineFigures: is_custom_state 15 bool
GetHistoryRequest: function 6
HistoryStep: worked_p99_us 6 int64
GetOverviewResponse: statuses 16 map string int64
QueueOverview: statuses 20 map string int64, has_custom_states 21 bool
GetFunctionsRequest: queue 1, since 2 int64, until 3 int64, search 4, max_functions 5 int32
GetFunctionsResponse: functions 1 repeated FunctionStats, has_more 2 bool, window_start 3 int64, window_end 4 int64, is_complete 5 bool
FunctionStats: queue 1, function 2, events 3 EventCounts, run_time 4 Lengths, earlier_p50_us 5 int64, recent_p50_us 6 int64
ListCausesRequest: filter 6 TaskFilter, error_part 7, payload_part 8, metadata_value 9
ListCausesResponse: is_filtered 6 bool
GetTaskRequest: unique_key 4, queue 5, with_kept_payload 6 bool
TaskFilter: statuses 17 repeated string, unique_key 18
ListTasksRequest: order 14, uuid_suffix 15
RerunTaskRequest: uuid 1, payload 2 optional bytes
QueueSettings: payload_retention 21 int64
SetQueueRequest: payload_retention 21 optional int64
GetQueueResponse: payload_retention 8 int64
QueueFigures: statuses 7 map string int64
QueueSettings: max_bytes 22 int64, dead_retention 23 int64
SetQueueRequest: max_bytes 22 optional int64, dead_retention 23 optional int64
QueueFigures: stored_bytes 8 map string int64, live_bytes 9 int64
GetOverviewResponse: stored_bytes 17 map string int64, largest_queues 18 repeated QueueStorage
QueueStorage: queue 1, stored_bytes 2 map string int64
QueueOverview: stored_bytes 22 map string int64
Schedule: recent 15 repeated ScheduleOutcome, last_success 16 int64, consecutive_failures 17 int64, failed_attempts 18 int64
CheckScheduleRequest: schedule 1 PutScheduleRequest
CheckScheduleResponse: schedule 1 Schedule
ScheduleOutcome: time 1 int64, is_manual 2 bool, task_uuid 3, status 4, run_time_us 5 int64, last_error 6
HandlerReport: state 1 HandlerState, run_time_us 2 int64, fallback_max_attempts 3 int64, at_most_once 4 bool, running_attempt 5 int64
Task: reports_handler 30 bool, is_reserved 31 bool
CompleteTaskRequest: handler 11 HandlerReport
ExtendTaskRequest: handler 8 HandlerReport, only_handler 9 bool
FailTaskRequest: handler 14 HandlerReport
ReleaseTaskRequest: handler 7 HandlerReport
SuspendTaskRequest: handler 9 HandlerReport
WorkAnswer: is_reserved 11 bool
HandlerReport: is_stopping 6 bool
WorkRequest: abandoned 5 AbandonedHandlers
AbandonedHandlers: count 1 uint32, occupied_slots 2 uint32
ConnectedWorker: abandoned 15 int64, abandoned_slots 16 int64, has_automatic_prefetch 17 bool
Task: requested_retries 32 int64, requeue_time 33 int64
Task: is_lease_expired 34 optional bool
QueueSettings: due_order 25 bool
SetQueueRequest: due_order 25 optional bool
LineFigures: longest_wait_ms 16 optional int64
QueueOverview: longest_wait_ms 24 optional int64
SubmitTaskResponse: warnings 3 repeated string
SubmitTasksResponse: warnings 2 repeated string
SubmitResult: warnings 6 repeated string
SendMessageResponse: warnings 6 repeated string
BeginStepResponse: warnings 2 repeated string
GetTaskResponse: retries 17
GetQueueResponse: retries 10
SetQueueResponse: retries 2
QueueSettings: acceptable_wait 26 int64
SetQueueRequest: acceptable_wait 26 optional int64
Incident: is_minor 13 bool
CancelTasksRequest: skip_notices 3 bool
CancelTasksResponse: dropped_notices 4 int64
GetNextTaskRequest: strict_order 11 bool
FailTaskRequest: payload 15 bytes, retry_at 16 int64
GetQueueResponse: max_payload 9 int64
RecordWrite: unless_total 8 int64
Record: amount 5 int64
FinishAttemptRequest: complete 1 CompleteTaskRequest, fail 2 FailTaskRequest, cancel 3 CancelTaskRequest
FinishAttemptRequest: tasks 4 repeated SubmitTaskRequest, records 5 repeated WriteRecordsRequest, exceeds_max_waiting 6 bool
FinishAttemptResponse: is_finished 1 bool, warnings 2 repeated string
FindTasksRequest: ids 1 repeated string
FindTasksResponse: tasks 1 repeated FoundTask
GetTaskResponse: framework 16 FrameworkDetails
ListedTask: framework 10 FrameworkDetails
FrameworkDetails: arguments 1, arguments_missing 2, result_status 3, result 4, result_missing 5
Step: order 17 StepOrder
StepPoll: from_number 1 uint32
CaughtError: is_protected 5 bool
SaveStepRequest: order 11 StepOrder
SuspendTaskRequest: order 10 StepOrder, race 11, poll 12 StepPoll
FoundTask: id 1, uuid 2, queue 3, status 4
GetOverviewRequest: with_history 7 bool
QueueOverview: throttled_by 23 LimitUse
Incident: id 12
ListCausesRequest: arguments 10 repeated string
ListCausesResponse: capabilities 7 repeated string
Waiting: reasons 11 repeated WaitReason
WaitReason: kind 1, text 2, time 3 int64, time_label 4, uuids 5 repeated string, limit 6, key 7, note 8
ListTasksRequest: arguments 16 repeated string
UpdateTasksRequest: due_time 7 optional int64, new_queue 8
UpdateTasksResponse: skipped 4 map string int64
QueueSettings: paused_functions 24 repeated PausedFunction
PausedFunction: function 1, since 2 int64, paused_until 3 int64, reason 4
PauseFunction: function 1, paused 2 bool, pause_for 3 int64, reason 4
SetQueueRequest: pause_function 24 PauseFunction
ListTasksRequest: search 17 repeated string
RequeueTasksResponse: skipped 4 map string int64
ListTasksRequest: query 18
ListTasksResponse: progress 5 ListProgress
ListProgress: searched_tasks 1 int64, reached_time 2 int64
";

const SCHEDULE_CALLS: &str =
    "PutSchedule GetSchedule ListSchedules DeleteSchedule RunSchedule CheckSchedule";

type Fields = BTreeMap<i32, String>;

fn expected(table: &str) -> BTreeMap<String, Fields> {
    let mut messages: BTreeMap<String, Fields> = BTreeMap::new();
    for line in table.lines().filter(|line| !line.is_empty()) {
        let (message, fields) = line.split_once(':').unwrap();
        let known = messages.entry(message.to_owned()).or_default();
        for field in fields
            .split(',')
            .map(str::trim)
            .filter(|field| !field.is_empty())
        {
            let mut words = field.splitn(3, ' ');
            let (name, number) = (
                words.next().unwrap(),
                words.next().unwrap().parse().unwrap(),
            );
            let twice = known.insert(
                number,
                format!("{name} {}", words.next().unwrap_or("string")),
            );
            assert_eq!(twice, None, "the table has {message}.{name} twice");
        }
    }
    messages
}

fn type_name(field: &FieldDescriptorProto, message: &DescriptorProto) -> String {
    let plain = match field.r#type() {
        Type::String => "string".to_owned(),
        Type::Bytes => "bytes".to_owned(),
        Type::Int64 => "int64".to_owned(),
        Type::Uint64 => "uint64".to_owned(),
        Type::Int32 => "int32".to_owned(),
        Type::Uint32 => "uint32".to_owned(),
        Type::Bool => "bool".to_owned(),
        Type::Double => "double".to_owned(),
        Type::Message | Type::Enum => field.type_name().rsplit('.').next().unwrap().to_owned(),
        other => format!("{other:?}"),
    };
    if field.proto3_optional() {
        return format!("optional {plain}");
    }
    if field.label() != Label::Repeated {
        return plain;
    }
    let entry = message
        .nested_type
        .iter()
        .find(|nested| nested.name() == plain);
    match entry.filter(|nested| {
        nested
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry())
    }) {
        Some(entry) => {
            let types: Vec<_> = entry
                .field
                .iter()
                .map(|field| type_name(field, entry))
                .collect();
            format!("map {}", types.join(" "))
        }
        None => format!("repeated {plain}"),
    }
}

fn fields(message: &DescriptorProto) -> Fields {
    let optional = message.field.iter().filter(|field| field.proto3_optional());
    let name = message.name();
    // A worker's act is one of several; nothing else is.
    let choices = usize::from(name == "WorkAct");
    assert_eq!(
        message.oneof_decl.len(),
        optional.count() + choices,
        "{name}: a oneof"
    );
    let fields = message.field.iter();
    fields
        .map(|field| {
            (
                field.number(),
                format!("{} {}", field.name(), type_name(field, message)),
            )
        })
        .collect()
}

/// The whole public package as one file.
fn public_file() -> FileDescriptorProto {
    let files = FileDescriptorSet::decode(PUBLIC_DESCRIPTORS).unwrap().file;
    let public = files
        .into_iter()
        .filter(|file| file.package() == "corndogs.v1alpha1");
    let mut all = FileDescriptorProto::default();
    for file in public {
        assert_eq!(file.syntax(), "proto3");
        all.message_type.extend(file.message_type);
        all.service.extend(file.service);
    }
    all
}

#[test]
fn every_field_has_its_number_and_type() {
    let file = public_file();
    let found: BTreeMap<_, _> = file
        .message_type
        .iter()
        .map(|m| (m.name().to_owned(), fields(m)))
        .collect();
    let mut expected = expected(MESSAGES);
    assert_eq!(expected.len(), 24 + 25 + 18 + 14 + 7 + 11);
    expected.extend(self::expected(QUEUE_MESSAGES));
    expected.extend(self::expected(LIMIT_MESSAGES));
    expected.extend(self::expected(INCIDENT_MESSAGES));
    for (message, fields) in [VERSION_5_FIELDS, VERSION_6_FIELDS]
        .into_iter()
        .flat_map(self::expected)
    {
        expected.entry(message).or_default().extend(fields);
    }
    for (message, fields) in &expected {
        let found = found
            .get(message)
            .unwrap_or_else(|| panic!("{message} is gone"));
        assert_eq!(found, fields, "{message}");
    }
    let unseen: BTreeSet<_> = found
        .keys()
        .filter(|message| !expected.contains_key(*message))
        .collect();
    assert!(
        unseen.is_empty(),
        "messages that the table does not list: {unseen:?}"
    );
}

#[test]
fn keda_finds_its_protocol() {
    let set = FileDescriptorSet::decode(SCALER_DESCRIPTORS).unwrap();
    let [file] = &set.file[..] else {
        panic!("{} files", set.file.len());
    };
    let found = file.message_type.iter();
    let found: BTreeMap<_, _> = found.map(|m| (m.name().to_owned(), fields(m))).collect();
    assert_eq!(found, expected(SCALER_MESSAGES));
    let local = |name: &str| name.rsplit('.').next().unwrap().to_owned();
    let mut calls = String::from("\n");
    for service in &file.service {
        for method in &service.method {
            assert!(!method.client_streaming());
            let (package, service, name) = (file.package(), service.name(), method.name());
            let stream = if method.server_streaming() {
                "stream "
            } else {
                ""
            };
            let (takes, gives) = (local(method.input_type()), local(method.output_type()));
            calls += &format!("/{package}.{service}/{name} {takes} {stream}{gives}\n");
        }
    }
    assert_eq!(calls, SCALER_CALLS);
}

#[test]
fn every_call_has_its_messages() {
    let file = public_file();
    let services: Vec<_> = file.service.iter().map(|service| service.name()).collect();
    let names = [
        "CorndogsService",
        "ScheduleService",
        "RecordService",
        "FrameworkService",
    ];
    assert_eq!(services, names);
    let calls = [
        CALLS,
        SCHEDULE_CALLS,
        "WriteRecords ReadRecords",
        "FinishAttempt FindTasks",
    ];
    for (service, calls) in file.service.iter().zip(calls) {
        assert_calls(service, calls);
    }
}

fn assert_calls(service: &ServiceDescriptorProto, calls: &str) {
    let expected: BTreeSet<_> = calls
        .split_whitespace()
        .map(|call| {
            let of = |call, kind| format!(".corndogs.v1alpha1.{call}{kind}");
            // Whoever changes a limit gets it as it is now.
            let shows = match call {
                "SetLimit" | "PauseLimit" => "GetLimits",
                "RerunTask" => "SubmitTask",
                _ => call,
            };
            (call.to_owned(), of(call, "Request"), of(shows, "Response"))
        })
        .collect();
    let found: BTreeSet<_> = service
        .method
        .iter()
        .map(|method| {
            let is_stream = method.name() == "Work";
            let streams = [method.client_streaming(), method.server_streaming()];
            assert_eq!(streams, [is_stream; 2], "{}", method.name());
            (
                method.name().to_owned(),
                method.input_type().to_owned(),
                method.output_type().to_owned(),
            )
        })
        .collect();
    assert_eq!(found, expected);
}
