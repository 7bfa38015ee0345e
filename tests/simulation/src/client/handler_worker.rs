//! Workers that report their handlers, freeze and reconnect. Their tasks have one attempt, and share two unique keys.

use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_protocol::proto::v1alpha1::work_act::Act;
use corndogs_protocol::proto::v1alpha1::*;
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request};

use super::history::handlers::{LEASE_S, QUEUE};
use super::{CALL_TIMEOUT, Caller, NAME_KEY, now_ms, with_history};
use crate::payload;
use crate::world::with_world;

pub struct HandlerWorker {
    caller: Caller,
    reserved: Vec<Task>,
    /// Start requests by their ids, with the times at which they were sent.
    starting: BTreeMap<i64, (Task, u64)>,
    running: Vec<Task>,
    last_id: i64,
    is_supported: bool,
}

impl HandlerWorker {
    pub fn new(name: &str, seed: u64) -> Self {
        Self {
            caller: Caller::new(name, seed),
            reserved: Vec::new(),
            starting: BTreeMap::new(),
            running: Vec::new(),
            last_id: 0,
            is_supported: false,
        }
    }

    pub async fn work(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            self.run_stream().await;
            let unanswered = std::mem::take(&mut self.starting).into_values();
            self.reserved.extend(unanswered.map(|(task, _)| task));
            self.caller.pause(1..300).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    async fn run_stream(&mut self) -> Option<()> {
        let (requests, outgoing) = mpsc::unbounded_channel();
        requests.send(self.hello()).ok()?;
        let mut request = Request::new(UnboundedReceiverStream::new(outgoing));
        request
            .metadata_mut()
            .insert("corndogs-reports", "handlers".parse().ok()?);
        let node = self.caller.chance.random_range(0..self.caller.nodes.len());
        let opened = timeout(CALL_TIMEOUT, self.caller.nodes[node].work(request)).await;
        let mut responses = opened.ok()?.ok()?.into_inner();

        while !with_world(|world| world.is_over) && !self.caller.chance.random_bool(0.01) {
            let known = self.reserved.len();
            if let Ok(response) = timeout(Duration::from_millis(50), responses.message()).await {
                self.handle_response(response.ok()??);
            }
            if self.reserved.len() > known && self.caller.chance.random_bool(0.2) {
                // The stream takes reserved tasks back at about this time.
                self.caller.pause(3000..4200).await;
            }
            let acts = self.next_operations();
            requests
                .send(WorkRequest {
                    acts,
                    ..Default::default()
                })
                .ok()?;
        }
        Some(())
    }

    fn hello(&self) -> WorkRequest {
        let held = self.reserved.iter().chain(&self.running);
        // A listed task makes the server announce its capabilities immediately.
        let unknown = ("00000000-0000-4000-8000-000000000000".to_owned(), 1);
        let held = held
            .map(|task| (task.uuid.clone(), task.attempt))
            .chain([unknown]);
        let claim = GetNextTaskRequest {
            queue: QUEUE.into(),
            override_timeout: LEASE_S,
            ..Default::default()
        };
        let hello = WorkHello {
            claim: Some(claim),
            held: held
                .map(|(uuid, attempt)| WorkLease { uuid, attempt })
                .collect(),
            session: self.caller.name.clone(),
        };
        WorkRequest {
            hello: Some(hello),
            credit: 1000,
            ..Default::default()
        }
    }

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

    fn next_operations(&mut self) -> Vec<WorkAct> {
        let report = |state: HandlerState| {
            Some(HandlerReport {
                state: state.into(),
                ..Default::default()
            })
        };
        self.last_id += 1;
        let choice = self.caller.random_below(10);
        let act = match (
            self.reserved.first().cloned(),
            self.running.first().cloned(),
        ) {
            _ if choice < 2 && self.is_supported => Act::Submit(self.new_task(choice == 0)),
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

    fn new_task(&self, key: bool) -> SubmitTaskRequest {
        let name = format!("{}-{}", self.caller.name, self.last_id);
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
