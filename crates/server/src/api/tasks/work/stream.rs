//! One worker stream, from its first message to its end.
//!
//! A worker's completion and its next claim share one log entry. That doubles the throughput of a single worker, and adds
//! a sixth with 64 (`corndogs bench work` against `bench drain`).

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tonic::{Status, Streaming};

use super::leases::{Leases, MAX_RESPONSE_BYTES};
use super::operations::PendingOperation;
use super::pending_claims::{FinishedClaim, PendingClaims};
use super::prefetch::Prefetch;
use super::receipts::Receipts;
use super::response_body::Outgoing;
use super::session;
use crate::access::{ResolvedCaller, RoleScope};
use crate::api::convert::responses;
use crate::api::convert::validate;
use crate::api::request::authorization::WORK;
use crate::api::request::backend::Backend;
use crate::api::request::deliveries::{Deliveries, Delivery};
use crate::api::request::origin::CallOrigin;
use crate::api::tasks::capabilities::{Capabilities, queues_of};
use crate::api::tasks::worker_identity;
use crate::clock;
use crate::node::health::Health;
use crate::node::{Node, NodeError, STREAM_CLAIM_BYTES, WorkerRegistration};
use crate::proto::durable::Claim;
use crate::proto::v1alpha1::{
    GetNextTaskRequest, WorkAnswer, WorkHello, WorkRequest, WorkResponse,
};
use crate::queue::base::response_size::response_bytes;
use crate::queue::rules::prefetch::function_id;
use crate::queue::{Outcome, TaskRow};
use crate::store::lease_events::{LeaseEvent, LeaseFeed};
use crate::store::rows::Task;

/// The maximum number of operations that a stream adds to one log entry.
pub(super) const MAX_OPERATIONS_PER_BATCH: usize = 1000;
/// The maximum number of batches in progress. At this limit, the stream stops reading requests.
const MAX_PENDING_BATCHES: usize = 16;
/// The limit while all of them together are small. Each slot of a busy worker sends its own messages.
const MAX_SMALL_BATCHES: usize = 128;
const SMALL_BATCHES_BYTES: usize = 256 << 10;
/// The maximum number of buffered operation results. At this limit, they are sent even if more requests are arriving.
const MAX_BUFFERED_RESPONSES: usize = 1000;
/// The maximum interval between responses.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait after a rejected claim.
pub(super) const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a leaderless node keeps its streams open after it starts rejecting calls.
const LEADERLESS_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The minimum lifetime of a stream; random jitter of up to the same duration is added. The worker then reconnects,
/// possibly to another node.
const MIN_LIFETIME: Duration = Duration::from_secs(600);
/// The maximum time by which a stream ends before the worker's credentials expire. The worker then reconnects with new
/// credentials.
const CREDENTIAL_EXPIRY_MARGIN: Duration = Duration::from_secs(30);
/// How long a worker has to close a stream after the server starts shutting it down.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often receipts are checked, and a damaged payload is read again.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The sender for a stream's responses.
pub type ResponseSender = mpsc::Sender<Outgoing>;
/// A batch of operations, its encoded size, and the outcomes.
pub(super) type FinishedBatch = (
    Vec<PendingOperation>,
    usize,
    Result<Vec<Outcome>, NodeError>,
);
pub(super) type StreamFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// One worker stream.
pub(super) struct WorkerStream {
    /// Identifies the stream in its session's fence.
    pub(super) id: u64,
    pub(super) backend: Arc<Backend>,
    pub(super) origin: CallOrigin,
    /// The stream's caller, according to the current access rules.
    pub(super) known: ResolvedCaller,
    /// The stream's claim; `None` if the worker requests no tasks.
    pub(super) claim: Option<Claim>,
    /// Lists the worker as connected, if it requests tasks.
    registration: Option<WorkerRegistration>,
    pub(super) news: LeaseFeed,
    pub(super) leases: Leases,
    pub(super) receipts: Receipts,
    pub(super) acting: FuturesUnordered<StreamFuture<FinishedBatch>>,
    pub(super) acting_bytes: usize,
    pub(super) answers: Vec<WorkAnswer>,
    /// The delayed results of operations that lacked disk space.
    pub(super) rejections: FuturesUnordered<StreamFuture<WorkAnswer>>,
    /// Ends when the leases of tasks that wait for credit must be extended again.
    pub(super) extending: Option<StreamFuture<()>>,
    /// Whether the last response contained only tasks, because the first of them left no space for operation results.
    pub(super) is_tasks_turn: bool,
    pub(super) claims: PendingClaims,
    pub(super) deliveries: Arc<Deliveries>,
    /// The memory of the tasks that are ready for delivery.
    unsent: Vec<Delivery>,
    /// The tasks that arrived during the current claim. Until that ends, the leader may release them.
    withheld: Vec<Arc<Task>>,
    /// Cancels the current claim if it is waiting.
    pub(super) stop: Option<oneshot::Sender<()>>,
    /// The states of the `is_drained` and `is_leaving` notices to the worker.
    pub(super) drained: StopNotice,
    pub(super) leaving: StopNotice,
    /// Whether the worker has closed its side of the stream.
    pub(super) is_closed: bool,
    /// When the last response was sent.
    pub(super) spoke_at: Duration,
    /// Whether a keepalive response is due.
    pub(super) is_silent: bool,
    /// The capabilities that were sent last.
    announced: Option<Capabilities>,
    /// The part of the credit that the worker uses for prefetching.
    pub(super) fixed_prefetch: u64,
    /// Stays empty unless the worker uses automatic prefetch.
    pub(super) prefetch: Prefetch,
    /// Identifies the worker in its releases.
    pub(super) instance_id: u64,
}

