//! Fuzzes worker streams with a worker's messages, while its session's leases start and end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tonic::Code;
use uuid::Uuid;

use super::leases::{Leases, MAX_RESPONSE_BYTES};
use super::operations::OperationTranslator;
use crate::api::fuzz::{assert_short_error, limit_checks, test_translator};
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::*;
use crate::store::lease_events::LeaseEvent;
use corndogs_engine::testing::task;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};

fuzz_target!(
    /// A worker's messages, and changes of its session's leases.
    worker_stream,
    4000,
    seeds,
    run
);

/// How many tasks there are.
const TASKS: u8 = 8;

/// The steps of an input.
const REQUEST: u8 = 0;
const CLAIM: u8 = 1;
const END: u8 = 2;
const HAND_OVER: u8 = 3;
const OPERATION_DONE: u8 = 4;
const STEPS: u8 = 5;

/// A stream, and the actual state of its leases.
#[derive(Default)]
struct StreamModel {
    leases: Leases,
    credit: i64,
    /// The attempts that the session has now, by task.
    live: BTreeMap<Uuid, i64>,
    attempts: BTreeMap<Uuid, i64>,
    /// The leases delivered to the worker.
    given: BTreeSet<(Uuid, i64)>,
    /// Tasks whose lease may be ended by a pending worker operation.
    acting: Vec<Uuid>,
}

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut stream = StreamModel::default();
    while !input.is_empty() {
        match input.byte() % STEPS {
            REQUEST => stream.request(input.chunk()),
            CLAIM => stream.claim(input.byte() % TASKS),
            END => stream.end(task(u64::from(input.byte() % TASKS)).uuid),
            HAND_OVER => stream.hand_over(),
            _ => {
                let over = stream.acting.pop();
                over.into_iter()
                    .for_each(|uuid| stream.leases.remove_pending_end(uuid));
            }
        }
        stream.check_lost();
    }
}

impl StreamModel {
    fn request(&mut self, bytes: &[u8]) {
        let Ok(request) = WorkRequest::decode(bytes) else {
            return;
        };
        match self.leases.grant_credit(request.credit) {
            Ok(()) if request.credit > 0 => self.credit = request.credit,
            Ok(()) => {}
            Err(invalid) => assert_short_error(&invalid.into()),
        }
        let translator = test_translator();
        let acts = OperationTranslator {
            translator: &translator,
            idempotency_window: Duration::from_secs(600),
            worker_id: 0,
        };
        for act in request.acts {
            match acts.translate(act, || Uuid::from_u128(7)) {
                Ok((begun, command)) => {
                    limit_checks::assert_within_limits(&command.kind.unwrap());
                    if let Some(uuid) = begun.ends {
                        self.leases.add_pending_end(uuid);
                        self.acting.push(uuid);
                    }
                }
                Err(status) => {
                    assert_ne!(status.code(), Code::Ok);
                    assert_short_error(&status);
                }
            }
        }
    }

    /// The session gets a task, perhaps one that it had before.
    fn claim(&mut self, number: u8) {
        let mut task = task(number.into());
        self.end(task.uuid);
        let attempt = self.attempts.entry(task.uuid).or_default();
        *attempt += 1;
        task.attempt = *attempt;
        self.live.insert(task.uuid, task.attempt);
        self.leases.apply_event(LeaseEvent::Claimed(Arc::new(task)));
    }

    fn end(&mut self, uuid: Uuid) {
        if let Some(attempt) = self.live.remove(&uuid) {
            self.leases.apply_event(LeaseEvent::Ended {
                uuid,
                attempt,
                time_limit_s: 0,
            });
        }
    }

    /// The worker receives only as many leases as it requested, only those of its session, and each once.
    fn hand_over(&mut self) {
        while let Some(task) = self.leases.next_task(MAX_RESPONSE_BYTES) {
            let lease = (task.uuid, task.attempt);
            assert_eq!(self.live.get(&task.uuid), Some(&task.attempt));
            assert!(self.given.insert(lease), "{lease:?} was delivered twice");
        }
        assert!(self.given.len() as i64 <= self.credit);
    }

    /// A lease is reported as lost only if the worker received it and it has ended.
    fn check_lost(&mut self) {
        for lost in self.leases.begin_response(&mut Vec::new()).0.lost {
            let uuid = Uuid::parse_str(&lost.uuid).unwrap();
            assert!(self.given.contains(&(uuid, lost.attempt)));
            assert_ne!(self.live.get(&uuid), Some(&lost.attempt));
        }
    }
}

/// A worker that gets two tasks, completes one, and loses the other.
fn seeds() -> Vec<Vec<u8>> {
    let uuid = |number| task(number).uuid.to_string();
    let act = |id, act| WorkAct {
        id,
        act: Some(act),
        key: String::new(),
    };
    let acts = [
        Act::Submit(SubmitTaskRequest::default()),
        Act::Complete(CompleteTaskRequest {
            uuid: uuid(1),
            attempt: 1,
            ..Default::default()
        }),
        Act::Fail(FailTaskRequest {
            uuid: uuid(2),
            ..Default::default()
        }),
        Act::Extend(ExtendTaskRequest {
            uuid: uuid(2),
            ..Default::default()
        }),
        Act::Release(ReleaseTaskRequest {
            uuid: uuid(2),
            attempt: 1,
            ..Default::default()
        }),
        Act::Update(UpdateTaskRequest::default()),
        Act::Cancel(CancelTaskRequest {
            uuid: uuid(2),
            ..Default::default()
        }),
    ];
    let credit = WorkRequest {
        credit: 2,
        ..Default::default()
    };
    let acts = WorkRequest {
        credit: 3,
        acts: (1..).zip(acts).map(|(id, one)| act(id, one)).collect(),
        ..Default::default()
    };
    let mut input = InputBuilder::default();
    input.byte(REQUEST).chunk(&credit.encode_to_vec());
    input.byte(CLAIM).byte(1).byte(CLAIM).byte(2);
    input.byte(HAND_OVER);
    input.byte(REQUEST).chunk(&acts.encode_to_vec());
    input.byte(END).byte(1).byte(OPERATION_DONE);
    input.byte(END).byte(2).byte(CLAIM).byte(2).byte(HAND_OVER);
    vec![input.bytes()]
}
