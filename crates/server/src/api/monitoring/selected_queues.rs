//! Selects the queues for the overview and for incident detection, and explains their delays.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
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
use crate::node::{Node, NodeError, TimeSlice};
use crate::now::Now;
use crate::read::attention::ONLY_IF_DELAYED;
use crate::read::intended_waits::{ClaimedLanes, IntendedWaits};
use crate::read::overview::{Overview, OverviewSnapshot, QueueSelection};
use crate::store::rows::Name;
use crate::store::stats::Resolution;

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
    let mut overview = chosen
        .map_err(|error| NodeError::Unavailable(error.to_string()))
        .map_err(to_status)?;
    let sees = |queue: &str| caller.has_role(roles, RoleScope::Queue(queue));
    let limits = read_details(node, &mut overview, roster, now).await;
    let limits = limits.map_err(to_status)?;
    let unused_queues = match overview.queues.iter().any(|queue| queue.late.is_some()) {
        true => unused_queues(node, roster, &sees)
            .await
            .map_err(to_status)?,
        false => Vec::new(),
    };
    let context = DelayContext {
        roster,
        unused_queues,
        sees: &sees,
        may_read: &|queue| caller.has_role(READ, RoleScope::Queue(queue)),
        now_ns,
    };
    let (mut delays, mut slice) = (Vec::new(), TimeSlice::start());
    for (at, limits) in limits.into_iter().enumerate() {
        slice.step().await;
        delays.push(context.explain(&overview.queues[at], limits));
    }
    for (queue, delay) in overview.queues.iter_mut().zip(&delays) {
        // Tasks that rest in a final state never finish, so their number always grows.
        if !delay.stages.is_empty() && delay.unintended_since_ns.is_none() {
            queue.needs.retain(|need| *need != "growing");
        }
        if delay.is_acceptable {
            let is_about_delay =
                |need: &&'static str| ONLY_IF_DELAYED.contains(need) || *need == "slower";
            queue.needs.retain(|need| !is_about_delay(need));
        }
    }
    Ok((overview, delays))
}

/// Completes the summaries of the selected queues, and returns what blocks each.
async fn read_details(
    node: &Node,
    overview: &mut Overview,
    roster: &Roster,
    now: Now,
) -> Result<Vec<Blockers>, NodeError> {
    // The incident check selects its queues from a local read.
    node.read(|_| Ok(())).await?;
    let (claimed, mut stored) = (ClaimedLanes::default(), None);
    node.scan_each(0..overview.queues.len(), |view, at| {
        overview.queues[at].add_claimed_states(&IntendedWaits::with(view, &claimed));
        Ok(())
    })
    .await?;
    node.scan(|view| overview.read_next_state(view)).await?;
    let blockers = node.scan_each(0..overview.queues.len(), |view, at| {
        overview.queues[at].read_details(view, now.wall_ns);
        let (queue, intended) = (&overview.queues[at], IntendedWaits::with(view, &claimed));
        let stages = late_stages::read(view, &intended, (queue, roster), &mut stored, now.wall_ns)?;
        Blockers::read(view, &intended, (queue, stages), now)
    });
    blockers.await
}

/// Some of the queues that have workers, but have had no task today. Their names may be misspelt.
async fn unused_queues<'a>(
    node: &Node,
    roster: &'a Roster,
    sees: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<&'a str>, NodeError> {
    let used: BTreeSet<Name> = node.read_local(|view| {
        let (stats, now_ns) = (view.stats(), view.header().now.wall_ns);
        let rows = stats.rows_in(stats.window(now_ns, now_ns, now_ns, Some(Resolution::Day)));
        Ok(rows.map(|(_, subject, _)| subject.queue.clone()).collect())
    })?;
    let (mut queues, mut unused) = (roster.queues.keys(), Vec::new());
    node.scan(|view| {
        let Some(queue) = queues.next().filter(|_| unused.len() < MAX_UNUSED_QUEUES) else {
            return Ok(ControlFlow::Break(()));
        };
        let queue = queue.as_str();
        if !used.contains(queue) && view.counts().queue(queue).is_none() && sees(queue) {
            unused.push(queue);
        }
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    Ok(unused)
}
