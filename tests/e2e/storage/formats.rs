//! Earlier releases' files can be read: a backup, a data directory without its checkpoint, and from version 4 on also with it.
//!
//! `tests/formats/N` holds the files written by the first release with cluster version N. To write that directory, run the test
//! `every_released_version` with `CORNDOGS_NEW_FORMAT=N`, the released binary in `CORNDOGS_BIN`, and the release's `clients`
//! directory in `CORNDOGS_TEST_OLD_CLIENTS`. That needs a `python3` that has Celery, and the Ruby of `clients/ruby/install.sh`.
//! Then delete from its JSON files the fields that were added after the release, because they contain only defaults.
//! Finally, run `tests/formats/write_crashes.py`, and record the hashes as `formats/replays.rs` describes.

mod replays;
mod version_10;
mod version_5;
mod version_6;
mod version_7;
mod version_8;
mod version_9;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use corndogs::proto::v1alpha1::*;
use corndogs::version;
use serde_json::{Value, json};

use crate::common::{Api, Server, ServerSetup, TestClock, binary, with_idempotency_key};
use crate::limits::keyed_limits;
use crate::security::access::{by, caller, role};
use crate::security::teams;
use version_5::{Fixture, large_payload};
use version_7::incidents::{self, Webhook};

/// How the names of files begin that a later program may build anew, or that belong to a running process.
const NOT_KEPT: [&str; 4] = ["LOCK", "checkpoint", "redo", "spare"];
const YEAR_S: i64 = 365 * 24 * 3600;
/// In the year 2100.
const FAR_NS: i64 = 4_102_444_800_000_000_000;

fn formats() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (name, path) = (entry.file_name(), entry.path());
        let name_text = name.to_string_lossy();
        if NOT_KEPT.iter().any(|start| name_text.starts_with(start)) {
            continue;
        }
        match path.is_dir() {
            true => copy(&path, &to.join(name)),
            false => drop(fs::copy(path, to.join(name)).unwrap()),
        }
    }
}

/// Copies sled's files, and the redo file that belongs to them.
fn copy_checkpoint(from: &Path, to: &Path) {
    copy(&from.join("checkpoint"), &to.join("checkpoint"));
    fs::copy(from.join("redo.done"), to.join("redo.done")).unwrap();
}

fn corndogs(args: &[&str]) -> String {
    let output = Command::new(binary()).args(args).env_clear().output();
    let output = output.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

/// All tasks except the many prefetched ones, with a placeholder for each intact large payload.
async fn all_tasks(api: &mut Api) -> Vec<ListedTask> {
    let everything = ListTasksRequest {
        filter: Some(TaskFilter {
            or_archived: true,
            ..Default::default()
        }),
        with_payload: true,
        page_size: 1000,
        ..Default::default()
    };
    let (mut tasks, _) = api.list(everything).await.unwrap();
    tasks.retain(|listed| !listed.task.as_ref().unwrap().queue.ends_with("-prefetched"));
    for task in tasks.iter_mut().filter_map(|listed| listed.task.as_mut()) {
        if task.payload == large_payload() {
            task.payload = "the large payload".into();
        }
    }
    tasks
}

/// Everything that clients see of the tasks.
async fn task_details(api: &mut Api) -> Value {
    let tasks = all_tasks(api).await;
    let (mut histories, mut results, mut parts) = (Vec::new(), Vec::new(), Vec::new());
    let (mut error_details, mut steps) = (Vec::new(), Vec::new());
    for task in &tasks {
        let uuid = &task.task.as_ref().unwrap().uuid;
        histories.push(api.task_history(uuid).await.unwrap());
        let request = GetTaskRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        let found = api.client.get_task(request).await.unwrap().into_inner();
        results.push(found.result);
        error_details.push(found.error_details);
        let request = GetPartsRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        let found = api.client.get_parts(request).await.unwrap().into_inner();
        parts.push(found.parts);
        let request = GetStepsRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        steps.push(api.client.get_steps(request).await.unwrap().into_inner());
    }
    json!({
        "tasks": tasks,
        "histories": histories,
        "results": results,
        "error_details": error_details,
        "parts": parts,
        "steps": steps,
    })
}

/// Everything that clients see and that doesn't depend on the time.
async fn told(server: &Server) -> Value {
    let mut api = server.api().await;
    let mut told = task_details(&mut api).await;
    let mut runs = Vec::new();
    for run in ["a-run", "canceled"] {
        let request = GetRunRequest {
            run: run.into(),
            wait_ms: 0,
        };
        runs.push(api.client.get_run(request).await.unwrap().into_inner());
    }
    let settings = api
        .client
        .list_queue_settings(ListQueueSettingsRequest::default());
    let settings = settings.await.unwrap().into_inner();
    let schedules = api
        .schedules
        .list_schedules(ListSchedulesRequest::default());
    let schedules = schedules.await.unwrap().into_inner();
    let limits = api.client.get_limits(GetLimitsRequest::default());
    let limits = limits.await.unwrap().into_inner().limits;
    // A retry with a key from that time gets the answer from that time.
    let again = api
        .client
        .submit_task(with_idempotency_key("a-key", by_key()))
        .await;
    told["runs"] = json!(runs);
    told["settings"] = json!(settings);
    told["schedules"] = json!(schedules);
    told["limits"] = json!(limits);
    told["again"] = json!(again.unwrap().into_inner());
    told
}

fn by_key() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "keyed".into(),
        ..Default::default()
    }
}

