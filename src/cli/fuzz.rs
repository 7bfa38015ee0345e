//! Fuzzes the CLI's input (JSON lines, flag values, settings files), and its formatting of server responses.

use corndogs_console::CommandError;
use corndogs_console::timestamp::format_timestamp;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};
use corndogs_postgres::settings::DatabaseConfig;
use prost::Message;

use super::commands::settings::file::SettingsFile;
use super::flags::json_input::read_requests;
use super::flags::payload::parse_base64;
use super::flags::request_fields::{parse_key_value, parse_past_time};
use super::output::text_format;
use crate::proto::v1alpha1::{CompleteTaskRequest, SubmitTaskRequest, Task};

const YEAR_2000_NS: i64 = 946_684_800_000_000_000;

fuzz_target!(
    /// Lines of requests, values of flags, and tasks to be shown.
    cli_input,
    10_000,
    seeds,
    run
);

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (kind, bytes) = (input.byte(), input.rest());
    let text = String::from_utf8_lossy(bytes);
    match kind {
        0 => {
            let Ok(read) = read_requests::<SubmitTaskRequest>(bytes) else {
                return;
            };
            let lines: Vec<String> = read
                .iter()
                .map(|request| {
                    let mut written = serde_json::to_value(request).unwrap();
                    // Base64 that looks like a word is rejected as `payload`, and accepted as `payload_base64`.
                    let payload = written.as_object_mut().unwrap().remove("payload");
                    written["payload_base64"] = payload.unwrap();
                    written.to_string()
                })
                .collect();
            let again = read_requests::<SubmitTaskRequest>(lines.join("\n").as_bytes());
            assert!(again.is_ok_and(|again| again == read));
        }
        1 => {
            if let Ok(read) = read_requests::<CompleteTaskRequest>(bytes) {
                assert!(!read.is_empty());
            }
        }
        2 => {
            if let Ok(at_ns) = parse_past_time(&text) {
                // A number in this range is read in another unit, or rejected as implausible.
                if !(1..YEAR_2000_NS).contains(&at_ns) {
                    assert_eq!(parse_past_time(&at_ns.to_string()), Ok(at_ns));
                }
                format_timestamp(at_ns);
            }
        }
        3 => {
            if let Ok(database) = DatabaseConfig::parse(&text, |_| None) {
                assert!(!database.display_name().contains(char::is_control));
            }
            if let Ok((key, value)) = parse_key_value(&text) {
                assert_eq!(format!("{key}={value}"), text);
            }
        }
        4 => {
            if let Ok(bytes) = parse_base64(&text) {
                assert!(bytes.len() <= text.len());
            }
        }
        _ => {
            if let Ok(mut task) = Task::decode(bytes) {
                let is_sane = |c: char| c == '\n' || !c.is_control();
                // A text payload is shown verbatim, including tabs.
                let shown = text_format::format_task(&task);
                assert!(shown.chars().all(|c| c == '\t' || is_sane(c)), "{shown:?}");
                task.payload.clear();
                let shown = text_format::format_task(&task);
                assert!(shown.chars().all(is_sane), "{shown:?}");
            }
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let submit = concat!(
        r#"{"queue": "q", "payload": "cGF5bG9hZA==", "metadata": {"a": "b"}, "timeout": 5}"#,
        "\n\n",
        r#"{"retry_backoff": {"initial": 1}}"#,
    );
    let complete = r#"{"uuid": "u", "next_task": {"queue": "q"}}"#;
    let task = Task {
        uuid: "0192f5e0-1234-7abc-8def-0123456789ab".into(),
        queue: "queue".into(),
        submit_time: 1_700_000_000_000_000_000,
        timeout: 60,
        payload: b"payload".as_slice().into(),
        last_error: "a\nb".into(),
        ..Task::default()
    };
    let inputs: [(u8, &[u8]); 9] = [
        (0, submit.as_bytes()),
        (1, complete.as_bytes()),
        (2, b"2026-01-31T12:00:00Z"),
        (2, b"-7"),
        (3, b"key=value"),
        (3, b"postgres://u:p@db:1/d?sslmode=require&schema=s"),
        (3, b"host=db password='a b' sslcert=c sslkey=k"),
        (4, b"cGF5bG9hZA=="),
        (5, &task.encode_to_vec()),
    ];
    inputs
        .map(|(kind, bytes)| {
            let mut seed = InputBuilder::default();
            seed.byte(kind).rest(bytes);
            seed.bytes()
        })
        .into()
}

fuzz_target!(
    /// The text of a settings file.
    settings_file,
    400,
    settings_seeds,
    run_settings
);

fn run_settings(bytes: &[u8]) {
    match SettingsFile::parse("file", bytes.to_vec()) {
        Ok(file) => {
            let queues = file.queues.iter().filter(|queue| queue.stage.is_none());
            let objects = queues.count() + file.limits.len() + file.schedules.len();
            assert_eq!(file.ids().count(), objects);
        }
        Err(CommandError::Usage(why) | CommandError::Failed(why)) => {
            assert!(why.chars().all(|c| c == '\n' || !c.is_control()), "{why:?}");
        }
    }
}

fn settings_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "[queue.mail]\nrate-limit = '100/min'\nmax_attempts = 1e1\nweight = { 'a.b' = 2 }\n",
        "[queue.docs.stage.review]\nmax-wait = '7d'\nreleases-key = true\n",
        "\u{feff}[limit.calls]\r\nby = ['customer']\r\nsmooth = true\r\nfor.acme = 0x10\r\n",
        "[schedule.nightly]\nevery = '1d'\npaused = true\nmetadata.'a=b' = \"\\u001b\"\n",
    ];
    seeds.map(|seed| seed.as_bytes().to_vec()).into()
}
