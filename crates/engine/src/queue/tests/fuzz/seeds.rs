//! Valid commands and outcomes, as the log and the state hold them.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::{S, START_NS};
use crate::proto::durable::{
    self, Audit, AuditRecord, Backoff, BackupAttempt, Bulk, CancelAll, Claim, ClaimTasks, Command,
    Complete, CompleteTasks, Extend, Fail, Forget, NoteBackup, OrderBy, PauseLimit, Progress,
    PurgeArchive, PutSchedule, RaiseVersion, RecordWrite, Regroup, Release, Ripen, RunSchedule,
    Schedule, SetLimit, SetQueue, SetRemovals, SubmitTasks, TakeOver, Target, Tick, TimeOut,
    Update, WriteRecords, bulk::Act, command::Kind,
};
use crate::queue::tests::{request_key, submit, uuid_of};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::encoding::encode;
use crate::testing::{task_with_all_fields, task_with_extras};
use corndogs_fuzzing::InputBuilder;

/// Stored idempotency responses of all kinds, and a schedule.
pub fn outcomes() -> Vec<Vec<u8>> {
    let live = TaskRow::Live(task_with_all_fields(7).into());
    let archived = TaskRow::Archived(task_with_extras(8).into());
    let outcomes = [
        Outcome::Task(None),
        Outcome::Task(Some(live.clone())),
        Outcome::Completed {
            task: Some(archived.clone()),
            next_task: Some(live.clone()),
        },
        Outcome::Tasks(vec![live, archived]),
        Outcome::TimedOut {
            tasks: 7,
            resume: None,
        },
        Outcome::Bulk {
            matched: 5,
            changed: 4,
            after: None,
            is_done: true,
        },
        Outcome::Queue(Box::new(durable::QueueSettings {
            is_paused: true,
            ..Default::default()
        })),
        Outcome::Refused(Rejection::UuidTaken { uuid: uuid_of("a") }),
        Outcome::Refused(Rejection::TooManySchedules { limit: 3 }),
    ];
    let mut seeds: Vec<Vec<u8>> = Vec::new();
    for outcome in &outcomes {
        let mut seed = InputBuilder::default();
        seed.byte(0).rest(&encode(outcome).unwrap());
        seeds.push(seed.bytes());
    }
    let mut seed = InputBuilder::default();
    seed.byte(1).rest(&nightly().encode_to_vec());
    seeds.push(seed.bytes());
    seeds
}

fn nightly() -> Schedule {
    Schedule {
        next_ns: START_NS,
        cron: "@daily".into(),
        task: Some(durable::Submit {
            uuid: Bytes::new(),
            ..submit("")
        }),
        ..Schedule::default()
    }
}

fn target(name: &str, state: &str) -> Option<Target> {
    Some(Target {
        uuid: submit(name).uuid,
        queue: "default".into(),
        current_state: state.into(),
        ..Target::default()
    })
}

fn claim() -> Claim {
    Claim {
        queue: "default".into(),
        current_state: "submitted".into(),
        worker: "worker".into(),
        ..Claim::default()
    }
}

fn full_submit() -> durable::Submit {
    durable::Submit {
        timeout_s: 5,
        not_before_ns: START_NS + S,
        unique_key: "unique".into(),
        metadata: BTreeMap::from([("customer".into(), "one".into())]),
        max_attempts: 2,
        backoff: Some(Backoff {
            initial_s: 1,
            cap_s: 60,
            factor_percent: 200,
            jitter_percent: 10,
        }),
        ..submit("a")
    }
}

/// Commands for the task lifecycle.
fn tasks() -> Vec<Kind> {
    let working = "submitted-working";
    vec![
        Kind::Submit(full_submit()),
        Kind::SubmitTasks(SubmitTasks {
            tasks: vec![submit("b"), submit("c"), submit("d")],
        }),
        Kind::Claim(claim()),
        Kind::ClaimTasks(ClaimTasks {
            next: Some(claim()),
            max_tasks: 2,
            max_bytes: 1000,
            ..Default::default()
        }),
        Kind::Extend(Extend {
            target: target("b", working),
            timeout_s: 3,
            progress: Some(Progress {
                done: 3,
                total: 10,
                text: "pages".into(),
            }),
            ..Default::default()
        }),
        Kind::Fail(Fail {
            target: target("b", working),
            retry_after_s: 1,
            message: "why".into(),
            operator: "ada".into(),
            not_tried: true,
            used: [("tokens".to_owned(), 7)].into(),
            pause_limits: vec!["tokens".into()],
            error_details: Some(Default::default()),
            fallback_backoff: Some(Default::default()),
            fallback_max_attempts: 3,
            ..Default::default()
        }),
        Kind::Release(Release {
            target: target("d", working),
            has_begun: true,
            used: [("tokens".to_owned(), 7)].into(),
            cause: 2,
            message: "why".into(),
            worker_id: 7,
            ..Default::default()
        }),
        Kind::UndoClaim(crate::proto::durable::UndoClaim {
            leases: Vec::from_iter(target("d", working)),
            claim_key: None,
        }),
        Kind::Update(Update {
            target: target("c", working),
            new_state: "updated".into(),
            auto_target_state: "updated-working".into(),
            ..Update::default()
        }),
        Kind::CompleteTasks(CompleteTasks {
            tasks: vec![Complete {
                target: target("c", "updated"),
                next_task: Some(submit("e")),
                ..Default::default()
            }],
        }),
        Kind::TimeOut(TimeOut {
            at_time_ns: START_NS + 3600 * S,
            ..TimeOut::default()
        }),
        Kind::Ripen(Ripen { limit: 1 }),
        Kind::PurgeArchive(PurgeArchive::default()),
        Kind::Forget(Forget { limit: 1 }),
    ]
}

