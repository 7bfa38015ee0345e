//! Concurrency limits, rate limits and quotas, for example per customer, user or run.

use std::time::Duration;

use crate::convert::to_s;
use crate::proto::{GetLimitsRequest, LimitUse, PauseLimitRequest, SetLimitRequest};
use crate::retry::NodeClient;
use crate::{Client, Error, proto};

/// The definition of a limit, for [`Client::set_limit`].
///
/// ```no_run
/// # use corndogs_client::{Client, Error, Limit};
/// # use std::time::Duration;
/// # async fn example(client: &Client) -> Result<(), Error> {
/// // 30 a minute for each customer
/// let calls = Limit::new("calls").queues(["mail"]).by(["customer"]).amount(30);
/// client.set_limit(calls.per(Duration::from_secs(60))).await?;
/// // 2,000,000 tokens a day for each organization, and more for one of them
/// let tokens = Limit::new("tokens").by(["org"]).unit("tokens").amount(2_000_000);
/// let tokens = tokens.amount_of("acme", 5_000_000);
/// client.set_limit(tokens.per(Duration::from_secs(86_400))).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "pass it to `Client::set_limit`"]
pub struct Limit {
    limit: proto::Limit,
}

impl Limit {
    /// Creates a limit that applies to all queues. Without an amount, it has an effect only when it is paused.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            limit: proto::Limit {
                name: name.into(),
                ..Default::default()
            },
        }
    }

    /// Applies the limit only to the tasks of these queues. An empty list is rejected.
    pub fn queues<Q: Into<String>>(mut self, queues: impl IntoIterator<Item = Q>) -> Self {
        self.limit.queues = queues.into_iter().map(Into::into).collect();
        if self.limit.queues.is_empty() {
            // The server rejects this, whereas an empty list would mean all queues.
            self.limit.queues.push(String::new());
        }
        self
    }

    /// Applies the limit only to the claims from this stage of its [queues](Self::queues).
    pub fn stage(mut self, stage: impl Into<String>) -> Self {
        self.limit.stage = stage.into();
        self
    }

    /// Partitions the limit by these metadata keys, outermost first. Each value has its own capacity.
    pub fn by<K: Into<String>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.limit.by = keys.into_iter().map(Into::into).collect();
        self
    }

    /// Counts the tasks' costs in this unit. By default, each claim counts as 1.
    pub fn unit(mut self, unit: impl Into<String>) -> Self {
        self.limit.unit = unit.into();
        self
    }

    /// Sets the capacity: how much tasks may use concurrently or, if the limit has a period, within [any such
    /// time](Self::per) window. -1 removes it. The server rejects 0; to stop work, use [`Client::pause_limit`].
    pub fn amount(mut self, amount: i64) -> Self {
        self.limit.amount = Some(amount);
        self
    }

    /// Sets the period after which units are released, rounded up to whole seconds. By default, they are released when
    /// the attempt ends.
    pub fn per(mut self, time: Duration) -> Self {
        self.limit.per = to_s(time);
        if time.subsec_nanos() > 0 || time.is_zero() {
            let proto::Limit { name, per, .. } = &self.limit;
            tracing::warn!("the period of limit {name:?} is rounded up from {time:?} to {per} s");
        }
        self
    }

    /// Spreads claims evenly over the period, instead of allowing the whole amount in one burst.
    pub fn smooth(mut self, is_smooth: bool) -> Self {
        self.limit.smooth = Some(is_smooth);
        self
    }

    /// Starts each claim's period when its attempt ends, so that an external API never sees more than the amount.
    pub fn count_from_end(mut self, counts_from_end: bool) -> Self {
        self.limit.count_from_end = Some(counts_from_end);
        self
    }

    /// Sets the capacity of all keys that match a pattern, such as `*/paid`. -1 removes the tier.
    pub fn tier(mut self, pattern: impl Into<String>, amount: i64) -> Self {
        self.limit.tiers.insert(pattern.into(), amount);
        self
    }

    /// Overrides the capacity for one key, such as `acme/ann`. Within a value, write `%2F` for a slash and `%25` for a
    /// percent sign. -1 removes the override.
    pub fn amount_of(mut self, key: impl Into<String>, amount: i64) -> Self {
        self.limit.amounts.insert(key.into(), amount);
        self
    }

    /// Exempts one key from the capacity.
    pub fn unlimited_key(mut self, key: impl Into<String>) -> Self {
        self.limit.unlimited_keys.push(key.into());
        self
    }

    /// Exempts all keys that match a pattern from the capacity.
    pub fn unlimited_tier(mut self, pattern: impl Into<String>) -> Self {
        self.limit.unlimited_tiers.push(pattern.into());
        self
    }
}

