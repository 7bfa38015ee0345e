//! `ListTasks`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use prost::Message;
use tonic::Status;
use uuid::Uuid;

use super::list_filter::{ListFilter, PayloadMatch, load_payload, parse_filter};
use super::{capabilities, celery, search_query};
use crate::access::{Caller, RoleScope};
use crate::api::convert::page_token::MAX_PAGE_BYTES;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::convert::{page_token, responses, statuses};
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::incident_log::NOTIFICATION_QUEUE;
use crate::node::list::RowDecision;
use crate::node::{Node, NodeError};
use crate::proto::durable::Filter;
use crate::proto::v1alpha1 as api;
use crate::queue::rules::kept_payloads;
use crate::queue::{BulkProgress, TaskRow};
use crate::read::list::{Cursor, Order, Scope, Search};
use crate::store::View;
use crate::store::rows::{DEAD, Direction, Statuses, is_custom_state};
use crate::store::stats::{Resolution, SubjectKind};

/// The default number of tasks on a page.
const DEFAULT_PAGE_TASKS: usize = 100;
/// The space that a page reserves for its notes.
const NOTE_BYTES: usize = 512;
/// A uuid prefix of this length selects one minute of time-ordered uuids, and almost no others.
const SELECTIVE_PREFIX_BYTES: usize = 8;
/// A custom state that tasks have had this recently is not taken for a status.
const STATE_MEMORY_NS: i64 = 7 * 86_400_000_000_000;
/// How much of the archive is searched for the note that finished tasks match.
const PROBE_CHUNKS: usize = 16;
const PROBE_CHUNK_TASKS: usize = 64;
/// A call ends its page once it has read this much of kept payloads.
const MAX_KEPT_BYTES: usize = 16 << 20;
const DELETED_PAYLOADS: &str = "Some finished tasks could not be searched, because their payloads were not kept. \
    Search by unique key or metadata, or set a payload retention for future tasks.";

/// Lists a page of the tasks that the caller may read.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    mut request: api::ListTasksRequest,
    caller: Arc<Caller>,
) -> Result<api::ListTasksResponse, Status> {
    search_query::apply_defaults(&mut request);
    let _turn = backend.lists.acquire().await;
    let node = &backend.node;
    let finer = ListFilter::from_request(&request, is_known_cause(backend, &request).await?)?;
    let mut page = Page::new(node, &request, &finer, &caller)?;
    let given = request.filter.clone().unwrap_or_default();
    let (method, direction) = match request.newest_first {
        false => ("ListTasks", Direction::Forward),
        true => ("ListTasks, newest first", Direction::Backward),
    };
    let method = &finer.token_scope(&format!("{method}{}", request.order));
    let token = page_token::decode("page_token", method, &given, &request.page_token)?;
    let now = node.clock().now();
    let token = token.map(|token| (token.before_seq.cast_signed(), token.uuid));
    let clock_offset_ns = token.map_or(now.wall_ns.saturating_sub(now.steady_ns), |at| at.0);
    let order = parse_order(&request, clock_offset_ns)?;
    let (filter, scope) = resolve_filter(node, &request, &caller).await?;
    let search = Search {
        filter: &filter,
        scope,
        order,
        direction,
    };

    let start = finer
        .start_after(direction)
        .filter(|_| order == Order::Uuid);
    let start = start.map(|uuid| (0, uuid));
    let resume = page
        .fill(search, token.or(start))
        .await
        .map_err(to_status)?;
    let mut notes = page.payload_notes();
    let is_lookup = page.tasks.is_empty() || !given.metadata.is_empty();
    if is_lookup && token.is_none() && resume.is_none() && could_be_finished(search) {
        notes.extend(page.probe_archive(search, start).await.map_err(to_status)?);
    }
    if request.order == "submit_time" {
        direction.sort(&mut page.tasks, |(submitted, _)| submitted);
    }

    Ok(api::ListTasksResponse {
        progress: Some(page.progress(order, resume)),
        tasks: page.tasks.into_iter().map(|(_, task)| task).collect(),
        next_page_token: resume.map_or_else(String::new, |(first, uuid)| {
            let before_seq = first.cast_unsigned();
            page_token::encode(method, &given, BulkProgress { uuid, before_seq })
        }),
        notes: notes.into_iter().map(str::to_owned).collect(),
        capabilities: capabilities::of_filters(node),
    })
}

