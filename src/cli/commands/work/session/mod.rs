//! A series of connections that share the worker's leases. Each uses the worker stream, or polls with individual calls
//! if the stream can't be opened.

mod client;

use std::collections::BTreeSet;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{format_status, start_server_hint};
use futures::future::{LocalBoxFuture, pending};
use futures::stream::{FuturesUnordered, SelectAll};
use futures::{FutureExt, StreamExt};
use prost::Message;
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Code, Status};

use super::leases::Leases;
use super::rejections::is_postponed;
use crate::cli::connection::client::ClientFlags;
use crate::clock;
use crate::proto::v1alpha1::{
    GetNextTaskRequest, GetNextTasksRequest, WorkAct, WorkHello, WorkRequest, WorkResponse,
};
pub use client::CLAIM_WAIT;
use client::{Client, Responses};

/// The initial and the maximum delay before a reconnect.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Operations are split into messages of this size, far below the server's default limit.
const MAX_BATCH_BYTES: usize = 32 << 10;
/// A healthy node sends a message every ten seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time, a polling worker tries the stream again once it is idle.
const POLLING_PERIOD: Duration = Duration::from_secs(300);
/// How long an unwanted claim stays open, so that tasks in transit are released instead of expiring.
const FINAL_CLAIM_TIMEOUT: Duration = Duration::from_millis(250);
/// The time in which a worker reads the messages that have accumulated during a silence.
const AFTER_SILENCE: Duration = Duration::from_secs(1);
/// The number of distinct warnings that are logged.
const MAX_WARNINGS: usize = 1000;

pub struct Session {
    client: Client,
    flags: Rc<ClientFlags>,
    claim: GetNextTaskRequest,
    name: String,
    pub slots: usize,
    link: Link,
    history: History,
}

/// The state that passes from one connection to the next.
#[derive(Default)]
struct History {
    polling_since: Option<Duration>,
    /// The idempotency key and size of an unanswered claim, which the next connection repeats.
    open_claim: Option<(String, usize)>,
    /// Whether the server has ever responded.
    has_served: bool,
    /// Since when the server has rejected every connection.
    rejected_since: Option<Duration>,
    /// Zero unless the server is unavailable.
    backoff: Duration,
    /// The addresses that have failed since a node was last healthy.
    failed: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

/// One connection. Dropping it cancels its calls.
#[derive(Default)]
struct Link {
    opens_at: Duration,
    is_open: bool,
    /// `None` while polling.
    stream: Option<UnboundedSender<WorkRequest>>,
    /// The responses of the stream, or of a claim.
    deliveries: SelectAll<Responses>,
    calls: FuturesUnordered<LocalBoxFuture<'static, Result<WorkResponse, Status>>>,
    heard_at: Option<Duration>,
    /// Until then, arriving tasks may have lost their leases while the process was frozen or cut off.
    doubts_until: Duration,
    /// The numbers of tasks that have arrived, and that may still arrive.
    delivered: usize,
    expected: usize,
    /// The number of initial tasks that may have been claimed for the previous connection.
    inherited: usize,
    /// When the credit was withdrawn, after which only a new connection can deliver tasks.
    draining_since: Option<Duration>,
    /// Whether pending operations are sent as individual calls, because one of them would end every stream.
    isolates: bool,
    /// Whether the previous connection's token was rejected.
    retries_token: bool,
}

impl Session {
    pub fn new(
        flags: Rc<ClientFlags>,
        claim: GetNextTaskRequest,
        slots: usize,
        is_push: bool,
    ) -> Result<Self, CommandError> {
        Ok(Self {
            client: Client::new(&flags, slots, is_push)?,
            flags,
            claim,
            name: clock::random_uuid().to_string(),
            slots,
            link: Link::default(),
            history: History::default(),
        })
    }

    pub fn expects_tasks(&self) -> bool {
        self.link.expected > 0
    }

    /// Sends the operations that are due, and requests `wanted` tasks. `None` announces a shutdown.
    pub fn send(&mut self, leases: &mut Leases, wanted: Option<usize>) {
        let now = clock::monotonic();
        if self.link.is_open && !self.expects_tasks() && wanted > Some(0) {
            let has_ended = |since: &mut _| leases.is_empty() && now > *since + POLLING_PERIOD;
            let tries_stream = self.history.polling_since.take_if(has_ended).is_some();
            if tries_stream || self.link.draining_since.is_some() {
                self.close(Duration::ZERO);
            }
        }
        if now < self.link.opens_at {
            return;
        }

        let mut request = WorkRequest::default();
        if !self.link.is_open {
            (self.link.is_open, self.link.opens_at) = (true, now);
            request.hello = Some(WorkHello {
                claim: Some(self.claim.clone()),
                held: leases.restart(),
                session: self.name.clone(),
            });
            if self.history.polling_since.is_none() {
                let (stream, responses) = self.client.clone().open_stream();
                self.link.stream = Some(stream);
                self.link.deliveries.push(responses);
            }
        }
        leases.is_streaming = self.link.stream.is_some();
        if wanted.is_none() && !leases.is_streaming {
            leases.report_stopping();
        }
        self.add_operations(&mut request, leases, now);
        self.adjust_credit(&mut request, wanted, now);
        if let Some(stream) = &self.link.stream
            && request != WorkRequest::default()
        {
            // `receive` reports a broken stream.
            _ = stream.send(request);
        }
    }

