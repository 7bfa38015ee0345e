//! A client command's connection to the server, and its error handling.

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::shell_quote;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{format_status, is_node_failure, is_outcome_unknown};
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Response, Status};

use super::address::resolve;
use super::endpoint::{Channel, Dialer};
use super::failover::{self, Failover};
use super::tls::TlsFlags;
use super::token::TokenFlag;
use crate::cli::flags::request_fields::HAS_RELATIVE_TIME;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::clock;
use crate::config::value::parse_duration;
use crate::proto::cluster::cluster_service_client::ClusterServiceClient;
use crate::proto::v1alpha1::GetQueueRequest;
use crate::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use crate::proto::v1alpha1::framework_service_client::FrameworkServiceClient;
use crate::proto::v1alpha1::schedule_service_client::ScheduleServiceClient;

/// The help heading of the options that all client commands share.
pub const SHARED_OPTIONS_HEADING: &str = "Connection and output";
/// How long the only address may be silent before a long-lived connection to it is reopened.
const MAX_SILENCE: Duration = Duration::from_secs(20);
/// The largest response that is accepted: as large as a server can be configured to send.
pub const MAX_MESSAGE_BYTES: usize = 1 << 30;
/// Part of the error for a call that exceeds the `limits` of its caller in the access file.
const CALLER_LIMIT_PHRASE: &str = "its limit on this node";

/// The generated client of a service, over a connection.
pub trait ServiceClient {
    /// Whether the service applies a repeated call with the same idempotency key only once.
    const DEDUPLICATES: bool;

    fn from_channel(channel: Channel) -> Self;
}

