//! Tasks to submit.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::Serialize;
use uuid::Uuid;

use crate::convert::{to_ns, to_s};
use crate::logging::warnings::warn_once;
use crate::proto::{IfPartFails, SubmitTaskRequest, UniqueMode};
use crate::shared_keys::SHARED_KEY;
use crate::{Error, RetryBackoff, task_context};

/// The default maximum number of attempts. After this many failures, another attempt is unlikely to succeed.
pub const DEFAULT_MAX_ATTEMPTS: i64 = 25;

/// A task to submit. One created by [`Client::submit`](crate::Client::submit) is bound to the client that sends it. One
/// created by [`Submit::json`] or [`Submit::bytes`] has no client, and is meant for
/// [`Client::submit_many`](crate::Client::submit_many) and [`crate::Outcome::Next`].
#[derive(Debug, Clone)]
#[must_use = "a task is not submitted until you call `send` or pass it to a method that submits it"]
pub struct Submit<C = ()> {
    /// Boxed, since it is moved often.
    request: Box<SubmitTaskRequest>,
    /// The error from serializing the payload, which is reported when the task is sent.
    fault: Option<std::sync::Arc<serde_json::Error>>,
    pub(crate) has_priority: bool,
    shares_key: bool,
    pub(crate) client: C,
}

/// Takes a request as it is, without this library's default retry policy.
impl From<SubmitTaskRequest> for Submit {
    fn from(request: SubmitTaskRequest) -> Self {
        Self {
            has_priority: request.priority != 0,
            request: Box::new(request),
            fault: None,
            shares_key: false,
            client: (),
        }
    }
}

impl Submit {
    /// Builds a task with a JSON payload.
    pub fn json<T: Serialize + ?Sized>(queue: impl Into<String>, payload: &T) -> Self {
        match crate::json::encode(payload) {
            Ok(payload) => Self::bytes(queue, payload),
            Err(error) => Self {
                fault: Some(std::sync::Arc::new(error)),
                ..Self::bytes(queue, Bytes::new())
            },
        }
    }

    /// Builds a task with a binary payload.
    pub fn bytes(queue: impl Into<String>, payload: impl Into<Bytes>) -> Self {
        Self {
            request: Box::new(SubmitTaskRequest {
                queue: queue.into(),
                payload: payload.into(),
                max_attempts: DEFAULT_MAX_ATTEMPTS,
                retry_backoff: Some(RetryBackoff::default().into()),
                queue_max_attempts: Some(true),
                queue_retry_backoff: Some(true),
                ..Default::default()
            }),
            fault: None,
            has_priority: false,
            shares_key: false,
            client: (),
        }
    }

    /// Binds the task to the client that will send it.
    pub(crate) fn with_client<C>(self, client: C) -> Submit<C> {
        Submit {
            request: self.request,
            fault: self.fault,
            has_priority: self.has_priority,
            shares_key: self.shares_key,
            client,
        }
    }
}

impl<C> Submit<C> {
    /// Tasks with a higher priority are claimed first. The default is 0, or for a child task its parent's priority.
    pub fn priority(mut self, priority: i64) -> Self {
        (self.request.priority, self.has_priority) = (priority, true);
        self
    }

    /// Declares the maximum cost of one attempt in a unit that limits count, such as `tokens`.
    pub fn cost(mut self, unit: impl Into<String>, most: i64) -> Self {
        self.request.costs.insert(unit.into(), most);
        self
    }

