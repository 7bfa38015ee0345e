//! Replays histories of the reference model of limits, and compares what each claim gets: in memory, and in a store with its trees.

use std::collections::BTreeMap;

use serde::Deserialize;
use uuid::Uuid;

use super::two_stores::TwoStores;
use super::{bytes_of, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Claim, Complete, Fail, OrderBy, PauseLimit, SetLimit, SetQueue, Target, TimeOut,
};
use crate::queue::Outcome;
use crate::store::View;

/// One command of the model. Times are nanoseconds.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    At(i64),
    Limit {
        name: String,
        queues: Vec<String>,
        by: Vec<String>,
        unit: String,
        amount: u64,
        per: i64,
        amounts: BTreeMap<String, i64>,
    },
    RemoveLimit(String),
    PauseLimit {
        name: String,
        key: String,
        seconds: i64,
    },
    Queue {
        name: String,
        group_by: String,
        fair: bool,
        weights: BTreeMap<String, u64>,
        order_by: Vec<String>,
        dead_stops_order: bool,
    },
    Submit {
        name: String,
        queue: String,
        priority: i64,
        metadata: BTreeMap<String, String>,
        costs: BTreeMap<String, u64>,
        refused: bool,
    },
    Claim {
        queues: Vec<String>,
        got: Option<String>,
    },
    Complete {
        name: String,
        used: BTreeMap<String, u64>,
    },
    Fail {
        name: String,
        retry_after: i64,
        used: BTreeMap<String, u64>,
        pause_limits: Vec<String>,
    },
    TimeOut(#[expect(dead_code, reason = "nothing else is in flight there")] String),
}

/// The stores' time when the model's is 0.
const BEGIN_NS: i64 = 1_000_000_000;

struct Replay {
    both: TwoStores,
    /// The stage of the limits that name their queues.
    stage: &'static str,
    /// The task that each claim got.
    claimed: Vec<Option<Uuid>>,
}

/// The cluster version whose rules the model has.
const MODEL_VERSION: u32 = 4;

