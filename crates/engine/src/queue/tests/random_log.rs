//! Random log entries: commands whose tasks are not chosen yet.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::{bytes_of, request_key, uuid_of};
use crate::proto::durable::{
    Backoff, Bulk, CancelAll, Change, Claim, ClaimTasks, Condition, Filter, Number, RaiseVersion,
    Regroup, RequestKey, Requeue, SetQueue, SetStage, Submit, Update, bulk,
};
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

pub const QUEUES: [&str; 2] = ["q", "r"];
pub const STATES: [&str; 5] = ["a", "b", "c", "dead", "a-working"];

/// A command whose tasks are not chosen yet.
#[derive(Clone, Debug)]
pub enum Operation {
    Submit(SubmitSpec),
    Claim(Claim),
    Update(TargetSpec, Update),
    /// The vector holds the tasks that the completion submits before its next task.
    Complete(TargetSpec, Option<SubmitSpec>, Vec<SubmitSpec>),
    Cancel(TargetSpec),
    Extend(TargetSpec, i64),
    Fail(TargetSpec, i64, &'static str),
    /// With whether the handler has begun.
    Release(TargetSpec, bool),
    SubmitTasks(Vec<SubmitSpec>),
    ClaimTasks(ClaimTasks),
    CompleteTasks(Vec<(TargetSpec, Option<SubmitSpec>)>),
    TimeOut {
        at_s: i64,
        queue: String,
        resume: bool,
        limit: u32,
        already: u64,
    },
    Expire {
        age_s: i64,
        limit: u32,
        queue: String,
    },
    Ripen,
    /// The flag specifies whether to resume where the previous bulk operation stopped.
    Bulk(Bulk, bool),
    PutSchedule(u8, SubmitSpec, u8, bool),
    DeleteSchedule(u8),
    /// Usually the due tick; `off` is the offset from it.
    Tick {
        schedule: u8,
        off: i64,
        stale: bool,
        next_s: i64,
        is_skipped: bool,
    },
    RunSchedule(u8),
    Forget {
        limit: u32,
    },
    Set(SetQueue),
    Regroup(Regroup),
    Raise(RaiseVersion),
}

/// An operation and its optional idempotency key.
pub type Keyed = (Operation, Option<RequestKey>);

/// A submit; `client` picks one of a few uuids, so that submits often have the same one.
#[derive(Clone, Debug)]
pub struct SubmitSpec {
    pub client: Option<u8>,
    /// How long it is delayed, in seconds from now.
    pub delay_s: Option<i64>,
    pub submit: Submit,
    /// Picks tasks that it waits for.
    pub after: Vec<prop::sample::Index>,
}

/// Picks an existing task, and how much of the target matches it.
#[derive(Clone, Debug)]
pub struct TargetSpec {
    pub pick: prop::sample::Index,
    pub queue: Option<String>,
    pub state: Option<String>,
    /// None if not given, otherwise the difference to the task's own attempt.
    pub attempt: Option<i64>,
}

pub fn name(names: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(names).prop_map(String::from)
}

pub fn timeout() -> impl Strategy<Value = i64> {
    prop_oneof![
        3 => Just(0i64),
        6 => 1..6i64,
        1 => Just(-3i64),
        1 => prop_oneof![Just(i64::MAX), Just(i64::MIN), Just(9_223_372_000i64)],
    ]
}

pub fn payload() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "x", "yy"]).prop_map(|text| Bytes::from_static(text.as_bytes()))
}

pub type NewestFields = (
    bool,
    i64,
    i32,
    &'static str,
    Option<Vec<prop::sample::Index>>,
);

/// Fields that take effect only in later cluster versions.
pub fn newest_fields() -> impl Strategy<Value = NewestFields> {
    let after = prop::collection::vec(any::<prop::sample::Index>(), 1..4);
    (
        any::<bool>(),
        prop_oneof![3 => Just(0i64), 1 => 1..8i64],
        0..3i32,
        prop::sample::select(vec!["", "", "run"]),
        prop::option::weighted(0.2, after),
    )
}

