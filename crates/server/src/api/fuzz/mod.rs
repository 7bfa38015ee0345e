//! Fuzzes the calls. Each request must be refused with a short message, or become a command within the limits whose
//! response is sound.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};
use uuid::Uuid;

use super::convert::{self, RequestDefaults, Translator};
use super::message::{self};
use super::results::ResultLimits;
use super::validate::CheckResult;
use super::{
    batch, bulk, deadline, figures, idempotency, inspect, page, queues, schedules, status, validate,
};
use crate::access::Caller;
use crate::now::Now;
use crate::proto::durable::{
    self, Command, LogEntry, RaiseVersion, RequestKey, bulk::Act, command::Kind,
};
use crate::proto::v1alpha1 as api;
use crate::queue::read::list::{self, Search};
use crate::queue::{Cursor, Outcome, Refusal, TaskRow, apply, remember, size};
use crate::store::rows::{Direction, Position};
use crate::store::{MemoryStore, View};
use crate::version;
use corndogs_engine::testing::assert_in_step;
use corndogs_fuzzing::{Input, fuzz_target};

pub mod limits;
mod seeds;

fuzz_target!(
    /// Sequences of requests, of all calls, that change the same state.
    requests, 5000, seeds::requests, run
);
fuzz_target!(
    /// Page tokens, and the metadata for idempotency keys and deadlines.
    page_and_metadata, 40_000, seeds::metadata, metadata_run
);

const S: i64 = 1_000_000_000;
const START_NS: i64 = 1_700_000_000 * S;
const MAX_PAYLOAD: usize = 64;
/// The longest refusal: it must not repeat a long input.
const MAX_REFUSAL_BYTES: usize = 400;

