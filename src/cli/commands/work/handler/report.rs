//! A handler's report in addition to its exit code: the units that it used, and when the task may be retried.
//!
//! The handler writes JSON to its own file, which the worker reads after the handler has exited. The outcome and the
//! report are therefore sent in one call.

use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::cli::flags::json_input::from_json;
use crate::clock;
use crate::proto::v1alpha1::{FailTaskRequest, Task};

/// The environment variable that contains the report file's path.
pub const REPORT_ENV_VAR: &str = "CORNDOGS_TASK_REPORT";
/// The fields that a report may contain.
const ALLOWED_FIELDS: [&str; 4] = ["used", "retry_after", "pause_limits", "not_tried"];
/// The size limit of a report, which is far more than these fields need.
const MAX_REPORT_BYTES: u64 = 1 << 20;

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
    pub fn file_for(&self, task: &Task) -> ReportFile {
        let name = format!("{}-{}", task.uuid, task.attempt);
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

    /// Reads the report, which is empty if nothing was written.
    ///
    /// # Errors
    /// If the report is unreadable or invalid.
    pub fn read(&self) -> Result<FailTaskRequest, String> {
        let mut text = String::new();
        let file = File::open(self.path());
        match file.and_then(|file| file.take(MAX_REPORT_BYTES).read_to_string(&mut text)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(FailTaskRequest::default()),
            Err(error) => Err(error.to_string()),
            Ok(_) => parse_report(&text),
        }
    }
}

impl Drop for ReportFile {
    fn drop(&mut self) {
        // Usually the file doesn't exist, because no report was written.
        _ = self.0.as_ref().map(fs::remove_file);
    }
}

/// Parses a report. Multiple objects are merged; if a field appears twice, the last value wins.
fn parse_report(text: &str) -> Result<FailTaskRequest, String> {
    let mut all = Map::new();
    for object in serde_json::Deserializer::from_str(text).into_iter::<Map<String, Value>>() {
        all.extend(object.map_err(|error| error.to_string())?);
    }
    if let Some(other) = all
        .keys()
        .find(|name| !ALLOWED_FIELDS.contains(&name.as_str()))
    {
        return Err(format!(
            "unknown field {other:?}; expected one of {}",
            ALLOWED_FIELDS.join(", ")
        ));
    }
    let has_delay = all.contains_key("retry_after");
    let report: FailTaskRequest = from_json(&Value::Object(all).to_string())?;
    match !report.pause_limits.is_empty() && report.retry_after <= 0 {
        // A provider's Retry-After may be 0, or a date that has passed.
        true if has_delay => Ok(FailTaskRequest {
            retry_after: 1,
            ..report
        }),
        true => Err(
            "pause_limits requires retry_after, which sets the duration of the pause".to_owned(),
        ),
        false => Ok(report),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt;

    use super::*;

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
            (r#"{"pause_limits": ["openai"]}"#, "requires retry_after"),
        ] {
            let refused = parse_report(text).unwrap_err();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn reports_are_private_and_go_with_their_worker() {
        let reports = ReportDir::new();
        let task = Task {
            uuid: "u".into(),
            attempt: 2,
            ..Task::default()
        };
        let file = reports.file_for(&task);
        assert_eq!(file.read(), Ok(FailTaskRequest::default()));
        fs::write(file.path(), r#"{"not_tried": true}"#).unwrap();
        assert!(file.read().unwrap().not_tried);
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
