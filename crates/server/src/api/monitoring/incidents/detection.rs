//! Runs all detectors, and applies their observations to the stored incidents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tonic::Status;

use super::backlogs::AcceptableWaits;
use super::failures::{self, FailureAnalysis};
use super::{
    backlogs, data_loss, dead_tasks, episode_causes, expiries, failing_tasks, held_keys, lockouts,
    records, schedules, stalls, visibility, workers,
};
use crate::access::{Caller, Role, RoleScope};
use crate::api::convert::formatting;
use crate::api::monitoring::worker_messages::describe_slowdown;
use crate::api::monitoring::{archive_status, selected_queues};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::incident_log::{
    DAY_NS, Entry, IncidentLog, NOTIFICATION_QUEUE, notices, shortlist,
};
use crate::diagnostics::worker_roster::Roster;
use crate::node::{Node, NodeError, TimeSlice};
use crate::now::Now;
use crate::proto::durable::Episode;
use crate::proto::v1alpha1::Incident;
use crate::queue::base::payloads::{self, PayloadBudget};
use crate::read::incidents::{LastSuccesses, RecentMinutes};
use crate::read::overview::{OverviewSnapshot, QueueSelection};
use crate::read::{functions, stuck};
use crate::store::rows::{Name, Task, is_reply_queue};
use crate::store::{StoreError, View};

/// The maximum number of queues examined for new backlogs. Those that most need attention are chosen.
const MAX_EXAMINED_QUEUES: usize = 200;
/// Shorter run times vary severalfold with the load of the network and the disks, which is no incident.
const MIN_SLOW_US: u64 = 250_000;
const MIN_WEBHOOK_FAILURES: i64 = 3;
/// The search for blocked joins ends once it has read this many.
const MAX_BLOCKED_JOINS: usize = 10_000;

/// Returns the current incidents of the queues on which the caller has one of the roles, and the percentage of live tasks
/// scanned so far. They include the content of tasks. Only the leader observes `unreachable` nodes.
///
/// # Errors
/// If the node cannot serve the read.
pub async fn current_log(
    backend: &Backend,
    roster: &Roster,
    (caller, roles): (&Arc<Caller>, &'static [Role]),
    now: Now,
    unreachable: Option<Vec<Entry>>,
) -> Result<(IncidentLog, u64), Status> {
    let log = backend
        .node
        .read(|view| IncidentLog::read(view, now.wall_ns));
    let mut log = log.await.map_err(to_status)?;
    visibility::restrict(&mut log.entries, caller, roles, now.wall_ns);
    let detector = Detector {
        backend,
        roster,
        caller,
        roles,
        now,
        stored: &log.entries,
    };
    let (observed, percent) = detector.observe().await?;
    let mut observed = shortlist::observations(observed, &log.entries);
    let mut slice = TimeSlice::start();
    for one in &mut observed {
        slice.step().await;
        one.text = formatting::escape_bidi(&one.text);
    }
    let has_nodes = unreachable.is_some();
    observed.extend(unreachable.into_iter().flatten());
    let members = backend.node.status().members;
    let was_examined = |one: &Entry| match &*one.kind {
        "node" => has_nodes,
        // Each member resolves its own.
        "disk" | "memory" | "quorum" | "certificate" | "config" | "issuer" => !members
            .iter()
            .any(|member| member.id.id().to_string() == one.subject),
        "failing" | "dead" | "poison" | "stuck" => percent == 100,
        _ => true,
    };
    log.update(observed, was_examined, now.wall_ns);
    log.has_all_failures = percent == 100;
    Ok((log, percent))
}

struct Detector<'a> {
    backend: &'a Backend,
    roster: &'a Roster,
    caller: &'a Arc<Caller>,
    roles: &'static [Role],
    now: Now,
    stored: &'a [Entry],
}

