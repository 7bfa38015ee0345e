//! `ListCauses`: the failure causes of live tasks in all queues, from this node's counts. The largest causes come
//! first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tonic::Status;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::{page_token, validate};
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::tasks::capabilities;
use crate::api::tasks::list_filter::{ListFilter, PayloadMatch, parse_filter};
use crate::api::wire::status::to_status;
use crate::clock;
use crate::diagnostics::failure_counts::{self, CauseGroup, FailureTable, MetadataCounts};
use crate::proto::v1alpha1::{
    Cause, CauseInQueue, CauseInStage, CauseValues, ListCausesRequest, ListCausesResponse,
    ListTasksRequest, TaskFilter, ValueCount,
};
use crate::queue::BulkProgress;
use crate::read::list::{Order, Scope, Search};
use crate::store::failed_tasks::FailedTask;
use crate::store::rows::{DEAD, Direction, Name};

const METHOD: &str = "ListCauses";
const DEFAULT_CAUSES: usize = 100;
/// The maximum number of queues listed per cause.
const MAX_QUEUES: usize = 100;
/// The maximum number of stages listed per cause and queue.
const MAX_STAGES: usize = 20;
/// The maximum number of values listed per metadata key.
const MAX_VALUES: usize = 5;
/// How long a call with filters scans tasks, and how many it reads per acquisition of the store lock.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
const SCAN_CHUNK_TASKS: usize = 256;

/// Handles `ListCauses`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    request: ListCausesRequest,
    caller: Arc<Caller>,
) -> Result<ListCausesResponse, Status> {
    validate::name("queue", &request.queue)?;
    validate::message("cause", request.cause.as_deref().unwrap_or_default())?;
    let most = parse_page_size(request.page_size)?;
    let filters = filters_of(&request);
    let (method, given) = token_scope(&request, filters.as_ref());
    let after = page_token::decode("page_token", &method, &given, &request.page_token)?;
    // A linearizable read brings the local state, and therefore the counts, up to date.
    backend.node.read(|_| Ok(())).await.map_err(to_status)?;
    let read_at = backend.node.clock().now().wall_ns;
    let only_queue = request.queue.clone();
    let sees = move |queue: &str| {
        (only_queue.is_empty() || *queue == *only_queue)
            && caller.has_role(READ, RoleScope::Queue(queue))
    };
    let matching = match &filters {
        Some(filters) => Some(count_matching(backend, &request, filters, &sees).await?),
        None => None,
    };
    let capabilities = capabilities::of_filters(&backend.node);
    let answer = move |book: &FailureTable| {
        let mut causes: Vec<_> = book
            .causes()
            .filter(|(cause, _)| request.cause.as_ref().is_none_or(|only| ***cause == **only))
            .filter_map(|(cause, queues)| {
                let tasks = count_tasks(queues, &sees, request.only_dead);
                (tasks > 0).then(|| (Reverse((tasks, cause_id(cause))), cause, queues))
            })
            .collect();
        let cause_count = causes.len();
        if let Some(after) = after {
            let after = Reverse((after.before_seq, after.uuid));
            causes.retain(|(place, ..)| *place > after);
        }
        causes.sort_unstable_by_key(|(place, ..)| *place);
        let last = causes.get(..most).and_then(<[_]>::last);
        let last = last.filter(|_| causes.len() > most);
        let next_page_token = last.map_or_else(String::new, |(Reverse((before_seq, uuid)), ..)| {
            let (before_seq, uuid) = (*before_seq, *uuid);
            page_token::encode(&method, &given, BulkProgress { uuid, before_seq })
        });
        let shown = causes.into_iter().take(most);
        let causes = shown.map(|(_, cause, queues)| {
            let seen = queues.iter().filter(|(queue, _)| sees(queue));
            cause_to_proto(cause, seen, request.only_dead)
        });
        ListCausesResponse {
            causes: causes.collect(),
            next_page_token,
            cause_count: saturating_i64(cause_count as u64),
            read_at,
            counted_percent: i32::try_from(book.percent).unwrap_or(100),
            is_filtered: filters.is_some(),
            capabilities,
        }
    };
    let response = match matching {
        Some(table) => failure_counts::on_thread(move || answer(&table)).await,
        None => backend.tally.analyze(answer).await,
    };
    response.map_err(to_status)
}

