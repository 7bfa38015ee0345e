//! Compiles the protocol files with protox, so that no `protoc` is needed.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};

/// The directory of the protocol files.
const PROTO_DIR: &str = "../../proto";

/// For requests that the command line reads from JSON.
const DERIVE_DESERIALIZE: &str =
    "#[derive(::serde::Deserialize)] #[serde(default, deny_unknown_fields)]";

/// For messages that the command line prints as JSON.
const DERIVE_SERIALIZE: &str = "#[derive(::serde::Serialize)]";

const SKIP_IF_UNSET: &str = "#[serde(skip_serializing_if = \"Option::is_none\")]";
const SKIP_IF_FALSE: &str = "#[serde(skip_serializing_if = \"std::ops::Not::not\")]";
/// The output for queues without custom states stays as released.
const SKIP_DEFAULT_STAGE: &str =
    "#[serde(skip_serializing_if = \"crate::proto::is_default_stage\")]";
/// Bytes in base64, as in protobuf's own JSON.
const BASE64_ATTRIBUTE: &str = "#[serde(with = \"crate::proto::base64_json\")]";
/// A timestamp that JSON also shows as text.
const TIME_ATTRIBUTE: &str =
    "#[serde(flatten, serialize_with = \"crate::proto::times_json::time\")]";
/// Timestamps in responses, which JSON also shows as text.
const TIMESTAMP_FIELDS: &[&str] = &[
    "Task.submit_time",
    "Task.update_time",
    "Task.expires_at",
    "Task.not_before",
    "Task.start_by",
    "Transition.time",
    "ListDeadCausesResponse.read_at",
    "DeadCause.last_time",
    "GetQueueFiguresResponse.window_start",
    "GetQueueFiguresResponse.window_end",
    "GetPipelineResponse.window_start",
    "GetPipelineResponse.window_end",
    "GetWorkersResponse.window_start",
    "GetWorkersResponse.window_end",
    "LineFigures.oldest_submit_time",
    "WorkerFigures.last_seen",
    "HistoryStep.start",
    "QueueFigures.paused_since",
    "Schedule.next_tick",
    "Schedule.last_tick",
    "Schedule.last_skipped",
    "Schedule.last_success",
    "ScheduleOutcome.time",
    "GetOverviewResponse.last_failure",
    "Incident.since",
    "Incident.until",
    "Incident.done_at",
    "Cause.first_time",
    "Cause.last_time",
    "ListCausesResponse.read_at",
    "RunSummary.first_time",
    "RunSummary.last_time",
    "Mark.time",
    "BacklogTrend.since",
    "BacklogTrend.done_at",
    "ConnectedWorker.since",
    "ConnectedWorker.last_seen",
    "ListConnectedWorkersResponse.read_at",
    "RunningTask.claim_time",
    "ListedTask.claim_time",
    "Step.time",
    "OpenWait.since",
    "OpenWait.deadline",
];

/// The command line never prints these.
const HIDDEN_FIELDS: &[&str] = &[
    "GetNextTaskResponse.capabilities",
    "GetNextTasksResponse.capabilities",
    "CompleteTaskRequest.handler",
    "UpdateTaskRequest.handler",
    "claim_next",
    "claimed_task",
    "Task.reports_handler",
    "Task.is_reserved",
    "Task.requested_retries",
    "Task.requeue_time",
    "Task.is_lease_expired",
    "Task.overrun",
    "Task.has_default_attempts",
    "Task.has_default_backoff",
    "GetQueueResponse.default_retention",
    "GetQueueResponse.read_at",
    "GetLimitsResponse.is_name_taken",
    "PutScheduleRequest.declared_by",
    "Schedule.is_paused_by_file",
    "Schedule.is_taken_from_file",
    "ExtendTaskRequest.omit_payload",
    "ExtendTaskResponse.exceeded_time_limit",
    "FailTaskRequest.payload",
    "GetQueueResponse.max_payload",
    "ListTasksResponse.progress",
    "UpdateTaskResponse.warnings",
    "SubmitTaskResponse.warnings",
    "SubmitTasksResponse.warnings",
    "SendMessageResponse.warnings",
    "retries",
    "CompleteTaskResponse.reason",
    "UpdateTasksRequest.payload",
];

