//! Calls for schedules.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::page_token::MAX_PAGE_BYTES;
use crate::api::convert::redaction;
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::submit;
use crate::api::convert::translator::Translator;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::request::audit::NO_CHANGED_SETTINGS;
use crate::api::request::authorization::{OPERATE, READ};
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::node::schedules::calendar::{Calendar, CalendarError, rfc3339};
use crate::node::schedules::cron::normalize;
use crate::node::schedules::next_ticks;
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1::*;
use crate::queue::schedule_outcomes::{self, MAX_RECENT};
use crate::queue::schedule_source::{self, APPLICATION, COMMAND, FILE, UNCHANGED};
use crate::queue::{Outcome, schedule};
use crate::store::{StoreError, View, reserved};

/// The maximum encoded size of a template. It is limited because all schedules are kept in memory.
const MAX_TASK_BYTES: usize = 32 << 10;
/// The maximum number of metadata entries in a template: a task may have 64, and each tick adds two.
const MAX_METADATA_ENTRIES: usize = 62;
/// The maximum number of upcoming ticks in a response.
const MAX_TICKS: i32 = 100;
/// The maximum and default numbers of schedules per page.
const MAX_PAGE: i32 = 1000;
const DEFAULT_PAGE: usize = 100;
/// How many recent tasks each schedule has in a list.
const LISTED_RECENT: usize = 5;
/// A page ends after reading this many live tasks, because the lock blocks responses.
const MAX_PAGE_LOOKUPS: usize = 1000;

