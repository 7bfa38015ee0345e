//! A client command's connection to the server, and its error handling.

use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::shell_quote;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{
    format_error_chain, format_status, is_outcome_unknown, start_server_hint,
};
use corndogs_console::token::TokenInterceptor;
use serde::Serialize;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{self, Endpoint};
use tonic::{Code, Request, Response, Status};

use super::address::resolve;
use super::tls::TlsFlags;
use super::token::TokenFlag;
use crate::cli::flags::request_fields::HAS_RELATIVE_TIME;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::config::value::parse_duration;
use crate::proto::cluster::cluster_service_client::ClusterServiceClient;
use crate::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use crate::proto::v1alpha1::framework_service_client::FrameworkServiceClient;
use crate::proto::v1alpha1::schedule_service_client::ScheduleServiceClient;
use crate::tls::Connector;

/// The help heading of the options that all client commands share.
pub const SHARED_OPTIONS_HEADING: &str = "Connection and output";
/// How long a connection with a pending call may be idle before it is pinged. Also the timeout of the ping.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The largest response that is accepted: as large as a server can be configured to send.
const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// Tells the server that the calls come from a person using the CLI.
const USER_AGENT: &str = concat!("corndogs/", env!("CARGO_PKG_VERSION"));

/// A connection that sends a token with each call.
pub type Channel = InterceptedService<transport::Channel, TokenInterceptor>;

/// The generated client of a service, over a connection.
pub trait ServiceClient {
    fn from_channel(channel: Channel) -> Self;
}

