//! `GetOverview`: a one-page summary of all queues.

use std::sync::Arc;

use tonic::Status;

use super::delay_message::{self, Delay};
use super::selected_queues::{self, SelectedQueues};
use super::{archive_status, incidents, stats};
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::statuses;
use crate::api::convert::stored_bytes;
use crate::api::convert::validate::{self, invalid};
use crate::api::queues::settings;
use crate::api::request::authorization::MONITOR;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::worker_roster::Roster;
use crate::now::Now;
use crate::proto::v1alpha1::*;
use crate::read::overview::{OverviewSnapshot, QueueSelection, QueueSummary};
use crate::read::queue_stats::EventTotals;
use crate::store::rows::Name;

const DEFAULT_QUEUES: usize = 50;
const MAX_QUEUES: i32 = 200;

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
    let roster = super::connected_workers::roster(backend).await?;
    let snapshot = node.read(|view| {
        Ok(OverviewSnapshot::last_hour(
            view,
            now.wall_ns,
            only.as_ref(),
        ))
    });
    let snapshot = snapshot.await.map_err(to_status)?;
    let seen =
        selected_queues::read(backend, snapshot, choice, &roster, (&caller, MONITOR), now).await?;
    let (incidents, counted_percent) = match request.with_incidents {
        true => incidents::list(backend, &roster, &caller, request.with_history).await?,
        false => (Vec::new(), 0),
    };
    let survey = caller
        .has_role(MONITOR, RoleScope::AllQueues)
        .then(|| node.archive_stats());
    let survey = survey.transpose().map_err(to_status)?;
    Ok(GetOverviewResponse {
        incidents,
        counted_percent,
        archive: survey.as_ref().map(archive_status::to_proto),
        ..queues_to_proto(&seen, &roster, now)
    })
}

fn queues_to_proto(
    (overview, delays): &SelectedQueues,
    roster: &Roster,
    now: Now,
) -> GetOverviewResponse {
    let queues = overview.queues.iter().zip(delays);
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
        has_more: overview.has_more,
        lately: Some(stats::events_to_proto(&overview.lately)),
        last_failure: overview.last_failed_ns,
        ..GetOverviewResponse::default()
    }
}

fn queue_to_proto(queue: &QueueSummary, delay: &Delay, roster: &Roster, now: Now) -> QueueOverview {
    let workers = roster
        .queues
        .get(&*queue.name)
        .map(|it| saturating_i64(it.connected));
    let now_ns = now.wall_ns;
    let cell = &queue.activity.cell;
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
        oldest_age_ms: stats::age_ms(queue.oldest_submit_ns, now_ns),
        longest_wait_ms: Some(stats::age_ms(queue.waiting_since_ns, now_ns)),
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
            .map(|kept| settings::settings_to_proto(&queue.name, kept, &queue.setting_limits, now)),
        late: match delay.is_acceptable {
            true => String::new(),
            false => delay.text.clone(),
        },
        throttled_by: delay.throttled_by.clone(),
        trend: delay_message::trend(queue, now_ns).filter(|_| !delay.is_acceptable),
        workers: workers.or(roster.is_complete().then_some(0)),
        blocked: saturating_i64(queue.tasks.held_back),
        suspended: saturating_i64(queue.tasks.suspended),
        may_be_older: queue.may_be_older,
        needs: queue.needs.iter().map(|need| (*need).to_owned()).collect(),
    }
}
