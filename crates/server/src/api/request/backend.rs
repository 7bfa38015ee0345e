//! The state that all call handlers share.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tonic::Status;
use uuid::Uuid;

use super::authorization::Authorizer;
use super::command_context::CommandContext;
use crate::api::convert::response_budget::{Detail, ResponseBudget};
use crate::api::convert::translator::Translator;
use crate::api::wire::reason::Reason;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::config::Config;
use crate::diagnostics::failure_counts::FailureCounter;
use crate::diagnostics::incident_log::Webhook;
use crate::diagnostics::worker_roster::RosterCache;
use crate::node::Node;
use crate::proto::durable::{WriteRecords, command::Kind};
use crate::proto::v1alpha1::Task;
use crate::queue::{Outcome, TaskRow};

/// The maximum number of concurrent list calls; further calls wait. Each holds a page of up to 4 MiB.
const MAX_CONCURRENT_LISTS: usize = 8;

/// The state that all call handlers share.
pub struct Backend {
    /// The node that stores the tasks.
    pub node: Node,
    /// Authenticates and authorizes callers.
    pub permits: Arc<Authorizer>,
    /// Translates requests, using the configured defaults and limits.
    pub translator: Translator,
    /// The maximum size of a request, in bytes.
    pub max_message: usize,
    /// How long responses to calls with an idempotency key are retained.
    pub idempotency_window: Duration,
    /// How long archived tasks are retained unless their queue overrides it; `None` means indefinitely.
    pub archive_retention: Option<Duration>,
    /// Limits the number of concurrent list calls.
    pub lists: Semaphore,
    /// The failure counts of live tasks.
    pub tally: Arc<FailureCounter>,
    /// The workers of all nodes.
    pub roster: RosterCache,
    /// The recipient of notifications.
    pub webhook: Option<Webhook>,
    /// The wait that causes a notification, unless the queue has its own; `None` means any wait is acceptable.
    pub acceptable_wait: Option<Duration>,
}

impl Backend {
    /// Creates a backend for the authorizer's node.
    pub fn new(permits: Arc<Authorizer>, translator: Translator, config: &Config) -> Self {
        Self {
            tally: FailureCounter::start(&permits.node),
            roster: RosterCache::default(),
            node: permits.node.clone(),
            permits,
            translator,
            max_message: config.max_message,
            idempotency_window: config.idempotency_window,
            archive_retention: config.archive_retention,
            webhook: Webhook::of(config),
            acceptable_wait: config.acceptable_wait,
            lists: Semaphore::new(MAX_CONCURRENT_LISTS),
        }
    }

    /// Returns a generator of uuids for new tasks.
    pub fn uuid_generator(&self) -> impl Fn() -> Uuid {
        || self.node.clock().task_uuid()
    }

    /// Checks writes against the size limit of records.
    ///
    /// # Errors
    /// If their namespace is full.
    pub fn admit_records(&self, command: &WriteRecords) -> Result<(), Status> {
        match self.node.admit_records(command).map_err(to_status)? {
            true => Ok(()),
            false if self.node.is_full_of_entries(command).map_err(to_status)? => {
                Err(Reason::EntriesFull.attach(namespace_full(&command.namespace)))
            }
            false => Err(Reason::RecordsFull.attach(namespace_full(&command.namespace))),
        }
    }

    /// Binds a command to its context and proposes it. The payloads of the outcome are not loaded.
    pub fn execute(
        &self,
        mut kind: Kind,
        terms: CommandContext,
    ) -> impl Future<Output = Result<Outcome, Status>> + use<> {
        let envelope = terms.bind_with_envelope(&mut kind);
        let outcome = self.node.execute_with_envelope(kind, envelope);
        async move { outcome.await.map_err(to_status) }
    }

    /// Proposes a command whose outcome is an optional task, and returns the complete task.
    ///
    /// # Errors
    /// If the command fails or is rejected.
    pub async fn execute_for_task(
        &self,
        kind: Kind,
        terms: CommandContext,
    ) -> Result<Option<Task>, Status> {
        let outcome = self.execute(kind, terms).await?;
        self.load_task(outcome, Detail::COMPLETE).await
    }

    /// Converts the optional task of an outcome.
    ///
    /// # Errors
    /// If the command was rejected, or the payload stays unreadable.
    pub async fn load_task(
        &self,
        mut outcome: Outcome,
        detail: Detail,
    ) -> Result<Option<Task>, Status> {
        self.load_payloads(&mut outcome, detail).await?;
        detail.optional_task(row_from_outcome(outcome)?.as_ref())
    }

    /// Decides how much of an outcome's tasks fits into the response, and loads only those payloads.
    ///
    /// # Errors
    /// If one of them stays unreadable.
    pub async fn load_within(
        &self,
        outcome: &mut Outcome,
        budget: ResponseBudget,
    ) -> Result<Detail, Status> {
        let detail = budget.detail(std::slice::from_ref(outcome));
        self.load_payloads(outcome, detail).await?;
        Ok(detail)
    }

    async fn load_payloads(&self, outcome: &mut Outcome, detail: Detail) -> Result<(), Status> {
        let loaded = self.node.load_payloads_up_to(outcome, detail.max_payload());
        loaded.await.map_err(to_status)
    }
}

/// `UNAVAILABLE`, because released clients retry it, and recent records can soon be evicted.
fn namespace_full(namespace: &str) -> Status {
    Status::unavailable(format!(
        "namespace {namespace:?} is full: this write exceeds its share of the size limit of records, and too few can be evicted now; \
         retry later, delete records, or raise the server's --max-results; nothing was done"
    ))
}

/// Extracts the optional task from an outcome.
///
/// # Errors
/// If the command was rejected.
pub fn task_from_outcome(outcome: Outcome) -> Result<Option<Task>, Status> {
    Detail::COMPLETE.optional_task(row_from_outcome(outcome)?.as_ref())
}

/// Extracts the row of the optional task from an outcome.
///
/// # Errors
/// If the command was rejected.
pub fn row_from_outcome(outcome: Outcome) -> Result<Option<TaskRow>, Status> {
    match outcome {
        Outcome::Task(task) => Ok(task),
        Outcome::Held(task) => Ok(Some(task)),
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}
