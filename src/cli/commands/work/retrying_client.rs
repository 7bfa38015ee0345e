//! A worker's client, which retries calls while the server is unavailable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{format_status, is_outcome_unknown, start_server_hint};
use corndogs_console::token::TokenInterceptor;
use tokio::time::{sleep, timeout};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status};

use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::clock;

/// The initial and the maximum backoff before a retry.
pub const BACKOFF_RANGE: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(2));
/// The number of distinct warnings that are logged.
const MAX_WARNINGS: usize = 1000;

pub struct RetryingClient {
    pub service: TaskService,
    target: String,
    /// The deadline of each attempt.
    deadline: Duration,
    /// Whether the last attempt got no response.
    is_away: Cell<bool>,
    token: TokenInterceptor,
    /// Whether any call has ever succeeded.
    pub has_served: Cell<bool>,
    /// The headers that describe this worker in `corndogs worker list`.
    description: MetadataMap,
    logged_warnings: RefCell<BTreeSet<String>>,
}

impl RetryingClient {
    /// Connects lazily on the first call, so the server need not be running yet.
    pub fn new(client: &ClientFlags, slots: u16) -> Result<Self, CommandError> {
        let (channel, token) = client.connect_lazily()?;
        let mut description = MetadataMap::new();
        let version = concat!("cli/", env!("CARGO_PKG_VERSION"));
        description.insert("corndogs-client", MetadataValue::from_static(version));
        description.insert("corndogs-slots", slots.into());
        description.insert("corndogs-instance", clock::random_u64().into());
        Ok(Self {
            description,
            logged_warnings: RefCell::default(),
            service: TaskService::from_channel(channel),
            token,
            has_served: Cell::new(false),
            target: client.target()?,
            deadline: client.deadline,
            is_away: Cell::new(false),
        })
    }

    /// Wraps a message in a request that describes this worker.
    pub fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.description.clone();
        request
    }

    /// Logs each of the server's warnings the first time that it occurs.
    pub fn log_warnings(&self, warnings: &[String]) {
        let mut logged = self.logged_warnings.borrow_mut();
        for warning in warnings {
            if logged.len() < MAX_WARNINGS && logged.insert(warning.clone()) {
                print_note(&format!("warning: {}", escape_control(warning)));
            }
        }
    }

    /// Sends a mutation, and retries until the server responds. It is applied only once, because all attempts have the
    /// same idempotency key. Returns the response and the number of attempts.
    ///
    /// # Errors
    /// If the server rejects the request.
    pub async fn mutate<Q: Clone, R>(
        &self,
        request: &Q,
        wait: Duration,
        rpc: impl AsyncFn(&mut TaskService, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<(R, u32), Status> {
        let limit = self.deadline.saturating_add(wait);
        let key = MetadataValue::try_from(clock::random_uuid().to_string()).ok();
        let (mut pause, longest) = BACKOFF_RANGE;
        let mut tries = 1;
        let mut refused_since = None;
        loop {
            let mut request = self.request(request.clone());
            request.set_timeout(limit);
            if let Some(key) = &key {
                request
                    .metadata_mut()
                    .insert("idempotency-key", key.clone());
            }
            let answer = timeout(limit, rpc(&mut self.service.clone(), request)).await;
            let late = |_| Err(Status::deadline_exceeded("no response before the deadline"));
            let answer = answer.unwrap_or_else(late);
            let is_answered = match &answer {
                Ok(_) => true,
                // During token rotation, the file may already contain a new token, or may soon.
                Err(status) if status.code() == Code::Unauthenticated => {
                    self.token.reload();
                    let now = clock::monotonic();
                    let since = *refused_since.get_or_insert(now);
                    let patience = self.has_served.get().then_some(self.deadline);
                    tries > 1 && now - since >= patience.unwrap_or_default()
                }
                Err(status) => status.code() != Code::Unavailable && !is_outcome_unknown(status),
            };
            // Don't report an outage yet: the next attempt sends the reloaded token, which may be valid.
            let is_stranger = refused_since.is_some() && (tries == 1 || !self.has_served.get());
            let trouble = answer.as_ref().err();
            self.report_availability(trouble.filter(|_| !is_answered && !is_stranger));
            if is_answered {
                let message = answer?.into_inner();
                self.has_served.set(true);
                return Ok((message, tries));
            }
            sleep(pause).await;
            pause = longest.min(pause * 2);
            tries += 1;
        }
    }

    /// Logs once when the server stops responding, and once when it recovers.
    pub fn report_availability(&self, trouble: Option<&Status>) {
        let target = &self.target;
        match (self.is_away.replace(trouble.is_some()), trouble) {
            (false, Some(status)) => {
                let why = format_status(status) + &start_server_hint(status, target);
                print_note(&format!(
                    "{target}: {why}; retrying until the server responds"
                ));
            }
            (true, None) => print_note(&format!("{target} is reachable again")),
            _ => {}
        }
    }

    /// Converts a rejection into an error that stops the worker.
    pub fn fatal_error(&self, status: &Status) -> CommandError {
        CommandError::Failed(format!("{}: {}", self.target, format_status(status)))
    }
}
