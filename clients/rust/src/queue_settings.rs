//! Settings of queues and their stages.

use std::time::Duration;

use crate::convert::to_s;
use crate::proto::{GetQueueRequest, QueueSettings, RateLimit, SetQueueRequest, SetStage};
use crate::retry::NodeClient;
use crate::{Client, Error, RetryBackoff};

/// Changes to a queue's settings, for [`Client::set_queue`]. Settings that are not specified keep their values.
/// The server rejects a limit of 0; to stop work, [`pause`](Self::pause) the queue.
///
/// ```no_run
/// # use corndogs_client::{Client, Error, QueueChange};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// // Fair scheduling between customers, in which acme has the weight 3.
/// let mail = QueueChange::of("mail").group_by("customer").fair(true);
/// client.set_queue(mail.weight("acme", 3)).await?;
/// // One booking of an account at a time, in the order of their submits.
/// client.set_queue(QueueChange::of("ledger").order_by(["account"])).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "pass it to `Client::set_queue`"]
pub struct QueueChange {
    request: SetQueueRequest,
}

impl QueueChange {
    /// Creates an empty set of changes for this queue.
    pub fn of(queue: impl Into<String>) -> Self {
        Self {
            request: SetQueueRequest {
                queue: queue.into(),
                ..Default::default()
            },
        }
    }

    /// Pauses the queue, so that claims return no tasks. The duration is rounded up to whole seconds; `None` pauses the
    /// queue until it is resumed explicitly.
    pub fn pause(mut self, time: Option<Duration>, reason: impl Into<String>) -> Self {
        self.request.paused = Some(true);
        self.request.pause_for = time.map_or(0, to_s);
        self.request.pause_reason = Some(reason.into()).filter(|reason| !reason.is_empty());
        self
    }

    /// Ends a pause.
    pub fn resume(mut self) -> Self {
        self.request.paused = Some(false);
        self.request.pause_for = 0;
        self
    }

    /// The maximum number of tasks in flight (a concurrency limit); -1 means unlimited.
    pub fn max_in_flight(mut self, tasks: i64) -> Self {
        self.request.max_in_flight = Some(tasks);
        self
    }

    /// The maximum number of waiting tasks; -1 means unlimited.
    pub fn max_waiting(mut self, tasks: i64) -> Self {
        self.request.max_waiting = Some(tasks);
        self
    }

    /// Allows at most `amount` claims in any period of `per`, rounded up to whole seconds. This replaces the queue's
    /// rate limit; an amount of -1 removes it.
    pub fn rate_limit(mut self, amount: i64, per: Duration) -> Self {
        let per = to_s(per);
        self.request.rate_limit = Some(RateLimit { amount, per });
        self
    }

    /// Sets a [`Self::rate_limit`] whose period is one second; -1 means unlimited.
    pub fn max_claims_per_s(mut self, claims: i64) -> Self {
        self.request.max_claims_per_s = Some(claims);
        self
    }

    /// The metadata key whose value is a task's group; empty means none.
    pub fn group_by(mut self, key: impl Into<String>) -> Self {
        self.request.group_by = Some(key.into());
        self
    }

    /// The maximum number of tasks in flight for each group; -1 means unlimited.
    pub fn max_in_flight_per_group(mut self, tasks: i64) -> Self {
        self.request.max_in_flight_per_group = Some(tasks);
        self
    }

    /// The maximum number of waiting tasks for each group; -1 means unlimited.
    pub fn max_waiting_per_group(mut self, tasks: i64) -> Self {
        self.request.max_waiting_per_group = Some(tasks);
        self
    }

    /// Enables or disables fair scheduling between groups.
    pub fn fair(mut self, is_fair: bool) -> Self {
        self.request.fair = Some(is_fair);
        self
    }

    /// Sets a group's weight for fair scheduling, relative to the default weight of one.
    pub fn weight(mut self, group: impl Into<String>, weight: i64) -> Self {
        self.request.weights.insert(group.into(), weight);
        self
    }

