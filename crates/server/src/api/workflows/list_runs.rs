//! `ListRuns`: lists runs, including finished ones, with their progress and whether they are stuck.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::{page_token, validate};
use crate::api::monitoring::status_messages;
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::failure_counts::OrphanedTask;
use crate::proto::durable::Run;
use crate::proto::v1alpha1::{ListRunsRequest, ListRunsResponse, RunSummary, TaskFilter};
use crate::queue::BulkProgress;
use crate::queue::workflows::cancel_run::is_canceled_in;
use crate::queue::workflows::runs;
use crate::read::run_cursor::RunCursor;
use crate::read::stuck::{self, RunBlocker};
use crate::store::recent_runs::RunPosition;
use crate::store::rows::Name;
use crate::store::run_counts::{RunCounts, unfinished_in};
use crate::store::{StoreError, View};

const METHOD: &str = "ListRuns";
const STATES: [&str; 5] = ["stuck", "going_on", "dead", "completed", "canceled"];
const DEFAULT_RUNS: usize = 100;
/// The number of a run's per-queue records that one step reads.
const QUEUES_PER_STEP: usize = 20;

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
    let mut search = RunSearch {
        request: &request,
        caller: &caller,
        missed: count_by_run(&missed),
        cursor: RunCursor::new(after.map(|after| (after.before_seq, after.uuid))),
        current: None,
        page: RunPage {
            most,
            runs: BTreeMap::new(),
        },
    };
    let scan = backend.node.scan(|view| search.step(view));
    scan.await.map_err(to_status)?;
    Ok(search.page.into_response(&given))
}

/// The search for one page.
struct RunSearch<'a> {
    request: &'a ListRunsRequest,
    caller: &'a Caller,
    missed: BTreeMap<&'a str, u64>,
    cursor: RunCursor,
    /// A run that has too many queues or states for one step.
    current: Option<(RunPosition, RunTally)>,
    page: RunPage,
}

