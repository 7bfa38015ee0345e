//! `GetOverview`: a one-page summary of all queues.

use std::collections::BTreeSet;
use std::sync::Arc;

use tonic::Status;

use super::delay_message::{self, Delay, DelayContext};
use super::{archive_status, incidents, stats};
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::statuses;
use crate::api::convert::stored_bytes;
use crate::api::convert::validate::{self, invalid};
use crate::api::queues::settings;
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::blocking::SerialWorker;
use crate::node::NodeError;
use crate::node::health::Health;
use crate::now::Now;
use crate::proto::v1alpha1::*;
use crate::queue::read::blocking_limits;
use crate::queue::read::overview::{Overview, OverviewSnapshot, QueueSelection, QueueSummary};
use crate::queue::read::queue_stats::EventTotals;
use crate::queue::schedule;
use crate::store::reserved;
use crate::store::rows::Name;
use crate::store::stats::Resolution;
use crate::store::{StoreError, View};
use crate::worker_roster::Roster;

/// The dedicated thread that selects queues, because there can be very many.
static OVERVIEW_THREAD: SerialWorker = SerialWorker::new("overview");
const DEFAULT_QUEUES: usize = 50;
const MAX_QUEUES: i32 = 200;
/// The maximum number of queues examined for incidents. Those that most need attention are chosen.
const MAX_INCIDENT_QUEUES: usize = 200;
/// The maximum number of names that are compared with that of a queue without workers.
const MAX_UNUSED_QUEUES: usize = 50;
const NS_PER_MS: i64 = 1_000_000;

/// Handles `GetOverview`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn get(
    backend: &Backend,
    request: GetOverviewRequest,
    caller: Arc<Caller>,
) -> Result<GetOverviewResponse, Status> {
    let node = &backend.node;
    validate::name("search", &request.search)?;
    validate::name("queue", &request.queue)?;
    validate::name("after_queue", &request.after_queue)?;
    let limit = match usize::try_from(request.max_queues) {
        Ok(0) => DEFAULT_QUEUES,
        Ok(limit) if request.max_queues <= MAX_QUEUES => limit,
        _ => invalid("max_queues", format!("must be from 0 to {MAX_QUEUES}"))?,
    };
    let choice = QueueSelection {
        search: request.search,
        limit,
        after: request.by_name.then_some(request.after_queue),
    };
    let now = node.clock().now();
    let only = (!request.queue.is_empty()).then(|| Name::from(request.queue));
    let is_whole = choice.search.is_empty() && choice.after.is_none() && only.is_none();
    let looked_at = QueueSelection {
        limit: match request.with_incidents && is_whole {
            true => MAX_INCIDENT_QUEUES,
            false => limit,
        },
        ..choice
    };
    let roster = super::connected_workers::roster(backend).await?;
    let seen = read_queues(backend, only, looked_at, &roster, &caller, now).await?;
    let (mut incidents, counted_percent) = match request.with_incidents {
        true => {
            collect_incidents(
                backend,
                Some(&seen).filter(|_| is_whole),
                &roster,
                &caller,
                now,
            )
            .await?
        }
        false => (Vec::new(), 0),
    };
    let survey = caller
        .has_role(READ, RoleScope::AllQueues)
        .then(|| node.archive_stats());
    let survey = survey.transpose().map_err(to_status)?;
    if request.with_incidents {
        let retention = survey.as_ref().and_then(archive_status::retention_incident);
        incidents.splice(..0, disk_incident(backend).into_iter().chain(retention));
    }
    Ok(GetOverviewResponse {
        incidents,
        counted_percent,
        archive: survey.as_ref().map(archive_status::to_proto),
        ..queues_to_proto(&seen, limit, &roster, now)
    })
}

/// The incident for this node's disk, if it is almost full.
fn disk_incident(backend: &Backend) -> Option<Incident> {
    let (Health::Tight(why) | Health::ReadOnly(why)) = backend.node.health().get() else {
        return None;
    };
    Some(Incident {
        kind: "disk".to_owned(),
        text: format!("on the responding node, {why}"),
        ..Incident::default()
    })
}