    /// Tasks with the same values for these metadata keys are processed one at a time, in submit order. An empty list
    /// removes the ordering. A task holds its key until it has finished, in every stage and while it is dead, except in
    /// a stage with [`StageChange::releases_key`].
    pub fn order_by<K: Into<String>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.request.order_by = keys.into_iter().map(Into::into).collect();
        if self.request.order_by.is_empty() {
            // The server interprets an empty list as no change.
            self.request.order_by.push(String::new());
        }
        self
    }

    /// How long finished tasks keep their payloads and step values. `None` keeps none, and zero selects the server's
    /// default.
    pub fn payload_retention(mut self, time: Option<Duration>) -> Self {
        self.request.payload_retention = Some(time.map_or(-1, seconds));
        self
    }

    /// The maximum size of the queue's unfinished and dead tasks, with their steps and messages; -1 means unlimited.
    pub fn max_bytes(mut self, bytes: i64) -> Self {
        self.request.max_bytes = Some(bytes);
        self
    }

    /// How long dead tasks are kept before they are purged; `None` means indefinitely.
    pub fn dead_retention(mut self, time: impl Into<Option<Duration>>) -> Self {
        self.request.dead_retention = Some(time.into().map_or(-1, seconds));
        self
    }

    /// Whether every dead task blocks the other tasks with the same `order_by` values, even if it never held its key.
    pub fn dead_stops_order(mut self, stops: bool) -> Self {
        self.request.dead_stops_order = Some(stops);
        self
    }

    /// Whether retries and scheduled tasks join the queue when they become due, instead of keeping the position of their
    /// submit.
    pub fn due_order(mut self, is_enabled: bool) -> Self {
        self.request.due_order = Some(is_enabled);
        self
    }

    /// How long tasks may wait before a notification is sent. Zero selects the server's default, and `None` accepts any
    /// wait.
    pub fn acceptable_wait(mut self, wait: Option<Duration>) -> Self {
        self.request.acceptable_wait = Some(wait.map_or(-1, seconds));
        self
    }

    /// How long an attempt may run before the server fails it, even if its worker has a longer limit; zero means
    /// unlimited.
    pub fn time_limit(mut self, time: Duration) -> Self {
        self.request.time_limit = Some(seconds(time));
        self
    }

    /// How long finished tasks stay in the archive; zero selects the server's default.
    pub fn retention(mut self, time: Duration) -> Self {
        self.request.retention = Some(seconds(time));
        self
    }

    /// The timeout of tasks that are submitted without one; zero selects the server's default. It is a lease duration,
    /// so it doesn't limit the run time.
    pub fn default_timeout(mut self, time: Duration) -> Self {
        self.request.default_timeout = Some(seconds(time));
        self
    }

    /// The lease duration if neither the claim nor the task has one; zero selects the server's default.
    pub fn default_claim_timeout(mut self, time: Duration) -> Self {
        self.request.default_claim_timeout = Some(seconds(time));
        self
    }

    /// The maximum number of attempts of tasks that don't set their own; -1 removes the setting.
    pub fn default_max_attempts(mut self, attempts: i64) -> Self {
        self.request.default_max_attempts = Some(attempts);
        self
    }

    /// The backoff of tasks that don't set their own; `None` removes the setting.
    pub fn default_retry_backoff(mut self, backoff: Option<RetryBackoff>) -> Self {
        self.request.default_retry_backoff = Some(backoff.map(Into::into).unwrap_or_default());
        self
    }
}

/// Changes to the settings of one stage, for [`Client::set_stage`]. Settings that are not specified keep their values.
///
/// ```no_run
/// # use corndogs_client::{Client, Error, StageChange};
/// # use std::time::Duration;
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let extracted = StageChange::of("docs", "extracted").max_attempts(20);
/// client.set_stage(extracted.rate_limit(5, Duration::from_secs(1))).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "pass it to `Client::set_stage`"]
pub struct StageChange {
    queue: String,
    change: SetStage,
}