    /// The task's initial state; `submitted` by default.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        self.request.current_state = state.into();
        self
    }

    /// The state that the task moves to when it is first claimed. The default is the initial state with `-working`
    /// appended.
    pub fn auto_target_state(mut self, state: impl Into<String>) -> Self {
        self.request.auto_target_state = state.into();
        self
    }

    /// The lease duration of each claim, rounded up to whole seconds. If unset, the queue's or the server's default
    /// applies.
    ///
    /// If the [`auto_target_state`](Self::auto_target_state) is `dead`, the timeout also runs while the task waits.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.request.timeout = to_s(timeout);
        self
    }

    /// Disables the task's timeout, regardless of the server's default.
    pub fn no_timeout(mut self) -> Self {
        self.request.timeout = -1;
        self
    }

    /// The lease duration for claims that don't specify one, rounded up to whole seconds. It takes precedence over the
    /// timeout. A [`crate::Worker`] always specifies its own lease.
    pub fn claim_timeout(mut self, timeout: Duration) -> Self {
        self.request.claim_timeout = to_s(timeout);
        self
    }

    /// The task can't be claimed before this time.
    pub fn not_before(mut self, time: SystemTime) -> Self {
        self.request.not_before = to_ns(time);
        self
    }

    /// The task can't be claimed until this delay has passed. The time is computed from this machine's clock.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.request.not_before = SystemTime::now().checked_add(delay).map_or(i64::MAX, to_ns);
        self
    }

    /// Adds a key-value pair to the task's metadata. `traceparent` makes the task part of a trace. A task that a
    /// handler submits automatically inherits the trace of the handler's task.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.metadata.insert(key.into(), value.into());
        self
    }

    /// Sets a deduplication key. A queue contains at most one live task with this key: if one exists, the submit
    /// returns it. Keys belong to the queue, so include the kind of work, as in `charge-7`. The client logs a warning
    /// if the key belongs to a task with another `function` label, or to the task of the calling handler.
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.request.unique_key = key.into();
        self
    }

    /// Declares that other functions use this task's unique key on purpose. The submit then logs no warning, and
    /// [`Client::result_of`](crate::Client::result_of) accepts another function's result.
    pub fn shares_key(mut self) -> Self {
        self.shares_key = true;
        self
    }

    /// Replaces the payload of the live task with the same unique key. If that task is in flight, a new task is created
    /// instead, which runs after it. A waiting task with another `function` label is canceled, and a new one is created.
    pub fn replace(mut self) -> Self {
        self.request.unique_mode = UniqueMode::Replace.into();
        self
    }

    /// Like [`replace`](Self::replace), and also restarts the task's [`delay`](Self::delay). The task therefore runs
    /// only after submits have stopped for a while.
    pub fn debounce(mut self) -> Self {
        self.request.unique_mode = UniqueMode::Debounce.into();
        self
    }

    /// How many attempts may fail or time out before the task is dead; [`u32::MAX`] means unlimited. The default is the setting
    /// of the stage, the queue or the worker, or else 25. After a move, those override this value.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.request.max_attempts = crate::convert::to_max_attempts(attempts);
        self.request.queue_max_attempts = Some(false);
        self
    }

    /// The delay after each failed or timed-out attempt; `None` leaves the delay to the worker. The default is the
    /// queue's setting, or else 1 s, doubling with each attempt. For a backoff without a cap, see [`RetryBackoff`].
    pub fn retry_backoff(mut self, backoff: impl Into<Option<RetryBackoff>>) -> Self {
        self.request.retry_backoff = backoff.into().map(Into::into);
        self.request.queue_retry_backoff = Some(false);
        self
    }

    /// The task finishes in the state `expired` if no worker starts it within this time after it first becomes
    /// claimable. The duration is rounded up to whole seconds.
    pub fn expires_in(mut self, wait: Duration) -> Self {
        self.request.expires_in = to_s(wait).max(1);
        self
    }

    /// Stores the task's result, so that any process can retrieve it with [`Client::result`](crate::Client::result).
    pub fn keep_result(mut self) -> Self {
        self.request.keep_result = true;
        self
    }

    /// Adds dependencies: the task can't be claimed until these tasks have completed.
    /// [`Client::gather`](crate::Client::gather) submits a task and its dependencies in one call.
    pub fn after(mut self, parts: impl IntoIterator<Item = Uuid>) -> Self {
        let parts = parts.into_iter().map(|part| part.to_string());
        self.request.after.extend(parts);
        self
    }

    /// Adds the new task as a dependency of `join`, an existing task that is still waiting for other tasks.
    pub fn before(mut self, join: Uuid) -> Self {
        self.request.before.push(join.to_string());
        self
    }

    /// What happens to the task if a dependency becomes dead, is canceled or expires. By default, the task waits until
    /// a dead dependency is requeued and completed, and becomes dead if one is canceled or expires.
    pub fn if_part_fails(mut self, then: IfPartFails) -> Self {
        self.request.if_part_fails = then.into();
        self
    }

    /// Adds the task to a run (workflow), which groups related tasks across queues; [`Client::run`](crate::Client::run)
    /// returns its progress. A task that a handler submits automatically inherits the run of the handler's task.
    pub fn run(mut self, run: impl Into<String>) -> Self {
        self.request.run = run.into();
        self
    }

    /// Prepares the task as a part of a join: its uuid is assigned before it is sent, and its result is stored.
    pub(crate) fn into_part(self) -> (Self, Uuid) {
        self.keep_result().with_uuid()
    }

    /// Assigns a uuid, unless the task has one.
    pub(crate) fn with_uuid(self) -> (Self, Uuid) {
        let uuid = Uuid::try_parse(&self.request.uuid).unwrap_or_else(|_| Uuid::now_v7());
        (self.uuid(uuid), uuid)
    }

    pub(crate) fn is_unique(&self) -> bool {
        !self.request.unique_key.is_empty()
    }

    /// Sets the task's uuid, which makes the submit idempotent. Submitting the same task again with this uuid, from any
    /// process and at any time, returns the original task. If anything differs, such as the time at which a
    /// [`delay`](Self::delay) ends, that submit fails with [`Error::AlreadyExists`].
    pub fn uuid(mut self, uuid: Uuid) -> Self {
        self.request.uuid = uuid.to_string();
        self
    }

    /// Converts the task to a protocol request.
    ///
    /// # Errors
    /// [`Error::Payload`] if the payload can't be serialized as JSON, and [`Error::Invalid`] for 0 attempts.
    pub fn into_request(mut self) -> Result<SubmitTaskRequest, Error> {
        if self.request.max_attempts < 0 {
            return Err(Error::Invalid(crate::convert::NO_ATTEMPTS.to_owned()));
        }
        task_context::propagate(&mut self.request);
        if self.shares_key && self.is_unique() {
            self.request.metadata.insert(SHARED_KEY.into(), "*".into());
        }
        warn_if_ineffective(&self.request);
        match self.fault {
            None => Ok(*self.request),
            Some(fault) => Err(Error::Payload(serde::ser::Error::custom(fault))),
        }
    }
}

