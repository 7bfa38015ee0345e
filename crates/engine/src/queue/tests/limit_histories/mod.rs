//! Random histories of limits, fair scheduling and ordering. After each command, an independent oracle checks the claimed tasks,
//! and the reference rules and the store's trees must agree. At the end, all queues must drain and all usage must be released.

mod deadlines;
mod declined;
mod fairness;
mod handlers;
mod held_keys;
mod limit_options;
mod memory_growth;
mod operations;
mod operator_actions;
mod oracle;
mod queue_weights;
mod rng;
mod scenario;
mod setting_limits;
mod waiting_claims;

use std::sync::Arc;

use oracle::Oracle;
use rng::SeededRng;
use waiting_claims::WaitingClaims;

use super::two_stores::TwoStores;
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{Complete, Forget, OrderBy, SetLimit, SetQueue, Target};
use crate::queue::Outcome;
use crate::read::claims::would_find_nothing;
use crate::read::limit_usage::{active_keys, spent_keys};
use crate::store::View;
use crate::store::rows::{ExpiringKey, Task};
use crate::version::{NEWEST, VALUE_REPAIR};

const S: i64 = 1_000_000_000;
/// In cluster version 4, these cover a claim that arrives as a pause ends, and a limit that is resumed while a key is paused.
const RELEASED_SEEDS: [u64; 2] = [86, 288];
/// This covers a task that has no group, but is in a side lane of a queue that limits its groups.
const SIDE_LANE_SEED: u64 = 196;
/// From this seed on, operators also move and reschedule tasks, and pause functions.
const FIRST_ACTION_SEED: u64 = 1060;
/// From this seed on, most limits that name their queues have a stage.
const FIRST_STAGE_SEED: u64 = 2000;

struct History {
    both: TwoStores,
    ledger: Oracle,
    idle: WaitingClaims,
    chance: SeededRng,
    named: usize,
    has_actions: bool,
    /// Selects the stages of limits, if they have any.
    stage_seed: Option<u64>,
}

impl History {
    fn new(seed: u64, version: u32) -> Self {
        Self {
            both: TwoStores::at_version(Now::from_ns(100 * S), version),
            ledger: Oracle::default(),
            idle: WaitingClaims::default(),
            chance: SeededRng::new(seed),
            named: 0,
            has_actions: seed >= FIRST_ACTION_SEED && version == NEWEST,
            stage_seed: (seed >= FIRST_STAGE_SEED && version == NEWEST).then_some(seed),
        }
    }

    fn apply(&mut self, mut kind: Kind) -> Outcome {
        if let Some(seed) = self.stage_seed {
            operations::assign_stage(&mut kind, seed);
        }
        let claim = match &kind {
            Kind::Claim(claim) => Some(claim.clone()),
            _ => None,
        };
        let has_none = claim.as_ref().is_some_and(|claim| {
            let state = self.both.store().lock();
            would_find_nothing(&*state, claim, self.both.now).unwrap()
        });
        let outcome = self.both.apply(kind);
        for task in self
            .both
            .memory
            .live_tasks()
            .filter(|task| task.extras.has_lost_payload)
        {
            assert!(
                task.is_dead() && !task.is_claimable() && task.timeout_s == 0,
                "{task:?}"
            );
        }
        let rows = match &outcome {
            Outcome::Task(task) if claim.is_some() => task.iter().collect(),
            Outcome::Tasks(tasks) => tasks.iter().collect(),
            _ => Vec::new(),
        };
        let rows = rows.into_iter().map(|row| self.both.memory.live(row.uuid));
        let claimed: Vec<Arc<Task>> = rows.filter_map(Result::unwrap).collect();
        let claimed: Vec<_> = claimed
            .into_iter()
            .filter(|task| task.is_in_flight())
            .collect();
        self.ledger.follow(&self.both.memory, &claimed);
        let store = self.both.store();
        self.idle.follow(store, &self.both.memory, self.both.now);
        if let Some(claim) = claim.filter(|_| claimed.is_empty()) {
            for queue in &claim.queues {
                let store = &self.both.memory;
                self.ledger.check_empty(store, queue, &claim.current_state);
                let lane = (queue.as_str().into(), claim.current_state.as_str().into());
                self.idle.wait(self.both.store(), lane, self.both.now);
            }
        }
        assert!(
            !has_none || claimed.is_empty(),
            "a waiting claim would have missed {claimed:?}"
        );
        outcome
    }