fn assert_holds(found: &Value, wanted: &Value, at: &str) {
    let differences = differences(found, wanted, at);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Later programs may report more fields.
fn differences(found: &Value, wanted: &Value, at: &str) -> Vec<String> {
    match (found, wanted) {
        (Value::Object(_), Value::Object(wanted)) => wanted
            .iter()
            .flat_map(|(key, wanted)| differences(&found[key], wanted, &format!("{at}.{key}")))
            .collect(),
        (Value::Array(found), Value::Array(wanted)) if found.len() == wanted.len() => (0..found
            .len())
            .flat_map(|index| differences(&found[index], &wanted[index], &format!("{at}[{index}]")))
            .collect(),
        _ if found == wanted || is_new_representation(found, wanted, at) => Vec::new(),
        _ => vec![format!("{at}: {found} instead of {wanted}")],
    }
}

/// Since 0.8.0, responses describe these stored values differently.
fn is_new_representation(found: &Value, wanted: &Value, at: &str) -> bool {
    let changes = [
        (
            ".join.if_part_fails",
            json!(0),
            json!(IfPartFails::Run as i32),
        ),
        (
            ".result_missing",
            json!(""),
            json!("it was submitted without keep_result"),
        ),
    ];
    changes
        .iter()
        .any(|(field, old, new)| at.ends_with(field) && (old, new) == (wanted, found))
}

/// A task with most fields set.
fn full() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "full".into(),
        payload: b"payload"[..].into(),
        priority: -3,
        unique_key: "unique".into(),
        metadata: [("customer".to_owned(), "c1".to_owned())].into(),
        claim_timeout: YEAR_S,
        max_attempts: 5,
        retry_backoff: Some(RetryBackoff {
            initial: 1,
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Creates at least one row of each kind.
async fn fill(server: &Server) {
    let mut api = server.api().await;
    let full = full();
    let limited = SetQueueRequest {
        queue: "full".into(),
        group_by: Some("customer".into()),
        max_in_flight_per_group: Some(2),
        retention: Some(100 * YEAR_S),
        default_max_attempts: Some(7),
        default_retry_backoff: full.retry_backoff,
        ..Default::default()
    };
    api.client.set_queue(limited).await.unwrap();
    let later = SubmitTaskRequest {
        not_before: FAR_NS,
        unique_key: String::new(),
        ..full.clone()
    };
    api.submit(later).await.unwrap();
    let plain = SubmitTaskRequest {
        unique_key: String::new(),
        ..full.clone()
    };
    for _ in 0..4 {
        api.submit(plain.clone()).await.unwrap();
    }
    api.submit(full.clone()).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "full".into(),
        worker: "worker".into(),
        ..Default::default()
    };
    let task = api.claim(claim.clone()).await.unwrap().unwrap();
    let fail = FailTaskRequest {
        uuid: task.uuid,
        attempt: task.attempt,
        retry_after: YEAR_S,
        message: "no route".into(),
        ..Default::default()
    };
    api.fail(fail).await.unwrap();
    let task = api.claim(claim.clone()).await.unwrap().unwrap();
    let complete = CompleteTaskRequest {
        uuid: task.uuid,
        next_task: Some(plain.clone()),
        ..Default::default()
    };
    api.complete(complete).await.unwrap();
    let task = api.claim(claim.clone()).await.unwrap().unwrap();
    let cancel = CancelTaskRequest {
        uuid: task.uuid,
        ..Default::default()
    };
    api.cancel(cancel).await.unwrap();
    api.claim(claim).await.unwrap().unwrap();
    let submitted = api
        .client
        .submit_task(with_idempotency_key("a-key", by_key()))
        .await;
    submitted.unwrap();
    let paused = PutScheduleRequest {
        name: "nightly".into(),
        cron: "0 3 * * *".into(),
        time_zone: "Europe/Berlin".into(),
        paused: true,
        task: Some(plain),
        ..Default::default()
    };
    api.schedules.put_schedule(paused).await.unwrap();
}

/// What exists from version 2 on: a dead task that lost its unique key, an operator in a history, and keys of callers.
async fn fill_by_callers(server: &Server) {
    let mut client = server.api().await.client;
    let queue = || "shared".to_owned();
    let task = SubmitTaskRequest {
        queue: queue(),
        unique_key: "daily".into(),
        max_attempts: 1,
        ..Default::default()
    };
    client.submit_task(by("ops", task.clone())).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: queue(),
        ..Default::default()
    };
    let claimed = client.get_next_task(by("ops", claim)).await;
    let fail = FailTaskRequest {
        uuid: claimed.unwrap().into_inner().task.unwrap().uuid,
        ..Default::default()
    };
    client.fail_task(by("ops", fail)).await.unwrap();
    let mut request = by("ops", task);
    let key = "a-key".parse().unwrap();
    request.metadata_mut().insert("idempotency-key", key);
    client.submit_task(request).await.unwrap();
}

/// From version 10 on, a schedule stores its author.
async fn fill_with_author(server: &Server) {
    let schedule = PutScheduleRequest {
        name: "authored".into(),
        cron: "0 3 * * *".into(),
        paused: true,
        task: Some(by_key()),
        ..Default::default()
    };
    let mut schedules = server.api().await.schedules;
    schedules.put_schedule(by("ops", schedule)).await.unwrap();
}

/// What exists from version 3 on: results, progress, tasks that expire, and one that stands behind another.
async fn fill_with_answers(server: &Server) {
    let mut api = server.api().await;
    let asked = SubmitTaskRequest {
        queue: "asked".into(),
        keep_result: true,
        claim_timeout: YEAR_S,
        unique_key: "newest".into(),
        unique_mode: UniqueMode::Replace.into(),
        ..Default::default()
    };
    let claim = GetNextTaskRequest {
        queue: "asked".into(),
        ..Default::default()
    };
    api.submit(asked.clone()).await.unwrap();
    let task = api.claim(claim.clone()).await.unwrap().unwrap();
    let complete = CompleteTaskRequest {
        uuid: task.uuid,
        result: Some(b"42"[..].into()),
        ..Default::default()
    };
    api.complete(complete).await.unwrap();
    api.submit(asked.clone()).await.unwrap();
    let task = api.claim(claim).await.unwrap().unwrap();
    let progress = ExtendTaskRequest {
        uuid: task.uuid,
        progress: Some(Progress {
            done: 3,
            total: 10,
            text: "pages".into(),
        }),
        ..Default::default()
    };
    api.client.extend_task(progress).await.unwrap();
    api.submit(asked.clone()).await.unwrap();
    let expires = SubmitTaskRequest {
        unique_key: String::new(),
        unique_mode: 0,
        expires_in: 100 * YEAR_S,
        ..asked
    };
    api.submit(expires).await.unwrap();
}

/// The same of tasks that wait for others: a part that has ended, one that is dead, and a join that was canceled with its run.
async fn fill_with_joins(server: &Server) {
    let mut api = server.api().await;
    let submit = |queue: &str, after: &[&Task]| SubmitTaskRequest {
        queue: queue.into(),
        keep_result: true,
        max_attempts: 1,
        after: after.iter().map(|part| part.uuid.clone()).collect(),
        ..Default::default()
    };
    let mut parts = Vec::new();
    for _ in 0..3 {
        let part = SubmitTaskRequest {
            run: "a-run".into(),
            ..submit("part", &[])
        };
        parts.push(api.submit(part).await.unwrap());
    }
    let all: Vec<&Task> = parts.iter().collect();
    api.submit(submit("join", &all)).await.unwrap();
    let waits = SubmitTaskRequest {
        if_part_fails: IfPartFails::Wait.into(),
        ..submit("join", &all[1..])
    };
    api.submit(waits).await.unwrap();
    let complete = CompleteTaskRequest {
        uuid: parts[0].uuid.clone(),
        result: Some(b"42"[..].into()),
        ..Default::default()
    };
    api.complete(complete).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "part".into(),
        ..Default::default()
    };
    let task = api.claim(claim).await.unwrap().unwrap();
    let fail = FailTaskRequest {
        uuid: task.uuid,
        ..Default::default()
    };
    api.fail(fail).await.unwrap();
    let other = SubmitTaskRequest {
        run: "canceled".into(),
        ..submit("join", &all[2..])
    };
    api.submit(other).await.unwrap();
    let run = "canceled".into();
    let cancel = CancelRunRequest {
        run,
        undo: false,
        ..Default::default()
    };
    api.client.cancel_run(cancel).await.unwrap();
}