fn warn_if_ineffective(request: &SubmitTaskRequest) {
    let problem = match request.unique_mode() {
        UniqueMode::Keep => return,
        _ if request.unique_key.is_empty() => {
            "replace and debounce have no effect without a unique_key"
        }
        UniqueMode::Debounce if request.not_before == 0 => {
            "debounce has the effect of replace without a delay"
        }
        _ => return,
    };
    warn_once(&format!("a task of queue {:?}: {problem}", request.queue));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_is_said_goes_over_the_wire() {
        let uuid = Uuid::from_u128(7);
        let submit = Submit::json("mail", &[1, 2])
            .priority(-3)
            .state("new")
            .auto_target_state("old")
            .timeout(Duration::from_millis(1500))
            .claim_timeout(Duration::from_secs(9))
            .not_before(SystemTime::UNIX_EPOCH + Duration::from_nanos(5))
            .metadata("a", "b")
            .unique_key("only")
            .max_attempts(4)
            .retry_backoff(
                RetryBackoff::starting_at(Duration::from_millis(1500))
                    .cap(Duration::from_secs(60))
                    .factor_percent(150)
                    .jitter_percent(10),
            )
            .keep_result()
            .expires_in(Duration::from_millis(2500))
            .replace()
            .after([uuid])
            .before(uuid)
            .if_part_fails(IfPartFails::Wait)
            .run("r")
            .cost("tokens", 7)
            .uuid(uuid);
        let expected = SubmitTaskRequest {
            queue: "mail".into(),
            current_state: "new".into(),
            auto_target_state: "old".into(),
            timeout: 2,
            payload: Bytes::from_static(b"[1,2]"),
            priority: -3,
            uuid: uuid.to_string(),
            not_before: 5,
            unique_key: "only".into(),
            metadata: [("a".to_owned(), "b".to_owned())].into(),
            claim_timeout: 9,
            max_attempts: 4,
            retry_backoff: Some(crate::proto::RetryBackoff {
                initial: 2,
                cap: 60,
                factor_percent: 150,
                jitter_percent: 10,
            }),
            queue_max_attempts: Some(false),
            queue_retry_backoff: Some(false),
            keep_result: true,
            expires_in: 3,
            unique_mode: 1,
            after: vec![uuid.to_string()],
            before: vec![uuid.to_string()],
            if_part_fails: 1,
            run: "r".into(),
            costs: [("tokens".to_owned(), 7)].into(),
        };
        assert_eq!(submit.into_request().unwrap(), expected);
    }

    #[test]
    fn attempts_end_unless_they_are_to_go_on() {
        let by_default = Submit::json("mail", &1).into_request().unwrap();
        let backoff = Some(RetryBackoff::default().into());
        assert_eq!(
            (by_default.max_attempts, by_default.retry_backoff),
            (25, backoff)
        );
        let endless = Submit::json("mail", &1)
            .max_attempts(u32::MAX)
            .retry_backoff(None);
        let endless = endless.into_request().unwrap();
        assert_eq!((endless.max_attempts, endless.retry_backoff), (0, None));
    }

    #[test]
    fn zero_attempts_are_rejected() {
        let submit = Submit::json("mail", &1).max_attempts(0);
        assert!(matches!(submit.into_request(), Err(Error::Invalid(_))));
    }

    #[test]
    fn a_payload_that_is_no_json_is_an_error() {
        let keys_are_no_strings = std::collections::BTreeMap::from([(vec![1], 2)]);
        let submit = Submit::json("mail", &keys_are_no_strings).priority(1);
        assert!(matches!(submit.into_request(), Err(Error::Payload(_))));
    }
}