/// The state of a notice that is sent once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopNotice {
    No,
    Due,
    Done,
}

impl WorkerStream {
    /// Takes over the session specified in the first message.
    pub async fn open(
        backend: Arc<Backend>,
        origin: CallOrigin,
        deliveries: Arc<Deliveries>,
        first: WorkRequest,
    ) -> Result<Self, Status> {
        let Some(hello) = first.hello else {
            return Err(Status::invalid_argument(
                "hello: is required in the first message",
            ));
        };
        backend.permits.authorize("Work", &origin, &hello).await?;
        let known = backend.permits.authenticate(&origin)?;
        let WorkHello {
            claim,
            held,
            session,
        } = hello;
        validate::name("hello.session", &session)?;
        let session = match session.as_str() {
            "" => clock::random_uuid().to_string(),
            _ => session::scoped_name(&backend, &known.caller, session)?,
        };
        let claim = claim
            .map(|claim| translate_claim(&backend, &origin, claim, &session))
            .transpose()?;
        let id = clock::random_u64();
        let (mut leases, news) =
            session::resume(&backend, &known.caller, (session, id), &held).await?;
        leases.accepts_overdraft = worker_identity::has_automatic_prefetch(&origin);
        let mut stream = Self {
            registration: claim
                .as_ref()
                .map(|claim| worker_identity::register(&backend.node, &origin, claim)),
            fixed_prefetch: worker_identity::prefetch(&origin),
            prefetch: Prefetch::default(),
            instance_id: worker_identity::instance_id(&origin),
            id,
            backend,
            origin,
            known,
            claim,
            news,
            leases,
            receipts: Receipts::default(),
            acting: FuturesUnordered::new(),
            acting_bytes: 0,
            answers: Vec::new(),
            rejections: FuturesUnordered::new(),
            extending: None,
            is_tasks_turn: false,
            claims: PendingClaims::default(),
            deliveries,
            unsent: Vec::new(),
            withheld: Vec::new(),
            stop: None,
            drained: StopNotice::No,
            leaving: StopNotice::No,
            is_closed: false,
            spoke_at: clock::monotonic(),
            // A worker that already holds tasks needs the capabilities immediately.
            is_silent: !held.is_empty(),
            announced: None,
        };
        let rest = WorkRequest {
            hello: None,
            ..first
        };
        stream.handle_request(rest).await?;
        Ok(stream)
    }