impl StageChange {
    /// Creates an empty set of changes for the stage whose tasks wait in this state.
    pub fn of(queue: impl Into<String>, stage: impl Into<String>) -> Self {
        Self {
            queue: queue.into(),
            change: SetStage {
                stage: stage.into(),
                ..Default::default()
            },
        }
    }

    /// Removes all of the stage's settings before the other changes apply.
    pub fn clear(mut self) -> Self {
        self.change.clear = true;
        self
    }

    /// The maximum number of attempts in this stage, which overrides the queue's and the worker's; -1 removes the
    /// setting.
    pub fn max_attempts(mut self, attempts: i64) -> Self {
        self.change.max_attempts = Some(attempts);
        self
    }

    /// The backoff in this stage, which overrides the queue's and the worker's; `None` removes the setting.
    pub fn retry_backoff(mut self, backoff: Option<RetryBackoff>) -> Self {
        self.change.retry_backoff = Some(backoff.map(Into::into).unwrap_or_default());
        self
    }

    /// The lease duration if the claim has none; zero removes the setting.
    pub fn claim_timeout(mut self, time: Duration) -> Self {
        self.change.claim_timeout = Some(seconds(time));
        self
    }

    /// Overrides [`QueueChange::time_limit`]; zero removes the setting.
    pub fn time_limit(mut self, time: Duration) -> Self {
        self.change.time_limit = Some(seconds(time));
        self
    }

    /// The maximum number of tasks in flight that were claimed from this stage; -1 removes the setting.
    pub fn max_in_flight(mut self, tasks: i64) -> Self {
        self.change.max_in_flight = Some(tasks);
        self
    }

    /// Like [`QueueChange::rate_limit`], for the claims from this stage. The queue's limits apply too.
    pub fn rate_limit(mut self, amount: i64, per: Duration) -> Self {
        let per = to_s(per);
        self.change.rate_limit = Some(RateLimit { amount, per });
        self
    }

    /// Overrides [`QueueChange::acceptable_wait`]. Zero removes the setting, and `None` accepts any wait.
    pub fn acceptable_wait(mut self, wait: Option<Duration>) -> Self {
        self.change.acceptable_wait = Some(wait.map_or(-1, seconds));
        self
    }

    /// How long a task may wait in this stage before it moves to [`Self::after_max_wait`]; `None` means indefinitely.
    pub fn max_wait(mut self, wait: impl Into<Option<Duration>>) -> Self {
        self.change.max_wait = Some(wait.into().map_or(-1, seconds));
        self
    }

    /// The state to which a task moves after [`Self::max_wait`]. The default is `dead`.
    pub fn after_max_wait(mut self, state: impl Into<String>) -> Self {
        self.change.after_max_wait = Some(state.into());
        self
    }

    /// Whether tasks that wait in this stage hold no ordering key; see [`QueueChange::order_by`].
    pub fn releases_key(mut self, releases: bool) -> Self {
        self.change.releases_key = Some(releases);
        self
    }
}

/// Rounds up to whole seconds, but keeps zero, which unsets a setting.
fn seconds(time: Duration) -> i64 {
    if time.is_zero() { 0 } else { to_s(time) }
}

impl Client {
    /// Returns a queue's settings. Those that are not set are 0 or empty.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn queue_settings(&self, queue: impl Into<String>) -> Result<QueueSettings, Error> {
        let request = GetQueueRequest {
            queue: queue.into(),
            ..Default::default()
        };
        let answer = self.read(request, NodeClient::get_queue).await?;
        Ok(answer.settings.unwrap_or_default())
    }

    /// Changes a queue's settings, and returns all of them.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn set_queue(&self, change: QueueChange) -> Result<QueueSettings, Error> {
        let answer = self.write(change.request, NodeClient::set_queue).await?;
        Ok(answer.settings.unwrap_or_default())
    }

    /// Changes the settings of a stage, and returns all of its queue's settings.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn set_stage(&self, stage: StageChange) -> Result<QueueSettings, Error> {
        let mut change = QueueChange::of(stage.queue);
        change.request.stage = Some(stage.change);
        self.set_queue(change).await
    }
}
