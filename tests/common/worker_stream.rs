//! A worker's end of a stream.

use std::time::Duration;

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use super::{Api, TEST_TIMEOUT};

/// Longer than the server needs to hand over a task, shorter than any wait for one.
const QUIET_PERIOD: Duration = Duration::from_millis(400);

/// A worker's stream, with everything that came over it so far.
pub struct Worker {
    pub requests: mpsc::Sender<WorkRequest>,
    pub responses: Streaming<WorkResponse>,
    last_id: i64,
    pub tasks: Vec<Task>,
    pub answers: Vec<WorkAnswer>,
    pub lost: Vec<WorkLease>,
    pub is_drained: bool,
    pub is_leaving: bool,
    pub takes_further_tasks: bool,
    /// Each list that the server has announced.
    pub capabilities: Vec<Vec<String>>,
}

/// The first message of a session that still holds these tasks. Leases last for a minute.
pub fn hello(session: &str, held: &[&Task]) -> WorkRequest {
    let lease = |task: &&Task| WorkLease {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..WorkLease::default()
    };
    WorkRequest {
        hello: Some(WorkHello {
            claim: Some(GetNextTaskRequest {
                queue: "q".into(),
                worker: "w".into(),
                override_timeout: 60,
                ..Default::default()
            }),
            held: held.iter().map(lease).collect(),
            session: session.into(),
        }),
        ..Default::default()
    }
}

/// Lets the stream bring this many tasks in all.
pub fn credit(credit: i64) -> WorkRequest {
    WorkRequest {
        credit,
        ..Default::default()
    }
}

impl Worker {
    pub async fn open(api: &Api, hello: WorkRequest) -> Self {
        Self::try_open(api, hello).await.unwrap()
    }

    /// The same, where the node may refuse it.
    pub async fn try_open(api: &Api, hello: WorkRequest) -> Result<Self, Status> {
        Self::open_with_metadata(api, Request::new(()), hello).await
    }

    /// The same, with the metadata of a request.
    pub async fn open_with_metadata(
        api: &Api,
        by: Request<()>,
        hello: WorkRequest,
    ) -> Result<Self, Status> {
        let (requests, stream) = mpsc::channel(8);
        requests.send(hello).await.unwrap();
        let mut client = api.client.clone();
        let responses = client
            .work(by.map(|()| ReceiverStream::new(stream)))
            .await?;
        Ok(Self {
            requests,
            responses: responses.into_inner(),
            last_id: 0,
            tasks: Vec::new(),
            answers: Vec::new(),
            lost: Vec::new(),
            is_drained: false,
            is_leaving: false,
            takes_further_tasks: false,
            capabilities: Vec::new(),
        })
    }

    pub async fn send(&self, request: WorkRequest) {
        self.requests.send(request).await.unwrap();
    }

    /// Takes responses until the condition holds.
    pub async fn receive_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            let next = tokio::time::timeout(TEST_TIMEOUT, self.responses.message()).await;
            let response = next.unwrap_or_else(|_| panic!("never: {what}"));
            self.record_response(response.unwrap().unwrap_or_else(|| panic!("ended: {what}")));
        }
    }

    /// Takes responses for a moment, in which nothing that matters should come.
    pub async fn receive_briefly(&mut self) {
        let until = tokio::time::Instant::now() + QUIET_PERIOD;
        while let Ok(response) = tokio::time::timeout_at(until, self.responses.message()).await {
            self.record_response(response.unwrap().unwrap());
        }
    }

    fn record_response(&mut self, response: WorkResponse) {
        self.tasks.extend(response.tasks);
        self.answers.extend(response.answers);
        self.lost.extend(response.lost);
        self.is_drained |= response.is_drained;
        self.is_leaving |= response.is_leaving;
        self.takes_further_tasks |= response.takes_further_tasks;
        if !response.capabilities.is_empty() {
            self.capabilities.push(response.capabilities);
        }
    }

    /// Does acts in one message, and returns their answers in order.
    pub async fn send_operations(&mut self, acts: Vec<Option<Act>>) -> Vec<WorkAnswer> {
        let from = self.last_id;
        let acts: Vec<WorkAct> = acts
            .into_iter()
            .map(|act| {
                self.last_id += 1;
                WorkAct {
                    id: self.last_id,
                    act,
                    key: String::new(),
                }
            })
            .collect();
        let count = acts.len();
        self.send(WorkRequest {
            acts,
            ..Default::default()
        })
        .await;
        self.receive_until("answers", |worker| worker.answers.len() == count)
            .await;
        let mut answers = std::mem::take(&mut self.answers);
        answers.sort_by_key(|answer| answer.id);
        let ids = answers.iter().map(|answer| answer.id);
        assert!(ids.eq(from + 1..=self.last_id));
        answers
    }

    pub async fn complete(&mut self, task: &Task) -> WorkAnswer {
        let act = Act::Complete(complete_by_attempt(task));
        self.send_operations(vec![Some(act)]).await.remove(0)
    }

    /// The status with which the server ends the stream; OK if it just ends.
    pub async fn wait_for_end(&mut self) -> Status {
        loop {
            match tokio::time::timeout(TEST_TIMEOUT, self.responses.message()).await {
                Ok(Ok(Some(response))) => self.record_response(response),
                Ok(Ok(None)) => return Status::ok(""),
                Ok(Err(status)) => return status,
                Err(_) => panic!("the stream goes on"),
            }
        }
    }
}

/// Completes a task as the attempt that holds it.
pub fn complete_by_attempt(task: &Task) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..Default::default()
    }
}