    /// A log entry without commands.
    fn pass_time(&mut self) {
        self.both.pass_time();
        self.ledger.follow(&self.both.memory, &[]);
        let store = self.both.store();
        self.idle.follow(store, &self.both.memory, self.both.now);
    }

    fn step(&mut self) {
        let Self { both, chance, .. } = self;
        match chance.below(40) {
            0..=2 => {
                let kind = operations::random_limit_command(chance, &both.memory);
                self.apply(kind);
            }
            3..=5 => {
                if let Some(regroup) = both.next_regroup(1 + chance.below(4) as u32) {
                    self.apply(Kind::Regroup(regroup));
                }
            }
            6..=11 => {
                let step_ns = chance.pick(&[0, 1, S / 2, S, 3 * S, 20 * S]);
                let jump_ns = chance.pick(&[0, 0, 0, 100 * S, -S]);
                both.now = Now {
                    wall_ns: both.now.wall_ns + step_ns + jump_ns,
                    steady_ns: both.now.steady_ns + step_ns,
                };
                if chance.one_in(2) {
                    self.pass_time();
                }
            }
            12 if chance.one_in(6) => {
                both.restart();
                self.idle.forget();
            }
            13 if both.memory.has(VALUE_REPAIR) => {
                for kind in operations::lose_payload(chance, &both.memory) {
                    self.apply(kind);
                }
            }
            14..=17 if self.has_actions => {
                let kind = operator_actions::random_command(chance, &both.memory);
                self.apply(kind);
            }
            _ => {
                self.named += 1;
                let name = format!("t{}", self.named);
                let mut kind = operations::random_task_command(chance, &both.memory, &name);
                if self.has_actions
                    && let Kind::Submit(submit) = &mut kind
                {
                    let function = chance.pick(&operator_actions::FUNCTIONS);
                    submit.metadata.insert("function".into(), function.into());
                }
                self.apply(kind);
            }
        }
    }

    /// Relaxes the limits so that every task can eventually be claimed.
    fn loosen(&mut self) {
        for cancel in operations::cancel_lost_tasks(&self.both.memory) {
            self.apply(cancel);
        }
        self.both.prepare();
        for queue in operations::QUEUES {
            for function in operator_actions::FUNCTIONS {
                self.apply(operator_actions::pause(queue, function, false, 0));
            }
            self.apply(Kind::SetQueue(SetQueue {
                queue: queue.into(),
                is_paused: Some(false),
                order_by: Some(OrderBy::default()),
                ..SetQueue::default()
            }));
        }
        let limits = self.both.memory.controls().limits().iter();
        let limits: Vec<_> = limits.cloned().collect();
        for limit in limits {
            let amounts = limit.kept.amounts.keys();
            let amounts = amounts.map(|key| (key.clone(), -1)).collect();
            self.apply(Kind::SetLimit(SetLimit {
                name: limit.name.to_string(),
                amount: Some(
                    limit
                        .kept
                        .amount
                        .clamp(0, 10)
                        .max(if limit.kept.unit.is_empty() { 0 } else { 10 }),
                ),
                amounts,
                tiers: limit
                    .kept
                    .tiers
                    .keys()
                    .map(|key| (key.clone(), -1))
                    .collect(),
                ..SetLimit::default()
            }));
        }
        self.both.prepare();
    }

