//! `GetParts`: the dependencies (parts) of a join, and their outcomes.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::page_token::{self, MAX_PAGE_BYTES};
use crate::api::convert::responses;
use crate::api::convert::results::RESULT_DELETED;
use crate::api::convert::validate;
use crate::api::request::authorization::INSPECT;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1 as api;
use crate::queue::base::lookup;
use crate::queue::{BulkProgress, TaskRow};
use crate::read::joins;
use crate::store::rows::Task;

const GET_PARTS: &str = "GetParts";
/// The default number of parts on a page.
const DEFAULT_PAGE_PARTS: usize = 100;

/// Returns a page of a join's parts, in the order in which they were specified.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn get(
    backend: &Backend,
    request: api::GetPartsRequest,
    caller: Arc<Caller>,
) -> Result<api::GetPartsResponse, Status> {
    let uuid = validate::uuid("uuid", &request.uuid)?;
    let most = match request.page_size {
        0 => DEFAULT_PAGE_PARTS,
        size => {
            validate::batch("page_size", size)?;
            size.unsigned_abs() as usize
        }
    };
    let of_join = api::TaskFilter {
        uuids: vec![uuid.to_string()],
        ..Default::default()
    };
    let cursor = page_token::decode("page_token", GET_PARTS, &of_join, &request.page_token)?;
    let from = cursor.map_or(0, |cursor| cursor.before_seq);
    let (mut parts, mut bytes) = (Vec::new(), 0);
    let found = backend.node.read(|view| {
        let join = lookup::find_by_uuid(view, uuid)?;
        let Some(TaskRow::Live(join)) =
            join.filter(|join| caller.has_role(INSPECT, RoleScope::Queue(&join.queue)))
        else {
            return Ok(None);
        };
        joins::for_each_part(view, &join, from, |part| {
            let part = part_to_proto(part);
            bytes += part.encoded_len() + 5;
            let has_room = parts.is_empty() || (parts.len() < most && bytes <= MAX_PAGE_BYTES);
            if has_room {
                parts.push(part);
            }
            has_room
        })?;
        Ok(join.extras.join.as_ref().map(|join| join.parts))
    });
    let all = found.await.map_err(to_status)?.unwrap_or(0);
    let next = from + parts.len() as u64;
    let next_page_token = match next < all {
        true => page_token::encode(
            GET_PARTS,
            &of_join,
            BulkProgress {
                uuid,
                before_seq: next,
            },
        ),
        false => String::new(),
    };
    Ok(api::GetPartsResponse {
        parts,
        next_page_token,
        total: responses::saturating_i64(all),
    })
}

fn part_to_proto(part: &joins::Part) -> api::Part {
    let row = part.row.as_ref();
    let found = part.found.as_ref();
    api::Part {
        uuid: part.uuid.to_string(),
        state: row.map_or_else(String::new, |row| row.current_state.to_string()),
        is_over: row.is_none_or(TaskRow::is_finished),
        last_error: row.map_or_else(String::new, |row| row.extras.last_error.to_string()),
        result: found
            .filter(|found| found.missing.is_empty())
            .map(|found| found.result.clone()),
        result_missing: match (found, row) {
            (Some(found), _) => found.missing.clone(),
            (None, Some(TaskRow::Archived(task))) if &*task.current_state == "completed" => {
                explain_no_result(task).to_owned()
            }
            _ => String::new(),
        },
    }
}

/// Why a completed part has no stored result; empty if its worker returned none.
fn explain_no_result(part: &Task) -> &'static str {
    match (part.extras.keeps_result, part.extras.had_result) {
        (false, _) => "it was submitted without keep_result",
        (true, true) => RESULT_DELETED,
        (true, false) => "",
    }
}