fn parse_order(request: &api::ListTasksRequest, clock_offset_ns: i64) -> CheckResult<Order> {
    let has_key = request.filter.iter().any(|it| !it.unique_key.is_empty());
    match &*request.order {
        // The index of keys has this order.
        "" if has_key => Ok(Order::SubmitTime),
        "submit_time" if request.uuid_prefix.len() < SELECTIVE_PREFIX_BYTES => {
            Ok(Order::SubmitTime)
        }
        "" | "uuid" | "submit_time" => Ok(Order::Uuid),
        "due_time" if request.newest_first => {
            invalid("newest_first", "cannot be combined with the order due_time")
        }
        "due_time" => Ok(Order::DueTime { clock_offset_ns }),
        _ => invalid("order", "must be uuid, submit_time or due_time"),
    }
}

/// Translates the filter, with the rules that apply only to lists.
async fn resolve_filter(
    node: &Node,
    request: &api::ListTasksRequest,
    caller: &Caller,
) -> Result<(Filter, Scope), Status> {
    let mut given = request.filter.clone().unwrap_or_default();
    if !request.status.is_empty() {
        statuses::parse("status", slice::from_ref(&request.status))?;
        if !given.statuses.is_empty() {
            invalid::<()>("status", "cannot be combined with filter.statuses")?;
        }
        given.statuses.push(request.status.clone());
    }

    let state = &given.current_state;
    if given.statuses.is_empty() && state != DEAD && Statuses::parse(state).is_some() {
        let is_used = node.read(|view| Ok(is_state_in_use(view, &given, caller)));
        if !is_used.await.map_err(to_status)? {
            given
                .statuses
                .push(std::mem::take(&mut given.current_state));
        }
    }
    given.or_archived |= !given.unique_key.is_empty() && given.is_archived.is_none();
    Ok(parse_filter("filter", &given)?)
}

/// Consults the statistics too, so that the list of a custom state doesn't change its meaning when the state is empty.
fn is_state_in_use(view: &dyn View, filter: &api::TaskFilter, caller: &Caller) -> bool {
    let state = &*filter.current_state;
    let is_meant = |queue: &str| filter.queue.is_empty() || filter.queue == queue;
    let sees = |queue: &str| caller.has_role(READ, RoleScope::Queue(queue));
    let queues = view.counts().queues().iter_from(&filter.queue);
    let mut queues = queues.take_while(|(queue, _)| is_meant(queue));

    let now_ns = view.header().now.wall_ns;
    let since_ns = now_ns.saturating_sub(STATE_MEMORY_NS);
    let window = view
        .stats()
        .window(since_ns, now_ns, now_ns, Some(Resolution::Day));
    queues.any(|(queue, counts)| counts.states.get(state).is_some() && sees(queue))
        || view.stats().rows_in(window).any(|(_, lane, _)| {
            lane.kind == SubjectKind::Lane
                && *lane.state == *state
                && is_meant(&lane.queue)
                && sees(&lane.queue)
        })
}

/// Whether a search of live tasks has no condition that is about live tasks.
fn could_be_finished(
    Search {
        filter,
        scope,
        order,
        ..
    }: Search<'_>,
) -> bool {
    scope == Scope::Live
        && !matches!(order, Order::DueTime { .. })
        && filter.statuses == 0
        && filter.current_state.is_empty()
        && filter.is_in_flight.or(filter.is_delayed).is_none()
}

/// A page that is being filled.
struct Page<'a> {
    node: &'a Node,
    finer: &'a ListFilter,
    caller: &'a Caller,
    max_tasks: usize,
    payload_bytes: usize,
    /// The tasks, each with its submit time and order of arrival.
    tasks: Vec<((i64, u64), api::ListedTask)>,
    bytes: usize,
    searched_tasks: i64,
    kept_bytes: usize,
    /// Whether a task was skipped that might have matched by a payload that was deleted.
    has_deleted_payloads: bool,
    /// The notes about payloads that could not be searched, and about those that nearly matched.
    unsearched: BTreeSet<&'static str>,
    near_match: Option<&'static str>,
}

