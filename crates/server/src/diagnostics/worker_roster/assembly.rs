//! Combines the nodes' reports and the running tasks into one entry per worker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::running_tasks::{Lease, RunningTasks};
use crate::node::TimeSlice;
use crate::proto::peer::{PresenceResponse, WorkerPresence};
use crate::proto::v1alpha1::{ConnectedWorker, RunningTask};

const CONNECTED: &str = "connected";
const DRAINING: &str = "draining";
/// The status of a worker that has left.
pub const DISCONNECTED: &str = "disconnected";
/// How long a polling worker counts as connected after a claim.
const POLLING_GRACE_NS: i64 = 30_000_000_000;
/// A worker that sleeps between its claims may still attend its stage for this long.
const POLLING_INTERVAL_NS: i64 = 90_000_000_000;
/// The maximum number of combinations of a worker's queues and states that are counted.
const MAX_WORKER_LANES: usize = 10_000;

/// The workers of the cluster.
#[derive(Default)]
pub struct Roster {
    /// Ordered by name, instance and address; each with all of its tasks, longest running first.
    pub workers: Vec<ConnectedWorker>,
    /// The queues that have a connected worker.
    pub queues: BTreeMap<String, QueueWorkers>,
    /// The queues and states that a worker has polled lately, even if it no longer counts as connected.
    pub(super) polled: BTreeSet<(String, String)>,
    pub missing_nodes: Vec<u64>,
    pub is_truncated: bool,
    pub read_at: i64,
}

/// A summary of a queue's connected workers.
#[derive(Default)]
pub struct QueueWorkers {
    pub connected: u64,
    /// How many of them have no free slot. A worker that doesn't report its slots is assumed to have one.
    pub busy: u64,
    /// How many of them are `corndogs work --post`, and have no task.
    pub idle_push: u64,
    /// Their slots that abandoned handlers occupy.
    pub abandoned_slots: u64,
    /// The states that they claim from, possibly in another of their queues.
    pub states: BTreeMap<String, StateWorkers>,
    pub overdue: Option<OverdueTasks>,
    /// The number of tasks of each worker's most common function, by queue and function.
    pub running: BTreeMap<(String, String), u64>,
    /// The tasks that they hold.
    pub tasks: u64,
    /// The same for the workers of each of the queue's stages.
    pub stages: BTreeMap<String, QueueWorkers>,
}

/// The workers of a queue that claim from one state.
#[derive(Default)]
pub struct StateWorkers {
    pub connected: u64,
    /// Whether one of them has no other queue, so that the state certainly belongs to this one.
    pub is_certain: bool,
}

/// The tasks of a queue that have run for much longer than usual.
#[derive(Default)]
pub struct OverdueTasks {
    pub tasks: u64,
    pub workers: u64,
    /// The task that has run longest, and the name of its worker.
    pub longest: RunningTask,
    pub worker: String,
}

/// The workers while they are collected, with their positions by each kind of key.
#[derive(Default)]
struct Workers {
    all: Vec<ConnectedWorker>,
    /// The positions of its tasks, for each worker's position, queue and stage.
    stages: BTreeMap<(usize, String, String), Vec<usize>>,
    by_identity: HashMap<(String, String), usize>,
    by_session: HashMap<String, usize>,
    polling_by_name_and_queue: HashMap<(String, String), usize>,
    streaming_by_name_and_queue: HashMap<(String, String), usize>,
}

impl Roster {
    pub(super) fn assemble(
        nodes: Vec<(u64, Option<PresenceResponse>)>,
        mut tasks: RunningTasks,
        now_ns: i64,
    ) -> Self {
        let mut roster = Self {
            read_at: now_ns,
            is_truncated: tasks.is_truncated,
            ..Self::default()
        };
        let mut reports = Vec::new();
        for (node_id, response) in nodes {
            roster
                .missing_nodes
                .extend(response.is_none().then_some(node_id));
            let response = response.unwrap_or_default();
            roster.is_truncated |= response.is_truncated;
            reports.extend(response.workers.into_iter().map(|report| (node_id, report)));
        }
        // A worker's first report describes it, so the most current one must come first.
        reports.sort_by_key(|(_, report)| {
            (
                status_of(report, now_ns) == DISCONNECTED,
                report.is_open && report.is_draining,
                Reverse(report.last_seen_ns),
            )
        });
        let mut workers = Workers::default();
        for (node_id, report) in reports {
            roster.note_poll(&report);
            workers.add_report(node_id, report, now_ns);
        }
        tasks.leases.sort_by_key(|lease| lease.task.claim_time);
        for lease in tasks.leases {
            let may_be_unreported =
                !roster.is_complete() && now_ns - lease.renewed_ns < POLLING_GRACE_NS;
            workers.add_lease(lease, may_be_unreported);
        }
        for worker in &mut workers.all {
            for names in [&mut worker.queues, &mut worker.states] {
                names.sort_unstable();
                names.dedup();
            }
            if worker.status != DISCONNECTED {
                roster.count(worker);
            }
        }
        for ((at, queue, state), tasks) in workers.stages {
            let worker = &workers.all[at];
            if let Some(sum) = roster
                .queues
                .get_mut(&queue)
                .filter(|_| worker.status != DISCONNECTED)
            {
                let tasks = tasks.iter().map(|at| &worker.tasks[*at]);
                sum.stages.entry(state).or_default().add(worker, tasks);
            }
        }
        roster.workers = workers.all;
        roster
            .workers
            .sort_unstable_by(|a, b| Self::sort_key(a).cmp(&Self::sort_key(b)));
        roster
    }