    fn add_operations(&mut self, request: &mut WorkRequest, leases: &mut Leases, now: Duration) {
        let (link, mut bytes) = (&mut self.link, 0);
        let isolates = std::mem::take(&mut link.isolates);
        leases.send_due(now, |id, operation| {
            let act = operation.act.clone();
            let Some(stream) = link.stream.as_ref().filter(|_| !isolates) else {
                let call = self.client.clone().apply(id, act, operation.key.clone());
                link.calls.push(call.boxed_local());
                return;
            };
            let (act, key) = (Some(act), operation.key.clone());
            let act = WorkAct { id, act, key };
            if bytes > 0 && bytes + act.encoded_len() > MAX_BATCH_BYTES {
                _ = stream.send(std::mem::take(request));
                bytes = 0;
            }
            bytes += act.encoded_len();
            request.acts.push(act);
        });
    }

    fn adjust_credit(&mut self, request: &mut WorkRequest, wanted: Option<usize>, now: Duration) {
        let link = &mut self.link;
        match (link.draining_since, wanted) {
            (Some(since), _) if link.stream.is_none() && now > since + FINAL_CLAIM_TIMEOUT => {
                link.deliveries.clear();
                (link.expected, self.history.open_claim) = (0, None);
            }
            (None, _) if wanted < Some(link.expected) => {
                (link.draining_since, request.drain) = (Some(now), true);
            }
            (None, Some(wanted)) if link.stream.is_some() && wanted > link.expected => {
                (link.expected, request.credit) = (wanted, (link.delivered + wanted) as i64);
            }
            (None, Some(wanted @ 1..)) if link.expected == 0 => {
                let new = || (clock::random_uuid().to_string(), wanted);
                let (key, count) = self.history.open_claim.get_or_insert_with(new).clone();
                let (next, max_tasks) = (Some(self.claim.clone()), count as i32);
                let claim = GetNextTasksRequest { next, max_tasks };
                let call = self.client.clone().claim(claim, key);
                link.deliveries.push(call.into_stream().boxed_local());
                link.expected = count;
            }
            _ => {}
        }
    }

    /// Waits for a response, and applies it. Canceling the wait loses nothing. Pass an error to `recover`.
    pub async fn receive(&mut self, leases: &mut Leases) -> Result<(), Status> {
        let response = tokio::select! {
            Some(response) = self.link.deliveries.next() => self.accept_tasks(response?, leases),
            Some(response) = self.link.calls.next() => response?,
            else => pending().await,
        };
        for lost in response.lost {
            let key = (lost.uuid, lost.attempt);
            if let Ok(seconds @ 1..) = lost.exceeded_time_limit.try_into() {
                leases.time_out(&key, Duration::from_secs(seconds));
            }
            leases.lose(&key);
        }

        let mut result = Ok(());
        for answer in &response.answers {
            use Code::{DeadlineExceeded, Unauthenticated, Unavailable, Unimplemented, Unknown};
            answer.warnings.iter().for_each(|text| self.warn(text));
            let code = Code::from(answer.code);
            if is_postponed(answer) {
                let reason = Some(&answer.reason).filter(|reason| !reason.is_empty());
                let reason = reason.unwrap_or(&answer.message);
                self.warn(&format!("retrying operations that were rejected: {reason}"));
            } else if let Unavailable | Unknown | DeadlineExceeded | Unauthenticated
            | Unimplemented = code
            {
                result = Err(Status::new(code, answer.message.as_str()));
                continue;
            }
            leases.acknowledge(answer, clock::monotonic());
        }
        result?;

        // A node may accept the stream, and then reject every operation.
        let is_healthy = leases.is_empty() || !response.answers.is_empty();
        if is_healthy && !std::mem::take(&mut self.history.backoff).is_zero() {
            let target = self.flags.target().unwrap_or_default();
            print_note(
                &match std::mem::take(&mut self.history.failed).contains(&target) {
                    true => format!("{target} is reachable again"),
                    false => format!("connected to {target}"),
                },
            );
        }
        if response.is_leaving {
            self.flags.use_next_node();
            self.close(BACKOFF_RANGE.0);
        }
        Ok(())
    }