    /// Serves the stream until the worker has closed its side and all responses have been sent.
    pub async fn run(
        &mut self,
        mut requests: Streaming<WorkRequest>,
        responses: &ResponseSender,
    ) -> Result<(), Status> {
        let mut health = self.backend.node.health().subscribe();
        let mut rules = self.backend.permits.guard.clone();
        let mut silence = pin!(sleep(KEEPALIVE_INTERVAL));
        let mut ends = pin!(sleep(self.lifetime()));
        let mut check = pin!(sleep(CHECK_INTERVAL));
        let mut is_gone = pin!(responses.closed());
        loop {
            self.claim_more();
            if self.is_closed && self.is_idle() && !self.has_pending_output() {
                return Ok(());
            }
            let is_full = self.answers.len() >= MAX_BUFFERED_RESPONSES;
            tokio::select! {
                biased;
                () = &mut is_gone => return Ok(()),
                news = self.news.recv() => {
                    let why = "another stream has taken over this session, or the node's state was replaced";
                    self.handle_lease_event(news.ok_or_else(|| Status::aborted(why))?);
                }
                Some(acted) = self.acting.next() => self.finish_operations(acted),
                Some(answer) = self.rejections.next() => self.answers.push(answer),
                Some(()) = OptionFuture::from(self.extending.as_mut()) => self.extending = None,
                Some(claim) = self.claims.next() => self.finish_claim(claim)?,
                room = responses.reserve(), if is_full => self.send_response(room.ok()),
                request = requests.next(), if self.reads_requests() => {
                    match request.transpose()? {
                        Some(request) => self.handle_request(request).await?,
                        None => {
                            self.is_closed = true;
                            self.stop = None;
                        }
                    }
                }
                room = responses.reserve(), if self.has_pending_output() => self.send_response(room.ok()),
                () = rules.changed() => {
                    self.reauthorize()?;
                    if self.leaving == StopNotice::No {
                        ends.set(sleep(self.lifetime()));
                    }
                }
                changed = health.changed() => {
                    changed.map_err(|_| reconnect_error())?;
                    let now = health.borrow_and_update().clone();
                    match now {
                        Health::Ready | Health::Tight(_) => {}
                        Health::ReadOnly(_) | Health::CannotCommit | Health::Draining => {
                            self.begin_shutdown();
                            ends.set(sleep(CLOSE_TIMEOUT));
                        }
                        _ => wait_for_recovery(&self.backend.node).await?,
                    }
                }
                () = &mut ends => {
                    if self.leaving != StopNotice::No {
                        return Err(reconnect_error());
                    }
                    self.begin_shutdown();
                    ends.set(sleep(CLOSE_TIMEOUT));
                }
                () = &mut check, if self.leases.has_damaged() || self.receipts.is_pending() => {
                    self.retry_damaged();
                    self.check_receipts();
                    check.set(sleep(CHECK_INTERVAL));
                }
                () = &mut silence => silence.set(sleep(self.check_keepalive())),
            }
        }
    }

    fn reads_requests(&self) -> bool {
        let limit = match self.acting_bytes < SMALL_BATCHES_BYTES {
            true => MAX_SMALL_BATCHES,
            false => MAX_PENDING_BATCHES,
        };
        !self.is_closed && self.acting.len() < limit
    }

    /// Reads the rows again, since an operator may have replaced a payload.
    fn retry_damaged(&mut self) {
        if !self.leases.has_damaged() {
            return;
        }
        self.leases.retry_damaged(|task| {
            let current = session::leased_task(&self.backend, task.uuid, task.attempt).ok()?;
            current.filter(|task| responses::payload_of(task).is_ok())
        });
        if self.leases.has_next_task() {
            // A waiting claim counts on the credit that these tasks now use.
            self.stop = None;
        }
    }

    /// Determines whether a keepalive response is due. Returns the time until the next check.
    fn check_keepalive(&mut self) -> Duration {
        // A stream makes no further calls, but its worker is not locked out while it is open.
        self.backend
            .permits
            .record_acceptance("Work", &self.origin, &self.known);
        let quiet = clock::monotonic().saturating_sub(self.spoke_at);
        self.is_silent = quiet >= KEEPALIVE_INTERVAL;
        KEEPALIVE_INTERVAL
            .saturating_sub(quiet)
            .max(CLAIM_RETRY_DELAY)
    }

    /// Checks the worker after the access rules change, and ends the stream if the worker may no longer claim.
    /// Operations are authorized individually.
    fn reauthorize(&mut self) -> Result<(), Status> {
        self.known = self.backend.permits.authenticate(&self.origin)?;
        for queue in self.claim.iter().flat_map(queues_of) {
            self.known
                .caller
                .require_role(WORK, RoleScope::Queue(queue))?;
        }
        Ok(())
    }