pub fn draft() -> impl Strategy<Value = SubmitSpec> {
    let client = prop::option::weighted(0.4, 0..4u8);
    let names = (name(&QUEUES), name(&STATES), name(&STATES));
    // Few values, so that requests with the same uuid are often equal.
    let numbers = (
        timeout(),
        -1..2i64,
        prop_oneof![4 => Just(0i64), 1 => 1..4i64],
    );
    let later = (
        prop::option::weighted(0.3, -2..8i64),
        prop_oneof![3 => Just(0i64), 1 => 1..3i64, 1 => Just(-1i64)],
        prop::sample::select(vec!["", "", "k", "l"]),
        prop::sample::select(vec!["", "", "word", "other"]),
        prop::option::weighted(0.4, backoff()),
        any::<[bool; 2]>(),
    );
    let fields = (client, names, numbers, payload(), later, newest_fields());
    fields.prop_map(|(client, names, numbers, payload, later, newest)| {
        let metadata = [("key".to_owned(), later.3.to_owned())];
        let metadata = metadata.into_iter().filter(|(_, value)| !value.is_empty());
        let mut submit = Submit {
            client_uuid: client.is_some(),
            queue: names.0,
            current_state: names.1,
            auto_target_state: names.2,
            timeout_s: numbers.0,
            priority: numbers.1,
            claim_timeout_s: numbers.2,
            payload,
            max_attempts: later.1,
            is_default_timeout: later.5[0],
            times_out_waiting: later.5[1],
            // `joins` models the other policies.
            if_part_fails: crate::proto::durable::IfPartFails::Run.into(),
            unique_key: later.2.into(),
            metadata: metadata.collect(),
            backoff: later.4,
            keeps_result: newest.0,
            expires_s: newest.1,
            unique_mode: newest.2,
            run: newest.3.into(),
            costs: match newest.0 {
                true => [("tokens".to_owned(), 3)].into(),
                false => BTreeMap::new(),
            },
            ..Submit::default()
        };
        if client.is_some() {
            submit.costs.clear();
            submit.unique_mode = 0;
            submit.expires_s = submit.expires_s.min(1);
            submit.run = String::new();
            submit.keeps_result = true;
            submit.current_state = "a".into();
            submit.auto_target_state = "b".into();
            submit.payload = Bytes::new();
            submit.claim_timeout_s = 0;
            submit.timeout_s = submit.timeout_s.clamp(0, 1);
            submit.priority = 0;
            submit.max_attempts = 0;
        }
        // A task that waits for others never replaces another one.
        let is_join = client.is_none() && submit.unique_mode == 0;
        SubmitSpec {
            client,
            delay_s: later.0.filter(|_| client.is_none()),
            submit,
            after: newest.4.filter(|_| is_join).unwrap_or_default(),
        }
    })
}

/// Uses only factors that produce delays of whole seconds.
pub fn backoff() -> impl Strategy<Value = Backoff> {
    let factor = prop::sample::select(vec![100, 200, 300]);
    let jitter = prop::sample::select(vec![0, 0, 50, 100]);
    let numbers = (1..4i64, prop_oneof![Just(0i64), 1..9i64], factor, jitter);
    numbers.prop_map(
        |(initial_s, cap_s, factor_percent, jitter_percent)| Backoff {
            initial_s,
            cap_s,
            factor_percent,
            jitter_percent,
        },
    )
}

pub fn claim() -> impl Strategy<Value = Claim> {
    const STATES: [&str; 6] = ["", "", "", "a", "b", "c"];
    let overrides = (name(&STATES), name(&STATES));
    let worker = prop::sample::select(vec!["", "w1", "w2"]);
    let timeout = prop_oneof![3 => Just(0i64), 1 => timeout()];
    let default = prop_oneof![Just(0i64), Just(2i64)];
    (
        queues(),
        name(&STATES),
        (timeout, default),
        overrides,
        worker,
    )
        .prop_map(
            |(queues, current_state, timeouts, overrides, worker)| Claim {
                queue: queues.0,
                queues: queues.1,
                current_state,
                override_timeout_s: timeouts.0,
                default_timeout_s: timeouts.1,
                override_current_state: overrides.0,
                override_auto_target_state: overrides.1,
                worker: worker.into(),
                // Some claims come from a worker's stream, and leave their session in the row and in an index.
                session: worker.into(),
                ..Claim::default()
            },
        )
}

/// The queues of a claim: mostly one.
pub fn queues() -> impl Strategy<Value = (String, Vec<String>)> {
    const QUEUES_OR_NONE: [&str; 4] = ["", "q", "r", "nowhere"];
    let several = prop::collection::vec(name(&QUEUES_OR_NONE), 1..4);
    prop_oneof![
        2 => (name(&QUEUES), Just(Vec::new())),
        1 => (name(&QUEUES_OR_NONE), several),
    ]
}

