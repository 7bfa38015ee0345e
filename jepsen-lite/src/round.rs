//! A run consists of rounds of about a minute: clients work while faults are injected, then all tasks are completed, counted and
//! checked. A run of hours therefore needs no more memory than one of a minute, and stops at the first violation.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::api::NodeAddrs;
use crate::drain;
use crate::history::{Operation, Outcome, Request};
use crate::recorder::Recorder;
use crate::session::Session;
use crate::settings::RunSettings;
use crate::workload::{Workload, WorkloadContext};
use crate::{RunError, random::Random};

/// How many tasks of earlier rounds are read again at the end of each round.
const MAX_CARRIED_TASKS: usize = 200;
/// How many of them each round adds.
const CARRIED_PER_ROUND: usize = 10;
/// How many clients for each node read everything at the end of a round.
const DRAIN_CLIENTS_PER_NODE: usize = 4;
/// Streams of random numbers for clients and for drains, separate from that of the faults.
const CLIENT_STREAM_BASE: u64 = 1_000;

/// The state that all rounds share.
pub struct Rounds {
    settings: RunSettings,
    record: Arc<Recorder>,
    /// The number of the current round; the first is 1.
    number: u64,
    sessions: u64,
    old: Vec<String>,
}

impl Rounds {
    pub fn new(settings: &RunSettings, record: Arc<Recorder>) -> Self {
        Self {
            settings: settings.clone(),
            record,
            number: 0,
            sessions: 0,
            old: Vec::new(),
        }
    }

    fn new_session(&mut self, name: String, places: &[NodeAddrs]) -> Result<Session, RunError> {
        self.sessions += 1;
        let random = Random::new(self.settings.seed, CLIENT_STREAM_BASE + self.sessions);
        let at = usize::try_from(self.sessions)?;
        Session::new(name, places, at, random, self.record.clone())
    }

    /// Begins the next round, whose clients work until this moment.
    pub async fn begin(
        &mut self,
        places: &[NodeAddrs],
        until: Instant,
    ) -> Result<Vec<tokio::task::JoinHandle<()>>, RunError> {
        self.number += 1;
        let round = self.number;
        let mut first = self.new_session(format!("base-{round}"), places)?;
        drain::read_baseline(&mut first).await?;
        let mut workers = Vec::new();
        for workload in self.settings.workloads.clone() {
            let desk = WorkloadContext::new(self.queue_name(workload.name()), until);
            workload.set_up(&mut first, &desk.queue).await?;
            for client in 1..=workload.client_count(self.settings.clients) {
                let name = format!("{}-{round}.{client}", workload.name());
                let session = self.new_session(name, places)?;
                workers.push(tokio::spawn(workload.work(session, desk.clone())));
            }
        }
        Ok(workers)
    }

    fn queue_name(&self, workload: &str) -> String {
        format!("{workload}-{}", self.number)
    }

    /// Completes, counts and reads the remaining tasks.
    pub async fn end(&mut self, places: &[NodeAddrs]) -> Result<(), RunError> {
        let workloads = self.settings.workloads.clone();
        let workloads: Vec<(Workload, String)> = workloads
            .into_iter()
            .map(|one| (one, self.queue_name(one.name())))
            .collect();
        let queues = workloads.iter();
        let queues: Vec<String> = queues
            .flat_map(|(one, name)| one.queues(name.clone()))
            .collect();
        let round = self.number;
        let mut drains = Vec::new();
        for number in 1..=places.len() * DRAIN_CLIENTS_PER_NODE {
            drains.push(self.new_session(format!("drain-{round}.{number}"), places)?);
        }
        let mut last = self.new_session(format!("last-{round}"), places)?;
        for (workload, queue) in &workloads {
            workload.prepare_drain(&mut last, queue).await?;
        }
        drain::drain(&mut drains, &queues).await?;
        let mut uuids = self.record.with_operations(drain::known_uuids);
        uuids.extend(self.old.iter().cloned());
        drain::read_all(&mut drains, &queues, uuids).await?;
        for (workload, queue) in &workloads {
            workload.finish(&mut last, queue).await?;
        }
        if let Some(first) = drains.first_mut() {
            drain::wait_for_convergence(first).await?;
        }
        Ok(())
    }