fn queues_to_proto(
    (overview, delays): &SelectedQueues,
    limit: usize,
    roster: &Roster,
    now: Now,
) -> GetOverviewResponse {
    let queues = overview.queues.iter().zip(delays).take(limit);
    GetOverviewResponse {
        queue_count: saturating_i64(overview.queue_count),
        waiting: saturating_i64(overview.tasks.waiting),
        in_flight: saturating_i64(overview.tasks.in_flight),
        delayed: saturating_i64(overview.tasks.delayed),
        blocked: saturating_i64(overview.tasks.held_back),
        suspended: saturating_i64(overview.tasks.suspended),
        dead: saturating_i64(overview.tasks.dead),
        statuses: statuses::counts_to_proto(overview.tasks.statuses),
        stored_bytes: stored_bytes::to_proto(overview.sizes.total),
        largest_queues: stored_bytes::largest_to_proto(&overview.sizes),
        events: Some(stats::events_to_proto(&overview.events)),
        queues: queues
            .map(|(queue, delay)| queue_to_proto(queue, delay, roster, now))
            .collect(),
        has_more: overview.has_more || overview.queues.len() > limit,
        lately: Some(stats::events_to_proto(&overview.lately)),
        last_failure: overview.last_failed_ns,
        ..GetOverviewResponse::default()
    }
}

/// Collects the incidents of all queues, regardless of which queues were requested. `seen` holds the queues that most
/// need attention, if they have already been read.
async fn collect_incidents(
    backend: &Backend,
    seen: Option<&SelectedQueues>,
    roster: &Roster,
    caller: &Arc<Caller>,
    now: Now,
) -> Result<(Vec<Incident>, i32), Status> {
    let looked;
    let (overview, holds) = match seen {
        Some(seen) => seen,
        None => {
            let all = QueueSelection {
                limit: MAX_INCIDENT_QUEUES,
                ..QueueSelection::default()
            };
            looked = read_queues(backend, None, all, roster, caller, now).await?;
            &looked
        }
    };
    let queues: Vec<_> = overview.queues.iter().zip(holds).collect();
    incidents::collect(backend, &queues, roster, caller, now.wall_ns).await
}

/// The selected queues, each with the reasons for its delay.
type SelectedQueues = (Overview, Vec<Delay>);

/// Selects queues and reads their summaries.
async fn read_queues(
    backend: &Backend,
    only: Option<Name>,
    choice: QueueSelection,
    roster: &Roster,
    caller: &Arc<Caller>,
    now: Now,
) -> Result<SelectedQueues, Status> {
    let (node, now_ns, reader) = (&backend.node, now.wall_ns, caller.clone());
    let looked = node
        .read(|view| Ok(OverviewSnapshot::last_hour(view, now_ns, only.as_ref())))
        .await
        .map_err(to_status)?;
    let choose = move || {
        looked.select(&choice, |queue| {
            reader.has_role(READ, RoleScope::Queue(queue))
        })
    };
    let chosen = OVERVIEW_THREAD.run(choose).await;
    let chosen = chosen
        .map_err(|error| NodeError::Unavailable(error.to_string()))
        .map_err(to_status)?;
    let look = |view: &dyn View| {
        let overview = chosen.with_details(view, now_ns)?;
        let holds = overview.queues.iter().map(|queue| match queue.late {
            Some(_) => blocking_limits::for_queue(view, &queue.name, now),
            None => Ok(Vec::new()),
        });
        let holds = holds.collect::<Result<Vec<_>, _>>()?;
        let mut context = DelayContext {
            roster,
            unused_queues: Vec::new(),
            schedules: Vec::new(),
            now_ns,
        };
        if overview.queues.iter().any(|queue| queue.late.is_some()) {
            context.unused_queues = unused_queues(view, roster, caller);
            context.schedules = active_schedules(view, caller)?;
        }
        Ok::<_, StoreError>((overview, holds, context))
    };
    let (overview, limits, context) = node.read(look).await.map_err(to_status)?;
    let delays = overview.queues.iter().zip(limits);
    let delays = delays
        .map(|(queue, limits)| context.explain(queue, limits))
        .collect();
    Ok((overview, delays))
}

