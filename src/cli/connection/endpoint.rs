//! Opens connections to one node.

use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::rpc_error::{format_error_chain, start_server_hint};
use corndogs_console::token::TokenInterceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{self, Endpoint};

use super::address::HTTPS;
use crate::tls::Connector;

/// Tells the server that the calls come from a person using the CLI.
const USER_AGENT: &str = concat!("corndogs/", env!("CARGO_PKG_VERSION"));

/// A connection that sends a token with each call.
pub type Channel = InterceptedService<transport::Channel, TokenInterceptor>;

#[derive(Clone)]
pub struct Dialer {
    pub tls: Option<Connector>,
    pub token: TokenInterceptor,
    /// Pings detect a node that is silent for this long while a call waits.
    pub max_silence: Option<Duration>,
}

impl Dialer {
    /// Connects to a node, with `limit` as the timeout.
    pub async fn connect(&self, target: &str, limit: Duration) -> Result<Channel, CommandError> {
        let reason = match tokio::time::timeout(limit, self.open(self.endpoint(target)?)).await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(error)) => format_error_chain(&error) + &start_server_hint(&error, target),
            Err(_) => format!("timed out after {limit:?}"),
        };
        Err(connect_error(target, &reason))
    }

    pub async fn open(&self, endpoint: Endpoint) -> Result<Channel, transport::Error> {
        let endpoint = endpoint.user_agent(USER_AGENT)?;
        let channel = match &self.tls {
            None => endpoint.connect().await?,
            Some(tls) => endpoint.connect_with_connector(tls.clone()).await?,
        };
        Ok(InterceptedService::new(channel, self.token.clone()))
    }

    /// Returns a connection that is opened on first use, and reopened whenever it breaks.
    pub fn connect_lazily(&self, target: &str) -> Result<Channel, CommandError> {
        let channel = self.open_lazily(self.endpoint(target)?);
        Ok(InterceptedService::new(channel, self.token.clone()))
    }

    /// Like `connect_lazily`, but without the token.
    pub fn open_lazily(&self, endpoint: Endpoint) -> transport::Channel {
        match &self.tls {
            None => endpoint.connect_lazy(),
            Some(tls) => endpoint.connect_with_connector_lazy(tls.clone()),
        }
    }

    pub fn url(&self, target: &str) -> Result<String, CommandError> {
        match (&self.tls, target.starts_with(HTTPS)) {
            (Some(_), true) => Ok(target.to_owned()),
            (Some(_), false) => Ok(format!("{HTTPS}{target}")),
            (None, false) => Ok(format!("http://{target}")),
            (None, true) => Err(CommandError::Usage(format!(
                "{target} requires the CA certificates that verify the server\nhint: pass --tls-ca or set \
                 CORNDOGS_TLS_CA; for a public CA, use the system's file, such as /etc/ssl/certs/ca-certificates.crt"
            ))),
        }
    }

    pub fn endpoint(&self, target: &str) -> Result<Endpoint, CommandError> {
        let endpoint = Endpoint::from_shared(self.url(target)?)
            .map_err(|error| connect_error(target, &format_error_chain(&error)))?;
        Ok(self.with_pings(endpoint.tcp_nodelay(true)))
    }

    pub fn with_pings(&self, endpoint: Endpoint) -> Endpoint {
        match self.max_silence {
            Some(silence) => endpoint
                .connect_timeout(silence)
                .http2_keep_alive_interval(silence / 2)
                .keep_alive_timeout(silence / 2),
            None => endpoint,
        }
    }
}

fn connect_error(target: &str, reason: &str) -> CommandError {
    CommandError::Failed(format!("cannot connect to {target}: {reason}"))
}
