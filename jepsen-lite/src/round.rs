//! A run consists of rounds of about a minute: clients work while nodes are broken, then all tasks are completed, counted and checked. So a run of
//! hours needs no more memory than one of a minute, and ends with the first violation.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::api::Place;
use crate::drain;
use crate::history::{Operation, Outcome, Request};
use crate::record::Record;
use crate::session::Session;
use crate::settings::RunSettings;
use crate::workload::{Desk, Workload};
use crate::{Failed, random::Random};

/// How many tasks of earlier rounds are read again at the end of each round.
const MOST_OLD: usize = 200;
/// How many of them each round adds.
const NEW_OLD: usize = 10;
/// How many clients for each node read everything at the end of a round.
const DRAINS: usize = 4;
/// Streams of random numbers for clients and for drains, separate from that of the faults.
const STREAMS: u64 = 1_000;

/// The state that all rounds share.
pub struct Rounds {
    settings: RunSettings,
    record: Arc<Record>,
    /// The number of the current round; the first is 1.
    number: u64,
    sessions: u64,
    old: Vec<String>,
}

impl Rounds {
    pub fn new(settings: &RunSettings, record: Arc<Record>) -> Self {
        Self {
            settings: settings.clone(),
            record,
            number: 0,
            sessions: 0,
            old: Vec::new(),
        }
    }

    fn session(&mut self, name: String, places: &[Place]) -> Result<Session, Failed> {
        self.sessions += 1;
        let random = Random::new(self.settings.seed, STREAMS + self.sessions);
        let at = usize::try_from(self.sessions)?;
        Session::new(name, places, at, random, self.record.clone())
    }

    /// Begins the next round, whose clients work until this moment.
    pub async fn begin(
        &mut self,
        places: &[Place],
        until: Instant,
    ) -> Result<Vec<tokio::task::JoinHandle<()>>, Failed> {
        self.number += 1;
        let round = self.number;
        let mut first = self.session(format!("base-{round}"), places)?;
        drain::base(&mut first).await?;
        let mut workers = Vec::new();
        for workload in self.settings.workloads.clone() {
            let desk = Desk::new(self.queue(workload.name()), until);
            workload.begin(&mut first, &desk.queue).await?;
            for client in 1..=workload.clients(self.settings.clients) {
                let name = format!("{}-{round}.{client}", workload.name());
                let session = self.session(name, places)?;
                workers.push(tokio::spawn(workload.work(session, desk.clone())));
            }
        }
        Ok(workers)
    }

    fn queue(&self, workload: &str) -> String {
        format!("{workload}-{}", self.number)
    }

    /// Completes, counts and reads the remaining tasks.
    pub async fn end(&mut self, places: &[Place]) -> Result<(), Failed> {
        let workloads = self.settings.workloads.clone();
        let workloads: Vec<(Workload, String)> = workloads
            .into_iter()
            .map(|one| (one, self.queue(one.name())))
            .collect();
        let queues = workloads.iter();
        let queues: Vec<String> = queues
            .flat_map(|(one, name)| one.queues(name.clone()))
            .collect();
        let round = self.number;
        let mut drains = Vec::new();
        for number in 1..=places.len() * DRAINS {
            drains.push(self.session(format!("drain-{round}.{number}"), places)?);
        }
        let mut last = self.session(format!("last-{round}"), places)?;
        for (workload, queue) in &workloads {
            workload.calm(&mut last, queue).await?;
        }
        drain::drain(&mut drains, &queues).await?;
        let mut uuids = self.record.look(drain::uuids);
        uuids.extend(self.old.iter().cloned());
        drain::look(&mut drains, &queues, uuids).await?;
        for (workload, queue) in &workloads {
            workload.end(&mut last, queue).await?;
        }
        if let Some(first) = drains.first_mut() {
            drain::settle(first).await?;
        }
        Ok(())
    }

    /// The calls that the next round's history begins with: those with an unknown outcome, and those of a few tasks that must never vanish.
    pub fn carry(&mut self, operations: Vec<Operation>) -> Vec<Operation> {
        carried(operations, &mut self.old)
    }
}

fn carried(operations: Vec<Operation>, old: &mut Vec<String>) -> Vec<Operation> {
    let known: HashSet<&String> = old.iter().collect();
    let new = settled(&operations, &known);
    let room = MOST_OLD.saturating_sub(old.len());
    old.extend(new.into_iter().take(NEW_OLD.min(room)));
    let old: HashSet<&str> = old.iter().map(String::as_str).collect();
    let shown = drain::shown(&operations);
    let is_carried = |one: &Operation| match one.outcome {
        Outcome::Unknown(_) => is_doubtful(one, &shown),
        _ => uuid(one).is_some_and(|uuid| old.contains(uuid)),
    };
    operations.into_iter().filter(is_carried).collect()
}

/// The only task that a call is about.
fn uuid(one: &Operation) -> Option<&str> {
    match &one.request {
        Request::Submit(task) => Some(&task.uuid),
        Request::Act(act) => Some(&act.uuid),
        Request::Get { uuid } | Request::Wait { uuid } => Some(uuid),
        Request::Claim(_) => one.outcome.task().map(|task| task.uuid.as_str()),
        _ => None,
    }
}

/// Whether it may still submit a task that no answer has shown.
fn is_doubtful(one: &Operation, shown: &BTreeSet<String>) -> bool {
    let task = match &one.request {
        Request::Submit(task) => Some(task),
        request => request.next(),
    };
    task.is_some_and(|task| !shown.contains(&task.uuid) && !shown.contains(&task.payload))
}

/// Tasks whose life is completely known: plain submits, certain answers, and the claim of every attempt. Other tasks can't be checked without
/// the calls around them.
fn settled(operations: &[Operation], known: &HashSet<&String>) -> Vec<String> {
    let mut tasks: HashMap<&str, (bool, bool, i64, i64)> = HashMap::new();
    for one in operations {
        let Some(uuid) = uuid(one).filter(|uuid| !uuid.is_empty()) else {
            continue;
        };
        let (is_plain, has_origin, claims, attempts) =
            tasks.entry(uuid).or_insert((true, false, 0, 0));
        *is_plain &= one.key.is_none() && one.request.next().is_none() && one.outcome.is_certain();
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
pub const ROUND: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::simulated;

    #[test]
    fn what_is_carried_over_can_be_explained_by_itself() {
        for seed in 0..20 {
            let operations = simulated::history(&simulated::Plan {
                seed,
                calls: 1_500,
                clients: 6,
                lost_percent: 5,
                bug: None,
            });
            let calls = operations.len();
            let mut old = Vec::new();
            let carried = carried(operations, &mut old);
            assert!(!old.is_empty() && old.len() <= NEW_OLD, "seed {seed}");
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