/// What exists from version 4 on: limits with usage, exceptions and pauses, costs, fair scheduling and ordering keys.
async fn fill_with_limits(server: &Server) {
    let mut api = server.api().await;
    let quota = Limit {
        unit: "tokens".into(),
        amount: Some(100),
        per: 365 * 24 * 3600,
        amounts: [("large".to_owned(), 1000)].into(),
        ..keyed_limits::one_by("quota", &["org"], &["fair"])
    };
    keyed_limits::set(&mut api, quota).await.unwrap();
    let fair = SetQueueRequest {
        queue: "fair".into(),
        group_by: Some("org".into()),
        fair: Some(true),
        weights: [("large".to_owned(), 3)].into(),
        ..Default::default()
    };
    let ordered = SetQueueRequest {
        queue: "ordered".into(),
        order_by: vec!["user".into()],
        dead_stops_order: Some(true),
        ..Default::default()
    };
    for settings in [fair, ordered] {
        api.client.set_queue(settings).await.unwrap();
    }
    keyed_limits::prepared(&api).await;
    for org in ["spent", "large", "spent", "paused", "large", "small"] {
        let task = SubmitTaskRequest {
            costs: keyed_limits::tokens(60),
            claim_timeout: YEAR_S,
            ..keyed_limits::task("fair", &format!("org={org}"))
        };
        api.submit(task).await.unwrap();
    }
    for user in ["ann", "ann", "ben"] {
        let task = SubmitTaskRequest {
            claim_timeout: YEAR_S,
            ..keyed_limits::task("ordered", &format!("user={user}"))
        };
        api.submit(task).await.unwrap();
    }
    keyed_limits::pause(&mut api, "quota", "paused", YEAR_S).await;
    let spent = api.claim(claim_of("fair")).await.unwrap().unwrap();
    keyed_limits::complete(&mut api, &spent).await;
    for queue in ["fair", "ordered"] {
        api.claim(claim_of(queue)).await.unwrap().unwrap();
    }
}