    /// A worker's position in the roster.
    pub fn sort_key(worker: &ConnectedWorker) -> [&str; 3] {
        [&worker.name, &worker.instance, &worker.address]
    }

    /// The connected workers of a stage, if it has any.
    pub fn stage(&self, queue: &str, state: &str) -> Option<&QueueWorkers> {
        self.queues.get(queue)?.stages.get(state)
    }

    /// Whether a stage has a worker that is connected, or sleeps between two claims.
    pub fn is_attended(&self, queue: &str, state: &str) -> bool {
        self.stage(queue, state).is_some() || self.polled.contains(&(queue.into(), state.into()))
    }

    fn note_poll(&mut self, report: &WorkerPresence) {
        let is_recent = self.read_at - report.last_seen_ns < POLLING_INTERVAL_NS;
        if let Some(worker) = report
            .worker
            .as_ref()
            .filter(|it| is_recent && it.session.is_empty())
        {
            let stages = worker
                .queues
                .iter()
                .map(|queue| (queue.clone(), worker.state.clone()));
            self.polled.extend(stages);
        }
    }

    /// Whether no worker can be missing.
    pub fn is_complete(&self) -> bool {
        self.missing_nodes.is_empty() && !self.is_truncated
    }

    /// The most slots that tasks of these queues occupy; `None` unless one of their workers prefetches automatically.
    /// Such a worker counts with all its slots, because its tasks change faster than they can be listed.
    pub async fn max_occupied_slots(&self, queues: &[String]) -> Option<u64> {
        let queues: BTreeSet<&String> = queues.iter().collect();
        let (mut slots, mut has_prefetch, mut slice) = (0_i64, false, TimeSlice::start());
        for worker in &self.workers {
            slice.step().await;
            if worker.queues.iter().any(|queue| queues.contains(queue)) {
                let prefetches = worker.has_automatic_prefetch
                    && (worker.status != DISCONNECTED || worker.running > 0);
                has_prefetch |= prefetches;
                slots += match prefetches {
                    true => worker.slots,
                    false => worker.running,
                };
            }
        }
        (!self.is_truncated && has_prefetch).then_some(slots.unsigned_abs())
    }

    fn count(&mut self, worker: &ConnectedWorker) {
        let mut running: BTreeMap<_, u64> = BTreeMap::new();
        for task in worker.tasks.iter().filter(|task| !task.function.is_empty()) {
            *running.entry((&task.queue, &task.function)).or_default() += 1;
        }
        let most = running.into_iter().max_by_key(|(_, tasks)| *tasks);
        let mut by_queue: BTreeMap<&String, Vec<&RunningTask>> = BTreeMap::new();
        for task in &worker.tasks {
            by_queue.entry(&task.queue).or_default().push(task);
        }
        let max_states = MAX_WORKER_LANES.div_ceil(worker.queues.len().max(1));
        for queue in &worker.queues {
            let sum = self.queues.entry(queue.clone()).or_default();
            if let Some(((its_queue, function), tasks)) = most {
                *sum.running
                    .entry((its_queue.clone(), function.clone()))
                    .or_default() += tasks;
            }
            for state in worker.states.iter().take(max_states) {
                let workers = sum.states.entry(state.clone()).or_default();
                workers.connected += 1;
                workers.is_certain |= worker.queues.len() == 1;
            }
            sum.add(worker, by_queue.get(queue).into_iter().flatten().copied());
        }
    }
}

impl QueueWorkers {
    /// Counts a worker with its tasks of this queue or stage, the longest running first.
    fn add<'a>(
        &mut self,
        worker: &ConnectedWorker,
        tasks: impl Iterator<Item = &'a RunningTask> + Clone,
    ) {
        self.connected += 1;
        self.busy += u64::from(
            worker.running + worker.abandoned_slots >= worker.slots.max(1)
                || worker.status == DRAINING,
        );
        self.idle_push += u64::from(worker.running == 0 && worker.client.ends_with("+push"));
        self.abandoned_slots += worker.abandoned_slots.unsigned_abs();
        self.tasks += tasks.clone().count() as u64;
        let mut tasks = tasks.filter(|task| task.is_overdue);
        let Some(longest) = tasks.next() else {
            return;
        };
        let overdue = self.overdue.get_or_insert_default();
        if overdue.workers == 0 || longest.claim_time < overdue.longest.claim_time {
            (overdue.longest, overdue.worker) = (longest.clone(), worker.name.clone());
        }
        overdue.workers += 1;
        overdue.tasks += 1 + tasks.count() as u64;
    }
}

