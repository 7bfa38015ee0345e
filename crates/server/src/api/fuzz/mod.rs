//! Fuzzes the calls. Each request must be rejected with a short message, or become a command within the limits that has a valid
//! response.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};
use uuid::Uuid;

use super::convert::response_budget::Detail;
use super::convert::responses;
use super::convert::results::ResultLimits;
use super::convert::translator::{self, RequestDefaults, Translator};
use super::convert::validate::CheckResult;
use super::convert::{failures, page_token, validate};
use super::monitoring::stats;
use super::queues::{schedules, settings};
use super::request::idempotency;
use super::tasks::{batch, bulk, list_filter};
use super::wire::{deadline, status};
use crate::access::Caller;
use crate::now::Now;
use crate::proto::durable::{
    self, Command, LogEntry, RaiseVersion, RequestKey, bulk::Act, command::Kind,
};
use crate::proto::v1alpha1 as api;
use crate::queue::base::response_size;
use crate::queue::limits::setting_limits::SettingLimits;
use crate::queue::rules::idempotency_records;
use crate::queue::{BulkProgress, Outcome, Rejection, TaskRow, apply};
use crate::read::list::{self, Order, Search};
use crate::read::queue_stats::{LaneSearch, LaneSnapshot};
use crate::store::rows::{Direction, Position};
use crate::store::{MemoryStore, View};
use crate::version;
use corndogs_engine::testing::assert_consistent;
use corndogs_fuzzing::{Input, fuzz_target};

pub mod limit_checks;
mod seeds;

fuzz_target!(
    /// Sequences of requests, of all calls, that change the same state.
    requests,
    1000,
    seeds::requests,
    run
);
fuzz_target!(
    /// Page tokens, and the metadata for idempotency keys and deadlines.
    page_and_metadata,
    8000,
    seeds::metadata,
    run_metadata
);

const NS_PER_S: i64 = 1_000_000_000;
const START_NS: i64 = 1_700_000_000 * NS_PER_S;
const MAX_PAYLOAD: usize = 64;
/// The maximum length of an error message, which must not echo a long input.
const MAX_REJECTION_BYTES: usize = 400;

/// Small limits, so that inputs reach them.
pub fn test_translator() -> Translator {
    Translator {
        defaults: RequestDefaults {
            queue: "default".into(),
            current_state: "submitted".into(),
            timeout_s: 3,
            claim_timeout_s: 5,
        },
        as_original: false,
        max_payload_bytes: MAX_PAYLOAD,
        results: ResultLimits {
            kept: Duration::from_secs(60),
            most_bytes: std::sync::Arc::new(|| 10_000),
        },
    }
}

/// A single-threaded server.
struct Server {
    store: MemoryStore,
    now_ns: i64,
    index: u64,
}

/// Serves the requests at each cluster version that a node serves.
fn run(bytes: &[u8]) {
    for version in version::OLDEST_SERVED..=version::NEWEST {
        serve(bytes, version);
    }
}

fn serve(bytes: &[u8], version: u32) {
    let mut input = Input::new(bytes);
    let mut server = Server {
        store: MemoryStore::new(),
        now_ns: START_NS,
        index: 0,
    };
    server.apply(Command {
        kind: Some(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        })),
        key: None,
        audit_record: None,
    });
    while !input.is_empty() {
        let (method, seconds, request) = (input.byte(), input.byte(), input.chunk());
        server.now_ns += i64::from(seconds) * NS_PER_S;
        server.call(method, request);
    }
    assert_consistent(&server.store);
}

impl Server {
    fn call(&mut self, method: u8, request: &[u8]) {
        match decode_command(method, request, self.index) {
            Some(Ok(kind)) => self.execute(kind, method),
            Some(Err(invalid)) => assert_short_error(&invalid.into()),
            None => self.call_read_only(method, request),
        }
    }