impl Detector<'_> {
    fn sees(&self, queue: &str) -> bool {
        is_visible(self.caller, self.roles, queue)
    }

    /// Yields first, so that calls wait for one detector at most.
    async fn read<T>(
        &self,
        query: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, Status> {
        tokio::task::yield_now().await;
        self.backend.node.read_local(query).map_err(to_status)
    }

    async fn observe(&self) -> Result<(Vec<Entry>, u64), Status> {
        let (now_ns, sees) = (self.now.wall_ns, |queue: &str| self.sees(queue));
        let (failing, full) = self.episodes().await?;
        let (mut found, percent) = self.failures(&failing).await?;
        let acceptable = self
            .read(|view| Ok(AcceptableWaits::read(view, self.backend.acceptable_wait)))
            .await?;
        self.add_backlogs(&mut found, &acceptable).await?;
        let applies = |queue: &str| sees(queue) && acceptable.of(queue).is_some();
        let expired = expiries::incidents(&self.backend.node, self.stored, &applies, now_ns);
        found.extend(expired.await.map_err(to_status)?);
        let held = held_keys::incidents(&self.backend.node, &sees, now_ns);
        found.extend(held.await.map_err(to_status)?);
        let (mut skipped, mut others) = (Vec::new(), Vec::new());
        if self.caller.has_role(self.roles, RoleScope::AllQueues) {
            let scheduled = schedules::incidents(&self.backend.node, now_ns - DAY_NS);
            (skipped, others) = scheduled.await.map_err(to_status)?;
            others.extend(
                self.read(|view| data_loss::incident(view, now_ns - DAY_NS, now_ns))
                    .await?,
            );
            let archive = self.backend.node.archive_stats().map_err(to_status)?;
            others.extend(archive_status::retention_incident(&archive));
            let backup = self.backend.node.last_backup();
            others.extend(backup.and_then(data_loss::backup_incident));
            let started_ns = self.backend.permits.trail.started_ns;
            let denied = self.read(|view| lockouts::incidents(view, started_ns, now_ns));
            found.extend(denied.await?);
            found.extend(self.read(|view| webhook_incident(view, now_ns)).await?);
        }
        backlogs::add_full_queues(&mut found, full, skipped).await;
        others.extend(
            self.read(|view| Ok(slowdown_incidents(view, &sees, now_ns)))
                .await?,
        );
        let mut orphans = self
            .backend
            .tally
            .orphaned_tasks()
            .await
            .map_err(to_status)?;
        orphans.retain(|(task, _)| sees(&task.queue));
        found.extend(stalls::missing_worker_incidents(&orphans));
        others.extend(
            records::incidents(&self.backend.node, &sees, now_ns - DAY_NS, now_ns)
                .map_err(to_status)?,
        );
        found.extend(others.into_iter().map(Entry::from));
        self.add_worker_incidents(&mut found, &acceptable).await?;
        Ok((found, percent))
    }

    /// The episodes of failures, and those of full queues.
    async fn episodes(&self) -> Result<(Vec<Episode>, Vec<Episode>), Status> {
        let known = |kind: &str| -> Vec<_> {
            let entries = self.stored.iter().filter(|one| one.kind == kind);
            entries.flat_map(|one| one.state.episodes.clone()).collect()
        };
        let minutes = self
            .read(|view| Ok(RecentMinutes::read(view, self.now.wall_ns)))
            .await?;
        let (failing, full) = (known("failing"), known("full"));
        let found = self.backend.tally.analyze(move |table| {
            let own = |one: &Episode, at_ns| episode_causes::main_failures(one, at_ns, table);
            (minutes.failing(&failing, &own), minutes.full(&full))
        });
        let (mut failing, mut full) = found.await.map_err(to_status)?;
        failing.retain(|one| self.sees(&one.queue));
        full.retain(|one| self.sees(&one.queue));
        Ok((failing, full))
    }

    async fn add_worker_incidents(
        &self,
        found: &mut Vec<Entry>,
        acceptable: &AcceptableWaits,
    ) -> Result<(), Status> {
        let sees = |queue: &str| self.sees(queue);
        workers::add_hung(found, self.roster, acceptable, &sees).await;
        let declined = self.backend.tally.read(|table| {
            let tasks = table.declined.values().filter(|task| sees(&task.queue));
            backlogs::declined_incidents(tasks, acceptable, self.now.wall_ns)
        });
        found.extend(declined.await.map_err(to_status)?);
        let holds = workers::hold_incidents(&self.backend.node, self.now, &sees);
        let holds = holds.await.map_err(to_status)?;
        found.extend(
            holds
                .into_iter()
                .map(|one| Entry::from(one).with_key_suffix("hold")),
        );
        Ok(())
    }

    /// The incidents that need the failure table, and the percentage of tasks that it covers.
    async fn failures(&self, episodes: &[Episode]) -> Result<(Vec<Entry>, u64), Status> {
        let (now_ns, sees) = (self.now.wall_ns, |queue: &str| self.sees(queue));
        let open = failures::open_incidents(self.stored).flat_map(|one| &one.state.episodes);
        let all: Vec<_> = open.chain(episodes).collect();
        let successes = self
            .read(|view| Ok(LastSuccesses::find(view, all.into_iter(), now_ns)))
            .await?;
        let (caller, roles) = (self.caller.clone(), self.roles);
        let (stored, episodes) = (self.stored.to_vec(), episodes.to_vec());
        let found = self.backend.tally.analyze(move |table| {
            let sees = |queue: &str| is_visible(&caller, roles, queue);
            let analysis = FailureAnalysis {
                successes: &successes,
                now_ns,
                table,
            };
            let mut found = analysis.incidents(&stored, &episodes);
            found.extend(dead_tasks::incident(table, &found, &stored, &sees, now_ns));
            let failing = failing_tasks::incidents(table, (&found, &stored), &sees, now_ns);
            found.extend(failing);
            let poison = table
                .poison
                .values()
                .filter(|task| sees(&task.queue) && task.failed_ns > now_ns - DAY_NS);
            found.extend(
                workers::poison_incidents(poison)
                    .into_iter()
                    .map(Entry::from),
            );
            (found, table.dead_parts().collect::<Vec<_>>(), table.percent)
        });
        let (mut found, parts, percent) = found.await.map_err(to_status)?;
        let joins = blocked_joins(&self.backend.node, parts).await;
        let joins = joins.map_err(to_status)?;
        let joins = joins.iter().filter(|(join, _)| sees(&join.queue));
        let joins = joins.map(|(join, part)| (&**join, &**part));
        found.extend(
            stalls::stuck_join_incidents(joins, &sees)
                .into_iter()
                .map(Entry::from),
        );
        Ok((found, percent))
    }

    async fn add_backlogs(
        &self,
        found: &mut Vec<Entry>,
        acceptable: &AcceptableWaits,
    ) -> Result<(), Status> {
        let now_ns = self.now.wall_ns;
        // An incident would appear resolved if larger queues displaced its own.
        let open = self.stored.iter().filter(|one| {
            one.is_open() && matches!(&*one.kind, "late" | "paused" | "paused_function")
        });
        let open: BTreeSet<Name> = open
            .flat_map(|one| &one.queues)
            .map(|queue| queue.as_str().into())
            .collect();
        let choice = QueueSelection {
            limit: open.len() + MAX_EXAMINED_QUEUES,
            ..QueueSelection::default()
        };
        let snapshot = self
            .read(|view| Ok(OverviewSnapshot::last_hour(view, now_ns, None)))
            .await?;
        let (overview, delays) = selected_queues::read(
            self.backend,
            snapshot.only_backlogs(open),
            choice,
            self.roster,
            (self.caller, self.roles),
            self.now,
        )
        .await?;
        let queues: Vec<_> = overview
            .queues
            .iter()
            .zip(&delays)
            .filter(|(queue, _)| self.sees(&queue.name))
            .collect();
        backlogs::add(
            found,
            &queues,
            (acceptable, self.stored),
            self.roster,
            now_ns,
        );
        backlogs::add_largest_groups(self.backend, found).await
    }
}