/// Some of the queues that have workers, but have had no task today. Their names may be misspelt.
fn unused_queues<'a>(view: &dyn View, roster: &'a Roster, caller: &Caller) -> Vec<&'a str> {
    let now_ns = view.header().now.wall_ns;
    let today = view
        .stats()
        .window(now_ns, now_ns, now_ns, Some(Resolution::Day));
    let used: BTreeSet<&str> = view
        .stats()
        .rows_in(today)
        .map(|(_, subject, _)| &*subject.queue)
        .collect();
    let unused = roster.queues.keys().map(String::as_str).filter(|queue| {
        !used.contains(queue)
            && view.counts().queue(queue).is_none()
            && caller.has_role(READ, RoleScope::Queue(queue))
    });
    unused.take(MAX_UNUSED_QUEUES).collect()
}

/// The queue and name of each schedule that is not paused, if the caller may read schedules.
fn active_schedules(view: &dyn View, caller: &Caller) -> Result<Vec<(String, String)>, StoreError> {
    let mut active = Vec::new();
    if caller.has_role(READ, RoleScope::AllQueues) {
        for (name, value) in view.documents().of_kind(reserved::SCHEDULES) {
            let schedule = schedule::decode(value)?;
            let task = schedule.task.filter(|_| !schedule.is_paused);
            active.extend(task.map(|task| (task.queue, name.to_string())));
        }
    }
    Ok(active)
}

fn queue_to_proto(queue: &QueueSummary, delay: &Delay, roster: &Roster, now: Now) -> QueueOverview {
    let workers = roster
        .queues
        .get(&*queue.name)
        .map(|it| saturating_i64(it.connected));
    let now_ns = now.wall_ns;
    let cell = &queue.activity.cell;
    let age_ns = queue
        .oldest_submit_ns
        .map_or(0, |at_ns| now_ns.saturating_sub(at_ns).max(0));
    let settings = queue.settings.as_ref();
    QueueOverview {
        queue: queue.name.to_string(),
        waiting: saturating_i64(queue.tasks.waiting),
        in_flight: saturating_i64(queue.tasks.in_flight),
        delayed: saturating_i64(queue.tasks.delayed),
        dead: saturating_i64(queue.tasks.dead),
        statuses: statuses::counts_to_proto(queue.tasks.statuses),
        stored_bytes: stored_bytes::to_proto(queue.bytes),
        has_custom_states: queue.activity.has_custom_states,
        oldest_age_ms: age_ns / NS_PER_MS,
        events: Some(stats::events_to_proto(&EventTotals::of(cell))),
        waited: Some(stats::histogram_to_proto(cell.wait_times())),
        worked: Some(stats::histogram_to_proto(cell.work_times())),
        submitted: queue
            .activity
            .minutes
            .iter()
            .map(|minute| saturating_i64(minute.0))
            .collect(),
        ended: queue
            .activity
            .minutes
            .iter()
            .map(|minute| saturating_i64(minute.1))
            .collect(),
        settings: settings
            .map(|kept| settings::settings_to_proto(&queue.name, kept, queue.rate_limit, now)),
        late: delay.text.clone(),
        trend: delay_message::trend(queue, now_ns),
        workers: workers.or(roster.is_complete().then_some(0)),
        blocked: saturating_i64(queue.tasks.held_back),
        suspended: saturating_i64(queue.tasks.suspended),
        may_be_older: queue.may_be_older,
        needs: queue.needs.iter().map(|need| (*need).to_owned()).collect(),
    }
}