impl RunSearch<'_> {
    fn step(&mut self, view: &dyn View) -> Result<ControlFlow<()>, StoreError> {
        let (caller, wanted) = (self.caller, self.request.state.as_str());
        let sees_all = caller.has_role(READ, RoleScope::AllQueues);
        let sees = |queue: &str| sees_all || caller.has_role(READ, RoleScope::Queue(queue));
        if self.current.is_none() {
            if self.page.is_full() && self.cursor.is_ordered() {
                return Ok(ControlFlow::Break(()));
            }
            let ControlFlow::Continue(found) = self.cursor.step(view)? else {
                return Ok(ControlFlow::Break(()));
            };
            if let Some((place, name)) = found
                && self.page.accepts(place)
                && self.may_match(view, &name)
            {
                self.current = RunTally::start(view, name, sees_all)?.map(|tally| (place, tally));
            }
        }
        if let Some((place, mut tally)) = self.current.take() {
            let missed = self.missed.get(tally.name.as_str()).copied().unwrap_or(0);
            if !tally.advance(view, &sees)? {
                self.current = Some((place, tally));
            } else if let Some(run) = tally.summarize(view, missed, &sees)?
                && (wanted.is_empty() || run.state == wanted)
            {
                self.page.add(place, run);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The part of the filter that needs no stored row.
    fn may_match(&self, view: &dyn View, run: &str) -> bool {
        let needs_tasks = matches!(self.request.state.as_str(), "stuck" | "going_on" | "dead");
        run.contains(&self.request.search)
            && (!needs_tasks || view.counts().runs().get(run).is_some())
    }
}

/// The newest runs found so far: one page, plus the first run of the next page.
struct RunPage {
    most: usize,
    runs: BTreeMap<RunPosition, RunSummary>,
}

impl RunPage {
    fn is_full(&self) -> bool {
        self.runs.len() > self.most
    }

    fn accepts(&self, place: RunPosition) -> bool {
        let oldest = self.runs.first_key_value().filter(|_| self.is_full());
        oldest.is_none_or(|(oldest, _)| place > *oldest)
    }

    fn add(&mut self, place: RunPosition, run: RunSummary) {
        self.runs.insert(place, run);
        if self.runs.len() > self.most + 1 {
            self.runs.pop_first();
        }
    }

    fn into_response(mut self, given: &TaskFilter) -> ListRunsResponse {
        let mut next_page_token = String::new();
        if self.is_full() {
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

/// The number of each run's tasks that are held by missing workers.
fn count_by_run(missed: &[OrphanedTask]) -> BTreeMap<&str, u64> {
    let mut runs = BTreeMap::new();
    for (task, _) in missed {
        *runs.entry(&*task.extras.run).or_default() += 1;
    }
    runs
}

/// The totals of the part of a run that the caller may read.
#[derive(Default)]
struct RunTally {
    name: String,
    record: Run,
    counts: RunCounts,
    sees_all: bool,
    /// Where to continue in the lanes and in the per-queue records; `None` once they are counted.
    next_lane: Option<Name>,
    last_queue: Option<Name>,
    live: u64,
    in_flight: u64,
    unfinished: u64,
    /// The sum of the visible per-queue records.
    visible: Run,
    /// Whether some of those were read after `counts`, so that a task may be counted as both live and ended.
    is_visible_newer: bool,
    has_queue: bool,
    has_uncanceled_queue: bool,
}

impl RunTally {
    fn start(view: &dyn View, name: String, sees_all: bool) -> Result<Option<Self>, StoreError> {
        let Some(record) = runs::get(view, &name)? else {
            return Ok(None);
        };
        let needs_queues = !sees_all || !record.marks.is_empty();
        Ok(Some(Self {
            counts: view.counts().runs().get(&name).cloned().unwrap_or_default(),
            next_lane: Some(Name::default()),
            last_queue: needs_queues.then(Name::default),
            name,
            record,
            sees_all,
            ..Self::default()
        }))
    }

    /// Counts a bounded number of lanes and queues, and returns whether all are counted.
    fn advance(
        &mut self,
        view: &dyn View,
        sees: &dyn Fn(&str) -> bool,
    ) -> Result<bool, StoreError> {
        if let Some(start) = self.next_lane.take() {
            let (lanes, next) = self.counts.lane_batch(&start);
            self.next_lane = next;
            for (queue, state, count) in lanes.into_iter().filter(|(queue, ..)| sees(queue)) {
                self.live += count.live;
                self.in_flight += count.in_flight;
                self.unfinished += unfinished_in(state, count);
                self.has_queue = true;
                self.has_uncanceled_queue |= !is_canceled_in(&self.record, queue);
            }
        }
        if let Some(after) = self.last_queue.take() {
            let queues = runs::by_queue(view, &self.name, &after, QUEUES_PER_STEP)?;
            let last = queues.get(QUEUES_PER_STEP - 1);
            self.last_queue = last.map(|(queue, _)| queue.clone());
            for (queue, part) in queues.iter().filter(|(queue, _)| sees(queue)) {
                self.is_visible_newer |= !after.is_empty();
                self.visible.submitted += part.submitted;
                self.visible.completed += part.completed;
                self.visible.canceled += part.canceled;
                self.visible.expired += part.expired;
                self.has_queue = true;
                self.has_uncanceled_queue |= !is_canceled_in(&self.record, queue);
            }
        }
        Ok(self.next_lane.is_none() && self.last_queue.is_none())
    }

    /// `None` if the caller may read no part of the run. `missed` is the number of its tasks held by missing workers.
    fn summarize(
        self,
        view: &dyn View,
        missed: u64,
        sees: &dyn Fn(&str) -> bool,
    ) -> Result<Option<RunSummary>, StoreError> {
        let ended = match (self.sees_all, self.has_queue) {
            (true, _) => &self.record,
            (false, true) => &self.visible,
            (false, false) => return Ok(None),
        };
        let is_canceled = self.record.is_canceled || (self.has_queue && !self.has_uncanceled_queue);
        let stuck = match self.unfinished > 0 && !is_canceled {
            true => stuck_reason(view, &self.name, missed, sees)?.0,
            false => String::new(),
        };
        let dead = self.live - self.unfinished;
        let state = match (is_canceled, self.unfinished, dead) {
            (true, ..) => "canceled",
            (_, 1.., _) if !stuck.is_empty() => "stuck",
            (_, 1.., _) => "going_on",
            (_, _, 1..) => "dead",
            _ => "completed",
        };
        // Tasks from before cluster version 4 are missing from `submitted`.
        let may_overlap = self.is_visible_newer && !self.sees_all;
        let live = if may_overlap { 0 } else { self.live };
        let known = live + ended.completed + ended.canceled + ended.expired;
        Ok(Some(RunSummary {
            run: self.name,
            state: state.to_owned(),
            submitted: saturating_i64(ended.submitted.max(known)),
            completed: saturating_i64(ended.completed),
            canceled: saturating_i64(ended.canceled),
            expired: saturating_i64(ended.expired),
            in_flight: saturating_i64(self.in_flight),
            dead: saturating_i64(dead),
            first_time: self.record.first_ns,
            last_time: self.record.last_ns,
            stuck,
        }))
    }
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

#[cfg(test)]
mod tests {
    use corndogs_engine::testing;
    use prost::Message;

    use super::*;
    use crate::now::Now;
    use crate::store::rows::{ExpiringKey, ExpiringRow, Task};
    use crate::store::{Change, MemoryStore, ViewMut};

    fn put(store: &mut MemoryStore, key: ExpiringKey<'_>, record: &Run) {
        let key = key.name();
        if let Some(row) = store.expiring_row(&key).unwrap() {
            let (expiry, footprint) = (row.expiry(&key), row.footprint(&key));
            store.record(Change::Forget { expiry, footprint }).unwrap();
        }
        let row = ExpiringRow {
            request_digest: 0,
            expires_ns: i64::MAX,
            value: record.encode_to_vec().into(),
            payloads: Vec::new(),
        };
        store.record(Change::insert_expiring(key, row)).unwrap();
    }

    fn record(submitted: u64, completed: u64) -> Run {
        Run {
            submitted,
            completed,
            ..Run::default()
        }
    }

    /// The run "wide", with one completed task and one waiting task in each queue.
    fn wide_run(queues: u64) -> MemoryStore {
        let mut store = MemoryStore::new();
        store.begin_entry(Now::from_ns(1));
        for seq in 0..queues {
            let queue = format!("q{seq:03}");
            let mut task = Task {
                queue: queue.as_str().into(),
                ..testing::task(seq)
            };
            task.extras = task.extras.with(|extras| extras.run = "wide".into());
            store.record(Change::Submit(task.into())).unwrap();
            let key = ExpiringKey::RunQueue("wide", &queue);
            put(&mut store, key, &record(2, 1));
        }
        let key = ExpiringKey::Run("wide");
        put(&mut store, key, &record(2 * queues, queues));
        store
    }

    fn start(store: &MemoryStore) -> RunTally {
        let tally = RunTally::start(store, "wide".to_owned(), false);
        tally.unwrap().unwrap()
    }

    /// The submitted and the completed tasks.
    fn finish(
        mut tally: RunTally,
        store: &MemoryStore,
        sees: &dyn Fn(&str) -> bool,
    ) -> Option<(i64, i64)> {
        while !tally.advance(store, sees).unwrap() {}
        let run = tally.summarize(store, 0, sees).unwrap();
        run.map(|run| (run.submitted, run.completed))
    }

    #[test]
    fn a_tally_in_steps_counts_each_visible_queue_once() {
        for queues in [10, 20, 100, 250] {
            let store = wide_run(queues);
            let count = |sees: &dyn Fn(&str) -> bool| finish(start(&store), &store, sees);
            let all = saturating_i64(queues);
            assert_eq!(count(&|_| true), Some((2 * all, all)));
            let every_tenth = |queue: &str| queue.ends_with('9');
            assert_eq!(count(&every_tenth), Some((all / 5, all / 10)));
            assert_eq!(count(&|_| false), None);
        }
    }

    #[test]
    fn a_task_that_completes_between_steps_is_submitted_once() {
        let mut store = wide_run(50);
        let mut tally = start(&store);
        assert!(!tally.advance(&store, &|_| true).unwrap());
        let key = ExpiringKey::RunQueue("wide", "q049");
        put(&mut store, key, &record(2, 2));
        assert_eq!(finish(tally, &store, &|_| true), Some((100, 51)));
    }

    #[test]
    fn pages_list_each_matching_run_once_and_the_newest_first() {
        let mut store = MemoryStore::new();
        store.begin_entry(Now::from_ns(1));
        let name = |first_ns: i64| format!("run-{}", first_ns * 7 % 31);
        for first_ns in 1..=30 {
            let run = Run {
                first_ns,
                is_canceled: first_ns % 3 == 0,
                ..record(1, 1)
            };
            put(&mut store, ExpiringKey::Run(&name(first_ns)), &run);
        }
        let request = ListRunsRequest {
            state: "completed".to_owned(),
            ..ListRunsRequest::default()
        };
        let (caller, given) = (Caller::unrestricted(), TaskFilter::default());
        let (mut pages, mut before) = (Vec::new(), None);
        while pages.is_empty() || before.is_some() {
            let mut search = RunSearch {
                request: &request,
                caller: &caller,
                missed: BTreeMap::new(),
                cursor: RunCursor::new(before),
                current: None,
                page: RunPage {
                    most: 5,
                    runs: BTreeMap::new(),
                },
            };
            while search.step(&store).unwrap().is_continue() {}
            let page = search.page.into_response(&given);
            let token = page_token::decode("page_token", METHOD, &given, &page.next_page_token);
            before = token.unwrap().map(|after| (after.before_seq, after.uuid));
            pages.push(Vec::from_iter(page.runs.into_iter().map(|run| run.run)));
        }
        let completed = (1..=30).rev().filter(|first_ns| first_ns % 3 != 0);
        assert_eq!(pages.concat(), Vec::from_iter(completed.map(name)));
        assert_eq!(pages.len(), 4);
    }
}