/// Small limits, so that inputs reach them.
pub fn translator() -> Translator {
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

/// Serves the requests in a cluster of the newest version, and in one of the first, which lacks what came later.
fn run(bytes: &[u8]) {
    for version in [version::NEWEST, version::FIRST] {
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
        server.now_ns += i64::from(seconds) * S;
        server.call(method, request);
    }
    assert_in_step(&server.store);
}

impl Server {
    fn call(&mut self, method: u8, request: &[u8]) {
        let kind = kind_of(method, request, self.index, self.store.header().version);
        match kind {
            Some(Ok(kind)) => self.execute(kind, method),
            Some(Err(invalid)) => assert_short(&invalid.into()),
            None => self.look(method, request),
        }
    }

    /// Applies a command, then applies it again as a retry of the same request.
    fn execute(&mut self, kind: Kind, method: u8) {
        limits::assert_within(&kind);
        let key = RequestKey {
            key: format!("key {}", self.index),
            request_digest: Bytes::from(vec![method; 16]),
            window_ns: 600 * S,
            ..RequestKey::default()
        };
        let command = Command {
            kind: Some(kind),
            key: Some(key.clone()),
            audit_record: None,
        };
        assert!(Command::decode(&command.encode_to_vec()[..]).unwrap() == command);
        let outcome = self.apply(command.clone());
        let malformed = matches!(outcome, Outcome::Refused(Refusal::Malformed { .. }));
        assert!(!malformed, "{command:?} came to {outcome:?}");
        let answer = answer(outcome);
        let name = remember::name(&self.store, &key);
        if self.store.expiring(&name).unwrap().is_some() {
            let totals = self.store.header().totals;
            let retried = self.apply(command);
            assert_eq!(self::answer(retried), answer, "a retry has another answer");
            assert_eq!(self.store.header().totals, totals);
        }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let entry = LogEntry {
            now: Some(Now::both(self.now_ns)),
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
    fn look(&self, method: u8, request: &[u8]) {
        let caller = Caller::unrestricted();
        let view = &self.store;
        match method {
            20 => read(request, |request: api::ListTasksRequest| {
                let given = request.filter.unwrap_or_default();
                let (filter, scope) = inspect::filter("filter", &given)?;
                let direction = match request.newest_first {
                    false => Direction::Forward,
                    true => Direction::Backward,
                };
                let search = Search {
                    filter: &filter,
                    scope,
                    direction,
                };
                let piece = list::piece(view, search, None, 10).unwrap();
                for row in &piece.rows {
                    message::task(row);
                }
                Ok(())
            }),
            21 => read(request, |request| {
                let figures = figures::queues(request, self.now_ns, &caller)?(view).unwrap();
                assert!(figures.window_start <= figures.window_end);
                Ok(())
            }),
            22 => read(request, |request| {
                figures::workers(request, self.now_ns, &caller)?(view).unwrap();
                Ok(())
            }),
            23 => read(request, |request| {
                let history = figures::history(request, self.now_ns, &caller)?(view).unwrap();
                assert!(history.steps.len() <= 10_000);
                Ok(())
            }),
            24 => read(request, |request: api::GetQueueRequest| {
                queues::check_get(&request)?;
                queues::described(view, &request, Now::both(self.now_ns));
                Ok(())
            }),
            25 => read(request, |request: api::ListQueueSettingsRequest| {
                let limit = queues::check_list(&request)?;
                let listed = queues::page(view, &request.after_queue, limit, &caller);
                assert!(listed.queues.len() <= limit);
                Ok(())
            }),
            26 => read(request, |r| limits::look(view, &r, self.now_ns)),
            _ => {}
        }
    }
}

fn read<M: Message + Default>(bytes: &[u8], look: impl FnOnce(M) -> CheckResult) {
    if let Ok(request) = M::decode(bytes)
        && let Err(invalid) = look(request)
    {
        assert_short(&invalid.into());
    }
}

/// The command of a changing call; `None` for other calls, and for bytes that are no request.
fn kind_of(
    method: u8,
    request: &[u8],
    number: u64,
    cluster_version: u32,
) -> Option<CheckResult<Kind>> {
    let translator = translator();
    let new_uuid = || Uuid::from_u128(u128::from(number) << 64 | 0x7000_0000_0000_0000);
    // Uuids of a batch must differ.
    let next = std::cell::Cell::new(0);
    let new_uuids = || {
        next.set(next.get() + 1);
        Uuid::from_u128(new_uuid().as_u128() + next.get())
    };
    fn of<M: Message + Default>(
        bytes: &[u8],
        kind: impl FnOnce(M) -> CheckResult<Kind>,
    ) -> Option<CheckResult<Kind>> {
        Some(kind(M::decode(bytes).ok()?))
    }
    match method {
        0 => of(request, |r| {
            translator.submit(r, new_uuid).map(Kind::Submit)
        }),
        1 => of(request, |r| translator.claim(r).map(Kind::Claim)),
        2 => of(request, |r| translator.update(r).map(Kind::Update)),
        3 => of(request, |r| {
            translator.complete(r, new_uuid).map(Kind::Complete)
        }),
        4 => of(request, |r| translator.cancel(r).map(Kind::Cancel)),
        5 => of(request, clean_up),
        6 => of(request, |r| convert::extend(r).map(Kind::Extend)),
        7 => of(request, |r| {
            translator.submit_tasks(r, new_uuids).map(Kind::SubmitTasks)
        }),
        8 => of(request, |r| {
            translator
                .claim_tasks(r, cluster_version)
                .map(Kind::ClaimTasks)
        }),
        9 => of(request, |r| {
            translator
                .complete_tasks(r, new_uuids)
                .map(Kind::CompleteTasks)
        }),
        10 => of(request, |r| convert::fail(r).map(Kind::Fail)),
        11 => of(request, |r| queues::change(r).map(Kind::SetQueue)),
        12 => of(request, |r: api::CancelTasksRequest| {
            let act = Act::Cancel(durable::CancelAll {});
            bulk_kind("CancelTasks", r.target, act)
        }),
        13 => of(request, |r: api::RequeueTasksRequest| {
            let act = bulk::requeue(&r)?;
            bulk_kind("RequeueTasks", r.target, act)
        }),
        14 => of(request, |r: api::UpdateTasksRequest| {
            let act = bulk::update(&r, MAX_PAYLOAD)?;
            bulk_kind("UpdateTasks", r.target, act)
        }),
        15 => of(request, |r: api::PutScheduleRequest| {
            put_schedule(&translator, r)
        }),
        16 | 17 => limits::kind_of(method, request),
        _ => None,
    }
}

fn clean_up(request: api::CleanUpTimedOutRequest) -> CheckResult<Kind> {
    validate::not_negative("at_time", request.at_time)?;
    validate::name("queue", &request.queue)?;
    Ok(Kind::TimeOut(durable::TimeOut {
        at_time_ns: request.at_time,
        queue: request.queue,
        ..durable::TimeOut::default()
    }))
}

fn bulk_kind(method: &str, target: Option<api::BulkTarget>, act: Act) -> CheckResult<Kind> {
    let bulk = bulk::command(method, target.unwrap_or_default(), act)?;
    Ok(Kind::Bulk(bulk))
}

fn put_schedule(translator: &Translator, request: api::PutScheduleRequest) -> CheckResult<Kind> {
    let task = schedules::task(translator, request.task.unwrap_or_default())?;
    validate::name("name", &request.name)?;
    Ok(Kind::PutSchedule(durable::PutSchedule {
        name: request.name,
        schedule: Some(durable::Schedule {
            task: Some(task),
            ..durable::Schedule::default()
        }),
    }))
}

/// Asserts that a refusal says something, and doesn't repeat a long input.
pub fn assert_short(status: &Status) {
    let message = status.message();
    assert!(
        !message.is_empty() && message.len() <= MAX_REFUSAL_BYTES,
        "{message}"
    );
}

/// The encoded response to an outcome. Checks that `answer_bytes` predicts its size.
fn answer(outcome: Outcome) -> Result<Vec<u8>, String> {
    let refused = |status: Status| {
        assert_short(&status);
        status.to_string()
    };
    let tasks = match outcome {
        Outcome::Task(row) => row.into_iter().collect(),
        Outcome::Held(row) => vec![row],
        Outcome::Completed { task, next_task } => [task, next_task].into_iter().flatten().collect(),
        Outcome::Completions(completions) => {
            let results = batch::results(Outcome::Completions(completions)).map_err(refused)?;
            let tasks = results;
            return Ok(api::CompleteTasksResponse { results: tasks }.encode_to_vec());
        }
        Outcome::Tasks(rows) => rows,
        Outcome::Refused(refusal) => return Err(refused(status::status(refusal))),
        Outcome::Queue(settings) => {
            let settings = queues::settings_in("queue", Outcome::Queue(settings), Now::default());
            return Ok(settings.map_err(refused)?.encode_to_vec());
        }
        other => return Ok(format!("{other:?}").into_bytes()),
    };
    let answers = tasks.iter().map(message::task).collect();
    let encoded = api::GetNextTasksResponse { tasks: answers }.encode_to_vec();
    if let [TaskRow::Live(task)] = &tasks[..] {
        assert_eq!(size::answer_bytes(task), encoded.len() as u64);
    }
    Ok(encoded)
}

fn metadata_run(bytes: &[u8]) {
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
            let wait = deadline::longest_wait(wait_ms, &metadata);
            assert!(wait <= Duration::from_millis(wait_ms.max(0).unsigned_abs()));
            let request = api::SubmitTaskRequest::default();
            let key = idempotency::key(&metadata, "SubmitTask", &request, Duration::from_secs(2));
            match key {
                Ok(Some(key)) => {
                    assert!((1..=128).contains(&key.key.len()) && key.request_digest.len() == 16);
                    assert!(key.key.chars().all(|c| (' '..='~').contains(&c)));
                }
                Ok(None) => assert!(metadata.get("idempotency-key").is_none()),
                Err(invalid) => assert_short(&invalid.into()),
            }
        }
        1 => {
            let filter = api::TaskFilter::decode(input.chunk()).unwrap_or_default();
            let text = input.text();
            match page::cursor("page_token", "ListTasks", &filter, &text) {
                Ok(Some(cursor)) => assert_eq!(page::token("ListTasks", &filter, cursor), text),
                Ok(None) => assert!(text.is_empty()),
                Err(invalid) => assert_short(&invalid.into()),
            }
        }
        _ => {
            let mut filter = api::TaskFilter::decode(input.chunk()).unwrap_or_default();
            let cursor = Cursor {
                uuid: Uuid::from_u64_pair(input.number() as u64, input.number() as u64),
                before_seq: input.number() as u64,
            };
            let text = page::token("ListTasks", &filter, cursor);
            let read = page::cursor("page_token", "ListTasks", &filter, &text);
            assert_eq!(read, Ok(Some(cursor)));
            filter.queue.push('x');
            assert!(page::cursor("page_token", "ListTasks", &filter, &text).is_err());
        }
    }
}
