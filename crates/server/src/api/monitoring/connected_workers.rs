//! `ListConnectedWorkers`: a page of the roster, restricted to the queues that the caller may monitor.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::redaction;
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::{MONITOR, READ};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::worker_roster::{DISCONNECTED, Roster};
use crate::node::TimeSlice;
use crate::proto::v1alpha1::{
    ConnectedWorker, ListConnectedWorkersRequest, ListConnectedWorkersResponse,
};

const DEFAULT_PAGE_SIZE: i32 = 100;
const MAX_PAGE_BYTES: usize = 2 << 20;
/// The maximum numbers of tasks, and of queues or states, that are listed for a worker.
const MAX_TASKS: usize = 20;
const MAX_NAMES: usize = 1000;

/// The workers of all nodes.
pub(super) async fn roster(backend: &Backend) -> Result<Arc<Roster>, Status> {
    backend.roster.get(&backend.node).await.map_err(to_status)
}

/// Handles `ListConnectedWorkers`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    request: ListConnectedWorkersRequest,
    caller: Arc<Caller>,
) -> Result<ListConnectedWorkersResponse, Status> {
    validate::name("queue", &request.queue)?;
    validate::name("search", &request.search)?;
    let page_size = if request.page_size == 0 {
        DEFAULT_PAGE_SIZE
    } else {
        request.page_size
    };
    validate::batch("page_size", page_size)?;
    let first = parse_page_token(&request.page_token)?;
    let roster = roster(backend).await?;
    let sees = |queue: &String| caller.has_role(MONITOR, RoleScope::Queue(queue));
    let is_selected =
        |queue: &String| (request.queue.is_empty() || *queue == request.queue) && sees(queue);
    let mut response = ListConnectedWorkersResponse {
        missing_nodes: roster.missing_nodes.clone(),
        is_truncated: roster.is_truncated,
        read_at: roster.read_at,
        ..ListConnectedWorkersResponse::default()
    };
    let (mut bytes, mut slice) = (0, TimeSlice::start());
    for worker in &roster.workers {
        slice.step().await;
        if !worker.name.contains(&request.search) || !worker.queues.iter().any(is_selected) {
            continue;
        }
        let running =
            saturating_i64(worker.tasks.iter().filter(|task| sees(&task.queue)).count() as u64);
        if worker.status != DISCONNECTED {
            response.connected += 1;
            response.slots += worker.slots;
            response.running += running;
        } else if running == 0 && !request.with_disconnected {
            continue;
        }
        let key = Roster::sort_key(worker);
        if !response.next_page_token.is_empty() || key < first.each_ref().map(String::as_str) {
            continue;
        }
        if response.workers.len() >= page_size.unsigned_abs() as usize || bytes > MAX_PAGE_BYTES {
            response.next_page_token = URL_SAFE_NO_PAD.encode(serde_json::json!(key).to_string());
            continue;
        }
        let mut listed = ConnectedWorker {
            running,
            ..worker.clone()
        };
        listed.queues.retain(sees);
        listed.queues.truncate(MAX_NAMES);
        listed.states.truncate(MAX_NAMES);
        listed.tasks.retain(|task| sees(&task.queue));
        listed.tasks.truncate(MAX_TASKS);
        for task in &mut listed.tasks {
            if !caller.has_role(READ, RoleScope::Queue(&task.queue)) {
                *task = redaction::running_task(task);
            }
        }
        bytes += listed.encoded_len();
        response.workers.push(listed);
    }
    Ok(response)
}

/// Returns the sort key at which the page starts.
fn parse_page_token(token: &str) -> CheckResult<[String; 3]> {
    let json = URL_SAFE_NO_PAD.decode(token).unwrap_or_default();
    match serde_json::from_slice(&json) {
        Ok(key) => Ok(key),
        Err(_) if token.is_empty() => Ok(Default::default()),
        Err(_) => validate::invalid("page_token", "is not a next_page_token of this call"),
    }
}
