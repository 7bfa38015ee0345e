//! The options of HTTP push.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use corndogs_console::CommandError;
use corndogs_push::{Endpoint, EndpointSettings, EndpointUrl, Header};

use super::breaker::Breaker;
use super::push::Push;
use super::route::NextState;
use crate::cli::flags::request_fields::parse_list_item;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
#[command(next_help_heading = "HTTP push")]
pub struct PushFlags {
    /// Send each task to this URL in a POST request, instead of running a program.
    #[arg(long, value_name = "URL", conflicts_with_all = ["command", "grace"])]
    post: Option<EndpointUrl>,
    /// Header to add to each request, as 'Name: value'. Repeat the option for several headers.
    #[arg(short = 'H', long, value_name = "HEADER", conflicts_with = "command")]
    header: Vec<Header>,
    /// File with one header on each line, for credentials. It is reloaded when it changes.
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    header_file: Option<PathBuf>,
    /// Content type of the payloads [default: application/json].
    #[arg(long, value_name = "TYPE", value_parser = parse_content_type, conflicts_with = "command")]
    content_type: Option<Header>,
    /// Sign requests (Standard Webhooks) with the whsec_ key in this file. It is reloaded when it changes, and may
    /// contain two keys during a rotation.
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    secret_file: Option<PathBuf>,
    /// HTTP statuses that move a task to the dead-letter queue without further attempts, separated by commas.
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = value_parser!(u16).range(300..600), conflicts_with = "command")]
    dead_on: Vec<u16>,
    /// HTTP statuses that retry a task without using an attempt, as 429 does, separated by commas.
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = value_parser!(u16).range(300..600), conflicts_with = "command")]
    retry_on: Vec<u16>,
    /// Circuit breaker: after this many tasks have failed without a success, send one request at a time, with pauses,
    /// until one succeeds. 0 disables it.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 10,
        conflicts_with = "command"
    )]
    probe_after: u32,
    /// Limit to pause for a task's key when the endpoint throttles the task. Repeat the option for several limits.
    #[arg(long, value_name = "LIMIT", value_parser = parse_list_item, conflicts_with = "command")]
    pause_limit: Vec<String>,
}

fn parse_content_type(text: &str) -> Result<Header, String> {
    format!("content-type: {text}").parse()
}

impl PushFlags {
    /// Returns the handler, or `None` without `--post`.
    pub fn load(
        self,
        timeout: Option<Duration>,
        next_state: NextState,
    ) -> Result<Option<Push>, CommandError> {
        let Some(url) = self.post else {
            return Ok(None);
        };
        let mut retried = self.retry_on.iter().chain(&[429]);
        if let Some(status) = retried.find(|status| self.dead_on.contains(status)) {
            let error = format!("--dead-on: status {status} always retries the task");
            return Err(CommandError::Usage(error));
        }
        let endpoint = Endpoint::new(EndpointSettings {
            url,
            headers: self.header.into_iter().chain(self.content_type).collect(),
            header_file: self.header_file,
            secret_file: self.secret_file,
            retry_on: self.retry_on,
            uses_proxy: false,
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
        });
        Ok(Some(Push {
            endpoint: endpoint.map_err(CommandError::Usage)?,
            next_state,
            dead_on: self.dead_on,
            pause_limits: self.pause_limit,
            breaker: Breaker::new(self.probe_after).into(),
            is_reachable: false.into(),
            next_throttle_log: Duration::ZERO.into(),
        }))
    }
}
