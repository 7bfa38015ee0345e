//! `ListDeadCauses`: groups dead tasks by cause, which is their error without the parts that vary between tasks.

use std::collections::HashMap;
use std::sync::Arc;

use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::{page_token, validate};
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::error_causes;
use crate::node::list::RowDecision;
use crate::proto::durable::Filter;
use crate::proto::v1alpha1::{
    DeadCause, ListDeadCausesRequest, ListDeadCausesResponse, TaskFilter,
};
use crate::queue::{BulkProgress, TaskRow};
use crate::read::list::{Order, Scope, Search};
use crate::store::rows::{DEAD, Direction, Name};

const METHOD: &str = "ListDeadCauses";
/// The maximum number of tasks that one response covers.
const MAX_TASKS: usize = 10_000;
/// The approximate maximum size of a response: half of what gRPC clients accept by default.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// The encoded size of a cause, excluding its strings.
const CAUSE_OVERHEAD_BYTES: usize = 80;

/// Handles `ListDeadCauses`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    request: ListDeadCausesRequest,
    caller: Arc<Caller>,
) -> Result<ListDeadCausesResponse, Status> {
    let _turn = backend.lists.acquire().await;
    let node = &backend.node;
    validate::name("queue", &request.queue)?;
    validate::not_negative("max_causes", request.max_causes.into())?;
    let limit = match usize::try_from(request.max_causes) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    };
    let given = TaskFilter {
        queue: request.queue.clone(),
        ..TaskFilter::default()
    };
    let after = page_token::decode("page_token", METHOD, &given, &request.page_token)?;
    let read_at = node.clock().now().wall_ns;
    let filter = Filter {
        queue: request.queue,
        current_state: DEAD.to_owned(),
        ..Filter::default()
    };
    let search = Search {
        filter: &filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Backward,
    };
    let (mut groups, mut tasks) = (DeadCauseGroups::default(), 0);
    let take = |row: &TaskRow| {
        if !caller.has_role(READ, RoleScope::Queue(&row.queue)) {
            return RowDecision::Passed;
        }
        if tasks == MAX_TASKS || groups.bytes > MAX_RESPONSE_BYTES {
            return RowDecision::Full;
        }
        tasks += 1;
        groups.add(row);
        RowDecision::Taken
    };
    let after = after.map(|after| after.uuid);
    let resume = node.list(search, after.map(|uuid| (0, uuid)), take).await;
    let resume = resume.map_err(to_status)?.map(|(_, uuid)| uuid);
    let token = |uuid| {
        let before_seq = 0;
        page_token::encode(METHOD, &given, BulkProgress { uuid, before_seq })
    };
    let mut causes = groups.into_newest_first();
    let more_causes = causes.len().saturating_sub(limit);
    causes.truncate(limit);
    Ok(ListDeadCausesResponse {
        causes: causes.into_iter().map(DeadCauseGroup::into_proto).collect(),
        next_page_token: resume.map_or_else(String::new, token),
        read_at,
        more_causes: i64::try_from(more_causes).unwrap_or(i64::MAX),
    })
}

/// Dead tasks by queue and cause.
#[derive(Default)]
struct DeadCauseGroups {
    all: HashMap<Name, HashMap<String, DeadCauseGroup>>,
    /// Their approximate size in a response.
    bytes: usize,
}

/// The data for one [`DeadCause`].
struct DeadCauseGroup {
    queue: Name,
    cause: String,
    tasks: i64,
    last_time: i64,
    last_error: String,
    last_uuid: Uuid,
}

impl DeadCauseGroups {
    fn add(&mut self, row: &TaskRow) {
        let error = &row.extras.last_error;
        let cause = error_causes::cause_of(&row.extras);
        if !self.all.contains_key(&row.queue) {
            self.all.insert(row.queue.clone(), HashMap::new());
        }
        let Some(causes) = self.all.get_mut(&row.queue) else {
            return;
        };
        let Some(group) = causes.get_mut(&cause) else {
            self.bytes += row.queue.len() + cause.len() + error.len() + CAUSE_OVERHEAD_BYTES;
            let group = DeadCauseGroup {
                queue: row.queue.clone(),
                cause: cause.clone(),
                tasks: 1,
                last_time: row.update_time_ns,
                last_error: error.to_string(),
                last_uuid: row.uuid,
            };
            causes.insert(cause, group);
            return;
        };
        group.tasks += 1;
        if row.update_time_ns >= group.last_time {
            self.bytes = self.bytes + error.len() - group.last_error.len();
            group.last_time = row.update_time_ns;
            group.last_error.clear();
            group.last_error.push_str(error);
            group.last_uuid = row.uuid;
        }
    }

    fn into_newest_first(self) -> Vec<DeadCauseGroup> {
        let groups = self.all.into_values().flat_map(HashMap::into_values);
        let mut groups: Vec<_> = groups.collect();
        groups.sort_unstable_by(|a, b| {
            let order = b.last_time.cmp(&a.last_time);
            order.then_with(|| (&*a.queue, &a.cause).cmp(&(&*b.queue, &b.cause)))
        });
        groups
    }
}

impl DeadCauseGroup {
    fn into_proto(self) -> DeadCause {
        DeadCause {
            queue: self.queue.to_string(),
            cause: self.cause,
            tasks: self.tasks,
            last_error: self.last_error,
            last_time: self.last_time,
            last_uuid: self.last_uuid.to_string(),
        }
    }
}