    /// The calls that the next round's history begins with: those with an unknown outcome, and those of a few tasks that must never vanish.
    pub fn carry_over(&mut self, operations: Vec<Operation>) -> Vec<Operation> {
        select_carried(operations, &mut self.old)
    }
}

fn select_carried(operations: Vec<Operation>, old: &mut Vec<String>) -> Vec<Operation> {
    let known: HashSet<&String> = old.iter().collect();
    let new = fully_known_tasks(&operations, &known);
    let room = MAX_CARRIED_TASKS.saturating_sub(old.len());
    old.extend(new.into_iter().take(CARRIED_PER_ROUND.min(room)));
    let old: HashSet<&str> = old.iter().map(String::as_str).collect();
    let shown = drain::observed_ids(&operations);
    let is_carried = |one: &Operation| match one.outcome {
        Outcome::Unknown(_) => may_submit_later(one, &shown),
        _ => task_uuid(one).is_some_and(|uuid| old.contains(uuid)),
    };
    operations.into_iter().filter(is_carried).collect()
}

/// The only task that a call is about.
fn task_uuid(one: &Operation) -> Option<&str> {
    match &one.request {
        Request::Submit(task) => Some(&task.uuid),
        Request::Act(act) => Some(&act.uuid),
        Request::Get { uuid } | Request::Wait { uuid } => Some(uuid),
        Request::Claim(_) => one.outcome.task().map(|task| task.uuid.as_str()),
        _ => None,
    }
}

/// Whether it may still submit a task that no answer has shown.
fn may_submit_later(one: &Operation, shown: &BTreeSet<String>) -> bool {
    let task = match &one.request {
        Request::Submit(task) => Some(task),
        request => request.next_task(),
    };
    task.is_some_and(|task| !shown.contains(&task.uuid) && !shown.contains(&task.payload))
}

/// Tasks whose life is completely known: plain submits, certain answers, and the claim of every attempt. Other tasks can't be checked without
/// the calls around them.
fn fully_known_tasks(operations: &[Operation], known: &HashSet<&String>) -> Vec<String> {
    let mut tasks: HashMap<&str, (bool, bool, i64, i64)> = HashMap::new();
    for one in operations {
        let Some(uuid) = task_uuid(one).filter(|uuid| !uuid.is_empty()) else {
            continue;
        };
        let (is_plain, has_origin, claims, attempts) =
            tasks.entry(uuid).or_insert((true, false, 0, 0));
        *is_plain &=
            one.key.is_none() && one.request.next_task().is_none() && one.outcome.is_known();
        *has_origin |= matches!(one.request, Request::Submit(_)) && one.outcome.task().is_some();
        *claims += i64::from(matches!(one.request, Request::Claim(_)));
        let attempt = one.outcome.task().map_or(0, |task| task.attempt);
        *attempts = attempt.max(*attempts);
    }
    let settled = tasks.into_iter().filter(|(uuid, task)| {
        let (is_plain, has_origin, claims, attempts) = *task;
        is_plain && has_origin && claims == attempts && !known.contains(&(*uuid).to_owned())
    });
    let mut settled: Vec<String> = settled.map(|(uuid, _)| uuid.to_owned()).collect();
    settled.sort_unstable();
    settled
}

/// The longest time that a round's clients work.
pub const ROUND_DURATION: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::simulated;

    #[test]
    fn what_is_carried_over_can_be_explained_by_itself() {
        for seed in 0..3 {
            let operations = simulated::generate_history(&simulated::SimulationOptions {
                seed,
                calls: 1_500,
                clients: 6,
                lost_percent: 5,
                bug: None,
            });
            let calls = operations.len();
            let mut old = Vec::new();
            let carried = select_carried(operations, &mut old);
            assert!(
                !old.is_empty() && old.len() <= CARRIED_PER_ROUND,
                "seed {seed}"
            );
            assert!(carried.len() < calls / 5, "{} calls", carried.len());
            for uuid in &old {
                let submits = carried.iter().filter(
                    |one| matches!(&one.request, Request::Submit(task) if task.uuid == *uuid),
                );
                assert_eq!(submits.count(), 1, "seed {seed}");
            }
            assert_eq!(check(&carried).violations, [], "seed {seed}");
        }
    }
}
