//! `ListRuns`: lists runs, including finished ones, with their progress and whether they are stuck.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::{page_token, validate};
use crate::api::monitoring::status_messages;
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::clock;
use crate::diagnostics::failure_counts::OrphanedTask;
use crate::proto::durable::Run;
use crate::proto::v1alpha1::{ListRunsRequest, ListRunsResponse, RunSummary, TaskFilter};
use crate::queue::BulkProgress;
use crate::queue::workflows::cancel_run::is_canceled_in;
use crate::queue::workflows::runs::{self, RunRecord};
use crate::read::stuck::{self, RunBlocker};
use crate::store::rows::DEAD;
use crate::store::{StoreError, View};

const METHOD: &str = "ListRuns";
const STATES: [&str; 5] = ["stuck", "going_on", "dead", "completed", "canceled"];
const DEFAULT_RUNS: usize = 100;
/// The number of runs scanned per acquisition of the store lock.
const SCAN_BATCH_SIZE: usize = 100;
/// A batch ends early after this long, because explaining a stuck run loads the payloads of its tasks.
const MAX_BATCH_TIME: Duration = Duration::from_millis(20);

/// Handles `ListRuns`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    request: ListRunsRequest,
    caller: Arc<Caller>,
) -> Result<ListRunsResponse, Status> {
    let _turn = backend.lists.acquire().await;
    validate::name("search", &request.search)?;
    if !request.state.is_empty() && !STATES.contains(&&*request.state) {
        let states = format!("must be one of {}, or empty", STATES.join(", "));
        return Ok(validate::invalid("state", states)?);
    }
    let most = match request.page_size {
        0 => DEFAULT_RUNS,
        size => {
            validate::batch("page_size", size)?;
            size.unsigned_abs() as usize
        }
    };
    let given = TaskFilter {
        current_state: request.state.clone(),
        run: request.search.clone(),
        ..TaskFilter::default()
    };
    let after = page_token::decode("page_token", METHOD, &given, &request.page_token)?;
    backend.node.read(|_| Ok(())).await.map_err(to_status)?;
    let missed = backend.tally.orphaned_tasks().await.map_err(to_status)?;
    let missed = count_by_run(&missed);
    let mut newest = RunPage {
        after: after.map(|after| (after.before_seq, after.uuid)),
        most,
        runs: BTreeMap::new(),
    };
    let mut last = String::new();
    loop {
        let piece = |view: &dyn View| {
            let known = runs::list_after(view, &last, SCAN_BATCH_SIZE)?;
            let name = known.last().map(|(name, ..)| name.clone());
            let named = known
                .into_iter()
                .filter(|(name, ..)| name.contains(&request.search));
            let until = clock::monotonic() + MAX_BATCH_TIME;
            for known in named {
                let (place, scanned) = (sort_key(&known), known.0.clone());
                if newest.accepts(place)
                    && let Some(run) = summarize(view, known, &caller, &missed)?
                    && (request.state.is_empty() || run.state == request.state)
                {
                    newest.add(place, run);
                }
                if clock::monotonic() >= until {
                    return Ok(Some(scanned));
                }
            }
            Ok::<_, StoreError>(name)
        };
        let Some(name) = backend.node.read_local(piece).map_err(to_status)? else {
            break;
        };
        last = name;
        tokio::task::yield_now().await;
    }
    Ok(newest.into_response(&given))
}

/// A run's position in the list. The most recently started runs come first.
type SortKey = (u64, Uuid);

/// The newest runs scanned so far: one page, plus the first run of the next page.
struct RunPage {
    /// The last run of the previous page.
    after: Option<SortKey>,
    most: usize,
    runs: BTreeMap<SortKey, RunSummary>,
}

impl RunPage {
    fn accepts(&self, place: SortKey) -> bool {
        let oldest = self
            .runs
            .first_key_value()
            .filter(|_| self.runs.len() > self.most);
        self.after.is_none_or(|after| place < after)
            && oldest.is_none_or(|(oldest, _)| place > *oldest)
    }

    fn add(&mut self, place: SortKey, run: RunSummary) {
        self.runs.insert(place, run);
        if self.runs.len() > self.most + 1 {
            self.runs.pop_first();
        }
    }

    fn into_response(mut self, given: &TaskFilter) -> ListRunsResponse {
        let mut next_page_token = String::new();
        if self.runs.len() > self.most {
            self.runs.pop_first();
            if let Some((&(before_seq, uuid), _)) = self.runs.first_key_value() {
                next_page_token =
                    page_token::encode(METHOD, given, BulkProgress { uuid, before_seq });
            }
        }
        ListRunsResponse {
            runs: self.runs.into_values().rev().collect(),
            next_page_token,
        }
    }
}