fn parse_page_size(size: i32) -> Result<usize, Status> {
    if size == 0 {
        return Ok(DEFAULT_CAUSES);
    }
    validate::batch("page_size", size)?;
    Ok(size.unsigned_abs() as usize)
}

fn token_scope(
    request: &ListCausesRequest,
    filters: Option<&ListTasksRequest>,
) -> (String, TaskFilter) {
    let method = filters.map_or_else(
        || METHOD.to_owned(),
        |filters| format!("{METHOD}{}", xxh3_128(&filters.encode_to_vec())),
    );
    let given = TaskFilter {
        queue: request.queue.clone(),
        is_in_flight: request.only_dead.then_some(false),
        last_error: request.cause.clone(),
        ..TaskFilter::default()
    };
    (method, given)
}

/// The request's conditions that the node's counts cannot apply, if it has any.
fn filters_of(request: &ListCausesRequest) -> Option<ListTasksRequest> {
    let filters = ListTasksRequest {
        filter: request.filter.clone(),
        error_part: request.error_part.clone(),
        payload_part: request.payload_part.clone(),
        arguments: request.arguments.clone(),
        metadata_value: request.metadata_value.clone(),
        ..ListTasksRequest::default()
    };
    (filters != ListTasksRequest::default()).then_some(filters)
}

/// Counts the failed tasks that match.
async fn count_matching(
    backend: &Backend,
    request: &ListCausesRequest,
    filters: &ListTasksRequest,
    sees: impl Fn(&str) -> bool,
) -> Result<FailureTable, Status> {
    let finer = ListFilter::from_request(filters, false)?;
    let (mut filter, scope) = parse_filter("filter", &filters.filter.clone().unwrap_or_default())?;
    if scope != Scope::Live {
        validate::invalid::<()>("filter", "only live tasks have causes")?;
    }
    if filter.queue.is_empty() {
        filter.queue.clone_from(&request.queue);
    }
    if request.only_dead && filter.current_state.is_empty() {
        DEAD.clone_into(&mut filter.current_state);
    }
    let search = Search {
        filter: &filter,
        scope,
        order: Order::Uuid,
        direction: Direction::Backward,
    };

    let _turn = backend.lists.acquire().await;
    let until = clock::monotonic() + SCAN_TIMEOUT;
    let (mut table, mut after, mut scanned) = (FailureTable::default(), None, 0);
    loop {
        let chunk = backend
            .node
            .scan_chunk(search, after, SCAN_CHUNK_TASKS)
            .await
            .map_err(to_status)?;
        let mut failed = Vec::new();
        for row in &chunk.rows {
            if sees(&row.queue)
                && finer.matches(row)
                && finer.matches_payload(row).map_err(to_status)? == PayloadMatch::Yes
            {
                failed.extend(FailedTask::of(row));
            }
        }
        if !failed.is_empty() {
            table = failure_counts::count_into(table, failed)
                .await
                .map_err(to_status)?;
        }
        (after, scanned) = (chunk.resume, scanned + chunk.looked_at as u64);
        if after.is_none() || clock::monotonic() >= until {
            let live = backend.node.read_local(|view| Ok(view.counts().total()));
            let percent = scanned * 100 / live.map_err(to_status)?.max(1);
            table.percent = after.map_or(100, |_| percent.clamp(1, 99));
            return Ok(table);
        }
    }
}

/// A tie-breaker for causes with the same number of tasks.
fn cause_id(cause: &str) -> Uuid {
    Uuid::from_u128(xxh3_128(cause.as_bytes()))
}