/// Proposes a command whose outcome is an optional schedule.
async fn execute_for_schedule(
    backend: &Backend,
    name: &str,
    kind: Kind,
    terms: CommandContext,
) -> Result<Option<Schedule>, Status> {
    let outcomes = backend
        .node
        .read_local(|view| read_outcomes(view, name, MAX_RECENT));
    let outcomes = outcomes.map_err(to_status)?;
    match backend.execute(kind, terms).await? {
        Outcome::Schedule(None) => Ok(None),
        Outcome::Schedule(Some(value)) => {
            let schedule = decode_schedule(&value)?;
            Ok(Some(schedule_to_proto(name, schedule, outcomes)))
        }
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}

/// Parses the schedule in a request. Its next tick is computed on another thread, because some cron expressions are
/// slow to evaluate.
async fn parse_schedule(
    backend: &Backend,
    mut request: PutScheduleRequest,
) -> Result<durable::Schedule, Status> {
    move_time_zone_prefix(&mut request)?;
    if !["", APPLICATION, COMMAND, FILE, UNCHANGED].contains(&&*request.declared_by) {
        let why = "must be application, command, file or unchanged";
        return Err(invalid_argument("declared_by", why));
    }
    let missed = request.missed();
    let task = parse_template(&backend.translator, request.task.unwrap_or_default())?;
    validate_required_name("name", &request.name)?;
    validate::name("time_zone", &request.time_zone)?;
    if request.missed != i32::from(missed) {
        return Err(invalid_argument("missed", "unknown enum value"));
    }
    let reading = backend.node.clock().read();
    let now_ns = reading.now.wall_ns;
    let cron = normalize(&request.cron).map_err(|why| invalid_argument("cron", &why))?;
    validate_required_name("cron", &cron)?;
    let (read, time_zone) = (cron.clone(), request.time_zone.clone());
    let next = backend.node.run_blocking(move || {
        let calendar = Calendar::parse(&read, &time_zone)?;
        Ok(calendar.next_tick_after(now_ns))
    });
    let next_ns = match next.await.map_err(to_status)? {
        Ok(Some(next_ns)) => next_ns,
        Ok(None) => return Err(invalid_argument("cron", "never matches any time")),
        Err(CalendarError::Cron(why)) => return Err(invalid_argument("cron", &why)),
        Err(CalendarError::TimeZone) => {
            return Err(invalid_argument(
                "time_zone",
                "must be an IANA name, such as Europe/Berlin",
            ));
        }
    };
    Ok(durable::Schedule {
        next_ns: if request.paused { 0 } else { next_ns },
        era: reading.era,
        cron,
        time_zone: request.time_zone,
        is_paused: request.paused,
        missed: missed.into(),
        task: Some(task),
        declared_by: request.declared_by,
        ..durable::Schedule::default()
    })
}

/// Reads `CRON_TZ=Europe/Berlin 0 3 * * *`, as crontabs and Go's cron library spell a time zone.
fn move_time_zone_prefix(request: &mut PutScheduleRequest) -> CheckResult {
    let text = request.cron.trim_start();
    let prefixed = text.strip_prefix("CRON_TZ=").or(text.strip_prefix("TZ="));
    let Some((zone, cron)) = prefixed.and_then(|rest| rest.split_once(char::is_whitespace)) else {
        return Ok(());
    };
    if !request.time_zone.is_empty() && !request.time_zone.eq_ignore_ascii_case(zone) {
        return invalid(
            "time_zone",
            "differs from the zone in the cron expression; remove one",
        );
    }
    (request.time_zone, request.cron) = (zone.to_owned(), cron.to_owned());
    Ok(())
}

/// Parses a schedule's task template.
///
/// # Errors
/// If a field is invalid.
pub(crate) fn parse_template(
    translator: &Translator,
    request: SubmitTaskRequest,
) -> CheckResult<durable::Submit> {
    if !request.uuid.is_empty() {
        return invalid(
            "task.uuid",
            "must be empty, because each tick generates a new uuid",
        );
    }
    if !request.after.is_empty() || !request.before.is_empty() {
        let field = if request.after.is_empty() {
            "task.before"
        } else {
            "task.after"
        };
        return invalid(
            field,
            "must be empty, because those tasks will have finished by later ticks",
        );
    }
    if request.not_before != 0 {
        return invalid(
            "task.not_before",
            "must be 0, because the schedule determines when the task starts",
        );
    }
    let entries = request.metadata.len();
    if entries > MAX_METADATA_ENTRIES {
        let limit = format!("at most {MAX_METADATA_ENTRIES} entries, got {entries}");
        return invalid("task.metadata", limit);
    }
    let submit = translator.submit(request, Uuid::nil);
    let submit = submit.map_err(|invalid| invalid.nested_in("task"))?;
    let submit = durable::Submit {
        uuid: Bytes::new(),
        ..submit
    };
    let bytes = submit.encoded_len();
    if bytes > MAX_TASK_BYTES {
        return invalid(
            "task",
            format!("at most {MAX_TASK_BYTES} bytes, got {bytes}"),
        );
    }
    Ok(submit)
}

/// Checks that a text is printable, not empty and within the length limit.
fn validate_required_name(field: &str, text: &str) -> CheckResult {
    if text.is_empty() {
        return invalid(field, "must not be empty");
    }
    validate::name(field, text)
}

fn invalid_argument(field: &str, limit: &str) -> Status {
    Status::invalid_argument(format!("{field}: {limit}"))
}

fn decode_schedule(value: &Bytes) -> Result<durable::Schedule, Status> {
    schedule::decode(value).map_err(|error: StoreError| Status::internal(error.to_string()))
}

/// Converts a schedule to its public message.
fn schedule_to_proto(name: &str, schedule: durable::Schedule, outcomes: Outcomes) -> Schedule {
    let uuid = Uuid::from_slice(&schedule.last_uuid);
    Schedule {
        name: name.to_owned(),
        missed: schedule.missed,
        next_tick: schedule.next_ns,
        last_tick: schedule.last_ns,
        last_task_uuid: uuid.map_or_else(|_| String::new(), |uuid| uuid.to_string()),
        submitted: saturating_i64(schedule.submitted),
        skipped: saturating_i64(schedule.skipped),
        task: schedule.task.map(submit::template_to_request),
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        paused: schedule.is_paused,
        next_ticks: Vec::new(),
        last_skipped: schedule.last_skipped_ns,
        skip_reason: schedule.skip_reason,
        recent: outcomes.recent,
        last_success: outcomes.totals.last_success_ns,
        consecutive_failures: outcomes.totals.failures,
        failed_attempts: outcomes.totals.failed_attempts,
        declared_by: schedule.declared_by,
        author: schedule.author,
        is_author_denied: false,
        is_paused_by_file: schedule.is_paused_by_file,
        is_taken_from_file: schedule.is_taken_from_file,
    }
}

fn check_author(backend: &Backend, schedule: &mut Schedule) {
    let queue = schedule.task.as_ref().map_or("", |task| &task.queue);
    schedule.is_author_denied = !backend.permits.may_tick(&schedule.author, queue);
}

/// Omits the content of tasks that the caller may only monitor.
fn restrict(schedule: Schedule, caller: &Caller) -> Schedule {
    let may_read = |queue: &str| caller.has_role(READ, RoleScope::Queue(queue));
    match caller.has_role(READ, RoleScope::AllQueues) {
        true => schedule,
        false => redaction::schedule(schedule, may_read),
    }
}

#[derive(Default)]
struct Outcomes {
    totals: durable::ScheduleOutcomes,
    recent: Vec<ScheduleOutcome>,
    /// How many live tasks were read.
    lookups: usize,
}

fn read_outcomes(view: &dyn View, name: &str, limit: usize) -> Result<Outcomes, StoreError> {
    let totals = schedule_outcomes::find(view, name)?;
    let (mut recent, mut lookups) = (Vec::new(), 0);
    for task in totals.recent.iter().take(limit) {
        lookups += usize::from(task.end.is_none());
        let summary = schedule_outcomes::summary(view, task)?;
        recent.push(ScheduleOutcome {
            time: task.time_ns,
            is_manual: task.is_manual,
            task_uuid: Uuid::from_slice(&task.uuid).unwrap_or_default().to_string(),
            status: summary.status,
            run_time_us: summary.run_time_ns / 1000,
            last_error: summary.error,
        });
    }
    Ok(Outcomes {
        totals,
        recent,
        lookups,
    })
}

pub async fn check(
    backend: &Backend,
    request: CheckScheduleRequest,
    _: Arc<Caller>,
) -> Result<CheckScheduleResponse, Status> {
    let request = request.schedule.unwrap_or_default();
    let name = request.name.clone();
    let parsed = parse_schedule(backend, request).await?;
    let schedule = Some(schedule_to_proto(&name, parsed, Outcomes::default()));
    Ok(CheckScheduleResponse { schedule })
}

pub async fn put(
    backend: &Backend,
    mut request: PutScheduleRequest,
    mut terms: CommandContext,
) -> Result<(PutScheduleResponse, i64), Status> {
    // Without a source, the state machine would take a repeated declaration of a paused schedule for a resume.
    if request.keep_pause && request.declared_by.is_empty() {
        APPLICATION.clone_into(&mut request.declared_by);
    }
    let (name, keeps_pause) = (request.name.clone(), request.keep_pause);
    let author = terms
        .caller
        .as_ref()
        .and_then(|caller| caller.name_with_role(OPERATE));
    let author = author.unwrap_or_default().to_owned();
    let new = parse_schedule(backend, request).await?;
    let old = backend.node.read_local(|view| schedule::find(view, &name));
    if let (Some(record), Some(old)) = (&mut terms.audit, old.map_err(to_status)?)
        && schedule_source::has_same_definition(&old, &new)
        && old.is_paused == (new.is_paused || keeps_pause && old.is_paused)
    {
        NO_CHANGED_SETTINGS.clone_into(&mut record.previous);
    }
    let put = durable::PutSchedule {
        name: name.clone(),
        schedule: Some(durable::Schedule { author, ..new }),
        keeps_pause,
    };
    let schedule = execute_for_schedule(backend, &name, Kind::PutSchedule(put), terms).await?;
    Ok((PutScheduleResponse { schedule }, 1))
}

pub async fn get(
    backend: &Backend,
    request: GetScheduleRequest,
    caller: Arc<Caller>,
) -> Result<GetScheduleResponse, Status> {
    validate_required_name("name", &request.name)?;
    validate::range("ticks", 0..=MAX_TICKS.into(), request.ticks.into())?;
    let node = &backend.node;
    let found = node.read(|view| {
        let outcomes = read_outcomes(view, &request.name, MAX_RECENT)?;
        Ok((schedule::find(view, &request.name)?, outcomes))
    });
    let (Some(found), outcomes) = found.await.map_err(to_status)? else {
        return Ok(GetScheduleResponse { schedule: None });
    };
    let mut schedule = schedule_to_proto(&request.name, found, outcomes);
    check_author(backend, &mut schedule);
    let next_ns = schedule.next_tick;
    let ticks = usize::try_from(request.ticks).unwrap_or(0);
    if next_ns != 0 && ticks > 0 {
        let (cron, time_zone) = (schedule.cron.clone(), schedule.time_zone.clone());
        let next = node.run_blocking(move || {
            let calendar = Calendar::parse(&cron, &time_zone).ok();
            calendar.map(|calendar| next_ticks(&calendar, next_ns, ticks - 1))
        });
        schedule.next_ticks = vec![next_ns];
        let next = next.await.map_err(to_status)?.unwrap_or_default();
        schedule.next_ticks.extend(next);
    }
    let schedule = Some(restrict(schedule, &caller));
    Ok(GetScheduleResponse { schedule })
}

pub async fn list(
    backend: &Backend,
    request: ListSchedulesRequest,
    caller: Arc<Caller>,
) -> Result<ListSchedulesResponse, Status> {
    validate::name("after", &request.after)?;
    validate::range("limit", 0..=MAX_PAGE.into(), request.limit.into())?;
    let limit = match usize::try_from(request.limit) {
        Ok(limit) if limit > 0 => limit,
        _ => DEFAULT_PAGE,
    };
    let listed = backend.node.read(|view| {
        let all = view.documents().of_kind(reserved::SCHEDULES);
        let mut rest = all.filter(|(name, _)| ***name > *request.after);
        let (mut page, mut bytes, mut lookups) = (Vec::new(), 0, 0);
        let more = loop {
            let Some((name, value)) = rest.next() else {
                break false;
            };
            if page.len() == limit || lookups >= MAX_PAGE_LOOKUPS {
                break true;
            }
            let outcomes = read_outcomes(view, name, LISTED_RECENT)?;
            lookups += outcomes.lookups;
            let mut schedule = schedule_to_proto(name, schedule::decode(value)?, outcomes);
            check_author(backend, &mut schedule);
            let schedule = restrict(schedule, &caller);
            // The field's tag and length take up to five more bytes.
            bytes += schedule.encoded_len() + 5;
            if bytes > MAX_PAGE_BYTES && !page.is_empty() {
                break true;
            }
            page.push(schedule);
        };
        Ok((page, more))
    });
    let (schedules, more) = listed.await.map_err(to_status)?;
    Ok(ListSchedulesResponse { schedules, more })
}

pub async fn delete(
    backend: &Backend,
    request: DeleteScheduleRequest,
    terms: CommandContext,
) -> Result<(DeleteScheduleResponse, i64), Status> {
    let name = request.name;
    validate_required_name("name", &name)?;
    let delete = durable::DeleteSchedule { name: name.clone() };
    let schedule =
        execute_for_schedule(backend, &name, Kind::DeleteSchedule(delete), terms).await?;
    let deleted = i64::from(schedule.is_some());
    Ok((DeleteScheduleResponse { schedule }, deleted))
}

pub async fn run(
    backend: &Backend,
    request: RunScheduleRequest,
    terms: CommandContext,
) -> Result<(RunScheduleResponse, i64), Status> {
    validate_required_name("name", &request.name)?;
    let clock = backend.node.clock();
    let run_ns = clock.now().wall_ns;
    let run = durable::RunSchedule {
        name: request.name,
        uuid: Bytes::copy_from_slice(clock.task_uuid().as_bytes()),
        run_ns,
        run_time: rfc3339(run_ns),
    };
    let budget = terms.budget;
    let outcome = backend.execute(Kind::RunSchedule(run), terms).await?;
    let detail = budget.detail(std::slice::from_ref(&outcome));
    let task = backend.load_task(outcome, detail).await?;
    let submitted = i64::from(task.is_some());
    Ok((RunScheduleResponse { task }, submitted))
}