    /// Processes tasks until none is left.
    fn drain(&mut self) {
        let mut idle = 0;
        while idle < 30 {
            let counts = self.both.memory.counts().clone();
            let mut found = false;
            for (queue, counts) in counts.queues().iter() {
                for (state, _) in counts.states.iter() {
                    let claim = operations::claim(vec![queue.to_string()], state);
                    found |= matches!(self.apply(Kind::Claim(claim)), Outcome::Task(Some(_)));
                }
            }
            let held: Vec<_> = self
                .both
                .memory
                .live_tasks()
                .filter(|task| task.is_in_flight())
                .cloned()
                .collect();
            for task in held {
                let target = Target {
                    uuid: super::bytes_of(task.uuid),
                    ..Target::default()
                };
                self.apply(Kind::Complete(Complete {
                    target: Some(target),
                    ..Complete::default()
                }));
            }
            idle = if found { 0 } else { idle + 1 };
            let step_ns = if found { 0 } else { 10 * S };
            self.both.now = Now {
                wall_ns: self.both.now.wall_ns + step_ns,
                steady_ns: self.both.now.steady_ns + step_ns,
            };
            self.pass_time();
        }
        let left: Vec<_> = self.both.memory.live_tasks().collect();
        assert!(left.is_empty(), "never scheduled: {left:?}");
    }

    /// Asserts that all usage is released, and that its records are eventually deleted.
    fn assert_free(&mut self) {
        for limit in self.both.memory.controls().limits().iter() {
            assert_eq!(
                active_keys(&self.both.memory, limit).count(),
                0,
                "{}",
                limit.name
            );
            let (keys, _) = spent_keys(&self.both.memory, limit, None, 1000).unwrap();
            assert!(
                keys.iter().all(|(_, spent, _)| *spent == 0),
                "{}: {keys:?}",
                limit.name
            );
        }
        self.both.now =
            Now::from_ns(self.both.now.wall_ns.max(self.both.now.steady_ns) + 86_400 * S);
        self.apply(Kind::Forget(Forget { limit: 0 }));
        let rows = self.both.memory.expiring_rows().map(|(name, _)| name);
        let mut left = rows.filter(|name| ExpiringKey::is_limit_state(name));
        assert_eq!(left.next(), None);
        self.both.store().lock().check().unwrap();
    }
}

fn run(seed: u64, steps: usize) {
    let is_released = seed % 4 == 3 || RELEASED_SEEDS.contains(&seed);
    let mut history = History::new(seed, if is_released { 4 } else { NEWEST });
    if !is_released && seed.is_multiple_of(2) {
        for kind in operations::contested_setup(&mut history.chance) {
            history.apply(kind);
        }
    }
    for step in 0..steps {
        history.step();
        if step % 10 == 0 {
            history.both.store().lock().check().unwrap();
        }
    }
    history.both.store().lock().check().unwrap();
    history.loosen();
    history.drain();
    history.assert_free();
}

/// `CORNDOGS_LIMIT_SEEDS=0..10000` overrides the default seeds.
#[test]
fn limits_hold_and_leave_nothing_behind_in_random_histories() {
    let default = format!("0..{}", corndogs_fuzzing::case_count(8, 20));
    let seeds = std::env::var("CORNDOGS_LIMIT_SEEDS").unwrap_or(default);
    let (from, to) = seeds.split_once("..").unwrap();
    let seeds = (from.parse().unwrap()..to.parse().unwrap())
        .chain(FIRST_ACTION_SEED..FIRST_ACTION_SEED + 7)
        .chain((FIRST_STAGE_SEED..FIRST_STAGE_SEED + 11).filter(|seed| seed % 4 != 3))
        .chain(RELEASED_SEEDS)
        .chain([SIDE_LANE_SEED]);
    let failed = seeds.filter(|seed| {
        let steps = 100 + *seed as usize / 20 % 5 * 50;
        std::panic::catch_unwind(|| run(*seed, steps)).is_err()
    });
    assert_eq!(failed.collect::<Vec<u64>>(), Vec::<u64>::new());
}