    /// Applies a command, then applies it again as a retry of the same request.
    fn execute(&mut self, kind: Kind, method: u8) {
        limit_checks::assert_within_limits(&kind);
        let key = RequestKey {
            key: format!("key {}", self.index),
            request_digest: Bytes::from(vec![method; 16]),
            window_ns: 600 * NS_PER_S,
            ..RequestKey::default()
        };
        let command = Command {
            kind: Some(kind),
            key: Some(key.clone()),
            audit_record: None,
        };
        assert!(Command::decode(&command.encode_to_vec()[..]).unwrap() == command);
        let outcome = self.apply(command.clone());
        let malformed = matches!(outcome, Outcome::Refused(Rejection::Malformed { .. }));
        assert!(!malformed, "{command:?} resulted in {outcome:?}");
        let answer = encode_outcome(outcome);
        let name = idempotency_records::record_key(&self.store, &key);
        if self.store.expiring_row(&name).unwrap().is_some() {
            let totals = self.store.header().totals;
            let retried = self.apply(command);
            assert_eq!(
                self::encode_outcome(retried),
                answer,
                "a retry returned a different response"
            );
            assert_eq!(self.store.header().totals, totals);
        }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let entry = LogEntry {
            now: Some(Now::from_ns(self.now_ns)),
            commands: vec![command],
            ..LogEntry::default()
        };
        let position = Position {
            index: self.index,
            ..Position::default()
        };
        apply(&mut self.store, entry, position).unwrap().remove(0)
    }

    /// Makes a read-only call.
    fn call_read_only(&self, method: u8, request: &[u8]) {
        let caller = Caller::unrestricted();
        let view = &self.store;
        match method {
            20 => check_read(request, |request: api::ListTasksRequest| {
                let given = request.filter.unwrap_or_default();
                let (filter, scope) = list_filter::parse_filter("filter", &given)?;
                let direction = match request.newest_first {
                    false => Direction::Forward,
                    true => Direction::Backward,
                };
                let search = Search {
                    filter: &filter,
                    scope,
                    order: Order::Uuid,
                    direction,
                };
                let piece = list::read_page(view, search, None, 10).unwrap();
                for row in &piece.rows {
                    responses::task_to_proto(row).unwrap();
                }
                Ok(())
            }),
            21 => check_read(request, |request: api::GetQueueFiguresRequest| {
                let (asked, limit) = stats::parse_queues_request(&request, self.now_ns)?;
                let (window, _) = asked.resolve(view);
                assert!(window.begin_ns() <= window.end_ns());
                let after = Some((&*request.after_queue, &*request.after_state));
                let snapshot = LaneSnapshot::take(view, window, None);
                for line in snapshot.select(after, limit, &|_| true).0 {
                    LaneSearch::default().examine(view, line).unwrap();
                }
                Ok(())
            }),
            22 => check_read(request, |request| {
                stats::workers_query(request, self.now_ns, &caller)?(view).unwrap();
                Ok(())
            }),
            23 => check_read(request, |request| {
                let history = stats::history_query(request, self.now_ns, &caller)?(view).unwrap();
                assert!(history.steps.len() <= 10_000);
                Ok(())
            }),
            24 => check_read(request, |request: api::GetQueueRequest| {
                settings::validate_get(&request)?;
                settings::describe_queue(view, &request, Now::from_ns(self.now_ns));
                Ok(())
            }),
            25 => check_read(request, |request: api::ListQueueSettingsRequest| {
                let limit = settings::validate_list(&request)?;
                let listed = settings::list_page(view, &request.after_queue, limit, &caller);
                assert!(listed.queues.len() <= limit);
                Ok(())
            }),
            26 => check_read(request, |r| {
                limit_checks::read_limits(view, &r, self.now_ns)
            }),
            _ => {}
        }
    }
}

fn check_read<M: Message + Default>(bytes: &[u8], look: impl FnOnce(M) -> CheckResult) {
    if let Ok(request) = M::decode(bytes)
        && let Err(invalid) = look(request)
    {
        assert_short_error(&invalid.into());
    }
}

fn decode_then<M: Message + Default>(
    bytes: &[u8],
    kind: impl FnOnce(M) -> CheckResult<Kind>,
) -> Option<CheckResult<Kind>> {
    Some(kind(M::decode(bytes).ok()?))
}

