//! The worker's client: its credentials, its messages about the server, and when a rejection ends the worker.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use corndogs_client::{Client, Error, Event, Options};
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::{print_note, print_warnings};
use corndogs_console::rpc_error::{format_status, start_server_hint};
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::handler::log;
use super::shutdown::{Shutdown, ShutdownLevel};
use crate::cli::connection::client::{ClientFlags, MAX_MESSAGE_BYTES};
use crate::clock;

/// The client's maximum. The worker then sends an outcome again.
const RETRY_PERIOD: Duration = Duration::from_secs(8 * 60);
/// The initial and the maximum delay before a reconnect.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Connects on the first call, so the server need not be running yet.
pub fn client(flags: &ClientFlags, shutdown: Arc<Shutdown>) -> Result<Client, CommandError> {
    let (dialer, targets) = (flags.dialer()?, flags.addresses()?);
    let urls = targets.iter().map(|target| dialer.url(target));
    let mut options = Options::new(urls.collect::<Result<Vec<_>, _>>()?);
    if let Some(path) = flags.token_file() {
        options = options.token_file(path);
    }
    let monitor = Mutex::new(Monitor {
        targets,
        deadline: flags.deadline,
        shutdown,
        ..Monitor::default()
    });
    options
        .start_with_first_node()
        .retry_for(RETRY_PERIOD)
        .call_timeout(flags.deadline.min(RETRY_PERIOD))
        .backoff(BACKOFF_RANGE.0, BACKOFF_RANGE.1)
        .max_message(MAX_MESSAGE_BYTES)
        .connect_with(move |endpoint| dialer.open_lazily(dialer.with_pings(endpoint)))
        .on_event(move |event| monitor.lock().handle(event))
        .build()
        .map_err(|error| CommandError::Usage(error.to_string()))
}

#[derive(Default)]
struct Monitor {
    targets: Vec<String>,
    deadline: Duration,
    shutdown: Arc<Shutdown>,
    has_connected: bool,
    /// The nodes that have failed since one was last healthy.
    failed: BTreeSet<usize>,
    has_retried_token: bool,
    /// Since when the server has rejected every connection.
    rejected_since: Option<Duration>,
    last_rejection: String,
}

impl Monitor {
    fn handle(&mut self, event: Event<'_>) {
        match event {
            Event::Connected { node } => self.record_connection(node),
            Event::NodeFailed { node, status } => self.record_failure(node, status),
            Event::Warning(text) => print_warnings(&[text.into()]),
            Event::OperationDelayed { error, .. } => {
                let reason = escape_control(error.reason().unwrap_or_default());
                print_note(&format!(
                    "warning: retrying operations that were rejected: {reason}"
                ));
            }
            Event::OutcomeRejected { task, message } => log(task, message),
            Event::OutcomeUnconfirmed { task, error } => log(task, &unconfirmed_message(error)),
            _ => {}
        }
    }

    fn record_connection(&mut self, node: usize) {
        (
            self.has_connected,
            self.has_retried_token,
            self.rejected_since,
        ) = (true, false, None);
        let (failed, target) = (std::mem::take(&mut self.failed), &self.targets[node]);
        if failed.contains(&node) {
            print_note(&format!("{target} is reachable again"));
        } else if !failed.is_empty() {
            print_note(&format!("connected to {target}"));
        }
    }

    /// Ends the worker if the server rejects it from the start, or keeps rejecting it for `--deadline`.
    fn record_failure(&mut self, node: usize, status: &Status) {
        use Code::{InvalidArgument, PermissionDenied, Unauthenticated};
        // After a token rotation, the file already contains a valid token.
        let is_token = status.code() == Unauthenticated;
        if !std::mem::replace(&mut self.has_retried_token, is_token) && is_token {
            return;
        }

        let target = &self.targets[node];
        let error = format!("{target}: {}", format_status(status));
        // An error with a source is a broken connection, not a response.
        let is_rejected = status.source().is_none()
            && matches!(
                status.code(),
                InvalidArgument | PermissionDenied | Unauthenticated
            );
        let is_revoked = is_rejected && Error::from(status.clone()).reason() != Some("gateway");
        let now = clock::monotonic();
        let since = self.rejected_since.unwrap_or(now);
        self.rejected_since = is_revoked.then_some(since);
        let is_fatal = match self.has_connected {
            true => is_revoked && now - since >= self.deadline,
            false => is_rejected,
        };

        if is_fatal {
            self.shutdown
                .fail(CommandError::Failed(error), ShutdownLevel::Hurry);
        } else if self.failed.insert(node) {
            let hint = start_server_hint(status, target);
            print_note(&match self.targets.len() {
                1 => format!("{error}{hint}; retrying until the server responds"),
                nodes => format!("{error}; trying {}", self.targets[(node + 1) % nodes]),
            });
        } else if is_rejected && self.last_rejection != status.message() {
            self.last_rejection = status.message().into();
            print_warnings(&[error]);
        }
    }
}

fn unconfirmed_message(error: &Error) -> String {
    match error.is_lost() {
        true => {
            "the lease has ended; the outcome was not recorded, unless an earlier try succeeded"
                .into()
        }
        false => format!("the outcome was not recorded: {error}"),
    }
}
