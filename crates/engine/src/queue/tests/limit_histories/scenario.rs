//! Shorthands for examples that run against both the reference scheduler and the store's trees.

use std::sync::Arc;

use uuid::Uuid;

use super::operations;
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{Claim, ClaimTasks, Complete, SetLimit, SetQueue, Submit, Target};
use crate::queue::Outcome;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::tests::{bytes_of, submit};
use crate::read::claims::would_find_nothing;
use crate::read::wait_reasons::{WaitReasons, explain};
use crate::store::View;
use crate::store::rows::Task;

pub struct Scenario {
    pub both: TwoStores,
    submitted: usize,
}

/// A limit for all queues.
pub fn limit(amount: u64, per_s: i64) -> SetLimit {
    SetLimit {
        name: "limit".into(),
        amount: Some(amount),
        per_s,
        ..SetLimit::default()
    }
}

pub fn quota(amount: u64, per_s: i64) -> SetLimit {
    SetLimit {
        unit: "tokens".into(),
        ..limit(amount, per_s)
    }
}

pub fn smooth(limit: SetLimit) -> SetLimit {
    SetLimit {
        is_smooth: Some(true),
        ..limit
    }
}

pub fn by(keys: &str, limit: SetLimit) -> SetLimit {
    SetLimit {
        by: names(keys),
        ..limit
    }
}

pub fn names(text: &str) -> Vec<String> {
    text.split_whitespace().map(Into::into).collect()
}

/// The concatenated organizations of tasks.
pub fn orgs(tasks: &[Arc<Task>]) -> String {
    tasks
        .iter()
        .map(|task| task.extras.metadata["org"].as_str())
        .collect()
}

impl Scenario {
    pub fn new(fair_queues: &str) -> Self {
        Self::at_version(fair_queues, crate::version::NEWEST)
    }

    pub fn at_version(fair_queues: &str, version: u32) -> Self {
        let mut both = TwoStores::at_version(Now::from_ns(1_000_000_000), version);
        for queue in names(fair_queues) {
            both.apply(Kind::SetQueue(SetQueue {
                queue,
                group_by: Some("org".into()),
                is_fair: Some(true),
                ..SetQueue::default()
            }));
        }
        Self { both, submitted: 0 }
    }

    pub fn set(&mut self, limit: SetLimit) {
        assert_eq!(
            self.both.apply(Kind::SetLimit(limit)),
            Outcome::Limit { is_known: true }
        );
    }

    pub fn task(&mut self, queue: &str, org: &str, tokens: u64) -> Submit {
        self.submitted += 1;
        Submit {
            queue: queue.into(),
            metadata: [("org".into(), org.into())].into(),
            costs: [("tokens".into(), tokens)].into(),
            ..submit(&format!("t{}", self.submitted))
        }
    }

    /// Submits equal tasks, and returns the last one.
    pub fn submit(&mut self, count: usize, queue: &str, org: &str, tokens: u64) -> Uuid {
        let tasks: Vec<Submit> = (0..count).map(|_| self.task(queue, org, tokens)).collect();
        let last = Uuid::from_slice(&tasks[count - 1].uuid).unwrap();
        self.both.submit_all(tasks);
        last
    }

    /// Claims as a node does: without a log entry if a read finds nothing.
    pub fn claim(&mut self, queues: &str, max_tasks: u32) -> Vec<Arc<Task>> {
        self.claim_with(operations::claim(names(queues), "submitted"), max_tasks)
    }

    pub fn claim_with(&mut self, claim: Claim, max_tasks: u32) -> Vec<Arc<Task>> {
        if would_find_nothing(&*self.both.store().lock(), &claim, self.both.now).unwrap() {
            return Vec::new();
        }
        let rows = match self.both.apply(match max_tasks {
            1 => Kind::Claim(claim),
            _ => Kind::ClaimTasks(ClaimTasks {
                next: Some(claim),
                max_tasks,
                max_bytes: u64::MAX,
                ..Default::default()
            }),
        }) {
            Outcome::Task(row) => row.into_iter().collect(),
            Outcome::Tasks(rows) => rows,
            other => panic!("{other:?}"),
        };
        rows.iter()
            .map(|row| self.both.memory.live(row.uuid).unwrap().unwrap())
            .collect()
    }

    pub fn complete(&mut self, task: &Task, complete: Complete) {
        let target = Some(Target {
            uuid: bytes_of(task.uuid),
            ..Target::default()
        });
        let outcome = self
            .both
            .apply(Kind::Complete(Complete { target, ..complete }));
        assert!(matches!(outcome, Outcome::Completed { task: Some(_), .. }));
    }

    /// Claims and completes tasks.
    pub fn work(&mut self, queues: &str, max_tasks: u32) -> String {
        let tasks = self.claim(queues, max_tasks);
        for task in &tasks {
            self.complete(task, Complete::default());
        }
        orgs(&tasks)
    }

    pub fn pass_ms(&mut self, ms: i64) {
        self.both.now = Now::from_ns(self.both.now.steady_ns + ms * 1_000_000);
    }

    pub fn explain(&self, uuid: Uuid) -> WaitReasons {
        let task = self.both.memory.live(uuid).unwrap().unwrap();
        let reasons = explain(&*self.both.store().lock(), &task, self.both.now).unwrap();
        assert_eq!(
            reasons.ahead,
            explain(&self.both.memory, &task, self.both.now)
                .unwrap()
                .ahead
        );
        reasons
    }
}