macro_rules! service_clients {
    ($($(#[$doc:meta])* $name:ident = $client:ident, deduplicates: $deduplicates:literal;)*) => {
        $($(#[$doc])*
        pub type $name = $client<Channel>;

        impl ServiceClient for $name {
            const DEDUPLICATES: bool = $deduplicates;

            fn from_channel(channel: Channel) -> Self {
                Self::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
            }
        })*
    };
}

service_clients! {
    /// The client for tasks and queues.
    TaskService = CorndogsServiceClient, deduplicates: true;
    FrameworkService = FrameworkServiceClient, deduplicates: true;
    ScheduleService = ScheduleServiceClient, deduplicates: true;
    /// The client for the cluster's nodes.
    ClusterService = ClusterServiceClient, deduplicates: false;
}

/// Flags of every client command.
#[derive(Debug, Args)]
#[command(next_help_heading = SHARED_OPTIONS_HEADING)]
pub struct ClientFlags {
    /// Server address. For failover, list a cluster's nodes, separated by commas [default: the environment variable
    /// CORNDOGS_ADDRESS, else 127.0.0.1].
    #[arg(short = 'a', long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Server port, if the address has none [default: 5080].
    #[arg(short = 'p', long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Timeout for each response, in addition to a claim's --wait-ms.
    #[arg(long, value_name = "DURATION", value_parser = parse_deadline, default_value = "30s")]
    pub deadline: Duration,
    /// Output format.
    #[arg(long, value_enum, default_value_t = OutputFormat::Human)]
    pub format: OutputFormat,
    #[command(flatten)]
    login: TokenFlag,
    #[command(flatten)]
    tls: TlsFlags,
    /// The index of the address in use, modulo their number.
    #[arg(skip)]
    node: AtomicUsize,
    #[arg(skip)]
    has_repeated_change: AtomicBool,
    #[arg(skip)]
    makes_many_calls: bool,
    /// With `makes_many_calls`, the connection of the last call, unless its node has failed.
    #[arg(skip)]
    kept_channel: Mutex<Option<Channel>>,
}

/// Flags of the commands that change something.
#[derive(Debug, Args)]
#[command(next_help_heading = SHARED_OPTIONS_HEADING)]
pub struct MutationFlags {
    #[command(flatten)]
    pub client: ClientFlags,
    /// Idempotency key, which makes retries safe: calls with the same key are applied once, and all return the first
    /// response.
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    idempotency_key: Option<MetadataValue<Ascii>>,
    #[arg(skip)]
    is_unrepeatable: AtomicBool,
}

impl From<ClientFlags> for MutationFlags {
    fn from(client: ClientFlags) -> Self {
        Self {
            client,
            idempotency_key: None,
            is_unrepeatable: AtomicBool::new(false),
        }
    }
}

type PendingCall<'a> = LocalBoxFuture<'a, Result<(), Status>>;

/// How one call is made.
struct CallPolicy {
    limit: Duration,
    key: Option<MetadataValue<Ascii>>,
    /// Whether the call may be sent to another node although it may have taken effect.
    is_repeatable: bool,
    /// Appended to the error if the call may have taken effect. Empty for reads.
    in_doubt: &'static str,
}

impl CallPolicy {
    fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        request.set_timeout(self.limit);
        if let Some(key) = &self.key {
            request
                .metadata_mut()
                .insert("idempotency-key", key.clone());
        }
        request
    }
}

impl ClientFlags {
    pub fn addresses(&self) -> Result<Vec<String>, CommandError> {
        resolve(self.address.as_deref(), self.port)
    }

    /// Makes later calls share a connection, and retries them even if there is only one address, or the caller has too many.
    pub fn prepare_for_many_calls(&mut self) {
        self.makes_many_calls = true;
    }

    pub fn can_fail_over(&self) -> bool {
        self.makes_many_calls || self.addresses().is_ok_and(|addresses| addresses.len() > 1)
    }

    /// The address of the node in use.
    pub fn target(&self) -> Result<String, CommandError> {
        let mut addresses = self.addresses()?;
        Ok(addresses.swap_remove(self.node.load(Ordering::Relaxed) % addresses.len()))
    }

    /// Makes new connections start with the next address.
    pub fn use_next_node(&self) {
        self.node.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the connection flags that were given, for use in a suggested command. Environment variables are omitted,
    /// because they remain set.
    pub fn connection_args(&self) -> Result<String, CommandError> {
        let address = match self.address.is_some() || self.port.is_some() {
            true => Some(("--address", self.addresses()?.join(","))),
            false => None,
        };
        let files = self.login.to_arg().into_iter().chain(self.tls.to_args());
        let flags = address.into_iter().chain(files);
        Ok(flags
            .map(|(flag, value)| format!(" {flag} {}", shell_quote(&value)))
            .collect())
    }

    pub fn token_file(&self) -> Option<&Path> {
        self.login.token_file.as_deref()
    }

    /// Loads the credentials.
    pub fn dialer(&self) -> Result<Dialer, CommandError> {
        Ok(Dialer {
            tls: self.tls.connector()?,
            token: self.login.load_token()?,
            max_silence: Some(match self.can_fail_over() {
                true => failover::MAX_SILENCE,
                false => MAX_SILENCE,
            }),
        })
    }

    fn failover(&self) -> Result<Failover, CommandError> {
        let first = self.node.load(Ordering::Relaxed);
        Ok(Failover::new(self.addresses()?, first, self.deadline))
    }

    /// Connects to the server, or to a healthy node. The connection has no pings, because a backup may block it.
    pub async fn connect(&self) -> Result<Channel, CommandError> {
        let mut dialer = self.dialer()?;
        dialer.max_silence = None;
        match self.can_fail_over() {
            true => self.choose_node(&mut self.failover()?, &dialer, "").await,
            false => dialer.connect(&self.target()?, self.deadline).await,
        }
    }

    async fn choose_node(
        &self,
        failover: &mut Failover,
        dialer: &Dialer,
        in_doubt: &str,
    ) -> Result<Channel, CommandError> {
        let channel = Box::pin(failover.connect(dialer)).await?;
        self.node.store(failover.current, Ordering::Relaxed);
        channel.ok_or_else(|| failover.to_error(in_doubt))
    }

    /// Returns a connection to the node in use, which is opened on first use, and reopened whenever it breaks.
    pub fn connect_lazily(&self) -> Result<Channel, CommandError> {
        self.dialer()?.connect_lazily(&self.target()?)
    }

    /// Formats a response in the selected output format.
    pub fn render<M: Serialize>(
        &self,
        message: &M,
        human: impl FnOnce(&M) -> String,
    ) -> Result<CommandOutput, CommandError> {
        CommandOutput::new(self.format, message, human)
    }

    /// Makes an idempotent call.
    pub async fn read<S: ServiceClient, Q: Clone, R>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        let policy = CallPolicy {
            limit: self.deadline,
            key: None,
            is_repeatable: true,
            in_doubt: "",
        };
        Box::pin(self.call(policy, request, rpc)).await
    }

    /// The server's limit on payloads, unless it cannot be read. It is the same for all queues, but the caller needs a
    /// role for the one that it names.
    pub async fn max_payload(&self, queue: String) -> Option<u64> {
        let request = GetQueueRequest {
            queue: if queue.is_empty() {
                "default".to_owned()
            } else {
                queue
            },
            ..GetQueueRequest::default()
        };
        let found = self.read(request, TaskService::get_queue).await.ok()?;
        (found.max_payload > 0).then_some(found.max_payload.unsigned_abs())
    }

    /// Makes a call. Only this part is compiled for each method.
    async fn call<S: ServiceClient, Q: Clone, R>(
        &self,
        policy: CallPolicy,
        message: Q,
        rpc: impl AsyncFn(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        let response = Cell::new(None);
        let send = |channel| -> PendingCall<'_> {
            Box::pin(async {
                let mut service = S::from_channel(channel);
                let received = rpc(&mut service, policy.request(message.clone())).await?;
                response.set(Some(received.into_inner()));
                Ok(())
            })
        };
        self.send_with_failover(&policy, &send).await?;
        response
            .take()
            .ok_or_else(|| self.node_error("no response"))
    }

    /// Sends a request: once if there is one address, and otherwise until a node completes it.
    async fn send_with_failover<'a>(
        &self,
        policy: &CallPolicy,
        send: &dyn Fn(Channel) -> PendingCall<'a>,
    ) -> Result<(), CommandError> {
        let (limit, in_doubt) = (policy.limit, policy.in_doubt);
        if !self.can_fail_over() {
            let response = send(self.connect().await?);
            return self.with_timeout(limit, in_doubt, response).await;
        }
        let mut failover = self.failover()?;
        loop {
            let kept = self.kept_channel.lock().clone();
            let channel = match kept {
                Some(channel) => channel,
                None => {
                    self.choose_node(&mut failover, &self.dialer()?, in_doubt)
                        .await?
                }
            };
            *self.kept_channel.lock() = self.makes_many_calls.then(|| channel.clone());
            let status = match tokio::time::timeout(limit, send(channel)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded(format!("no response within {limit:?}")),
            };
            let is_throttled =
                self.makes_many_calls && status.message().contains(CALLER_LIMIT_PHRASE);
            if !is_node_failure(&status) && !is_throttled {
                let in_doubt = if failover.is_in_doubt { in_doubt } else { "" };
                return Err(self.node_error(&(describe_status(&status) + in_doubt)));
            }
            *self.kept_channel.lock() = None;
            if !failover.retry_after(&status, policy.is_repeatable).await {
                return Err(failover.to_error(in_doubt));
            }
            if failover.is_in_doubt && !in_doubt.is_empty() {
                self.has_repeated_change.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Whether a change was sent to another node after its response was lost.
    pub fn has_repeated_change(&self) -> bool {
        self.has_repeated_change.load(Ordering::Relaxed)
    }

    /// Attaches the deadline to a request, so that the server also stops processing it when the deadline expires.
    pub fn request_with_deadline<Q>(&self, request: Q) -> Request<Q> {
        let mut request = Request::new(request);
        request.set_timeout(self.deadline);
        request
    }

    /// Waits for a response until the deadline. Errors include the server's address.
    pub async fn with_deadline<R>(
        &self,
        answer: impl Future<Output = Result<R, Status>>,
    ) -> Result<R, CommandError> {
        self.with_timeout(self.deadline, "", answer).await
    }

    /// Waits for a response for up to `limit`. If the call may have taken effect despite an error, `in_doubt` is
    /// appended to the message.
    pub async fn with_timeout<R>(
        &self,
        limit: Duration,
        in_doubt: &str,
        answer: impl Future<Output = Result<R, Status>>,
    ) -> Result<R, CommandError> {
        let reason = match tokio::time::timeout(limit, answer).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(status)) if is_outcome_unknown(&status) => format_status(&status) + in_doubt,
            Ok(Err(status)) => describe_status(&status),
            Err(_) => format!("no response within {limit:?}{in_doubt}"),
        };
        Err(self.node_error(&reason))
    }

    fn node_error(&self, reason: &str) -> CommandError {
        CommandError::Failed(format!("{}: {reason}", self.target().unwrap_or_default()))
    }
}

impl MutationFlags {
    /// The idempotency key that was given.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.as_ref()?.to_str().ok()
    }

    /// Prevents the failover of calls whose outcome is unknown, for changes that a key doesn't make safe to repeat.
    pub fn forbid_repeats(&self) {
        self.is_unrepeatable.store(true, Ordering::Relaxed);
    }

    /// Removes the idempotency key, for commands that make several calls about different tasks.
    pub fn without_idempotency_key(self) -> Self {
        Self {
            idempotency_key: None,
            ..self
        }
    }

    /// Formats a response in the selected output format.
    pub fn render<M: Serialize>(
        &self,
        message: &M,
        human: impl FnOnce(&M) -> String,
    ) -> Result<CommandOutput, CommandError> {
        self.client.render(message, human)
    }

    /// Makes a call that may change something.
    pub async fn mutate<S: ServiceClient, Q: Clone, R>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        self.mutate_with_wait(request, Duration::ZERO, rpc).await
    }

    /// Like `mutate`, for a call that may take `wait` longer than the deadline.
    pub async fn mutate_with_wait<S: ServiceClient, Q: Clone, R>(
        &self,
        request: Q,
        wait: Duration,
        rpc: impl AsyncFn(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        if self.idempotency_key.is_some() && HAS_RELATIVE_TIME.load(Ordering::Relaxed) {
            print_note(
                "a relative time such as 10m resolves differently on each call; to retry with the same \
                 --idempotency-key, use an absolute timestamp",
            );
        }
        let in_doubt = match &self.idempotency_key {
            Some(_) => {
                "; the operation may have been applied, so retry it with the same --idempotency-key"
            }
            None => "; the operation may have been applied, so check before you retry it",
        };
        let mut key = self.idempotency_key.clone();
        if key.is_none() && self.client.can_fail_over() {
            key = clock::random_uuid().to_string().parse().ok();
        }
        let policy = CallPolicy {
            limit: self.client.deadline.saturating_add(wait),
            key,
            is_repeatable: S::DEDUPLICATES && !self.is_unrepeatable.load(Ordering::Relaxed),
            in_doubt,
        };
        Box::pin(self.client.call(policy, request, rpc)).await
    }
}

fn describe_status(status: &Status) -> String {
    match (status.code(), status.message()) {
        (Code::Unimplemented, "") => {
            format_status(status) + "the server does not have this call; it may need an upgrade"
        }
        _ => format_status(status),
    }
}

/// Parses a deadline, which must not be 0.
pub fn parse_deadline(text: &str) -> Result<Duration, String> {
    let is_number = !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
    match parse_duration(&if is_number {
        format!("{text}s")
    } else {
        text.to_owned()
    })? {
        Duration::ZERO => Err("must be greater than 0".to_owned()),
        some => Ok(some),
    }
}

fn parse_idempotency_key(text: &str) -> Result<MetadataValue<Ascii>, String> {
    let reason = "must be 1 to 128 printable ASCII characters";
    let printable = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if text.is_empty() || text.len() > 128 || !printable {
        return Err(reason.to_owned());
    }
    text.parse().map_err(|_| reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::parse_idempotency_key;

    #[test]
    fn keys_are_printable_ascii() {
        assert!(parse_idempotency_key(&"k".repeat(128)).is_ok());
        for wrong in ["", "a\tb", "ä", &"k".repeat(129)] {
            assert!(parse_idempotency_key(wrong).is_err(), "{wrong}");
        }
    }
}