pub fn claim_tasks() -> impl Strategy<Value = ClaimTasks> {
    // Enough for about one task, two, three, or all.
    let bytes = prop::sample::select(vec![0, 100, 170, 250, 1_630, 10_000]);
    (claim(), 0..6u32, bytes).prop_map(|(next, max_tasks, max_bytes)| ClaimTasks {
        next: Some(next),
        max_tasks,
        max_bytes,
        ..Default::default()
    })
}

pub fn completion() -> impl Strategy<Value = (TargetSpec, Option<SubmitSpec>)> {
    (aim(), prop::option::weighted(0.3, draft()))
}

/// The tasks that a completion submits before its next task; usually none.
pub fn further() -> impl Strategy<Value = Vec<SubmitSpec>> {
    let drafts = prop::collection::vec(draft(), 1..5);
    prop::option::weighted(0.3, drafts).prop_map(Option::unwrap_or_default)
}

pub fn aim() -> impl Strategy<Value = TargetSpec> {
    let queue = prop::option::weighted(0.1, name(&["", "q", "r"]));
    let state = prop::option::weighted(0.2, name(&["", "", "a", "b", "dead"]));
    let attempt = prop::option::weighted(0.5, prop_oneof![4 => Just(0i64), 1 => -1..2i64]);
    (any::<prop::sample::Index>(), queue, state, attempt).prop_map(
        |(pick, queue, state, attempt)| TargetSpec {
            pick,
            queue,
            state,
            attempt,
        },
    )
}

pub fn update() -> impl Strategy<Value = Update> {
    let names = (name(&STATES), name(&STATES), any::<bool>());
    (names, timeout(), -1..2i64, payload()).prop_map(|(names, timeout_s, priority, payload)| {
        Update {
            times_out_waiting: names.2,
            as_original: false,
            target: None,
            new_state: names.0,
            auto_target_state: names.1,
            timeout_s,
            priority,
            payload,
            ..Update::default()
        }
    })
}

pub fn act() -> impl Strategy<Value = Operation> {
    let queue = prop::sample::select(vec!["", "", "q", "r"]).prop_map(String::from);
    let clean_up = (-4..8i64, queue, any::<bool>(), 0..4u32, 0..3u64);
    prop_oneof![
        6 => draft().prop_map(Operation::Submit),
        6 => claim().prop_map(Operation::Claim),
        3 => (aim(), update()).prop_map(|(aim, update)| Operation::Update(aim, update)),
        3 => (completion(), further()).prop_map(|((aim, next), further)| Operation::Complete(aim, next, further)),
        1 => aim().prop_map(Operation::Cancel),
        1 => (aim(), timeout()).prop_map(|(aim, timeout_s)| Operation::Extend(aim, timeout_s)),
        3 => (aim(), prop_oneof![4 => Just(0i64), 1 => -2..4i64], prop::sample::select(vec!["", "why", "not covered by this test"]))
            .prop_map(|(aim, retry_after_s, message)| Operation::Fail(aim, retry_after_s, message)),
        2 => (aim(), any::<bool>()).prop_map(|(aim, has_begun)| Operation::Release(aim, has_begun)),
        2 => prop::collection::vec(draft(), 0..4).prop_map(Operation::SubmitTasks),
        2 => claim_tasks().prop_map(Operation::ClaimTasks),
        2 => prop::collection::vec(completion(), 0..4).prop_map(Operation::CompleteTasks),
        1 => Just(Operation::Ripen),
        2 => schedule_act(),
        2 => clean_up.prop_map(|(at_s, queue, resume, limit, already)| Operation::TimeOut { at_s, queue, resume, limit, already }),
        1 => (-1..6i64, 0..3u32, prop::sample::select(vec!["", "q", "r"])).prop_map(|(age_s, limit, queue)| Operation::Expire { age_s, limit, queue: queue.into() }),
        1 => (0..3u32).prop_map(|limit| Operation::Forget { limit }),
        2 => settings().prop_map(Operation::Set),
        1 => stage_settings().prop_map(Operation::Set),
        2 => (name(&QUEUES), 1..9u32).prop_map(|(queue, limit)| Operation::Regroup(Regroup { queue, limit, ..Regroup::default() })),
        3 => (bulk(), any::<bool>()).prop_map(|(bulk, resume)| Operation::Bulk(bulk, resume)),
    ]
}

