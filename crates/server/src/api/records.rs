//! The calls of keyed records.

use prost::Message;
use tonic::Status;

use crate::access::{Role, RoleScope};
use crate::api::convert::records::{require_name, translate};
use crate::api::convert::validate;
use crate::api::request::authorization::INSPECT;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::{LongPoll, LongPollRequest};
use crate::api::request::command_context::CommandContext;
use crate::api::wire::entry_counts::MAX_BATCH_TASKS;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::{
    ReadRecordsRequest, ReadRecordsResponse, Record, RecordQuery, RecordWriteResult,
    WriteRecordsRequest, WriteRecordsResponse,
};
use crate::queue::rules::notices;
use crate::queue::{Outcome, records};
use crate::store::rows::Name;
use crate::store::{StoreError, StoreState, View};

/// Only a response with a single match can be larger.
const PAGE_BYTES: usize = 2 << 20;

pub async fn write(
    backend: &Backend,
    request: WriteRecordsRequest,
    context: CommandContext,
) -> Result<(WriteRecordsResponse, i64), Status> {
    let command = translate(request, backend.translator.max_payload_bytes)?;
    backend.admit_records(&command)?;
    let to_result = |total: Option<i64>| RecordWriteResult {
        is_applied: total.is_some(),
        total: total.unwrap_or_default(),
    };
    match backend
        .execute(Kind::WriteRecords(command), context)
        .await?
    {
        Outcome::Records(totals) => {
            let changed = totals.iter().any(Option::is_some).into();
            let results = totals.into_iter().map(to_result).collect();
            Ok((WriteRecordsResponse { results }, changed))
        }
        Outcome::Refused(rejection) => Err(to_status(rejection)),
        _ => Err(unexpected_outcome()),
    }
}

/// These records list other producers' payloads.
const LISTING_KEYS: [&str; 2] = [notices::KEY, "corndogs.bodies"];

pub fn reader_roles(request: &ReadRecordsRequest) -> &'static [Role] {
    match request
        .queries
        .iter()
        .any(|query| LISTING_KEYS.iter().any(|key| query.key.starts_with(key)))
    {
        true => &[Role::Work, Role::Read],
        false => INSPECT,
    }
}

impl LongPollRequest for ReadRecordsRequest {
    fn wait_ms(&self) -> i64 {
        self.wait_ms
    }
}

pub async fn read(
    backend: &Backend,
    request: ReadRecordsRequest,
    poll: LongPoll,
) -> Result<ReadRecordsResponse, Status> {
    require_name("namespace", &request.namespace)?;
    validate::wait_ms("wait_ms", request.wait_ms)?;
    let (roles, mut queries) = (reader_roles(&request), Vec::new());
    for query in request.queries {
        require_name("key", &query.key)?;
        validate::name("after_entry", &query.after_entry)?;
        queries.push((records::row_key(&request.namespace, &query.key), query));
    }
    if queries.is_empty() {
        validate::invalid::<()>("queries", "is required")?;
    }
    let subscribe = |state: &mut StoreState| {
        let waiters = queries.iter().map(|(key, _)| state.await_row(key));
        waiters.collect::<Vec<_>>()
    };
    let page = backend.node.read_when_finished(
        subscribe,
        poll.longest,
        &poll.waited,
        |view| read_page(view, &queries),
        |page| !page.records.is_empty(),
    );
    let mut page = page.await.map_err(to_status)?;
    // The role may have been revoked just before the write that ended the wait.
    let caller = poll.asker.caller();
    if !caller.is_ok_and(|caller| caller.has_role(roles, RoleScope::Queue(&request.namespace))) {
        page = ReadRecordsResponse::default();
    }
    Ok(page)
}

fn read_page(
    view: &dyn View,
    queries: &[(Name, RecordQuery)],
) -> Result<ReadRecordsResponse, StoreError> {
    let (mut page, mut bytes) = (ReadRecordsResponse::default(), 0);
    for (row_key, query) in queries {
        let record = records::get(view, row_key)?;
        let generation = record.as_ref().map_or(0, |record| record.generation);
        let next_entry = |after: &str| records::next_entry(view, row_key, generation, after);
        let mut next = match record.filter(|record| record.revision > query.after_revision) {
            Some(_) if query.entries => next_entry(&query.after_entry)?,
            record => record.map(|record| (String::new(), record)),
        };
        while let Some((entry, stored)) = next.take() {
            if query.entries {
                next = next_entry(&entry)?;
            }
            let record = Record {
                key: query.key.clone(),
                entry,
                value: stored.value,
                revision: stored.revision,
                amount: stored.amount,
            };
            bytes += record.encoded_len();
            let count = page.records.len();
            page.has_more = count == MAX_BATCH_TASKS || count > 0 && bytes > PAGE_BYTES;
            if page.has_more {
                return Ok(page);
            }
            page.records.push(record);
        }
    }
    Ok(page)
}
