//! Incidents for tasks that expire before a worker starts them.

use std::collections::BTreeMap;

use crate::api::convert::formatting::format_count;
use crate::api::convert::responses::saturating_i64;
use crate::diagnostics::incident_log::{Entry, MINUTE_NS, Part};
use crate::node::{Node, NodeError};
use crate::proto::v1alpha1::Incident;
use crate::read::intended_waits::{ClaimedLanes, IntendedWaits};
use crate::store::rows::{Direction, Name, Status, TaskList};
use crate::store::stats::{Event, Resolution, SubjectKind};
use crate::store::{StoreError, View};

/// An incident ends after this long without an expiry, provided that the queue's tasks are claimed.
const QUIET_NS: i64 = 10 * MINUTE_NS;
/// How many finished tasks are searched for one that has expired.
const SAMPLE_SIZE: usize = 20;

#[derive(Default)]
struct Expiries {
    tasks: u64,
    recent_tasks: u64,
    since_ns: i64,
    until_ns: i64,
    last_claim_ns: i64,
}

pub async fn incidents(
    node: &Node,
    stored: &[Entry],
    applies: &(dyn Fn(&str) -> bool + Sync),
    now_ns: i64,
) -> Result<Vec<Entry>, NodeError> {
    tokio::task::yield_now().await;
    let queues = node.read_local(|view| Ok(count(view, stored, now_ns)))?;
    let claimed = ClaimedLanes::default();
    let incidents = node.scan_each(queues, |view, (queue, found)| {
        let is_over = found.until_ns < now_ns - QUIET_NS && found.last_claim_ns >= found.until_ns;
        let intended = IntendedWaits::with(view, &claimed);
        let is_incident = !is_over && applies(&queue) && !is_intended(view, &intended, &queue)?;
        Ok(is_incident.then(|| incident(&queue, &found)))
    });
    Ok(incidents.await?.into_iter().flatten().collect())
}

/// The expiries of each queue since the end of its last incident.
fn count(view: &dyn View, stored: &[Entry], now_ns: i64) -> BTreeMap<Name, Expiries> {
    let ended = stored.iter().filter(|one| one.kind == "expired");
    let mut ends: BTreeMap<&str, i64> = BTreeMap::new();
    for (one, queue) in ended.filter_map(|one| Some((one, one.queues.first()?))) {
        let end_ns = ends.entry(queue).or_default();
        *end_ns = one.until.max(*end_ns);
    }
    let mut queues: BTreeMap<Name, Expiries> = BTreeMap::new();
    let minutes = view
        .stats()
        .window(0, now_ns, now_ns, Some(Resolution::Minute));
    for (slot, lane, cell) in view.stats().rows_in(minutes) {
        let tasks = cell.count(Event::Expired);
        if lane.kind != SubjectKind::Lane || ends.get(&*lane.queue) >= Some(&slot.end_ns()) {
            continue;
        }
        if tasks > 0 {
            let since_ns = slot.begin_ns();
            let found = queues.entry(lane.queue.clone()).or_insert(Expiries {
                since_ns,
                ..Expiries::default()
            });
            (found.tasks, found.until_ns) = (found.tasks + tasks, slot.end_ns());
            found.recent_tasks += tasks * u64::from(since_ns > now_ns - QUIET_NS);
        }
        if let Some(found) = queues
            .get_mut(&lane.queue)
            .filter(|_| cell.count(Event::Claimed) > 0)
        {
            found.last_claim_ns = slot.end_ns();
        }
    }
    queues
}

fn incident(queue: &str, found: &Expiries) -> Entry {
    let idle = if found.last_claim_ns < found.until_ns {
        ", and none has been claimed since"
    } else {
        ""
    };
    let mut entry = Entry::from(Incident {
        kind: "expired".to_owned(),
        text: format!(
            "{} expired in {queue} without having started{idle}",
            format_count(found.tasks, "task")
        ),
        since: found.since_ns,
        tasks: saturating_i64(found.tasks),
        queues: vec![queue.to_owned()],
        ..Incident::default()
    });
    // Occasional expiries keep the incident open, and its total would hide the next outage.
    let (name, tasks) = ("in the last ten minutes".to_owned(), found.recent_tasks);
    entry.parts.push(Part { name, tasks });
    entry
}

/// An approval may remain unanswered.
fn is_intended(view: &dyn View, intended: &IntendedWaits, queue: &str) -> Result<bool, StoreError> {
    let page = view.list_page(
        TaskList::Archived { queue },
        None,
        Direction::Backward,
        SAMPLE_SIZE,
    )?;
    for uuid in page.uuids {
        if let Some(task) = view
            .archived(uuid)?
            .filter(|task| task.status(true) == Status::Expired)
        {
            return Ok(intended.includes(&task, "submitted"));
        }
    }
    Ok(false)
}