pub fn condition() -> impl Strategy<Value = Option<Condition>> {
    prop::option::weighted(0.2, any::<bool>().prop_map(|holds| Condition { holds }))
}

pub fn filter() -> impl Strategy<Value = Filter> {
    const ANY_QUEUE: [&str; 4] = ["", "", "q", "r"];
    const ANY_STATE: [&str; 6] = ["", "", "a", "b", "dead", "nowhere"];
    const ANY_RUN: [&str; 8] = ["", "", "", "", "", "", "", "run"];
    let names = (name(&ANY_QUEUE), name(&ANY_STATE), name(&ANY_RUN));
    let worker = prop::sample::select(vec!["", "", "", "w1"]);
    let word = prop::sample::select(vec!["", "", "", "word"]);
    // The clock starts at 100.
    let time =
        || prop_oneof![4 => Just(0i64), 1 => 98..115i64].prop_map(|time_s| time_s * NS_PER_S);
    let times = (time(), time(), time(), time());
    let named = prop::collection::vec(1..9u8, 1..4);
    let named = prop::option::weighted(0.2, named).prop_map(Option::unwrap_or_default);
    let attempt = prop_oneof![9 => Just(0), 1 => 1..3i64];
    let error = prop::option::weighted(0.1, prop::sample::select(vec!["", "why"]));
    let conditions = (condition(), condition(), error);
    (names, worker, word, times, conditions, named, attempt).prop_map(
        |(names, worker, word, times, (is_in_flight, is_delayed, error), named, attempt)| {
            let uuids = named
                .iter()
                .map(|number| uuid_of(&format!("server {number}")));
            let metadata = [("key".to_owned(), word.to_owned())];
            let metadata = metadata.into_iter().filter(|(_, value)| !value.is_empty());
            Filter {
                queue: names.0,
                current_state: names.1,
                worker: worker.into(),
                metadata: metadata.collect(),
                submitted_from_ns: times.0,
                submitted_before_ns: times.1,
                updated_from_ns: times.2,
                updated_before_ns: times.3,
                is_in_flight,
                is_delayed,
                uuids: uuids.map(bytes_of).collect(),
                attempt,
                last_error: error.map(str::to_owned),
                run: names.2,
                ..Filter::default()
            }
        },
    )
}

pub fn bulk() -> impl Strategy<Value = Bulk> {
    const OR_NONE: [&str; 4] = ["", "", "a", "b"];
    let number = |range: std::ops::Range<i64>| {
        let number = range.prop_map(|value| Number { value });
        prop::option::of(number)
    };
    let states = || (name(&OR_NONE), name(&STATES));
    let requeue = states().prop_map(|(new_state, auto)| Requeue {
        from_step: String::new(),
        auto_target_state: if new_state.is_empty() {
            String::new()
        } else {
            auto
        },
        new_state,
    });
    let payload = prop::option::weighted(0.2, prop::sample::select(vec!["", "other"]));
    let change = (states(), number(-1..2), number(-1..4), payload);
    let change = change.prop_map(|(states, priority, timeout_s, payload)| Change {
        new_state: states.0,
        auto_target_state: states.1,
        priority,
        timeout_s,
        payload: payload.map(Into::into),
        ..Change::default()
    });
    let act = prop_oneof![
        1 => Just(bulk::Act::Cancel(CancelAll::default())),
        3 => requeue.prop_map(bulk::Act::Requeue),
        2 => change.prop_map(bulk::Act::Change),
    ];
    (filter(), any::<bool>(), act, 0..4u32, 0..3u64).prop_map(
        |(filter, include_in_flight, act, limit, max_tasks)| Bulk {
            filter: Some(filter),
            include_in_flight,
            act: Some(act),
            limit,
            max_tasks,
            ..Bulk::default()
        },
    )
}