macro_rules! service_clients {
    ($($(#[$doc:meta])* $name:ident = $client:ident;)*) => {
        $($(#[$doc])*
        pub type $name = $client<Channel>;

        impl ServiceClient for $name {
            fn from_channel(channel: Channel) -> Self {
                Self::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
            }
        })*
    };
}

service_clients! {
    /// The client for tasks and queues.
    TaskService = CorndogsServiceClient;
    FrameworkService = FrameworkServiceClient;
    ScheduleService = ScheduleServiceClient;
    /// The client for the cluster's nodes.
    ClusterService = ClusterServiceClient;
}

/// Flags of every client command.
#[derive(Debug, Args)]
#[command(next_help_heading = SHARED_OPTIONS_HEADING)]
pub struct ClientFlags {
    /// Server address [default: the environment variable CORNDOGS_ADDRESS, else 127.0.0.1].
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
}

impl ClientFlags {
    /// `HOST:PORT` of the server.
    pub fn target(&self) -> Result<String, CommandError> {
        resolve(self.address.as_deref(), self.port)
    }

    /// Returns the connection flags that were given, for use in a suggested command. Environment variables are omitted,
    /// because they remain set.
    pub fn connection_args(&self) -> Result<String, CommandError> {
        let address = match self.address.is_some() || self.port.is_some() {
            true => Some(("--address", self.target()?)),
            false => None,
        };
        let files = self.login.to_arg().into_iter().chain(self.tls.to_args());
        let flags = address.into_iter().chain(files);
        Ok(flags
            .map(|(flag, value)| format!(" {flag} {}", shell_quote(&value)))
            .collect())
    }

    /// Connects to the server.
    pub async fn connect(&self) -> Result<Channel, CommandError> {
        let (tls, token) = (self.tls.connector()?, self.login.load_token()?);
        connect(&self.target()?, tls.as_ref(), token, self.deadline).await
    }

    /// Returns a connection and its token. The connection is opened on first use, and reopened whenever it breaks.
    pub fn connect_lazily(&self) -> Result<(Channel, TokenInterceptor), CommandError> {
        let (tls, token) = (self.tls.connector()?, self.login.load_token()?);
        let target = self.target()?;
        let endpoint = build_endpoint(&target, tls.as_ref())?
            // Keep-alive pings detect a lost server while a call is waiting for its response.
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE);
        let channel = match tls {
            None => endpoint.connect_lazy(),
            Some(tls) => endpoint.connect_with_connector_lazy(tls),
        };
        Ok((InterceptedService::new(channel, token.clone()), token))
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
    pub async fn read<S: ServiceClient, Q, R>(
        &self,
        request: Q,
        rpc: impl AsyncFnOnce(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        let mut service = S::from_channel(self.connect().await?);
        let answer = self
            .with_deadline(rpc(&mut service, self.request_with_deadline(request)))
            .await?;
        Ok(answer.into_inner())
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
            Ok(Err(status))
                if status.code() == Code::Unimplemented && status.message().is_empty() =>
            {
                format_status(&status)
                    + "the server does not have this call; it may need an upgrade"
            }
            Ok(Err(status)) => format_status(&status),
            Err(_) => format!("no response within {limit:?}{in_doubt}"),
        };
        Err(CommandError::Failed(format!(
            "{}: {reason}",
            self.target()?
        )))
    }
}

impl MutationFlags {
    /// The idempotency key that was given.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.as_ref()?.to_str().ok()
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
    pub async fn mutate<S: ServiceClient, Q, R>(
        &self,
        request: Q,
        rpc: impl AsyncFnOnce(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        self.mutate_with_wait(request, Duration::ZERO, rpc).await
    }

    /// Like `mutate`, for a call that may take `wait` longer than the deadline.
    pub async fn mutate_with_wait<S: ServiceClient, Q, R>(
        &self,
        request: Q,
        wait: Duration,
        rpc: impl AsyncFnOnce(&mut S, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, CommandError> {
        let mut service = S::from_channel(self.client.connect().await?);
        let limit = self.client.deadline.saturating_add(wait);
        let mut request = Request::new(request);
        request.set_timeout(limit);
        if let Some(key) = &self.idempotency_key {
            if HAS_RELATIVE_TIME.load(Ordering::Relaxed) {
                print_note(
                    "a relative time such as 10m resolves differently on each call; to retry with the same \
                     --idempotency-key, use an absolute timestamp",
                );
            }
            request
                .metadata_mut()
                .insert("idempotency-key", key.clone());
        }
        let answer = rpc(&mut service, request);
        let in_doubt = match &self.idempotency_key {
            Some(_) => {
                "; the operation may have been applied, so retry it with the same --idempotency-key"
            }
            None => "; the operation may have been applied, so check before you retry it",
        };
        Ok(self
            .client
            .with_timeout(limit, in_doubt, answer)
            .await?
            .into_inner())
    }
}

/// Connects to `HOST:PORT`, with `limit` as the timeout.
pub async fn connect(
    target: &str,
    tls: Option<&Connector>,
    token: TokenInterceptor,
    limit: Duration,
) -> Result<Channel, CommandError> {
    let endpoint = build_endpoint(target, tls)?.user_agent(USER_AGENT);
    let endpoint = endpoint.map_err(|error| connect_error(target, &format_error_chain(&error)))?;
    let connected = async {
        match tls {
            None => endpoint.connect().await,
            Some(tls) => endpoint.connect_with_connector(tls.clone()).await,
        }
    };
    match tokio::time::timeout(limit, connected).await {
        Ok(Ok(channel)) => Ok(InterceptedService::new(channel, token)),
        Ok(Err(error)) => {
            let reason = format_error_chain(&error) + &start_server_hint(&error, target);
            Err(connect_error(target, &reason))
        }
        Err(_) => Err(connect_error(target, &format!("timed out after {limit:?}"))),
    }
}

fn build_endpoint(target: &str, tls: Option<&Connector>) -> Result<Endpoint, CommandError> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{target}"));
    let endpoint = endpoint.map_err(|error| connect_error(target, &format_error_chain(&error)))?;
    Ok(endpoint.tcp_nodelay(true))
}

fn connect_error(target: &str, reason: &str) -> CommandError {
    CommandError::Failed(format!("cannot connect to {target}: {reason}"))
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