fn claim_of(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

/// Usage, pauses, fair scheduling and ordering keys of [`fill_with_limits`] still decide which tasks are claimed.
async fn assert_limits_hold(server: &Server) {
    let mut api = server.api().await;
    for (queue, key, expected) in [
        ("fair", "org", &["small", "large"][..]),
        ("ordered", "user", &["ben"]),
    ] {
        let mut claimed = Vec::new();
        while let Some(task) = api.claim(claim_of(queue)).await.unwrap() {
            claimed.push(task.metadata[key].clone());
        }
        assert_eq!(claimed, expected);
    }
}

/// The data that exists twice, so that both the snapshot and the log contain it.
async fn fill_copy(server: &Server, prefix: &'static str) {
    let mut fixture = version_7::Fixture::new(server, prefix).await;
    fixture.cause_incidents().await;
    Fixture::new(server, prefix).await.fill().await;
    version_6::Fixture::new(server, prefix).await.fill().await;
    fixture.fill().await;
    version_8::Fixture::new(server, prefix).await.fill().await;
    version_9::Fixture::new(server, prefix).await.fill().await;
    version_10::Fixture::new(server, prefix).await.fill().await;
    fill_by_frameworks(server, prefix);
    // This takes over a minute, so the statistics also have a finished one.
    fixture.wait_for_incidents().await;
}

fn fill_by_frameworks(server: &Server, prefix: &str) {
    let clients = PathBuf::from(std::env::var_os("CORNDOGS_TEST_OLD_CLIENTS").unwrap());
    let mut celery = Command::new("python3");
    celery
        .arg("celery_app.py")
        .env("PYTHONPATH", clients.join("python"));
    celery.env("FORMATS_CELERY_URL", format!("corndogs://{}", server.grpc));
    let mut sidekiq = Command::new(formats().join("../../target/ruby/ruby7"));
    sidekiq
        .arg("-I")
        .arg(clients.join("ruby/lib"))
        .arg("sidekiq_app.rb");
    sidekiq.env("CORNDOGS_ADDRESS", server.grpc.to_string());
    for mut application in [celery, sidekiq] {
        let status = application.arg(prefix).current_dir(formats()).status();
        assert!(status.unwrap().success(), "{application:?}");
    }
}

fn back_up(server: &Server, backup: &Path) {
    let address = server.grpc.to_string();
    corndogs(&["backup", "--out", backup.to_str().unwrap(), "-a", &address]);
}

fn restore(backup: &Path, data: &Path) {
    let [backup, data] = [backup, data].map(|path| path.to_str().unwrap());
    corndogs(&["verify", backup]);
    corndogs(&["restore", backup, "--data-dir", data]);
}

/// Writes a directory of `tests/formats`: half of the state is in a snapshot, the rest in the log.
async fn write(format: &Path, version: u32) {
    let home = tempfile::tempdir().unwrap();
    let (data, access) = (home.path().join("data"), home.path().join("access.toml"));
    fs::write(&access, caller("ops", &role("admin", "*"))).unwrap();
    // A restored cluster has an ancestry.
    let ancestor = home.path().join("ancestor");
    write_ancestor(&ancestor, version).await;
    restore(&ancestor, &data);
    let setup = ServerSetup::new(&data)
        .arg("--result-retention", "36500d")
        .arg("--max-results", "64KiB");
    let guarded = setup.clone().arg("--access", access.to_str().unwrap());
    let mut server = guarded.start().await;
    teams::version(&server, version).await;
    fill_by_callers(&server).await;
    fill_with_author(&server).await;
    server.stop().await;
    let webhook = Webhook::new().await;
    let mut server = server.restart_with(webhook.apply_to(setup)).await;
    fill_copy(&server, "snapshot").await;
    // A backup first writes a snapshot, which contains everything so far.
    back_up(&server, &home.path().join("unused"));
    server.stop().await;
    let mut server = server.restart().await;
    fill(&server).await;
    fill_with_answers(&server).await;
    fill_with_joins(&server).await;
    fill_with_limits(&server).await;
    fill_copy(&server, "log").await;
    let incidents = incidents::describe(&server).await;
    server.stop().await;
    let _ = fs::remove_dir_all(format);
    copy(&data, &format.join("data"));
    copy_checkpoint(&data.join("group-0"), &format.join("with-checkpoint"));
    let server = server.restart().await;
    back_up(&server, &format.join("backup"));
    for (name, value) in [
        ("told.json", told(&server).await),
        ("incidents.json", incidents),
    ] {
        fs::write(format.join(name), format!("{value:#}\n")).unwrap();
    }
}

async fn write_ancestor(backup: &Path, version: u32) {
    let server = Server::start().await;
    teams::version(&server, version).await;
    for prefix in ["snapshot", "log"] {
        version_7::Fixture::new(&server, prefix)
            .await
            .fill_ancestor()
            .await;
    }
    back_up(&server, backup);
}

/// The newest cluster version counts as released, unless the changelog introduces it under an unreleased heading.
fn newest_released_version() -> u32 {
    let changelog = fs::read_to_string(formats().join("../../CHANGELOG.md")).unwrap();
    let newest_section = changelog.split("\n## ").nth(1).unwrap();
    let introduction = format!("introduces [cluster version {}]", version::NEWEST);
    let is_unreleased =
        newest_section.contains("(unreleased)") && newest_section.contains(&introduction);
    version::NEWEST - u32::from(is_unreleased)
}

/// Creates a data directory for each way in which the state can be recovered.
fn data_directories(format: &Path, home: &Path) -> Vec<PathBuf> {
    let restored = home.join("restored");
    restore(&format.join("backup"), &restored);
    [stopped_directories(format, home), vec![restored]].concat()
}

/// Copies the stopped node's directory without its checkpoint, and if there is one, also with it.
fn stopped_directories(format: &Path, home: &Path) -> Vec<PathBuf> {
    let kept = home.join("kept");
    copy(&format.join("data"), &kept);
    let mut directories = vec![kept];
    if format.join("with-checkpoint").exists() {
        let migrated = home.join("migrated");
        copy(&format.join("data"), &migrated);
        copy_checkpoint(&format.join("with-checkpoint"), &migrated.join("group-0"));
        // Without them, only a migration of the checkpoint can recover the state.
        fs::remove_dir_all(migrated.join("group-0/snapshot")).unwrap();
        directories.push(migrated);
    }
    directories
}

async fn assert_is_read(version: u32) {
    let format = formats().join(version.to_string());
    assert!(format.is_dir(), "tests/formats/{version} is missing");
    let wanted = fs::read_to_string(format.join("told.json")).unwrap();
    let wanted: Value = serde_json::from_str(&wanted).unwrap();
    let home = tempfile::tempdir().unwrap();
    // A check that depends on the date fails now instead of in a later year.
    let mut clock = TestClock::new();
    clock.advance_s(10 * YEAR_S);
    for data in data_directories(&format, home.path()) {
        let server = clock.apply_to(ServerSetup::new(&data)).start().await;
        teams::version(&server, version::NEWEST).await;
        assert_holds(&told(&server).await, &wanted, &data.display().to_string());
        if wanted.get("limits").is_some() {
            assert_limits_hold(&server).await;
        }
        let check = async |prefix| {
            if version::STEPS.is_in(version) {
                Fixture::new(&server, prefix).await.check().await;
            }
            if version::RECORDS.is_in(version) {
                version_6::Fixture::new(&server, prefix).await.check().await;
            }
            if version::HANDLER_REPORTS.is_in(version) {
                version_7::Fixture::new(&server, prefix).await.check().await;
            }
            if version::DUE_ORDER.is_in(version) {
                let fixture = version_8::Fixture::new(&server, prefix).await;
                fixture.check(version).await;
            }
            if version::RETURN_STATES.is_in(version) {
                version_9::Fixture::new(&server, prefix).await.check().await;
            }
            if version::STAGES.is_in(version) {
                let fixture = version_10::Fixture::new(&server, prefix).await;
                fixture.check().await;
            }
        };
        tokio::join!(check("snapshot"), check("log"));
    }
    // The check sets the wall clock back with `LD_PRELOAD`.
    if version::INCIDENTS.is_in(version) && cfg!(target_os = "linux") {
        incidents::assert_are_kept(&format).await;
    }
}

macro_rules! version_tests {
    ($($version:literal $name:ident)+) => {
        const TESTED_VERSIONS: &[u32] = &[$($version),+];

        $(#[tokio::test]
        async fn $name() {
            assert_is_read($version).await;
        })+
    };
}

version_tests! {
    1 files_of_version_1_are_read
    2 files_of_version_2_are_read
    3 files_of_version_3_are_read
    4 files_of_version_4_are_read
    5 files_of_version_5_are_read
    6 files_of_version_6_are_read
    7 files_of_version_7_are_read
    8 files_of_version_8_are_read
    9 files_of_version_9_are_read
    10 files_of_version_10_are_read
}

#[tokio::test]
async fn every_released_version_has_a_test() {
    if let Ok(version) = std::env::var("CORNDOGS_NEW_FORMAT") {
        return write(&formats().join(&version), version.parse().unwrap()).await;
    }
    for version in version::FIRST..=newest_released_version() {
        assert!(
            TESTED_VERSIONS.contains(&version),
            "write tests/formats/{version}, and add it to `version_tests!`"
        );
    }
}