impl<'a> Page<'a> {
    fn new(
        node: &'a Node,
        request: &api::ListTasksRequest,
        finer: &'a ListFilter,
        caller: &'a Caller,
    ) -> CheckResult<Self> {
        let max_tasks = match request.page_size {
            0 => DEFAULT_PAGE_TASKS,
            size => {
                validate::batch("page_size", size)?;
                size.unsigned_abs() as usize
            }
        };
        validate::not_negative("max_payload_bytes", request.max_payload_bytes)?;
        let payload_bytes = match (request.with_payload, request.max_payload_bytes) {
            (false, _) => 0,
            (true, 0) => usize::MAX,
            (true, most) => usize::try_from(most).unwrap_or(usize::MAX),
        };
        Ok(Self {
            node,
            finer,
            caller,
            max_tasks,
            payload_bytes,
            tasks: Vec::new(),
            bytes: NOTE_BYTES,
            searched_tasks: 0,
            kept_bytes: 0,
            has_deleted_payloads: false,
            unsearched: BTreeSet::new(),
            near_match: None,
        })
    }

    /// Returns the position of the next page, if there is one.
    async fn fill(
        &mut self,
        search: Search<'_>,
        after: Option<Cursor>,
    ) -> Result<Option<Cursor>, NodeError> {
        let (node, finer, mut is_over) = (self.node, self.finer, false);
        let is_past_end =
            |uuid: &Uuid| search.order == Order::Uuid && finer.is_past_end(uuid, search.direction);
        let mut failure = Ok(());
        let take = |row: &TaskRow| {
            is_over |= is_past_end(&row.uuid);
            if is_over || self.kept_bytes >= MAX_KEPT_BYTES {
                return RowDecision::Full;
            }
            let decision = self.take(row).unwrap_or_else(|error| {
                failure = Err(error);
                RowDecision::Full
            });
            self.searched_tasks += i64::from(decision != RowDecision::Full && self.may_read(row));
            decision
        };
        let resume = node.list(search, after, take).await?;
        failure.map(|()| resume.filter(|(_, uuid)| !is_over && !is_past_end(uuid)))
    }

    fn take(&mut self, row: &TaskRow) -> Result<RowDecision, NodeError> {
        let Some(mut row) = self.select(row)? else {
            return Ok(RowDecision::Passed);
        };
        if self.tasks.len() >= self.max_tasks {
            return Ok(RowDecision::Full);
        }
        if self.payload_bytes > 0 && row.payload.is_empty() {
            self.attach_payload(&mut row)?;
        }
        let listed = to_listed_task(&row, self.payload_bytes)?;
        // The field's tag and length take up to five more bytes.
        self.bytes += listed.encoded_len() + 5;
        if self.bytes > MAX_PAGE_BYTES && !self.tasks.is_empty() {
            return Ok(RowDecision::Full);
        }
        self.tasks.push(((row.submit_time_ns, row.seq), listed));
        Ok(RowDecision::Taken)
    }

