//! The wrapper around every call: a deadline, a tracing span, metrics and, for writes, an idempotency key.

use std::any::Any;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};
use tracing::{Instrument, Span};

use super::audit::PendingRecord;
use super::authorization::{AccessControlled, AuthorizedCall, WaitingCaller};
use super::backend::Backend;
use super::command_context::CommandContext;
use super::idempotency::{self, IdempotentRequest};
use super::origin::CallOrigin;
use crate::access::Caller;
use crate::api::convert::response_budget::ResponseBudget;
use crate::api::convert::validate::CheckResult;
use crate::api::wire::deadline::{max_wait, parse_deadline, with_deadline};
use crate::api::wire::encoding_backlog::ENCODING_BACKLOG;
use crate::api::wire::status;
use crate::clock;
use crate::node::WaitTime;
use crate::proto::v1alpha1::{GetRunRequest, GetStepRequest, GetTaskRequest, SubmitTaskRequest};
use corndogs_engine::traces::{Context, context};

/// A long-lived stream, for which no latency is recorded.
const UNTIMED_METHOD: &str = "StreamIsActive";

/// A method of a service, with its metrics.
pub struct CallRunner {
    method: &'static str,
    backend: Arc<Backend>,
    seconds: Histogram,
    /// Failure counters by status code. Each is registered on first use.
    failures: [OnceLock<Counter>; status::CODE_NAMES.len()],
}

impl CallRunner {
    /// Registers the metrics of a method.
    pub fn new(method: &'static str, backend: &Arc<Backend>) -> Self {
        Self {
            method,
            backend: backend.clone(),
            seconds: match method {
                UNTIMED_METHOD => Histogram::noop(),
                _ => histogram!("corndogs_call_seconds", "method" => method),
            },
            failures: [const { OnceLock::new() }; status::CODE_NAMES.len()],
        }
    }