fn count_tasks(
    queues: &BTreeMap<Name, CauseGroup>,
    sees: &impl Fn(&str) -> bool,
    only_dead: bool,
) -> u64 {
    let seen = queues.iter().filter(|(queue, _)| sees(queue));
    let tasks = seen.map(|(_, group)| match only_dead {
        true => group.dead,
        false => group.task_count(),
    });
    tasks.sum()
}

/// Sums a cause's counts over some queues into its public message.
pub(crate) fn cause_to_proto<'a>(
    cause: &str,
    queues: impl Iterator<Item = (&'a Name, &'a CauseGroup)>,
    only_dead: bool,
) -> Cause {
    let mut sum = Cause {
        cause: cause.to_owned(),
        ..Cause::default()
    };
    let mut all = MetadataCounts::default();
    for (queue, group) in queues.filter(|(_, group)| !only_dead || group.dead > 0) {
        let retried = if only_dead { 0 } else { group.retried };
        if group.dead + retried > 0 {
            sum.queues.push(CauseInQueue {
                queue: queue.to_string(),
                dead: saturating_i64(group.dead),
                retried: saturating_i64(retried),
                stages: top_stages(group, only_dead),
            });
        }
        sum.dead += saturating_i64(group.dead);
        sum.retried += saturating_i64(retried);
        if sum.first_time == 0 || group.first_ns < sum.first_time {
            sum.first_time = group.first_ns;
        }
        let (last_ns, last_error, last_uuid) = match only_dead {
            true => (group.last_death_ns, &group.last_death.0, group.last_death.1),
            false => (group.last_ns, &group.last_error, group.last_uuid),
        };
        if last_ns >= sum.last_time {
            sum.last_time = last_ns;
            sum.last_error = last_error.to_string();
            sum.last_uuid = last_uuid.to_string();
        }
        all.merge(match only_dead {
            true => &group.dead_values,
            false => &group.values,
        });
    }
    sum.queues
        .sort_by_key(|queue| Reverse(queue.dead + queue.retried));
    sum.queues.truncate(MAX_QUEUES);
    sum.values = top_values(&all, (sum.dead + sum.retried).unsigned_abs());
    sum
}

fn top_stages(group: &CauseGroup, only_dead: bool) -> Vec<CauseInStage> {
    let stages = group.stages().into_iter();
    let stages = stages.map(|(stage, dead, retried)| CauseInStage {
        stage: stage.to_owned(),
        dead: saturating_i64(dead),
        retried: if only_dead {
            0
        } else {
            saturating_i64(retried)
        },
    });
    let mut stages: Vec<_> = stages.filter(|it| it.dead + it.retried > 0).collect();
    stages.sort_by_key(|it| Reverse(it.dead + it.retried));
    stages.truncate(MAX_STAGES);
    stages
}

/// The most common metadata values, starting with the keys that have the fewest values. Keys that merely identify
/// individual tasks are omitted.
fn top_values(all: &MetadataCounts, tasks: u64) -> Vec<CauseValues> {
    let told = all
        .iter()
        .filter_map(|(key, values)| Some((key, values?)))
        .filter(|(_, values)| !values.is_empty() && values.len() as u64 * 2 <= tasks);
    let mut told: Vec<_> = told.collect();
    told.sort_by_key(|(key, values)| (values.len(), *key));
    let told = told.into_iter().map(|(key, values)| {
        let mut most: Vec<_> = values.iter().collect();
        most.sort_by_key(|(value, tasks)| (Reverse(**tasks), *value));
        let shown = most.iter().take(MAX_VALUES);
        CauseValues {
            key: key.to_owned(),
            count: saturating_i64(most.len() as u64),
            most: shown
                .map(|(value, tasks)| ValueCount {
                    value: (*value).clone(),
                    tasks: saturating_i64(**tasks),
                })
                .collect(),
        }
    });
    told.collect()
}