    /// Returns the task if it matches, with its kept payload if that had to be searched.
    fn select<'r>(&mut self, row: &'r TaskRow) -> Result<Option<Cow<'r, TaskRow>>, NodeError> {
        if !self.may_read(row) || !self.finer.matches(row) {
            return Ok(None);
        }
        let mut row = Cow::Borrowed(row);
        if !self.finer.needs_payload(&row) {
            return Ok(Some(row));
        }
        let is_stored = self.attach_payload(&mut row)?;
        match self.finer.matches_payload(&row)? {
            PayloadMatch::Yes => return Ok(Some(row)),
            PayloadMatch::No => {}
            PayloadMatch::Unknown(note) => self.unsearched.extend([note]),
            PayloadMatch::Near(note) => self.near_match = Some(note),
        }
        self.has_deleted_payloads |= !is_stored && *row.queue != *NOTIFICATION_QUEUE;
        Ok(None)
    }

    fn may_read(&self, row: &TaskRow) -> bool {
        self.caller.has_role(READ, RoleScope::Queue(&row.queue))
    }

    /// Adds a finished task's kept payload. Returns false if the payload was deleted.
    fn attach_payload(&mut self, row: &mut Cow<'_, TaskRow>) -> Result<bool, NodeError> {
        if !row.is_archived() {
            return Ok(true);
        }
        let now = self.node.clock().now();
        let (attached, is_stored) = self.node.read_local(|view| {
            let row = kept_payloads::attach(view, now, TaskRow::clone(row))?;
            let is_stored = !row.payload.is_empty() || kept_payloads::is_kept(view, now, &row)?;
            Ok((row, is_stored))
        })?;
        self.kept_bytes += attached.payload.len();
        *row = Cow::Owned(attached);
        Ok(is_stored)
    }

    fn progress(&self, order: Order, resume: Option<Cursor>) -> api::ListProgress {
        let reached = resume.filter(|_| order == Order::SubmitTime);
        api::ListProgress {
            searched_tasks: self.searched_tasks,
            reached_time: reached.map_or(0, |(time, _)| time),
        }
    }

    fn payload_notes(&self) -> Vec<&'static str> {
        let mut notes = Vec::from_iter(self.has_deleted_payloads.then_some(DELETED_PAYLOADS));
        notes.extend(&self.unsearched);
        notes.extend(self.near_match.filter(|_| self.tasks.is_empty()));
        notes
    }

    /// Returns a note unless it is certain that no finished task matches either.
    async fn probe_archive(
        &mut self,
        mut search: Search<'_>,
        mut after: Option<Cursor>,
    ) -> Result<Option<&'static str>, NodeError> {
        search.scope = Scope::Archived;
        if after.is_none() {
            (search.order, search.direction) = (Order::SubmitTime, Direction::Backward);
        }
        'probe: for _ in 0..PROBE_CHUNKS {
            let chunk = self
                .node
                .scan_chunk(search, after, PROBE_CHUNK_TASKS)
                .await?;
            for row in &chunk.rows {
                if self.kept_bytes >= MAX_KEPT_BYTES {
                    break 'probe;
                }
                if self.select(row)?.is_some() {
                    return Ok(Some(
                        "Matching finished tasks are not listed. Select the status \"all\" to include them.",
                    ));
                }
            }
            after = chunk.resume;
            if after.is_none() {
                return Ok(self.has_deleted_payloads.then_some(DELETED_PAYLOADS));
            }
        }
        Ok(Some(
            "Only live tasks were searched. Select the status \"all\" to include finished ones.",
        ))
    }
}

async fn is_known_cause(
    backend: &Backend,
    request: &api::ListTasksRequest,
) -> Result<bool, Status> {
    let Some(cause) = &request.cause else {
        return Ok(false);
    };
    let is_known = backend
        .tally
        .read(|table| table.queues_with_cause(cause).next().is_some());
    is_known.await.map_err(to_status)
}

fn to_listed_task(row: &TaskRow, payload_bytes: usize) -> Result<api::ListedTask, NodeError> {
    let mut payload = match payload_bytes {
        0 => bytes::Bytes::new(),
        _ => load_payload(row)?,
    };
    let framework = celery::describe_arguments(&payload, payload_bytes);
    if payload.len() > payload_bytes {
        // Truncating would keep the whole payload in memory.
        payload = payload[..payload_bytes].to_vec().into();
    }
    let task = api::Task {
        payload,
        ..responses::task_without_payload(row)
    };
    Ok(api::ListedTask {
        task: Some(task),
        framework,
        is_suspended: row.is_suspended(),
        claim_time: row.claimed_ns,
        is_archived: row.is_archived(),
        status: row.status(row.is_archived()).name().to_owned(),
        has_custom_state: !row.is_archived() && is_custom_state(&row.current_state),
        run_time_us: row.last_run_time_ns() / 1000,
        is_delayed: row.has_delay(),
        is_in_flight: row.is_in_flight(),
    })
}