    /// The method's name in the service's definition.
    pub fn method(&self) -> &'static str {
        self.method
    }

    /// Authenticates the caller and authorizes the request. The result must be held while the call runs.
    ///
    /// # Errors
    /// If the request is not authorized.
    pub async fn authorize(
        &self,
        origin: &CallOrigin,
        request: &dyn AccessControlled,
    ) -> Result<AuthorizedCall, Status> {
        self.backend
            .permits
            .authorize(self.method, origin, request)
            .await
    }

    /// Builds the command context of an authorized write. Must be called before the request is consumed, because the
    /// digest for the idempotency key covers the whole request.
    ///
    /// # Errors
    /// If the idempotency key is invalid.
    pub fn command_context(
        &self,
        origin: &CallOrigin,
        pass: &AuthorizedCall,
        request: &impl IdempotentRequest,
    ) -> CheckResult<CommandContext> {
        let window = self.backend.idempotency_window;
        let key = idempotency::key_from_metadata(&origin.metadata, self.method, request, window)?;
        Ok(CommandContext {
            key: key.map(|key| idempotency::scope_to_caller(key, pass.caller())),
            caller: Some(pass.caller().clone()),
            seen: pass.seen.clone(),
            budget: ResponseBudget::of_call(&origin.metadata, self.backend.max_message),
            ..CommandContext::default()
        })
    }

    /// Runs a write. `work` receives the request and its command context.
    ///
    /// # Errors
    /// If the caller lacks a role, `work` fails, the idempotency key is malformed, or the deadline passes
    /// (`DEADLINE_EXCEEDED`).
    pub async fn run_write<R: IdempotentRequest + AccessControlled + Send + Sync, T: Send, W>(
        &self,
        request: Request<R>,
        work: impl FnOnce(R, CommandContext) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        W: Future<Output = Result<T, Status>> + Send,
    {
        let (mut metadata, extensions, request) = request.into_parts();
        inherit_task_trace(&mut metadata, &request);
        let origin = CallOrigin::new(metadata, &extensions);
        let work = pin!(async {
            let pass = self.authorize(&origin, &request).await?;
            let terms = self.command_context(&origin, &pass, &request)?;
            work(request, terms).await
        });
        self.run(&origin.metadata, &WaitTime::default(), work).await
    }

    /// Runs a write that an operator may make. An operator's call is recorded in the audit trail, and is aborted if the
    /// caller's permissions are revoked. `work` also returns the number of changed objects.
    ///
    /// # Errors
    /// As [`CallRunner::run_write`].
    pub async fn run_audited<R: IdempotentRequest + AccessControlled + Send + Sync, T: Send, W>(
        &self,
        request: Request<R>,
        work: impl FnOnce(R, CommandContext) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        W: Future<Output = Result<(T, i64), Status>> + Send,
    {
        let (metadata, extensions, request) = request.into_parts();
        let origin = CallOrigin::new(metadata, &extensions);
        let work = pin!(async {
            let pass = self.authorize(&origin, &request).await?;
            let terms = self.command_context(&origin, &pass, &request)?;
            let Some(mut record) = self.begin_audit_record(&origin, &pass, &request) else {
                return work(request, terms).await.map(|(answer, _)| answer);
            };
            let operator = record.operator();
            let audit = record.command_record(terms.key.as_ref());
            let asked = request.clone();
            let done = tokio::select! {
                biased;
                done = work(request, CommandContext { operator, audit, ..terms }) => done,
                status = self.backend.permits.wait_for_revocation(&origin, &asked) => Err(status),
            };
            record
                .finish(done.as_ref().map(|(_, changed)| *changed))
                .await;
            done.map(|(answer, _)| answer)
        });
        self.run(&origin.metadata, &WaitTime::default(), work).await
    }

    /// Starts the audit record of an operator's call. Returns `None` for calls that are not audited.
    fn begin_audit_record(
        &self,
        origin: &CallOrigin,
        pass: &AuthorizedCall,
        request: &dyn AccessControlled,
    ) -> Option<PendingRecord> {
        let trail = &self.backend.permits.trail;
        let subject = request.audit_subject(&trail.audit_context(origin, pass.caller()))?;
        let caller = pass.caller();
        Some(trail.begin(
            self.method,
            origin,
            caller,
            &subject,
            request.bulk_operation(),
        ))
    }

    /// Runs an audited change to the cluster itself, which only the admin listener accepts. `work` receives the call's
    /// origin.
    ///
    /// # Errors
    /// As [`CallRunner::run_write`], and if the call arrived on another listener.
    pub async fn run_admin<R: IdempotentRequest + AccessControlled + Send + Sync, T: Send, W>(
        &self,
        request: Request<R>,
        work: impl FnOnce(R, CallOrigin) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        W: Future<Output = Result<(T, i64), Status>> + Send,
    {
        let origin = CallOrigin::new(request.metadata().clone(), request.extensions());
        self.backend
            .permits
            .require_admin_listener(self.method, &origin)?;
        self.run_audited(request, |request, _| work(request, origin))
            .await
    }

    /// Delegates everything to `work`, which must run the call itself.
    ///
    /// # Errors
    /// The error of `work`.
    pub fn delegate<'a, R, W>(
        &'a self,
        request: Request<R>,
        work: impl FnOnce(Request<R>, &'a Self) -> W,
    ) -> W {
        work(request, self)
    }

    /// Runs a read. `work` receives the request and the caller, who may be authorized for only some queues.
    ///
    /// # Errors
    /// If the caller lacks a role, `work` fails, or the deadline passes (`DEADLINE_EXCEEDED`).
    pub async fn run_read<R: AccessControlled + Send + Sync, T: Send, W>(
        &self,
        request: Request<R>,
        work: impl FnOnce(R, Arc<Caller>) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        W: Future<Output = Result<T, Status>> + Send,
    {
        let (metadata, extensions, request) = request.into_parts();
        let origin = CallOrigin::new(metadata, &extensions);
        let work = pin!(async {
            let pass = self.authorize(&origin, &request).await?;
            let read = pin!(work(request, pass.caller().clone()));
            ENCODING_BACKLOG.pace(read).await
        });
        self.run(&origin.metadata, &WaitTime::default(), work).await
    }

    /// Runs a read that may wait (a long poll). The wait ends if the caller's permissions are revoked. If only some of
    /// them are revoked, `work` sees the change through the `asker` field.
    ///
    /// # Errors
    /// As [`CallRunner::run_read`], and if the caller already has too many waiting requests.
    pub async fn run_long_poll<
        R: AccessControlled + LongPollRequest + Clone + Send + Sync,
        T: Send,
        W,
    >(
        &self,
        request: Request<R>,
        work: impl FnOnce(R, LongPoll) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        W: Future<Output = Result<T, Status>> + Send,
    {
        let (metadata, extensions, request) = request.into_parts();
        let origin = CallOrigin::new(metadata, &extensions);
        let waited = Arc::new(WaitTime::default());
        let work = pin!(async {
            let pass = self.authorize(&origin, &request).await?;
            let _waits = pass.begin_wait(request.wait_ms())?;
            let longest = max_wait(request.wait_ms(), &origin.metadata);
            let asked = request.clone();
            let patience = LongPoll {
                asker: WaitingCaller {
                    permits: self.backend.permits.clone(),
                    origin: origin.clone(),
                },
                longest,
                waited: waited.clone(),
            };
            let read = pin!(work(request, patience));
            tokio::select! {
                biased;
                answer = ENCODING_BACKLOG.pace(read) => answer,
                status = self.backend.permits.wait_for_revocation(&origin, &asked), if !longest.is_zero() => Err(status),
            }
        });
        self.run(&origin.metadata, &waited, work).await
    }

    /// Runs a call within the client's deadline. The time that a claim `waited` for a task does not count as latency.
    ///
    /// `work` is pinned because it is large, and every function that took it by value would copy it.
    ///
    /// # Errors
    /// The error of `work`, or `DEADLINE_EXCEEDED`.
    pub async fn run<T: Send>(
        &self,
        metadata: &MetadataMap,
        waited: &WaitTime,
        work: Pin<&mut (dyn Future<Output = Result<T, Status>> + Send)>,
    ) -> Result<Response<T>, Status> {
        let mut answer = None;
        let work = pin!(async {
            answer = Some(work.await?);
            Ok(())
        });
        self.run_instrumented(metadata, waited, work).await?;
        answer
            .map(Response::new)
            .ok_or_else(status::unexpected_outcome)
    }

    /// The non-generic part of [`CallRunner::run`], which is compiled only once.
    async fn run_instrumented(
        &self,
        metadata: &MetadataMap,
        waited: &WaitTime,
        work: Pin<&mut (dyn Future<Output = Result<(), Status>> + Send)>,
    ) -> Result<(), Status> {
        let started = clock::monotonic();
        let span = call_span(self.method, metadata);
        let result = with_deadline(parse_deadline(metadata), work)
            .instrument(span.clone())
            .await;
        let took = (clock::monotonic() - started).saturating_sub(waited.get());
        self.seconds.record(took.as_secs_f64());
        if let Err(status) = &result {
            self.count_failure(status.code());
            span.in_scope(
                || tracing::debug!(code = ?status.code(), message = status.message(), "refused"),
            );
        }
        result
    }

    fn count_failure(&self, code: Code) {
        let at = code as usize;
        if let (Some(counter), Some(name)) = (self.failures.get(at), status::CODE_NAMES.get(at)) {
            let register = || counter!("corndogs_call_failures_total", "method" => self.method, "code" => *name);
            counter.get_or_init(register).increment(1);
        }
    }
}

/// A request that specifies how long it may wait.
pub trait LongPollRequest {
    /// The maximum wait in milliseconds; 0 means no wait.
    fn wait_ms(&self) -> i64;
}

impl LongPollRequest for GetTaskRequest {
    fn wait_ms(&self) -> i64 {
        self.wait_ms
    }
}

impl LongPollRequest for GetStepRequest {
    fn wait_ms(&self) -> i64 {
        self.wait_ms
    }
}

impl LongPollRequest for GetRunRequest {
    fn wait_ms(&self) -> i64 {
        self.wait_ms
    }
}

/// The caller and timing of a long poll.
pub struct LongPoll {
    /// The caller, whose permissions may change during the wait.
    pub asker: WaitingCaller,
    /// The maximum wait.
    pub longest: Duration,
    /// Accumulates the time spent waiting.
    pub waited: Arc<WaitTime>,
}

/// If a call has no trace context, uses that of the task it submits, so that its log lines include the trace id.
fn inherit_task_trace(metadata: &mut MetadataMap, request: &dyn Any) {
    if tracing::enabled!(tracing::Level::DEBUG)
        && !metadata.contains_key(context::TRACEPARENT)
        && let Some(submit) = request.downcast_ref::<SubmitTaskRequest>()
        && let Some(parent) = submit.metadata.get(context::TRACEPARENT)
        && let Ok(parent) = parent.parse()
    {
        metadata.insert(context::TRACEPARENT, parent);
    }
}

/// The call's span, at `debug`. Its request id is the client's `x-request-id`, or a new one.
fn call_span(method: &'static str, metadata: &MetadataMap) -> Span {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return Span::none();
    }
    let given = metadata.get("x-request-id").and_then(|id| id.to_str().ok());
    let request_id = given.map_or_else(|| clock::random_uuid().to_string(), str::to_owned);
    let parent = metadata.get(context::TRACEPARENT);
    let trace = parent.and_then(|parent| Context::parse(parent.to_str().ok()?));
    let trace_id = trace.map(|trace| format!("{:032x}", trace.trace_id));
    tracing::debug_span!("call", method, request_id, trace_id)
}
