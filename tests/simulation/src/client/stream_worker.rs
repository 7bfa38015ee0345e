//! Workers whose streams break and resume on another node.

use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_protocol::proto::v1alpha1::work_act::Act;
use corndogs_protocol::proto::v1alpha1::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::history::keyed_limits;
use super::{
    CALL_TIMEOUT, Client, Lease, QUEUES, channel, expected_result, now_ms, report_violation,
    with_history,
};
use crate::node::{NODES, host_name};
use crate::world::with_world;

/// How many tasks a worker asks for at a time.
const SLOTS: i64 = 3;
/// How often a worker breaks off its stream, for each step.
const DISCONNECT_PROBABILITY: f64 = 0.02;
/// How often a task is completed, for each step: some leases end before.
const COMPLETE_PROBABILITY: f64 = 0.1;

/// A worker with one session for its whole life.
pub struct StreamWorker {
    name: String,
    chance: StdRng,
    nodes: Vec<Client>,
    held: Vec<Task>,
    /// Completions without an answer, by their number, with the time at which each was first sent.
    ending: BTreeMap<i64, (Task, u64)>,
    last_id: i64,
    /// When the tasks were asked for that may still come, the earliest first. What a broken stream has claimed comes over the next one.
    asked_ms: Vec<u64>,
}

impl StreamWorker {
    /// A worker that connects with its first stream.
    pub fn new(name: &str, seed: u64) -> Self {
        let nodes = (1..=NODES).map(|id| Client::new(channel(id)));
        Self {
            name: name.to_owned(),
            chance: StdRng::seed_from_u64(seed),
            nodes: nodes.collect(),
            held: Vec::new(),
            ending: BTreeMap::new(),
            last_id: 0,
            asked_ms: Vec::new(),
        }
    }

    /// Works until the simulation stops it.
    pub async fn work(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            let node = self.chance.random_range(0..self.nodes.len());
            let ended = self.run_stream(node).await;
            let why = ended.err().map_or("interrupted".into(), |status| {
                format!("{:?} {}", status.code(), status.message())
            });
            let at = host_name(node as u64 + 1);
            with_world(|world| {
                world.record_event("stream", &format!("{} at {at}: {why}", self.name))
            });
            let ms = self.chance.random_range(1..300);
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    async fn run_stream(&mut self, node: usize) -> Result<(), Status> {
        let (requests, outgoing) = mpsc::channel(8);
        let first = self.hello_request();
        // The receiver is here, and has room.
        let _ = requests.try_send(first);
        let mut client = self.nodes[node].clone();
        let opened = tokio::time::timeout(CALL_TIMEOUT, client.work(ReceiverStream::new(outgoing)));
        let late = |_| Status::deadline_exceeded("timed out opening the stream");
        let mut responses = opened.await.map_err(late)??.into_inner();
        let mut credit = SLOTS;
        let mut came = 0;
        while !with_world(|world| world.is_over) {
            if self.chance.random_bool(DISCONNECT_PROBABILITY) {
                return Ok(());
            }
            let ms = Duration::from_millis(self.chance.random_range(1..60));
            if let Ok(response) = tokio::time::timeout(ms, responses.message()).await {
                let ended = || Status::unavailable("the node closed the stream");
                let response = response?.ok_or_else(ended)?;
                came += response.tasks.len() as i64;
                if came > credit {
                    report_violation(format!(
                        "{} requested {credit} tasks, but received {came}",
                        self.name
                    ));
                    return Ok(());
                }
                self.handle_response(response);
            }
            let wanted = came + SLOTS;
            self.record_requested(wanted - credit);
            credit = wanted;
            let request = WorkRequest {
                credit,
                acts: self.complete_some(),
                ..Default::default()
            };
            let sent = tokio::time::timeout(CALL_TIMEOUT, requests.send(request)).await;
            if !matches!(sent, Ok(Ok(()))) {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Continues the session: names what it holds, and repeats what was not answered.
    fn hello_request(&mut self) -> WorkRequest {
        let ending = self.ending.values().map(|(task, _)| task);
        let held = self.held.iter().chain(ending).map(|task| WorkLease {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            ..WorkLease::default()
        });
        let limited = keyed_limits::QUEUES.map(str::to_owned);
        let queues = (0..QUEUES)
            .map(|number| format!("q{number}"))
            .chain(limited);
        let hello = WorkHello {
            claim: Some(GetNextTaskRequest {
                queues: queues.collect(),
                worker: self.name.clone(),
                ..Default::default()
            }),
            held: held.collect(),
            session: self.name.clone(),
        };
        self.record_requested(SLOTS);
        let ending = self.ending.iter();
        WorkRequest {
            hello: Some(hello),
            credit: SLOTS,
            acts: ending
                .map(|(id, (task, _))| complete_operation(*id, task))
                .collect(),
            ..Default::default()
        }
    }

    fn record_requested(&mut self, tasks: i64) {
        let now_ms = now_ms();
        self.asked_ms.extend((0..tasks).map(|_| now_ms));
    }

    fn handle_response(&mut self, response: WorkResponse) {
        for task in response.tasks {
            let lease = Lease {
                holder: self.name.clone(),
                asked_ms: self.asked_ms.remove(0),
                told_ms: now_ms(),
            };
            let what = format!("{} gets {} {}", self.name, task.uuid, task.attempt);
            with_world(|world| world.record_event("streamed", &what));
            with_history(|told| told.record_lease(&task, lease));
            self.held.push(task);
        }
        for answer in response.answers {
            let ended = self.ending.remove(&answer.id);
            let code = Code::from(answer.code);
            let what = format!("{} finishes a task: {code:?} {}", self.name, answer.message);
            with_world(|world| world.record_event("act", &what));
            match (ended, code) {
                (Some((task, asked_ms)), Code::Ok) => {
                    with_history(|told| told.record_completion(&task, asked_ms));
                }
                // Nothing was done, or nobody knows: it is sent again.
                (Some(ended), Code::Unavailable | Code::Unknown) => {
                    self.held.push(ended.0);
                }
                _ => {}
            }
        }
        for lost in response.lost {
            self.held
                .retain(|task| (&task.uuid, task.attempt) != (&lost.uuid, lost.attempt));
        }
    }

    /// Completes some of the tasks.
    fn complete_some(&mut self) -> Vec<WorkAct> {
        let chance = &mut self.chance;
        let ready = self
            .held
            .extract_if(.., |_| chance.random_bool(COMPLETE_PROBABILITY))
            .collect::<Vec<Task>>();
        let acts = ready.into_iter().map(|task| {
            self.last_id += 1;
            with_history(|told| told.limited.record_possible_end(&task, None));
            let act = complete_operation(self.last_id, &task);
            self.ending.insert(self.last_id, (task, now_ms()));
            act
        });
        acts.collect()
    }
}

fn complete_operation(id: i64, task: &Task) -> WorkAct {
    let complete = CompleteTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        result: Some(expected_result(&task.uuid, task.attempt).into()),
        ..Default::default()
    };
    WorkAct {
        id,
        act: Some(Act::Complete(complete)),
        key: String::new(),
    }
}