/// Incidents of the notifications' own queue would cause further notifications.
fn is_visible(caller: &Caller, roles: &[Role], queue: &str) -> bool {
    queue != NOTIFICATION_QUEUE
        && !is_reply_queue(queue)
        && caller.has_role(roles, RoleScope::Queue(queue))
}

fn webhook_incident(view: &dyn View, now_ns: i64) -> Result<Option<Entry>, StoreError> {
    let task = notices::message_task(view)?.filter(|task| {
        task.extras.failures >= MIN_WEBHOOK_FAILURES || task.submit_time_ns < now_ns - DAY_NS / 24
    });
    Ok(task.map(|task| Entry {
        notify_after: None,
        ..Entry::from(Incident {
            kind: "webhook".to_owned(),
            text: match &*task.extras.last_error {
                "" => format!("a notification has waited in {NOTIFICATION_QUEUE} for over an hour"),
                error => format!("notifications cannot be delivered: {error}"),
            },
            since: task.submit_time_ns,
            queues: vec![NOTIFICATION_QUEUE.to_owned()],
            ..Incident::default()
        })
    }))
}

fn slowdown_incidents(view: &dyn View, sees: &dyn Fn(&str) -> bool, now_ns: i64) -> Vec<Incident> {
    let mut found = functions::slowdowns(view, now_ns, |it| sees(&it.queue));
    found.retain(|_, slowdown| slowdown.now_us >= MIN_SLOW_US);
    let incidents = found.into_iter().map(|(subject, slowdown)| {
        let (function, queue) = (subject.worker.to_string(), subject.queue.to_string());
        let change = describe_slowdown(slowdown, now_ns);
        Incident {
            kind: "slower".to_owned(),
            text: format!("{function} in {queue} has become slower: its {change}"),
            since: slowdown.since_ns,
            queues: vec![queue],
            subject: function,
            ..Incident::default()
        }
    });
    incidents.collect()
}

type BlockedJoin = (Arc<Task>, Arc<Task>);

/// The joins that are blocked by dead tasks, each with one of those tasks.
async fn blocked_joins(node: &Node, parts: Vec<uuid::Uuid>) -> Result<Vec<BlockedJoin>, NodeError> {
    let mut found = BTreeMap::new();
    let (mut budget, mut read) = (PayloadBudget::for_read(), 0);
    node.scan_each(parts, |view, uuid| {
        if budget.is_spent() || read >= MAX_BLOCKED_JOINS {
            return Ok(());
        }
        let joins = stuck::joins_blocked_by(view, uuid, &mut budget)?;
        read += joins.len();
        if let Some(part) = view.live(uuid)?.filter(|_| !joins.is_empty()) {
            let part = payloads::strip(&part);
            for join in joins {
                found.entry(join.uuid).or_insert((join, part.clone()));
            }
        }
        Ok(())
    })
    .await?;
    Ok(found.into_values().collect())
}