impl Replay {
    fn run(history: &str, number: usize, version: u32, stage: &'static str) -> Vec<Option<Uuid>> {
        let mut replay = Self {
            both: TwoStores::at_version(Now::from_ns(BEGIN_NS), version),
            stage,
            claimed: Vec::new(),
        };
        let steps: Vec<Step> = serde_json::from_str(history).unwrap();
        for (at, step) in steps.into_iter().enumerate() {
            let shown = format!("{step:?}");
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| replay.step(step)));
            assert!(done.is_ok(), "history {number}, step {at}: {shown}");
        }
        replay.both.store().lock().check().unwrap();
        replay.claimed
    }

    fn has_model_rules(&self) -> bool {
        self.both.memory.header().version == MODEL_VERSION
    }

    fn apply(&mut self, kind: Kind) -> Outcome {
        self.both.apply(kind)
    }

    fn number(&self, limit: &str) -> u64 {
        let limits = self.both.memory.controls().limits();
        limits.get(limit).unwrap().kept.number
    }

    #[allow(clippy::too_many_lines)]
    fn step(&mut self, step: Step) {
        let target = |name: &str| {
            Some(Target {
                uuid: bytes_of(uuid_of(name)),
                ..Target::default()
            })
        };
        match step {
            Step::At(at_ns) => self.both.now = Now::from_ns(BEGIN_NS + at_ns),
            Step::Limit {
                name,
                queues,
                by,
                unit,
                amount,
                per,
                amounts,
            } => {
                let amount = Some(amount);
                let stage = if queues.is_empty() { "" } else { self.stage };
                let set = SetLimit {
                    name,
                    stage: stage.into(),
                    queues,
                    by,
                    unit,
                    amount,
                    per_s: per,
                    amounts,
                    ..SetLimit::default()
                };
                assert_eq!(
                    self.apply(Kind::SetLimit(set)),
                    Outcome::Limit { is_known: true }
                );
                self.both.prepare();
            }
            Step::RemoveLimit(name) => {
                let checked_number = self.number(&name);
                self.apply(Kind::SetLimit(SetLimit {
                    name,
                    remove: true,
                    checked_number,
                    ..SetLimit::default()
                }));
            }
            Step::PauseLimit { name, key, seconds } => {
                let checked_number = self.number(&name);
                let pause = PauseLimit {
                    name,
                    key,
                    pause_s: seconds,
                    checked_number,
                    ..PauseLimit::default()
                };
                assert_eq!(
                    self.apply(Kind::PauseLimit(pause)),
                    Outcome::Limit { is_known: true }
                );
            }
            Step::Queue {
                name,
                group_by,
                fair,
                weights,
                order_by,
                dead_stops_order,
            } => {
                let set = SetQueue {
                    queue: name,
                    group_by: Some(group_by),
                    is_fair: Some(fair),
                    weights,
                    order_by: Some(OrderBy { keys: order_by }),
                    dead_stops_order: Some(dead_stops_order),
                    ..SetQueue::default()
                };
                assert!(matches!(self.apply(Kind::SetQueue(set)), Outcome::Queue(_)));
                self.both.prepare();
            }
            Step::Submit {
                name,
                queue,
                priority,
                metadata,
                costs,
                refused,
            } => {
                let task = crate::proto::durable::Submit {
                    queue,
                    priority,
                    metadata,
                    costs,
                    ..submit(&name)
                };
                let outcome = self.apply(Kind::Submit(task));
                if self.has_model_rules() {
                    let is_refused = matches!(outcome, Outcome::Refused(_));
                    assert_eq!(is_refused, refused, "{outcome:?}");
                }
            }
            Step::Claim { queues, got } => self.claim(queues, got),
            Step::Complete { name, used } => {
                let complete = Complete {
                    target: target(&name),
                    used,
                    ..Complete::default()
                };
                self.apply(Kind::Complete(complete));
            }
            Step::Fail {
                name,
                retry_after,
                used,
                pause_limits,
            } => {
                let fail = Fail {
                    target: target(&name),
                    retry_after_s: retry_after,
                    used,
                    pause_limits,
                    ..Fail::default()
                };
                self.apply(Kind::Fail(fail));
            }
            Step::TimeOut(_) => {
                let at_time_ns = i64::MAX / 2;
                self.apply(Kind::TimeOut(TimeOut {
                    at_time_ns,
                    ..TimeOut::default()
                }));
            }
        }
    }

    fn claim(&mut self, queues: Vec<String>, got: Option<String>) {
        let claim = Claim {
            queues,
            current_state: "submitted".into(),
            override_timeout_s: 1_000_000,
            ..Claim::default()
        };
        let Outcome::Task(task) = self.apply(Kind::Claim(claim)) else {
            panic!("a claim returns at most one task");
        };
        let uuid = task.map(|task| task.uuid);
        self.claimed.push(uuid);
        if self.has_model_rules() {
            assert_eq!(uuid, got.as_deref().map(uuid_of), "the model has {got:?}");
        }
    }
}

/// The reference model's results for its examples and some random histories. Each line is a history: a list of steps.
const HISTORIES: &str = include_str!("model_histories.jsonl");

/// `CORNDOGS_LIMIT_HISTORIES` specifies a file with other histories.
#[test]
fn claims_get_what_the_reference_model_says() {
    let path = std::env::var("CORNDOGS_LIMIT_HISTORIES");
    let histories = path.map_or(HISTORIES.to_owned(), |path| {
        std::fs::read_to_string(path).unwrap()
    });
    let mut count = 0;
    for history in histories.lines() {
        // The histories specify the released rules, which clusters apply until all nodes are upgraded.
        Replay::run(history, count, MODEL_VERSION, "");
        count += 1;
    }
    assert!(count > 0, "there are no histories");
}

#[test]
fn limits_of_a_queues_only_stage_admit_the_same_claims_as_those_of_the_queue() {
    let mut claims = 0;
    for (number, history) in HISTORIES.lines().enumerate().step_by(2) {
        let [of_queue, of_stage] = ["", "submitted"]
            .map(|stage| Replay::run(history, number, crate::version::NEWEST, stage));
        assert_eq!(of_stage, of_queue, "history {number}");
        claims += of_stage.iter().flatten().count();
    }
    assert!(claims > 0, "no claim got a task");
}