fn main() -> Result<(), Box<dyn Error>> {
    // Not the whole directory, which also has documents.
    for package in ["corndogs", "keda"] {
        println!("cargo:rerun-if-changed={PROTO_DIR}/{package}");
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    compile_public(&out)?;
    compile_scaler(&out)?;
    compile_durable()?;
    // Uses a separate directory, because prost also writes an empty file for each imported package, which would
    // overwrite the file generated above.
    let peer_out = out.join("peer");
    std::fs::create_dir_all(&peer_out)?;
    tonic_prost_build::configure()
        .bytes(".")
        .extern_path(".corndogs.durable.v1", "crate::proto::durable")
        .extern_path(".corndogs.cluster.v1alpha1", "crate::proto::cluster")
        .boxed(".corndogs.peer.v1.WaitEnter.delegated")
        .out_dir(peer_out)
        .compile_fds(protox::compile(
            ["corndogs/peer/v1/peer.proto"],
            [PROTO_DIR],
        )?)?;
    Ok(())
}

/// Compiles the public API.
fn compile_public(out: &Path) -> Result<(), Box<dyn Error>> {
    let public = protox::compile(
        [
            "corndogs/v1alpha1/corndogs.proto",
            "corndogs/v1alpha1/schedules.proto",
            "corndogs/v1alpha1/queues.proto",
            "corndogs/v1alpha1/records.proto",
            "corndogs/v1alpha1/frameworks.proto",
            "corndogs/cluster/v1alpha1/cluster.proto",
        ],
        [PROTO_DIR],
    )?;
    std::fs::write(out.join("public.bin"), encode_descriptors(&public))?;
    let mut schema = public.clone();
    for file in &mut schema.file {
        file.source_code_info = None;
    }
    std::fs::write(out.join("schema.bin"), encode_descriptors(&schema))?;
    write_timestamp_names(out)?;
    let shown = TIMESTAMP_FIELDS
        .iter()
        .fold(tonic_prost_build::configure(), |shown, time| {
            let name = field_name(time);
            let attribute =
                format!("#[serde(flatten, serialize_with = \"crate::proto::times_json::{name}\")]");
            shown.field_attribute(format!(".corndogs.v1alpha1.{time}"), attribute)
        });
    let shown = HIDDEN_FIELDS.iter().fold(shown, |shown, field| {
        shown.field_attribute(field, "#[serde(skip)]")
    });
    shown
        .field_attribute(".corndogs.v1alpha1.Task.stage", SKIP_DEFAULT_STAGE)
        .field_attribute(".corndogs.v1alpha1.Task.payload_omitted", SKIP_IF_FALSE)
        .bytes(".")
        .btree_map(".")
        // A test's fake server then needs no change for a new call.
        .generate_default_stubs(true)
        // Boxed, because streams and batches hold many of these messages, and never use these fields.
        .boxed("claim_next")
        .boxed("claimed_task")
        // The JSON that the command line prints and reads; the gRPC encoding doesn't depend on it.
        .message_attribute(".corndogs.v1alpha1", DERIVE_SERIALIZE)
        .enum_attribute(".corndogs.v1alpha1.WorkAct.act", DERIVE_SERIALIZE)
        .message_attribute(".corndogs.v1alpha1.SubmitTaskRequest", DERIVE_DESERIALIZE)
        .message_attribute(".corndogs.v1alpha1.CompleteTaskRequest", DERIVE_DESERIALIZE)
        .message_attribute(".corndogs.v1alpha1.RetryBackoff", DERIVE_DESERIALIZE)
        .message_attribute(".corndogs.v1alpha1.ReadSignals", DERIVE_DESERIALIZE)
        .message_attribute(".corndogs.cluster.v1alpha1.AuditRecord", DERIVE_SERIALIZE)
        .message_attribute(".corndogs.cluster.v1alpha1.AuditResponse", DERIVE_SERIALIZE)
        .message_attribute(".corndogs.cluster.v1alpha1.LastBackup", DERIVE_SERIALIZE)
        .field_attribute(
            ".corndogs.cluster.v1alpha1.AuditRecord.time",
            TIME_ATTRIBUTE,
        )
        .field_attribute(".corndogs.cluster.v1alpha1.LastBackup.time", TIME_ATTRIBUTE)
        .field_attribute(
            "missed",
            "#[serde(serialize_with = \"crate::proto::missed_json\")]",
        )
        .field_attribute("Task.payload", BASE64_ATTRIBUTE)
        .field_attribute("SubmitTaskRequest.payload", BASE64_ATTRIBUTE)
        .field_attribute("UpdateTaskRequest.payload", BASE64_ATTRIBUTE)
        .field_attribute(
            "GetTaskResponse.result",
            "#[serde(serialize_with = \"crate::proto::base64_json::optional\")]",
        )
        .field_attribute(".corndogs.v1alpha1.Step.value", BASE64_ATTRIBUTE)
        .field_attribute("framework", SKIP_IF_UNSET)
        .compile_fds(public)?;
    Ok(())
}

fn write_timestamp_names(out: &Path) -> std::io::Result<()> {
    let names: BTreeSet<_> = TIMESTAMP_FIELDS
        .iter()
        .map(|path| field_name(path))
        .collect();
    let names = Vec::from_iter(names).join(", ");
    std::fs::write(out.join("times.rs"), format!("times!({names});"))
}

fn field_name(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// Compiles KEDA's external scaler protocol.
fn compile_scaler(out: &Path) -> Result<(), Box<dyn Error>> {
    let scaler = protox::compile(["keda/externalscaler.proto"], [PROTO_DIR])?;
    std::fs::write(out.join("scaler.bin"), encode_descriptors(&scaler))?;
    tonic_prost_build::configure()
        .btree_map(".")
        .compile_fds(scaler)?;
    Ok(())
}

/// Compiles the messages that are stored in the log.
fn compile_durable() -> Result<(), Box<dyn Error>> {
    let durable = protox::compile(
        [
            "corndogs/durable/v1/log.proto",
            "corndogs/durable/v1/queues.proto",
            "corndogs/durable/v1/restore.proto",
        ],
        [PROTO_DIR],
    )?;
    tonic_prost_build::configure()
        .bytes(".")
        // Digests and the log need the same encoding every time, so maps must be ordered.
        .btree_map(".")
        // Boxed, because few commands have one.
        .boxed(".corndogs.durable.v1.Command.audit_record")
        .boxed(".corndogs.durable.v1.Complete.effects")
        .boxed(".corndogs.durable.v1.Fail.effects")
        .boxed(".corndogs.durable.v1.RecordIncidents.notification")
        .boxed(".corndogs.durable.v1.Cancel.effects")
        // The store's rows contain it, and serde encodes them.
        .message_attribute(
            ".corndogs.durable.v1.Now",
            "#[derive(::serde::Serialize, ::serde::Deserialize)]",
        )
        // Outcomes contain these.
        .message_attribute(".corndogs.durable.v1.CancelMark", "#[derive(Eq)]")
        .message_attribute(".corndogs.durable.v1.Hold", "#[derive(Eq)]")
        .message_attribute(".corndogs.durable.v1.Run", "#[derive(Eq)]")
        .message_attribute(".corndogs.durable.v1.QueueSettings", "#[derive(Eq)]")
        .message_attribute(".corndogs.durable.v1.Limit", "#[derive(Eq)]")
        .build_client(false)
        .build_server(false)
        .compile_fds(durable)?;
    Ok(())
}

/// The descriptors that gRPC reflection serves.
fn encode_descriptors(descriptors: &impl prost::Message) -> Vec<u8> {
    descriptors.encode_to_vec()
}