/// The command for a mutating call; `None` for other calls, or if the bytes are not a request.
fn decode_command(method: u8, request: &[u8], number: u64) -> Option<CheckResult<Kind>> {
    let translator = test_translator();
    let new_uuid = || Uuid::from_u128(u128::from(number) << 64 | 0x7000_0000_0000_0000);
    // Uuids of a batch must differ.
    let next = std::cell::Cell::new(0);
    let new_uuids = || {
        next.set(next.get() + 1);
        Uuid::from_u128(new_uuid().as_u128() + next.get())
    };
    match method {
        0 => decode_then(request, |r| {
            translator.submit(r, new_uuid).map(Kind::Submit)
        }),
        1 => decode_then(request, |r| translator.claim(r).map(Kind::Claim)),
        2 => decode_then(request, |r| translator.update(r).map(Kind::Update)),
        3 => decode_then(request, |r| {
            translator.complete(r, new_uuid).map(Kind::Complete)
        }),
        4 => decode_then(request, |r| translator.cancel(r).map(Kind::Cancel)),
        5 => decode_then(request, clean_up_command),
        6 => decode_then(request, |r| {
            translator::translate_extend(r).map(Kind::Extend)
        }),
        7 => decode_then(request, |r| {
            translator.submit_tasks(r, new_uuids).map(Kind::SubmitTasks)
        }),
        8 => decode_then(request, |r| translator.claim_tasks(r).map(Kind::ClaimTasks)),
        9 => decode_then(request, |r| {
            translator
                .complete_tasks(r, new_uuids)
                .map(Kind::CompleteTasks)
        }),
        10 => decode_then(request, |r| {
            failures::translate_fail(r, translator.max_payload_bytes, &mut Vec::new())
                .map(Kind::Fail)
        }),
        11 => decode_then(request, |r| settings::translate_set(r).map(Kind::SetQueue)),
        12 => decode_then(request, |r: api::CancelTasksRequest| {
            let act = Act::Cancel(durable::CancelAll::default());
            bulk_command("CancelTasks", r.target, act)
        }),
        13 => decode_then(request, |r: api::RequeueTasksRequest| {
            let act = bulk::translate_requeue(&r)?;
            bulk_command("RequeueTasks", r.target, act)
        }),
        14 => decode_then(request, |r: api::UpdateTasksRequest| {
            let act = bulk::translate_update(&r, MAX_PAYLOAD)?;
            bulk_command("UpdateTasks", r.target, act)
        }),
        15 => decode_then(request, |r: api::PutScheduleRequest| {
            put_schedule_command(&translator, r)
        }),
        40 => decode_then(request, |r| translator.save_step(r).map(Kind::SaveStep)),
        41 => decode_then(request, |r| translator.signal(r).map(Kind::Signal)),
        42 => decode_then(request, |r| {
            translator.suspend(r, new_uuids).map(Kind::Suspend)
        }),
        43 => decode_then(request, |r| {
            failures::translate_release(r, 0, &mut Vec::new()).map(Kind::Release)
        }),
        45 => decode_then(request, |r| translator.begin_step(r).map(Kind::BeginStep)),
        46 => decode_then(request, |r| {
            translator.send_message(r, new_uuids).map(Kind::SendMessage)
        }),
        16 | 17 => limit_checks::decode_limit_command(method, request),
        _ => None,
    }
}

fn clean_up_command(request: api::CleanUpTimedOutRequest) -> CheckResult<Kind> {
    validate::not_negative("at_time", request.at_time)?;
    validate::name("queue", &request.queue)?;
    Ok(Kind::TimeOut(durable::TimeOut {
        at_time_ns: request.at_time,
        queue: request.queue,
        ..durable::TimeOut::default()
    }))
}

fn bulk_command(method: &str, target: Option<api::BulkTarget>, act: Act) -> CheckResult<Kind> {
    let bulk = bulk::build_command(method, target.unwrap_or_default(), act)?;
    Ok(Kind::Bulk(bulk))
}

fn put_schedule_command(
    translator: &Translator,
    request: api::PutScheduleRequest,
) -> CheckResult<Kind> {
    let task = schedules::parse_template(translator, request.task.unwrap_or_default())?;
    validate::name("name", &request.name)?;
    Ok(Kind::PutSchedule(durable::PutSchedule {
        keeps_pause: request.keep_pause,
        name: request.name,
        schedule: Some(durable::Schedule {
            task: Some(task),
            ..durable::Schedule::default()
        }),
    }))
}