    /// Takes the tasks from a response of the stream or of a claim, and returns the rest.
    fn accept_tasks(&mut self, mut response: WorkResponse, leases: &mut Leases) -> WorkResponse {
        let (link, history, now) = (&mut self.link, &mut self.history, clock::monotonic());
        let (is_polling, count) = (link.stream.is_none(), response.tasks.len());
        let lease = Duration::from_secs(self.claim.override_timeout.unsigned_abs());
        // On a stream, the receipt extends a lease that is merely old.
        let max_silence = if is_polling { lease / 2 } else { lease };
        if now > link.heard_at.unwrap_or(link.opens_at) + max_silence {
            link.doubts_until = now + AFTER_SILENCE;
        }
        link.heard_at = Some(now);
        (
            history.has_served,
            history.open_claim,
            history.rejected_since,
        ) = (true, None, None);

        for task in response.tasks.drain(..) {
            leases.hold(
                task,
                now,
                link.delivered < link.inherited || now < link.doubts_until,
            );
        }
        link.delivered += count;
        link.expected = match is_polling || response.is_drained {
            true => 0,
            false => link.expected.saturating_sub(count),
        };
        response
    }

    pub fn check_silence(&self, now: Duration) -> Result<(), Status> {
        let since = self.link.heard_at.unwrap_or(self.link.opens_at);
        match self.link.stream.is_some() && now > since + IDLE_TIMEOUT {
            true => Err(Status::deadline_exceeded("no response on the stream")),
            false => Ok(()),
        }
    }

    /// Schedules a connection to the next node after an error.
    ///
    /// # Errors
    /// If the server rejects a worker that it has never served, or keeps rejecting one for `--deadline`.
    pub fn recover(&mut self, status: &Status) -> Result<(), CommandError> {
        use Code::{DeadlineExceeded, Internal, ResourceExhausted, Unimplemented, Unknown};
        use Code::{InvalidArgument, PermissionDenied, Unauthenticated};
        let (target, code) = (self.flags.target()?, status.code());
        let error = format!("{target}: {}", format_status(status));
        self.flags.use_next_node();
        // An error with a source is a broken connection, not a response.
        let is_response = |codes: &[Code]| status.source().is_none() && codes.contains(&code);
        let isolates = code == InvalidArgument || client::reason(status) == "message_too_large";

        let is_unopened = self.link.stream.is_some() && self.link.heard_at.is_none();
        let is_unsupported = is_response(&[Unimplemented, Internal]);
        let is_blocked = is_response(&[Unknown, DeadlineExceeded, ResourceExhausted]);
        if is_unopened && !isolates && (is_unsupported || is_blocked) {
            self.warn(&format!("{error}; polling instead of using the stream"));
            self.history.polling_since = Some(clock::monotonic());
            self.close(Duration::ZERO);
            return Ok(());
        }
        // After a token rotation, the file already contains a valid token.
        if code == Unauthenticated && (self.link.heard_at.is_some() || !self.link.retries_token) {
            self.close(BACKOFF_RANGE.0);
            self.link.retries_token = true;
            return Ok(());
        }
        let is_rejected = is_response(&[InvalidArgument, PermissionDenied, Unauthenticated]);
        let now = clock::monotonic();
        let since = self.history.rejected_since.unwrap_or(now);
        let is_revoked = is_rejected && !client::is_from_gateway(status);
        self.history.rejected_since = is_revoked.then_some(since);
        let is_fatal = match self.history.has_served {
            true => is_revoked && now - since >= self.flags.deadline,
            false => is_rejected || is_unsupported,
        };
        if is_fatal {
            self.close(BACKOFF_RANGE.1);
            return Err(CommandError::Failed(error));
        }

        if self.history.failed.insert(target.clone()) {
            let hint = start_server_hint(status, &target);
            print_note(&match self.flags.can_fail_over() {
                true => format!("{error}; trying {}", self.flags.target()?),
                false => format!("{error}{hint}; retrying until the server responds"),
            });
        } else if is_rejected {
            self.warn(&error);
        }
        self.history.backoff = (self.history.backoff * 2).clamp(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        self.close(self.history.backoff);
        (self.link.isolates, self.link.retries_token) = (isolates, code == Unauthenticated);
        Ok(())
    }

    fn close(&mut self, delay: Duration) {
        self.client.reconnect(&self.flags);
        self.link = Link {
            opens_at: clock::monotonic() + delay,
            inherited: self.slots,
            ..Link::default()
        };
    }

    /// Logs a warning the first time that it occurs.
    fn warn(&mut self, text: &str) {
        let logged = &mut self.history.warnings;
        if logged.len() < MAX_WARNINGS && logged.insert(text.to_owned()) {
            print_note(&format!("warning: {}", escape_control(text)));
        }
    }
}
