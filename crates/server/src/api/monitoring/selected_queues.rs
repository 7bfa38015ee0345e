//! Selects the queues for the overview and for incident detection, and explains their delays.

use std::collections::BTreeSet;
use std::sync::Arc;

use tonic::Status;

use super::delay_message::{Blockers, Delay, DelayContext};
use super::late_stages;
use crate::access::{Caller, Role, RoleScope};
use crate::api::request::authorization::READ;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::blocking::SerialWorker;
use crate::diagnostics::worker_roster::Roster;
use crate::node::NodeError;
use crate::now::Now;
use crate::read::intended_waits::IntendedWaits;
use crate::read::overview::{Overview, OverviewSnapshot, QueueSelection};
use crate::store::stats::Resolution;
use crate::store::{StoreError, View};

/// The dedicated thread that selects queues, because there can be very many.
static OVERVIEW_THREAD: SerialWorker = SerialWorker::new("overview");
/// The maximum number of names that are compared with that of a queue without workers.
const MAX_UNUSED_QUEUES: usize = 50;

/// The selected queues, each with the reasons for its delay.
pub type SelectedQueues = (Overview, Vec<Delay>);

/// Selects among the queues on which the caller has one of the roles, and reads their summaries.
pub async fn read(
    backend: &Backend,
    snapshot: OverviewSnapshot,
    choice: QueueSelection,
    roster: &Roster,
    (caller, roles): (&Arc<Caller>, &'static [Role]),
    now: Now,
) -> Result<SelectedQueues, Status> {
    let (node, now_ns, reader) = (&backend.node, now.wall_ns, caller.clone());
    let choose = move || {
        snapshot.select(&choice, |queue| {
            reader.has_role(roles, RoleScope::Queue(queue))
        })
    };
    let chosen = OVERVIEW_THREAD.run(choose).await;
    let chosen = chosen
        .map_err(|error| NodeError::Unavailable(error.to_string()))
        .map_err(to_status)?;
    let sees = |queue: &str| caller.has_role(roles, RoleScope::Queue(queue));
    let look = |view: &dyn View| {
        let overview = chosen.with_details(view, now_ns)?;
        let intended = IntendedWaits::new(view);
        let mut stages = late_stages::read(view, &intended, (&overview.queues, roster), now_ns)?;
        let holds = overview.queues.iter().map(|queue| {
            let stages = stages.remove(&queue.name).unwrap_or_default();
            Blockers::read(view, &intended, (queue, stages), now)
        });
        let holds = holds.collect::<Result<Vec<_>, _>>()?;
        let is_late = overview.queues.iter().any(|queue| queue.late.is_some());
        let unused = is_late.then(|| unused_queues(view, roster, &sees));
        Ok::<_, StoreError>((overview, holds, unused.unwrap_or_default()))
    };
    let (mut overview, limits, unused_queues) = node.read(look).await.map_err(to_status)?;
    let context = DelayContext {
        roster,
        unused_queues,
        sees: &sees,
        may_read: &|queue| caller.has_role(READ, RoleScope::Queue(queue)),
        now_ns,
    };
    let delays = overview.queues.iter().zip(limits);
    let delays: Vec<_> = delays
        .map(|(queue, limits)| context.explain(queue, limits))
        .collect();
    for (queue, delay) in overview.queues.iter_mut().zip(&delays) {
        // Tasks that rest in a final state never finish, so their number always grows.
        if !delay.stages.is_empty() && delay.unintended_since_ns.is_none() {
            queue.needs.retain(|need| *need != "growing");
        }
    }
    Ok((overview, delays))
}

/// Some of the queues that have workers, but have had no task today. Their names may be misspelt.
fn unused_queues<'a>(
    view: &dyn View,
    roster: &'a Roster,
    sees: &dyn Fn(&str) -> bool,
) -> Vec<&'a str> {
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
        !used.contains(queue) && view.counts().queue(queue).is_none() && sees(queue)
    });
    unused.take(MAX_UNUSED_QUEUES).collect()
}
