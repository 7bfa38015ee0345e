//! Handlers of tasks that have one attempt, and share two unique keys.

use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::work_act::Act;
use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;
use tonic::Code;

use super::session::Handlers;
use crate::client::history::handlers::{LEASE_S, QUEUE};
use crate::client::{Caller, NAME_KEY, now_ms, with_history};
use crate::payload;
use crate::world::with_world;

#[derive(Default)]
pub struct SingleAttempts {
    reserved: Vec<Task>,
    /// Start requests by their ids, with the times at which they were sent.
    starting: BTreeMap<i64, (Task, u64)>,
    running: Vec<Task>,
    last_id: i64,
    is_supported: bool,
}

impl Handlers for SingleAttempts {
    const QUEUE: &str = QUEUE;
    const LEASE_S: i64 = LEASE_S;
    const AUTOMATIC_PREFETCH_SLOTS: Option<usize> = None;

    fn resume(&mut self) -> (Vec<&Task>, WorkRequest) {
        let unanswered = std::mem::take(&mut self.starting).into_values();
        self.reserved.extend(unanswered.map(|(task, _)| task));
        let first = WorkRequest {
            credit: 1000,
            ..Default::default()
        };
        (self.reserved.iter().chain(&self.running).collect(), first)
    }

    async fn step(&mut self, caller: &mut Caller, response: WorkResponse) -> Option<WorkRequest> {
        let known = self.reserved.len();
        self.handle_response(response);
        if self.reserved.len() > known && caller.chance.random_bool(0.2) {
            // The stream takes reserved tasks back at about this time.
            caller.pause(3000..4200).await;
        }
        Some(WorkRequest {
            acts: self.next_operations(caller),
            ..Default::default()
        })
    }
}

impl SingleAttempts {
    /// Lost leases are ignored, so that only the server keeps a task from starting.
    fn handle_response(&mut self, response: WorkResponse) {
        self.is_supported |= response
            .capabilities
            .iter()
            .any(|name| name == "handler_reports");
        self.reserved.extend(response.tasks);
        for answer in response.answers {
            let Some((task, asked_ms)) = self.starting.remove(&answer.id) else {
                continue;
            };
            match Code::from(answer.code) {
                Code::Ok if !answer.is_reserved => {
                    with_world(|world| world.record_event("handler", &task.uuid));
                    with_history(|told| told.handlers.record_start(&task, asked_ms));
                    self.running.push(task);
                }
                Code::NotFound | Code::FailedPrecondition => {
                    with_world(|world| world.record_event("revoked", &task.uuid));
                }
                _ => self.reserved.push(task),
            }
        }
    }

    fn next_operations(&mut self, caller: &mut Caller) -> Vec<WorkAct> {
        let report = |state: HandlerState| {
            Some(HandlerReport {
                state: state.into(),
                ..Default::default()
            })
        };
        self.last_id += 1;
        let choice = caller.random_below(10);
        let act = match (
            self.reserved.first().cloned(),
            self.running.first().cloned(),
        ) {
            _ if choice < 2 && self.is_supported => Act::Submit(self.new_task(caller, choice == 0)),
            (_, Some(Task { uuid, .. })) if choice == 2 => Act::Cancel(CancelTaskRequest {
                uuid,
                ..Default::default()
            }),
            (_, Some(Task { uuid, attempt, .. })) if choice == 3 => {
                with_history(|told| told.handlers.record_end(&self.running.remove(0)));
                let handler = report(HandlerState::Ended);
                Act::Complete(CompleteTaskRequest {
                    uuid,
                    attempt,
                    handler,
                    ..Default::default()
                })
            }
            (Some(Task { uuid, attempt, .. }), _) if choice > 5 => {
                with_history(|told| told.handlers.requested.insert((uuid.clone(), attempt)));
                self.starting
                    .insert(self.last_id, (self.reserved.remove(0), now_ms()));
                let handler = report(HandlerState::Starting);
                Act::Extend(ExtendTaskRequest {
                    uuid,
                    attempt,
                    handler,
                    ..Default::default()
                })
            }
            _ => return Vec::new(),
        };
        vec![WorkAct {
            id: self.last_id,
            act: Some(act),
            key: String::new(),
        }]
    }

    fn new_task(&self, caller: &Caller, key: bool) -> SubmitTaskRequest {
        let name = format!("{}-{}", caller.name, self.last_id);
        with_history(|told| told.names.insert(name.clone(), false));
        SubmitTaskRequest {
            queue: QUEUE.into(),
            payload: payload::expand(&name).into(),
            metadata: [(NAME_KEY.to_owned(), name)].into(),
            unique_key: key.to_string(),
            max_attempts: 1,
            ..Default::default()
        }
    }
}