/// Orders runs by start time.
fn sort_key((name, run, _): &RunRecord) -> SortKey {
    let id = Uuid::from_u128(xxh3_128(name.as_bytes()));
    (u64::try_from(run.first_ns).unwrap_or(0), id)
}

/// The number of each run's tasks that are held by missing workers.
fn count_by_run(missed: &[OrphanedTask]) -> BTreeMap<&str, u64> {
    let mut runs = BTreeMap::new();
    for (task, _) in missed {
        *runs.entry(&*task.extras.run).or_default() += 1;
    }
    runs
}

/// Summarizes the part of a run that the caller may read; `None` if there is none.
fn summarize(
    view: &dyn View,
    (name, sum, queues): RunRecord,
    caller: &Caller,
    missed: &BTreeMap<&str, u64>,
) -> Result<Option<RunSummary>, StoreError> {
    let sees_all = caller.has_role(READ, RoleScope::AllQueues);
    let sees = |queue: &str| sees_all || caller.has_role(READ, RoleScope::Queue(queue));
    let counts = view.counts().runs().get(&name);
    let lanes = counts.into_iter().flat_map(|counts| counts.lanes());
    let (mut live, mut in_flight, mut dead, mut unfinished) = (0, 0, 0, 0);
    let mut ours: BTreeSet<&str> = BTreeSet::new();
    for (queue, state, count) in lanes.filter(|(queue, ..)| sees(queue)) {
        ours.insert(queue);
        live += count.live;
        in_flight += count.in_flight;
        match *state == *DEAD {
            true => {
                dead += count.live - count.in_flight;
                unfinished += count.in_flight;
            }
            false => unfinished += count.live,
        }
    }
    let seen = queues.iter().filter(|(queue, _)| sees(queue));
    let ended = match sees_all {
        true => sum.clone(),
        false => seen.clone().fold(Run::default(), |sum, (_, part)| Run {
            submitted: sum.submitted + part.submitted,
            completed: sum.completed + part.completed,
            canceled: sum.canceled + part.canceled,
            expired: sum.expired + part.expired,
            ..sum
        }),
    };
    ours.extend(seen.map(|(queue, _)| &**queue));
    if ours.is_empty() && !sees_all {
        return Ok(None);
    }
    let is_canceled = sum.is_canceled
        || (!ours.is_empty() && ours.iter().all(|queue| is_canceled_in(&sum, queue)));
    let stuck = match unfinished > 0 && !is_canceled {
        true => stuck_reason(view, &name, missed.get(&*name).copied().unwrap_or(0), &sees)?.0,
        false => String::new(),
    };
    let state = match (is_canceled, unfinished, dead) {
        (true, ..) => "canceled",
        (_, 1.., _) if !stuck.is_empty() => "stuck",
        (_, 1.., _) => "going_on",
        (_, _, 1..) => "dead",
        _ => "completed",
    };
    let submitted = ended
        .submitted
        .max(live + ended.completed + ended.canceled + ended.expired);
    Ok(Some(RunSummary {
        run: name,
        state: state.to_owned(),
        submitted: saturating_i64(submitted),
        completed: saturating_i64(ended.completed),
        canceled: saturating_i64(ended.canceled),
        expired: saturating_i64(ended.expired),
        in_flight: saturating_i64(in_flight),
        dead: saturating_i64(dead),
        first_time: sum.first_ns,
        last_time: sum.last_ns,
        stuck,
    }))
}

/// Explains why a run is stuck; empty if it is not. Also returns the dead task that it waits for. `missed` is the
/// number of its tasks held by missing workers.
///
/// # Errors
/// If the view cannot be read.
pub fn stuck_reason(
    view: &dyn View,
    run: &str,
    missed: u64,
    sees: &dyn Fn(&str) -> bool,
) -> Result<(String, Option<Uuid>), StoreError> {
    Ok(match stuck::find_run_blocker(view, run, missed)? {
        None => (String::new(), None),
        Some(RunBlocker::Missed) => (status_messages::describe_missing_workers(missed), None),
        Some(RunBlocker::DeadPart(part)) => {
            let part = Some(&*part).filter(|part| sees(&part.queue));
            (
                status_messages::describe_dead_part(part),
                part.map(|part| part.uuid),
            )
        }
    })
}

/// Reads from the node why a single run is stuck.
///
/// # Errors
/// If the node cannot serve the read.
pub async fn read_stuck_reason(
    backend: &Backend,
    run: &str,
    sees: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(String, Option<Uuid>), Status> {
    let missed = backend.tally.orphaned_tasks().await.map_err(to_status)?;
    let missed = count_by_run(&missed).get(run).copied().unwrap_or(0);
    let why = backend
        .node
        .read_local(|view| stuck_reason(view, run, missed, sees));
    why.map_err(to_status)
}
