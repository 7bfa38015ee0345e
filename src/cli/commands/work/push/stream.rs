//! The worker stream and its flow control.

use std::time::Duration;

use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status};

use crate::cli::commands::work::retrying_client::RetryingClient;
use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::clock;
use crate::proto::v1alpha1::{
    GetNextTaskRequest, WorkAct, WorkHello, WorkLease, WorkRequest, WorkResponse,
};

/// Operations are split into messages of this size, far below the server's default limit.
const MAX_BATCH_BYTES: usize = 32 << 10;
/// A healthy node sends a message every ten seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A series of streams that share one session, and therefore its leases.
pub struct WorkStream {
    pub server: RetryingClient,
    flags: ClientFlags,
    hello: WorkHello,
    /// Bounded by the number of unacknowledged operations.
    requests: mpsc::UnboundedSender<WorkRequest>,
    responses: LocalBoxStream<'static, Result<WorkResponse, Status>>,
    pub flow: Flow,
}

/// The state of the current stream.
#[derive(Default)]
pub struct Flow {
    credit: usize,
    pub delivered: usize,
    /// Whether the credit was withdrawn, after which only a new stream can deliver tasks.
    pub is_draining: bool,
    is_drained: bool,
    heard_at: Duration,
}

impl Flow {
    /// Whether the server may still deliver a task.
    pub fn expects_tasks(&self) -> bool {
        self.credit > self.delivered && !self.is_drained
    }

    pub fn is_silent(&self, now: Duration) -> bool {
        now > self.heard_at + IDLE_TIMEOUT
    }
}

impl WorkStream {
    pub fn open(server: RetryingClient, flags: ClientFlags, claim: GetNextTaskRequest) -> Self {
        let mut stream = Self {
            server,
            flags,
            hello: WorkHello {
                claim: Some(claim),
                held: Vec::new(),
                session: clock::random_uuid().to_string(),
            },
            requests: mpsc::unbounded_channel().0,
            responses: stream::empty().boxed_local(),
            flow: Flow::default(),
        };
        stream.reopen(Vec::new(), Duration::ZERO);
        stream
    }

    /// Replaces the stream. Messages are buffered until the new one opens, after `delay`.
    pub fn reopen(&mut self, held: Vec<WorkLease>, delay: Duration) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let hello = Some(WorkHello {
            held,
            ..self.hello.clone()
        });
        _ = requests.send(WorkRequest {
            hello,
            ..WorkRequest::default()
        });
        let request = self.server.request(UnboundedReceiverStream::new(receiver));
        // A new connection lets a load balancer choose another node. If a credential file is invalid at the moment,
        // the first connection still has its last valid version.
        let mut service = match self.flags.connect_lazily() {
            Ok((channel, _)) => TaskService::from_channel(channel),
            Err(_) => self.server.service.clone(),
        };
        let opened = async move {
            sleep(delay).await;
            service.work(request).await.map(Response::into_inner)
        };
        self.requests = requests;
        self.responses = stream::once(opened).try_flatten().boxed_local();
        self.flow = Flow {
            heard_at: clock::monotonic() + delay,
            ..Flow::default()
        };
    }

    /// Waits for the next response. After an error, the stream must be reopened.
    pub async fn receive(&mut self) -> Result<WorkResponse, Status> {
        let closed = || Status::unavailable("the node closed the worker stream");
        let response = self.responses.try_next().await?.ok_or_else(closed)?;
        self.flow.heard_at = clock::monotonic();
        self.flow.delivered += response.tasks.len();
        self.flow.is_drained |= response.is_drained;
        Ok(response)
    }

    /// Sends operations, and requests a task for each free slot. `None` withdraws earlier requests for tasks.
    pub fn send(&mut self, acts: impl Iterator<Item = WorkAct>, free_slots: Option<usize>) {
        let (mut request, mut bytes) = (WorkRequest::default(), 0);
        for act in acts {
            let length = act.encoded_len();
            if bytes > 0 && bytes + length > MAX_BATCH_BYTES {
                // `receive` reports a broken stream.
                _ = self.requests.send(std::mem::take(&mut request));
                bytes = 0;
            }
            bytes += length;
            request.acts.push(act);
        }
        let flow = &mut self.flow;
        match free_slots {
            Some(free) if flow.delivered + free > flow.credit => {
                flow.credit = flow.delivered + free;
                request.credit = flow.credit as i64;
            }
            None if flow.expects_tasks() && !flow.is_draining => {
                (flow.is_draining, request.drain) = (true, true);
            }
            _ => {}
        }
        if request != WorkRequest::default() {
            _ = self.requests.send(request);
        }
    }
}