fn status_of(report: &WorkerPresence, now_ns: i64) -> &'static str {
    let is_polling = report
        .worker
        .as_ref()
        .is_some_and(|it| it.session.is_empty());
    match (report.is_open, report.is_draining) {
        (true, true) => DRAINING,
        (true, false) => CONNECTED,
        _ if is_polling && now_ns.saturating_sub(report.last_seen_ns) < POLLING_GRACE_NS => {
            CONNECTED
        }
        _ => DISCONNECTED,
    }
}

impl Workers {
    /// Returns the position of the worker with this identity, and adds it if it is new.
    fn find_or_add(&mut self, worker: ConnectedWorker) -> usize {
        let qualifier = if worker.instance.is_empty() {
            &worker.address
        } else {
            &worker.instance
        };
        *self
            .by_identity
            .entry((worker.name.clone(), qualifier.clone()))
            .or_insert_with(|| {
                self.all.push(worker);
                self.all.len() - 1
            })
    }

    fn add_report(&mut self, node_id: u64, report: WorkerPresence, now_ns: i64) {
        let status = status_of(&report, now_ns);
        let described = report.worker.unwrap_or_default();
        let at = self.find_or_add(ConnectedWorker {
            name: described.name,
            instance: described.instance,
            client: described.client,
            address: described.address,
            slots: described.slots.into(),
            status: status.to_owned(),
            is_polling: described.session.is_empty(),
            node_id,
            since: report.since_ns,
            last_seen: report.last_seen_ns,
            abandoned: report.abandoned.into(),
            abandoned_slots: report.abandoned_slots.into(),
            has_automatic_prefetch: described.has_automatic_prefetch,
            ..ConnectedWorker::default()
        });
        let worker = &mut self.all[at];
        worker.since = worker.since.min(report.since_ns);
        let by_name_and_queue = if described.session.is_empty() {
            &mut self.polling_by_name_and_queue
        } else {
            self.by_session.entry(described.session).or_insert(at);
            &mut self.streaming_by_name_and_queue
        };
        for queue in &described.queues {
            by_name_and_queue
                .entry((worker.name.clone(), queue.clone()))
                .or_insert(at);
        }
        // A process that was restarted under the same name no longer listens to its old queues.
        if status != DISCONNECTED || worker.status == DISCONNECTED {
            for queue in &described.queues {
                let stage = (at, queue.clone(), described.state.clone());
                self.stages.entry(stage).or_default();
            }
            worker.queues.extend(described.queues);
            worker.states.push(described.state);
        }
    }

    /// Finds the worker of a lease whose session was forgotten with its node. A namesake that replaced a crashed
    /// process doesn't match, because it connected after the lease was last renewed.
    fn find_reconnected(&self, lease: &Lease) -> Option<&usize> {
        let key = (lease.worker.to_string(), lease.task.queue.clone());
        self.streaming_by_name_and_queue.get(&key).filter(|at| {
            let worker = &self.all[**at];
            worker.status != DISCONNECTED && worker.since <= lease.renewed_ns
        })
    }

    /// Adds a task to its worker. If no node knows that worker, the task alone describes it.
    fn add_lease(&mut self, lease: Lease, may_be_unreported: bool) {
        let is_polling = lease.session.is_empty();
        let known = match is_polling {
            true => self
                .polling_by_name_and_queue
                .get(&(lease.worker.to_string(), lease.task.queue.clone())),
            false => self
                .by_session
                .get(&*lease.session)
                .or_else(|| self.find_reconnected(&lease)),
        };
        let at = known.copied().unwrap_or_else(|| {
            self.find_or_add(ConnectedWorker {
                name: lease.worker.to_string(),
                status: if may_be_unreported {
                    CONNECTED
                } else {
                    DISCONNECTED
                }
                .to_owned(),
                is_polling,
                since: lease.task.claim_time,
                ..ConnectedWorker::default()
            })
        });
        let worker = &mut self.all[at];
        if is_polling {
            // It makes no claim while it works, so only the end of its lease shows that it has left.
            CONNECTED.clone_into(&mut worker.status);
        }
        worker.last_seen = worker.last_seen.max(lease.renewed_ns);
        worker.queues.push(lease.task.queue.clone());
        worker.states.push(lease.state.to_string());
        let stage = (at, lease.task.queue.clone(), lease.state.to_string());
        self.stages
            .entry(stage)
            .or_default()
            .push(worker.tasks.len());
        worker.running += 1;
        worker.tasks.push(lease.task);
    }
}
