//! A handler's report in addition to its exit code: the units that it used, when the task may be retried, and where
//! it goes next.
//!
//! The handler writes JSON to its own file, which the worker reads after the handler has exited. The outcome and the
//! report are therefore sent in one call.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use corndogs_client::Uuid;
use corndogs_server::api::convert::validate;
use prost::Message;
use serde_json::value::RawValue;

use super::route::Route;
use crate::cli::flags::json_input::from_json;
use crate::clock;
use crate::proto::v1alpha1::{FailTaskRequest, SubmitTaskRequest, UpdateTaskRequest};
use crate::reload::{BYTE_ORDER_MARK, normalize_text};

/// The environment variable that contains the report file's path.
pub const REPORT_ENV_VAR: &str = "CORNDOGS_TASK_REPORT";
const DETAIL_FIELDS: [&str; 4] = ["used", "retry_after", "pause_limits", "not_tried"];
const NEXT_FIELDS: [&str; 2] = ["next_state", "next_task"];
const PAYLOAD_FIELDS: [&str; 3] = ["payload", "payload_text", "payload_base64"];
/// The size limit of a report, which may contain a payload in base64.
const MAX_REPORT_BYTES: u64 = 64 << 20;

/// Values keep their text, because parsing a payload would round its numbers and sort its keys.
type Fields = BTreeMap<String, Box<RawValue>>;

/// A report's two parts. Invalid details can be ignored, but an ignored route would send the task to the wrong place.
#[derive(Debug, PartialEq)]
pub struct Report {
    /// The usage, and the terms of a retry.
    pub details: Result<FailTaskRequest, String>,
    pub route: Result<Route, String>,
}

/// The directory for a worker's reports. It is removed when the worker exits.
pub struct ReportDir(Option<PathBuf>);

impl ReportDir {
    pub fn new() -> Self {
        let name = format!("corndogs-work-{}", clock::random_uuid());
        let places = [std::env::temp_dir(), "/dev/shm".into()];
        let made = places.into_iter().map(|place| place.join(&name));
        // Reports may be confidential, so only the owner has access.
        let mut made = made.filter(|path| DirBuilder::new().mode(0o700).create(path).is_ok());
        Self(made.next())
    }

    /// The report file for a task's attempt.
    pub fn file_for(&self, uuid: Uuid, attempt: i64) -> ReportFile {
        let name = format!("{uuid}-{attempt}");
        ReportFile(self.0.as_ref().map(|directory| directory.join(name)))
    }
}

impl Drop for ReportDir {
    fn drop(&mut self) {
        if let Some(directory) = &self.0 {
            // If the removal fails, the system eventually clears its temporary directory.
            _ = fs::remove_dir_all(directory);
        }
    }
}

/// The file to which a handler may write its report. It is removed when dropped.
pub struct ReportFile(Option<PathBuf>);

impl ReportFile {
    /// The path to pass to the handler. Without a report directory it is `/dev/null`, so the report is lost but the
    /// handler doesn't fail.
    pub fn path(&self) -> &Path {
        self.0.as_deref().unwrap_or(Path::new("/dev/null"))
    }

    /// Reads the report, which is empty if nothing was written. `is_stage` is whether the worker moves its tasks.
    pub fn read(&self, is_stage: bool) -> Report {
        let mut bytes = Vec::new();
        let file = File::open(self.path());
        let read = file.and_then(|file| file.take(MAX_REPORT_BYTES + 1).read_to_end(&mut bytes));
        let bytes = normalize_text(bytes);
        let fields = match read {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            Ok(length) if length as u64 > MAX_REPORT_BYTES => {
                Err(format!("it has more than {MAX_REPORT_BYTES} bytes"))
            }
            _ => parse_fields(&bytes),
        };
        let may_have_route = || {
            // Earlier versions ignore any other invalid report.
            let mut text = String::from_utf8_lossy(&bytes).to_lowercase();
            text.retain(|letter| letter != '_' && letter != '-');
            is_stage || text.contains("nextstate") || text.contains("nexttask")
        };
        Report {
            route: match &fields {
                Ok(fields) => parse_route(fields),
                Err(error) if may_have_route() => Err(error.clone()),
                Err(_) => Ok(Route::default()),
            },
            details: fields.and_then(|fields| parse_details(&fields)),
        }
    }
}

impl Drop for ReportFile {
    fn drop(&mut self) {
        // Usually the file doesn't exist, because no report was written.
        _ = self.0.as_ref().map(fs::remove_file);
    }
}

/// Multiple objects are merged; if a field appears twice, the last value wins.
fn parse_fields(text: &[u8]) -> Result<Fields, String> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let mut all = Fields::new();
    for object in serde_json::Deserializer::from_slice(text).into_iter::<Fields>() {
        all.extend(object.map_err(|error| error.to_string())?);
    }
    let allowed = [&DETAIL_FIELDS[..], &NEXT_FIELDS, &PAYLOAD_FIELDS].concat();
    if let Some(other) = all.keys().find(|name| !allowed.contains(&name.as_str())) {
        return Err(format!(
            "unknown field {other:?}; expected one of {}",
            allowed.join(", ")
        ));
    }
    all.retain(|name, value| value.get() != "null" || DETAIL_FIELDS.contains(&name.as_str()));
    Ok(all)
}