/// Limits and their usage.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Limits {
    /// The limits.
    pub limits: Vec<proto::Limit>,
    /// The usage of each key, highest utilization first.
    pub uses: Vec<LimitUse>,
    /// Recent claims that a limit could not count, which often indicates a misspelled key or unit.
    pub uncounted: Vec<proto::UncountedClaims>,
}

impl Client {
    /// Creates a limit, or changes the specified properties of the existing limit with the same name. Its keys, unit,
    /// period and stage can't change.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn set_limit(&self, limit: Limit) -> Result<(), Error> {
        let request = SetLimitRequest {
            limit: Some(limit.limit),
            ..Default::default()
        };
        self.write(request, NodeClient::set_limit).await.map(drop)
    }

    /// Removes the limit with this name, if it exists. Its tasks are unblocked immediately.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn remove_limit(&self, name: impl Into<String>) -> Result<(), Error> {
        let request = SetLimitRequest {
            limit: Some(Limit::new(name).limit),
            remove: true,
        };
        self.write(request, NodeClient::set_limit).await.map(drop)
    }

    /// Returns the limit with this name, or all limits if the name is empty, with up to `max_keys` keys each.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn limits(&self, name: impl Into<String>, max_keys: u32) -> Result<Limits, Error> {
        let request = GetLimitsRequest {
            name: name.into(),
            max_keys: i32::try_from(max_keys).unwrap_or(i32::MAX),
            ..GetLimitsRequest::default()
        };
        let answer = self.read(request, NodeClient::get_limits).await?;
        Ok(Limits {
            limits: answer.limits,
            uses: answer.uses,
            uncounted: answer.uncounted,
        })
    }

    /// Returns the usage of exactly one key, even if it has used nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such limit; the errors of any [`Client`] call.
    pub async fn limit_use(&self, name: &str, key: &str) -> Result<LimitUse, Error> {
        let request = GetLimitsRequest {
            name: name.to_owned(),
            key: key.to_owned(),
            max_keys: 1000,
            ..Default::default()
        };
        let response = self.read(request, NodeClient::get_limits).await?;
        let limit = response.limits.iter().find(|limit| limit.name == name);
        let limit = limit.ok_or_else(|| Error::Invalid(format!("limit {name:?} not found")))?;
        // The empty key is returned only while it is in use.
        let found = response.uses.into_iter().find(|usage| usage.key == key);
        Ok(found.unwrap_or_else(|| LimitUse {
            limit: name.to_owned(),
            key: key.to_owned(),
            amount: limit.amounts.get(key).copied().unwrap_or(limit.amount()),
            ..Default::default()
        }))
    }

    /// Pauses a limit for one key, or for all keys if `key` is empty, and records the reason. Workers receive none of
    /// the affected tasks during the pause. An existing longer pause is not shortened. [`Duration::MAX`] pauses
    /// indefinitely.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such limit; the errors of any [`Client`] call.
    pub async fn pause_limit(
        &self,
        name: impl Into<String>,
        key: impl Into<String>,
        time: Duration,
        reason: impl Into<String>,
    ) -> Result<(), Error> {
        self.send_pause_limit(PauseLimitRequest {
            name: name.into(),
            key: key.into(),
            pause_for: if time == Duration::MAX {
                -1
            } else {
                to_s(time)
            },
            reason: reason.into(),
            ..Default::default()
        })
        .await
    }

    /// Ends the pause of one key or, if `key` is empty, the pause of the whole limit, which leaves keys paused.
    ///
    /// # Errors
    /// As [`Self::pause_limit`].
    pub async fn resume_limit(
        &self,
        name: impl Into<String>,
        key: impl Into<String>,
    ) -> Result<(), Error> {
        self.send_pause_limit(PauseLimitRequest {
            name: name.into(),
            key: key.into(),
            ..Default::default()
        })
        .await
    }

    /// Ends the pause of the whole limit, and the pauses of all its keys.
    ///
    /// # Errors
    /// As [`Self::pause_limit`].
    pub async fn resume_all_limit_keys(&self, name: impl Into<String>) -> Result<(), Error> {
        self.send_pause_limit(PauseLimitRequest {
            name: name.into(),
            all_keys: true,
            ..Default::default()
        })
        .await
    }

    async fn send_pause_limit(&self, request: PauseLimitRequest) -> Result<(), Error> {
        let unknown = format!("limit {:?} not found", request.name);
        let answer = self.write(request, NodeClient::pause_limit).await?;
        match answer.limits.is_empty() {
            true => Err(Error::Invalid(unknown)),
            false => Ok(()),
        }
    }
}