    /// Handles a message from the worker.
    async fn handle_request(&mut self, request: WorkRequest) -> Result<(), Status> {
        if request.hello.is_some() {
            let why = "hello: is allowed only in the first message";
            return Err(Status::invalid_argument(why));
        }
        self.receipts.record_message(clock::monotonic());
        self.leases.grant_credit(request.credit)?;
        if request.drain && self.drained == StopNotice::No {
            self.drained = StopNotice::Due;
            if let Some(registration) = &self.registration {
                registration.mark_draining();
            }
            self.stop = None;
            self.report_stopping();
        }
        if let Some((registration, abandoned)) = self.registration.as_ref().zip(request.abandoned) {
            registration.set_abandoned(abandoned.count, abandoned.occupied_slots);
        }
        let mut acts = request.acts.into_iter();
        while acts.len() > 0 {
            self.propose_operations(acts.by_ref().take(MAX_OPERATIONS_PER_BATCH))
                .await;
            if acts.len() > 0 {
                // Yield to other work on this thread. Yielding after a small batch would only split operations that
                // could share one log entry.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Handles a change to the session's leases.
    fn handle_lease_event(&mut self, news: LeaseEvent) {
        match news {
            LeaseEvent::Claimed(task) if self.claims.is_empty() => self.make_ready(task),
            news => self.withhold_or_end(news),
        }
    }

    fn withhold_or_end(&mut self, news: LeaseEvent) {
        match news {
            LeaseEvent::Claimed(task) => {
                // The task may come from an earlier claim, while the current one waits.
                self.stop = None;
                self.withheld.push(task);
            }
            LeaseEvent::Ended { uuid, .. } => {
                if let Some(at) = self.withheld.iter().position(|task| task.uuid == uuid) {
                    let task = self.withheld.remove(at);
                    self.end_hold_of_undelivered(&task);
                }
                self.prefetch.record_lease_end(uuid);
                self.leases.apply_event(news);
                if !self.leases.has_next_task() {
                    self.unsent.clear();
                }
            }
        }
    }

    /// Before cluster version 2, several callers could share a session, so tasks from queues that this caller may not
    /// work on are ignored.
    fn make_ready(&mut self, task: Arc<Task>) {
        if !self
            .known
            .caller
            .has_role(WORK, RoleScope::Queue(&task.queue))
        {
            return;
        }
        if self.leases.accepts_overdraft {
            self.prefetch.record_delivery(task.uuid, function_id(&task));
        }
        self.leases.apply_event(LeaseEvent::Claimed(task));
    }

    pub(super) fn handle_queued_events(&mut self) {
        while let Ok(news) = self.news.try_recv() {
            self.handle_lease_event(news);
        }
    }

    /// The tasks of a claim that has just ended, and of later claims that are applied already.
    fn take_withheld(&mut self) -> Vec<Arc<Task>> {
        while let Ok(news) = self.news.try_recv() {
            self.withhold_or_end(news);
        }
        std::mem::take(&mut self.withheld)
    }

    fn finish_claim(&mut self, claim: FinishedClaim) -> Result<(), Status> {
        match claim.filled_after {
            Some(took) => self.prefetch.record_claim(took, clock::monotonic()),
            None => self.prefetch.suspend(),
        }
        let (reserved, mut tasks) = (claim.memory, self.take_withheld());
        for task in &tasks {
            self.make_ready(task.clone());
        }
        if reserved.is_some() {
            tasks.extend(self.load_redeliveries()?);
        }
        if self.leases.has_next_task() {
            let budget = &self.deliveries.budget;
            let memory = budget.settle(reserved, tasks.iter().map(Arc::as_ref));
            self.unsent.push(self.deliveries.begin(memory));
        }
        Ok(())
    }

    /// Makes the next tasks that the worker never received ready for delivery, and returns them.
    fn load_redeliveries(&mut self) -> Result<Vec<Arc<Task>>, Status> {
        let (mut loaded, mut bytes) = (Vec::new(), 0);
        while bytes < STREAM_CLAIM_BYTES
            && let Some(next) = self.leases.take_redelivery()
        {
            if let Some(task) = session::leased_task(&self.backend, next.uuid, next.attempt)? {
                bytes += response_bytes(&task);
                self.leases.apply_event(LeaseEvent::Claimed(task.clone()));
                loaded.push(task);
            }
        }
        Ok(loaded)
    }

    /// Returns the tasks of the last claims, so that a worker that has disappeared costs them no attempt.
    pub async fn close(mut self) {
        (self.stop, self.registration) = (None, None);
        self.record_starts(true);
        // Dropping the operations would cancel those that are not in the log yet, and so repeat finished tasks.
        let acting = tokio::time::timeout(CLOSE_TIMEOUT, std::mem::take(&mut self.acting).count());
        _ = tokio::join!(acting, self.release_withheld());
    }

    async fn release_withheld(&mut self) {
        if self.claims.is_empty() {
            return;
        }
        // If a claim doesn't end, its tasks stay with the session.
        let mut reserved = None;
        while let Ok(Some(claim)) = tokio::time::timeout(CLOSE_TIMEOUT, self.claims.next()).await {
            reserved = claim.memory;
        }
        let withheld = self.take_withheld();
        let _memory = self
            .deliveries
            .budget
            .settle(reserved, withheld.iter().map(Arc::as_ref));
        if let Some(claim) = &self.claim
            && !withheld.is_empty()
        {
            let tasks = withheld.iter().map(Arc::as_ref).collect();
            let node = &self.backend.node;
            node.release_undelivered(&claim.session, self.id, tasks)
                .await;
        }
    }

    /// Stops claiming. Tasks from a claim in progress are still delivered.
    fn begin_shutdown(&mut self) {
        if self.leaving == StopNotice::No {
            self.leaving = StopNotice::Due;
            self.stop = None;
        }
    }

    /// The remaining lifetime of the stream, which ends before the worker's credentials expire.
    fn lifetime(&self) -> Duration {
        let end = self.known.caller.expires_at;
        let left = end.map(|end| end.saturating_sub(clock::monotonic()));
        left.map_or_else(jittered_lifetime, |left| {
            jittered_lifetime().min(left - CREDENTIAL_EXPIRY_MARGIN.min(left / 2))
        })
    }

    /// Whether no operation or claim is in progress.
    fn is_idle(&self) -> bool {
        self.acting.is_empty() && self.rejections.is_empty() && self.claims.is_empty()
    }

    /// Whether no claim is in progress and no task is ready for delivery.
    fn has_delivered_all(&self) -> bool {
        self.claims.is_empty() && !self.leases.has_next_task()
    }

    fn has_pending_output(&self) -> bool {
        let is_ending = [self.drained, self.leaving].contains(&StopNotice::Due);
        self.is_silent
            || !self.answers.is_empty()
            || self.leases.has_pending_output()
            || (is_ending && self.has_delivered_all())
    }

    /// Sends the pending tasks, operation results and notices.
    fn send_response(&mut self, room: Option<mpsc::Permit<'_, Outgoing>>) {
        // No permit means that the worker has disconnected, which ends the stream.
        let Some(room) = room else { return };
        // Alternate, so that a large task and a steady flow of operation results cannot starve each other.
        self.is_tasks_turn = !self.is_tasks_turn && self.leases.needs_own_response();
        let (mut response, mut room_bytes) = match self.is_tasks_turn {
            true => (WorkResponse::default(), MAX_RESPONSE_BYTES),
            false => self.leases.begin_response(&mut self.answers),
        };
        while let Some(task) = self.leases.next_task(room_bytes) {
            room_bytes = room_bytes.saturating_sub(response_bytes(&task));
            match responses::claimed_task_to_proto(&TaskRow::Live(task.clone())) {
                Ok(task) => response.tasks.push(task),
                Err(_) => self.leases.postpone_damaged(task),
            }
        }
        self.announce_capabilities(&mut response);
        if response.tasks.is_empty() && self.has_delivered_all() {
            let due = |said: &mut StopNotice| {
                let is_due = *said == StopNotice::Due;
                if is_due {
                    *said = StopNotice::Done;
                }
                is_due
            };
            response.is_drained = !self.leases.has_damaged() && due(&mut self.drained);
            response.is_leaving = due(&mut self.leaving);
        }
        (self.is_silent, self.spoke_at) = (false, clock::monotonic());
        if response.tasks.iter().any(|task| task.reports_handler) {
            self.receipts.record_delivery(self.spoke_at);
        }
        let memory = match self.leases.has_next_task() {
            true => Vec::new(),
            false => std::mem::take(&mut self.unsent),
        };
        room.send(Ok((response, memory)));
    }

    fn announce_capabilities(&mut self, response: &mut WorkResponse) {
        let queues = self.claim.iter().flat_map(queues_of);
        let current = Capabilities::read(&self.backend.node, queues);
        response.takes_further_tasks = !response.tasks.is_empty();
        if self.announced.replace(current) != Some(current) {
            response.capabilities = current.names();
        }
    }
}

fn translate_claim(
    backend: &Backend,
    origin: &CallOrigin,
    request: GetNextTaskRequest,
    session: &str,
) -> Result<Claim, Status> {
    let mut claim = backend
        .translator
        .claim(request)
        .map_err(|why| why.nested_in("hello.claim"))?;
    session.clone_into(&mut claim.session);
    claim.worker_id = worker_identity::claimer_id(origin, &claim);
    worker_identity::declare_reports(origin, &mut claim);
    Ok(claim)
}

/// Returns a random stream lifetime.
fn jittered_lifetime() -> Duration {
    let more_ms = clock::random_u64() % MIN_LIFETIME.as_millis() as u64;
    MIN_LIFETIME + Duration::from_millis(more_ms)
}

fn reconnect_error() -> Status {
    Status::unavailable("the node is closing this stream; reconnect to any node")
}

/// Gives an unavailable node a grace period to recover.
async fn wait_for_recovery(node: &Node) -> Result<(), Status> {
    sleep(LEADERLESS_GRACE_PERIOD).await;
    match node.health().get().read_rejection() {
        Some(why) => Err(Status::unavailable(why)),
        None => Ok(()),
    }
}