/// A few schedules; most ticks are due.
pub fn schedule_act() -> impl Strategy<Value = Operation> {
    let off = prop_oneof![4 => Just(0i64), 1 => -1..2i64];
    let tick = (
        0..2u8,
        off,
        prop::bool::weighted(0.1),
        0..4i64,
        prop::bool::weighted(0.2),
    );
    let tick = tick.prop_map(
        |(schedule, off, stale, next_s, is_skipped)| Operation::Tick {
            schedule,
            off,
            stale,
            next_s,
            is_skipped,
        },
    );
    let put = (0..2u8, draft(), 0..2u8, prop::bool::weighted(0.2));
    prop_oneof![
        2 => put.prop_map(|(name, draft, cron, is_paused)| Operation::PutSchedule(name, draft, cron, is_paused)),
        5 => tick,
        1 => (0..2u8).prop_map(Operation::RunSchedule),
        1 => (0..2u8).prop_map(Operation::DeleteSchedule),
    ]
}

/// Mostly one setting at a time, with limits that are often reached and often removed.
pub fn settings() -> impl Strategy<Value = SetQueue> {
    let number = || prop::option::weighted(0.3, prop_oneof![1 => Just(0u64), 2 => 1..5u64]);
    let seconds = || prop::option::weighted(0.2, 0..4i64);
    let paused = prop::option::weighted(0.3, prop::bool::weighted(0.3));
    let groups = (
        prop::option::weighted(0.3, prop::sample::select(vec!["", "key", "key", "nothing"])),
        prop::option::weighted(0.3, prop_oneof![1 => Just(0u64), 3 => 1..3u64]),
        prop::option::weighted(0.3, 0..2i64),
    );
    // A backoff with an initial delay of 0 removes the default.
    let no_backoff = Just(Backoff::default());
    let retries = (
        prop::option::weighted(0.2, 0..4i64),
        prop::option::weighted(0.2, prop_oneof![no_backoff, backoff()]),
    );
    let fields = (
        name(&QUEUES),
        groups,
        paused,
        number(),
        number(),
        number(),
        (seconds(), seconds()),
        retries,
    );
    fields.prop_map(
        |(queue, groups, is_paused, in_flight, claims, waiting, timeouts, retries)| SetQueue {
            queue,
            is_paused,
            group_by: groups.0.map(Into::into),
            max_in_flight_per_group: groups.1,
            retention_s: groups.2,
            max_in_flight: in_flight,
            max_claims_per_s: claims,
            max_waiting: waiting,
            default_timeout_s: timeouts.0,
            default_claim_timeout_s: timeouts.1,
            // These fields take effect only in later cluster versions.
            default_max_attempts: retries.0,
            default_backoff: retries.1,
            ..SetQueue::default()
        },
    )
}

fn stage_settings() -> impl Strategy<Value = SetQueue> {
    let seconds = || prop::option::weighted(0.4, 0..3i64);
    let releases_key = prop::option::weighted(0.3, any::<bool>());
    let names = (name(&QUEUES), name(&STATES));
    let fields = (
        names,
        seconds(),
        seconds(),
        releases_key,
        prop::bool::weighted(0.2),
    );
    fields.prop_map(
        |((queue, stage), time_limit_s, acceptable_wait_s, releases_key, clear)| SetQueue {
            queue,
            stage: Some(SetStage {
                stage,
                time_limit_s,
                acceptable_wait_s,
                releases_key,
                clear,
                ..SetStage::default()
            }),
            ..SetQueue::default()
        },
    )
}

/// Few keys, so that they are often reused, by the same request or another one.
pub fn key() -> impl Strategy<Value = Option<RequestKey>> {
    let key = (0..4u8, 0..4u8, 0..8i64, any::<bool>());
    let key = key.prop_map(|(key, request, window_s, skips_empty)| RequestKey {
        skips_empty,
        ..request_key(&format!("k{key}"), request / 3, window_s * NS_PER_S)
    });
    prop::option::weighted(0.4, key)
}

/// Log entries: how far the leader's clock moved, perhaps back, and the commands.
pub fn log() -> impl Strategy<Value = Vec<([i64; 2], Vec<Keyed>)>> {
    // Usually both clocks advance by the same duration.
    let step = prop_oneof![
        9 => (-2..5i64).prop_map(|step_s| [step_s, step_s]),
        1 => [-2..30i64, 0..5i64],
    ];
    let entry = (step, prop::collection::vec((act(), key()), 0..5));
    prop::collection::vec(entry, 1..40)
}

/// Usually the newest version; otherwise the last one without return states, or the first, which lacks the later features.
pub fn cluster_version() -> impl Strategy<Value = u32> {
    prop_oneof![3 => Just(version::NEWEST), 1 => Just(version::RETURN_STATES.since - 1), 1 => Just(version::FIRST)]
}