fn bulk(act: Act) -> Bulk {
    Bulk {
        filter: Some(Default::default()),
        include_in_flight: true,
        act: Some(act),
        ..Bulk::default()
    }
}

/// Commands for limits and groups, schedules and bulk operations.
fn settings_and_schedules() -> Vec<Kind> {
    [
        Kind::Submit(submit("a")),
        Kind::SetQueue(SetQueue {
            queue: "default".into(),
            group_by: Some("customer".into()),
            max_in_flight_per_group: Some(1),
            max_claims_per_s: Some(3),
            max_waiting: Some(9),
            stage: Some(stage_settings()),
            ..SetQueue::default()
        }),
        Kind::Regroup(Regroup::default()),
        Kind::RaiseVersion(RaiseVersion {
            version: 2,
            ..RaiseVersion::default()
        }),
        Kind::WriteRecords(WriteRecords {
            namespace: "n".into(),
            writes: vec![RecordWrite {
                append: true,
                ttl_s: 1,
                ..RecordWrite::default()
            }],
        }),
        Kind::TakeOver(TakeOver::default()),
        Kind::Fenced(Default::default()),
        Kind::SetPayloadRetention(crate::proto::durable::PayloadRetention { kept_ns: 1000 }),
        Kind::PurgePayloads(Default::default()),
        Kind::DiscardValues(Default::default()),
        Kind::PurgeDead(Default::default()),
        Kind::FailOverdue(Default::default()),
        Kind::EraseErrors(Default::default()),
        Kind::RecordIncidents(Default::default()),
        Kind::SetRemovals(SetRemovals {
            removed: [(3, true)].into(),
            readmitted: vec![2],
        }),
        Kind::Audit(Audit {
            records: vec![AuditRecord::default()],
        }),
        Kind::NoteBackup(NoteBackup {
            attempt: Some(BackupAttempt::default()),
        }),
        Kind::Claim(claim()),
        Kind::PutSchedule(PutSchedule {
            name: "nightly".into(),
            schedule: Some(nightly()),
            keeps_pause: true,
        }),
        Kind::Tick(Tick {
            name: "nightly".into(),
            generation: START_NS.unsigned_abs() + 4 * S.unsigned_abs(),
            tick_ns: START_NS,
            next_ns: START_NS + S,
            uuid: submit("f").uuid,
            ..Tick::default()
        }),
        Kind::RunSchedule(RunSchedule {
            name: "nightly".into(),
            uuid: submit("g").uuid,
            ..RunSchedule::default()
        }),
    ]
    .into_iter()
    .chain(bulk_operations())
    .collect()
}

fn stage_settings() -> durable::SetStage {
    durable::SetStage {
        stage: "submitted".into(),
        time_limit_s: Some(60),
        max_in_flight: Some(5),
        rate_limit: Some(durable::RateLimit {
            amount: 9,
            per_s: 1,
        }),
        releases_key: Some(true),
        ..durable::SetStage::default()
    }
}

fn bulk_operations() -> [Kind; 4] {
    [
        Kind::Bulk(bulk(Act::Change(durable::Change {
            new_state: "other".into(),
            ..Default::default()
        }))),
        Kind::Bulk(bulk(Act::Change(durable::Change {
            new_queue: "other".into(),
            due_ns: Some(i64::MAX),
            ..Default::default()
        }))),
        Kind::Bulk(bulk(Act::Requeue(Default::default()))),
        Kind::Bulk(bulk(Act::Cancel(CancelAll::default()))),
    ]
}

/// Commands for per-key limits, fair scheduling and ordering.
fn limits() -> Vec<Kind> {
    let set = |amount, remove| {
        Kind::SetLimit(SetLimit {
            name: "tokens".into(),
            by: vec!["customer".into()],
            unit: "tokens".into(),
            amount: Some(amount),
            per_s: if remove { 0 } else { 60 },
            amounts: [("one".to_owned(), 9)].into(),
            remove,
            checked_number: remove.into(),
            ..SetLimit::default()
        })
    };
    vec![
        set(5, false),
        Kind::SetQueue(SetQueue {
            queue: "default".into(),
            group_by: Some("customer".into()),
            is_fair: Some(true),
            weights: [("one".to_owned(), 3)].into(),
            order_by: Some(OrderBy {
                keys: vec!["customer".into()],
            }),
            dead_stops_order: Some(true),
            ..SetQueue::default()
        }),
        Kind::Submit(durable::Submit {
            costs: [("tokens".to_owned(), 4)].into(),
            metadata: [("customer".to_owned(), "one".to_owned())].into(),
            ..submit("a")
        }),
        Kind::Claim(claim()),
        Kind::Complete(Complete {
            target: target("a", "submitted-working"),
            used: [("tokens".to_owned(), 7)].into(),
            ..Complete::default()
        }),
        Kind::PauseLimit(PauseLimit {
            name: "tokens".into(),
            key: "one".into(),
            pause_s: 9,
            checked_number: 1,
            ..PauseLimit::default()
        }),
        set(0, false),
        set(0, true),
    ]
}

/// Commands of every kind, in an order in which most of them change something.
pub fn commands() -> Vec<Vec<u8>> {
    [tasks(), settings_and_schedules(), limits()]
        .map(|kinds| {
            let mut seed = InputBuilder::default();
            for kind in kinds {
                let command = Command {
                    kind: Some(kind),
                    key: None,
                    audit_record: None,
                };
                seed.byte(1).chunk(&command.encode_to_vec());
            }
            let keyed = Command {
                kind: Some(Kind::Claim(claim())),
                key: Some(request_key("key", 1, S)),
                audit_record: None,
            };
            for _ in 0..2 {
                seed.byte(0).chunk(&keyed.encode_to_vec());
            }
            seed.bytes()
        })
        .into()
}