/// Asserts that an error message is not empty, and doesn't echo a long input.
pub fn assert_short_error(status: &Status) {
    let message = status.message();
    assert!(
        !message.is_empty() && message.len() <= MAX_REJECTION_BYTES,
        "{message}"
    );
}

/// The encoded response to an outcome. Checks that `response_bytes` bounds its size.
fn encode_outcome(outcome: Outcome) -> Result<Vec<u8>, String> {
    let refused = |status: Status| {
        assert_short_error(&status);
        status.to_string()
    };
    let tasks = match outcome {
        Outcome::Task(row) => row.into_iter().collect(),
        Outcome::Held(row) => vec![row],
        Outcome::Completed { task, next_task } => [task, next_task].into_iter().flatten().collect(),
        Outcome::Completions(completions) => {
            let results = batch::completions_from_outcome(
                Outcome::Completions(completions),
                Detail::COMPLETE,
            )
            .map_err(refused)?;
            let tasks = results;
            return Ok(api::CompleteTasksResponse { results: tasks }.encode_to_vec());
        }
        Outcome::Suspension { task, .. } => vec![task],
        Outcome::Tasks(rows) => rows,
        Outcome::Refused(refusal) => return Err(refused(status::to_status(refusal))),
        Outcome::Queue(settings) => {
            let (outcome, limits) = (Outcome::Queue(settings), SettingLimits::default());
            let settings =
                settings::settings_from_outcome("queue", outcome, &limits, Now::default());
            return Ok(settings.map_err(refused)?.encode_to_vec());
        }
        other => return Ok(format!("{other:?}").into_bytes()),
    };
    let answers = tasks
        .iter()
        .map(|row| responses::task_to_proto(row).unwrap())
        .collect();
    let encoded = api::GetNextTasksResponse {
        tasks: answers,
        ..Default::default()
    }
    .encode_to_vec();
    if let [TaskRow::Live(task)] = &tasks[..] {
        assert!(response_size::response_bytes(task) >= encoded.len() as u64);
    }
    Ok(encoded)
}

fn run_metadata(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    match input.byte() {
        0 => {
            let mut metadata = MetadataMap::new();
            let wait_ms = input.number();
            while !input.is_empty() {
                let key = ["idempotency-key", "grpc-timeout"][usize::from(input.byte() & 1)];
                if let Ok(value) = MetadataValue::try_from(input.chunk()) {
                    metadata.append(key, value);
                }
            }
            let wait = deadline::max_wait(wait_ms, &metadata);
            assert!(wait <= Duration::from_millis(wait_ms.max(0).unsigned_abs()));
            let request = api::SubmitTaskRequest::default();
            let key = idempotency::key_from_metadata(
                &metadata,
                "SubmitTask",
                &request,
                Duration::from_secs(2),
            );
            match key {
                Ok(Some(key)) => {
                    assert!((1..=128).contains(&key.key.len()) && key.request_digest.len() == 16);
                    assert!(key.key.chars().all(|c| (' '..='~').contains(&c)));
                }
                Ok(None) => assert!(metadata.get("idempotency-key").is_none()),
                Err(invalid) => assert_short_error(&invalid.into()),
            }
        }
        1 => {
            let filter = api::TaskFilter::decode(input.chunk()).unwrap_or_default();
            let text = input.text();
            match page_token::decode("page_token", "ListTasks", &filter, &text) {
                Ok(Some(cursor)) => {
                    assert_eq!(page_token::encode("ListTasks", &filter, cursor), text)
                }
                Ok(None) => assert!(text.is_empty()),
                Err(invalid) => assert_short_error(&invalid.into()),
            }
        }
        _ => {
            let mut filter = api::TaskFilter::decode(input.chunk()).unwrap_or_default();
            let cursor = BulkProgress {
                uuid: Uuid::from_u64_pair(input.number() as u64, input.number() as u64),
                before_seq: input.number() as u64,
            };
            let text = page_token::encode("ListTasks", &filter, cursor);
            let read = page_token::decode("page_token", "ListTasks", &filter, &text);
            assert_eq!(read, Ok(Some(cursor)));
            filter.queue.push('x');
            assert!(page_token::decode("page_token", "ListTasks", &filter, &text).is_err());
        }
    }
}