/// A JSON object with some of the fields.
fn select(fields: &Fields, names: &[&str]) -> String {
    let pair = |name: &&str| Some(format!("{name:?}:{}", fields.get(*name)?));
    let pairs: Vec<_> = names.iter().filter_map(pair).collect();
    format!("{{{}}}", pairs.join(","))
}

fn parse_route(fields: &Fields) -> Result<Route, String> {
    let mut route = Route::default();
    if let Some(state) = fields.get("next_state") {
        let state = serde_json::from_str(state.get());
        route.next_state = Some(state.map_err(|_| "next_state: must be a string")?);
    }
    if let Some(task) = fields.get("next_task") {
        route.next_task = Some(parse_task(task).map_err(|why| format!("next_task: {why}"))?);
    }
    if PAYLOAD_FIELDS.iter().any(|name| fields.contains_key(*name)) {
        let update: UpdateTaskRequest = from_json(&select(fields, &PAYLOAD_FIELDS))?;
        route.payload = Some(update.payload);
    }
    Ok(route)
}

/// The client has its own copy of the protocol's messages, which can't be read from JSON.
fn parse_task(json: &RawValue) -> Result<corndogs_client::proto::SubmitTaskRequest, String> {
    let task: SubmitTaskRequest = from_json(json.get())?;
    Message::decode(task.encode_to_vec().as_slice()).map_err(|error| error.to_string())
}

fn parse_details(fields: &Fields) -> Result<FailTaskRequest, String> {
    let has_delay = fields.contains_key("retry_after");
    let report: FailTaskRequest = from_json(&select(fields, &DETAIL_FIELDS))?;
    match !report.pause_limits.is_empty() && report.retry_after <= 0 {
        // A provider's Retry-After may be 0, or a date that has passed.
        true if has_delay => Ok(FailTaskRequest {
            retry_after: 1,
            ..report
        }),
        true => Err(
            "pause_limits requires retry_after, which sets the duration of the pause".to_owned(),
        ),
        false => match validate::retry_after("retry_after", report.retry_after) {
            Ok(()) => Ok(report),
            Err(invalid) => Err(invalid.to_string()),
        },
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn read(bytes: impl AsRef<[u8]>, is_stage: bool) -> Report {
        let reports = ReportDir::new();
        let file = reports.file_for(Uuid::nil(), 1);
        fs::write(file.path(), bytes).unwrap();
        file.read(is_stage)
    }

    fn parse_report(text: &str) -> Result<FailTaskRequest, String> {
        read(text, false).details
    }

    #[test]
    fn objects_add_up_and_the_last_field_counts() {
        let text = "{\"used\": {\"tokens\": 5}}\n{\"used\": {\"tokens\": 7}, \"retry_after\": \"1m\"}\n{\"pause_limits\": [\"a\"]}";
        let read = parse_report(text).unwrap();
        assert_eq!((read.used["tokens"], read.retry_after), (7, 60));
        assert_eq!(read.pause_limits, ["a"]);
        assert_eq!(parse_report(" \n"), Ok(FailTaskRequest::default()));
    }

    #[test]
    fn a_pause_lasts_at_least_one_second() {
        for delay in [0, -1, -30] {
            let text = format!(r#"{{"retry_after": {delay}, "pause_limits": ["a"]}}"#);
            assert_eq!(parse_report(&text).unwrap().retry_after, 1);
        }
    }

    #[test]
    fn what_is_no_report_is_named() {
        for (text, why) in [
            ("tokens=5", "expected"),
            (
                r#"{"tokens": 5}"#,
                "unknown field \"tokens\"; expected one of used",
            ),
            (r#"{"uuid": "u"}"#, "unknown field \"uuid\""),
            (r#"{"used": {"tokens": "many"}}"#, "used.tokens: must be"),
            (r#"{"retry_after": "soon"}"#, "soon"),
            (r#"{"retry_after": -2}"#, "retry_after"),
            (r#"{"pause_limits": ["openai"]}"#, "requires retry_after"),
        ] {
            let refused = parse_report(text).unwrap_err();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn reports_are_private_and_go_with_their_worker() {
        let reports = ReportDir::new();
        let file = reports.file_for(Uuid::nil(), 2);
        assert_eq!(file.read(false).details, Ok(FailTaskRequest::default()));
        fs::write(file.path(), r#"{"not_tried": true}"#).unwrap();
        assert!(file.read(false).details.unwrap().not_tried);
        let path = file.path().to_owned();
        let directory = path.parent().unwrap();
        let mode = fs::metadata(directory).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        drop(file);
        assert!(!path.exists());
        drop(reports);
        assert!(!directory.exists());
    }
}
