//! Converts queues, limits and schedules to the keys of a settings file. Defaults are omitted, so two objects are
//! equivalent if their keys are equal.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corndogs_clock::durations;
use corndogs_protocol::queue_settings::{SCALARS, Unit};
use toml::Value;

use crate::cli::commands::limit::separate_claims_per_s;
use crate::cli::commands::queue::{NEW_BACKOFF, deadline_state, setting_key};
use crate::cli::flags::filter::DEAD;
use crate::cli::flags::request_fields::FUNCTION_KEY;
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{
    Limit, MissedTicks, QueueSettings, RateLimit, RetryBackoff, Schedule, StageSettings,
    SubmitTaskRequest, UniqueMode,
};

/// An object's keys in the order of the export. The entries of a table have dotted keys, such as `for.acme`
/// or `stage.review.max-wait`.
#[derive(Debug, Default, PartialEq)]
pub struct Keys(pub Vec<(String, Value)>);

impl Keys {
    pub fn of_queue(queue: &QueueSettings) -> Self {
        let (mut keys, mut queue) = (Self::default(), queue.clone());
        if let (None, amount @ 1..) = (queue.rate_limit, queue.max_claims_per_s) {
            queue.rate_limit = Some(RateLimit { amount, per: 1 });
        }
        queue.max_claims_per_s = separate_claims_per_s(&queue);
        keys.add_rate(queue.rate_limit);
        keys.add_unless_default("group-by", queue.group_by.clone());
        keys.add_unless_default("order-by", queue.order_by.clone());
        for scalar in SCALARS {
            let key = setting_key(scalar).replace('_', "-");
            match (scalar.unit, scalar.response.get(&queue)) {
                (_, 0) => {}
                (Unit::Switch, _) => keys.add(&key, true),
                (Unit::Count, count) => keys.add(&key, count),
                (Unit::Bytes, bytes) => keys.add(&key, size(bytes)),
                (Unit::SecondsOrOff, ..0) => keys.add(&key, "off"),
                (Unit::Seconds | Unit::SecondsOrOff | Unit::Lifetime, seconds) => {
                    keys.add_duration(&key, seconds)
                }
            }
        }
        keys.add_backoff(queue.default_retry_backoff);
        keys.add_table("weight", &queue.weights);
        for stage in &queue.stages {
            let table = quote_key(&stage.stage);
            for (key, value) in Self::of_stage(stage).0 {
                keys.add(&format!("stage.{table}.{key}"), value);
            }
        }
        keys
    }

    fn of_stage(stage: &StageSettings) -> Self {
        let mut keys = Self::default();
        keys.add_unless_default("max-attempts", stage.max_attempts);
        keys.add_backoff(stage.retry_backoff);
        keys.add_duration("default-claim-timeout", stage.claim_timeout);
        keys.add_duration("time-limit", stage.time_limit);
        keys.add_unless_default("max-in-flight", stage.max_in_flight);
        keys.add_rate(stage.rate_limit);
        match stage.acceptable_wait {
            ..0 => keys.add("acceptable-wait", "off"),
            seconds => keys.add_duration("acceptable-wait", seconds),
        }
        keys.add_duration("max-wait", stage.max_wait);
        if deadline_state(stage) != DEAD {
            keys.add("after-max-wait", deadline_state(stage));
        }
        keys.add_unless_default("releases-key", stage.releases_key);
        keys
    }

    pub fn of_limit(limit: &Limit) -> Self {
        let mut keys = Self::default();
        keys.add_unless_default("queue", limit.queues.clone());
        keys.add_unless_default("stage", limit.stage.clone());
        keys.add_unless_default("by", limit.by.clone());
        keys.add_unless_default("unit", limit.unit.clone());
        keys.add_unless_default("amount", limit.amount());
        keys.add_duration("per", limit.per);
        keys.add_unless_default("smooth", limit.smooth());
        keys.add_unless_default("count-from-end", limit.count_from_end());
        for (key, amounts) in [("tier", &limit.tiers), ("for", &limit.amounts)] {
            let amounts = amounts
                .iter()
                .map(|(key, amount)| (key.clone(), limit_value(*amount)));
            keys.add_table(key, &amounts.collect::<BTreeMap<_, _>>());
        }
        keys
    }

    pub fn of_schedule(schedule: &Schedule) -> Self {
        let mut keys = Self::default();
        keys.add("cron", schedule.cron.as_str());
        keys.add_unless_default("time-zone", time_zone(&schedule.time_zone).to_owned());
        match schedule.missed() {
            MissedTicks::Last => {}
            MissedTicks::All => keys.add("missed", "all"),
            MissedTicks::None => keys.add("missed", "none"),
        }
        keys.add_unless_default("paused", schedule.paused);
        keys.add_task(schedule.task.clone().unwrap_or_default());
        keys
    }

    fn add_task(&mut self, mut task: SubmitTaskRequest) {
        self.add_unless_default("queue", task.queue.clone());
        if let Some(function) = task.metadata.get(FUNCTION_KEY).filter(|f| !f.is_empty()) {
            self.add("function", function.as_str());
            task.metadata.remove(FUNCTION_KEY);
        }
        match str::from_utf8(&task.payload) {
            Ok(text) => self.add_unless_default("payload", text.to_owned()),
            Err(_) => self.add("payload-base64", STANDARD.encode(&task.payload)),
        }
        self.add_unless_default("current-state", task.current_state.clone());
        self.add_unless_default("auto-target-state", task.auto_target_state.clone());
        self.add_unless_default("priority", task.priority);
        self.add_duration("timeout", task.timeout);
        self.add_duration("claim-timeout", task.claim_timeout);
        self.add_duration("expires-in", task.expires_in);
        self.add_unless_default("unique-key", task.unique_key.clone());
        match task.unique_mode() {
            UniqueMode::Keep => {}
            UniqueMode::Replace => self.add("unique-mode", "replace"),
            UniqueMode::Debounce => self.add("unique-mode", "debounce"),
        }
        self.add_unless_default("run", task.run.clone());
        self.add_unless_default("keep-result", task.keep_result);
        // Unlimited attempts override the queue's setting, so they are not a default.
        if task.max_attempts != 0 || task.queue_max_attempts == Some(false) {
            self.add("max-attempts", limit_value(task.max_attempts));
            self.add_unless_default("queue-max-attempts", task.queue_max_attempts());
        }
        self.add_backoff(task.retry_backoff);
        match (task.retry_backoff, task.queue_retry_backoff) {
            (Some(_), Some(true)) => self.add("queue-retry-backoff", true),
            (None, Some(false)) => self.add("retry-initial", 0),
            _ => {}
        }
        self.add_table("cost", &task.costs);
        self.add_table("metadata", &task.metadata);
    }

    fn add(&mut self, key: &str, value: impl Into<Value>) {
        self.0.push((key.to_owned(), value.into()));
    }

    fn add_unless_default<T: Default + PartialEq + Into<Value>>(&mut self, key: &str, value: T) {
        if value != T::default() {
            self.add(key, value);
        }
    }

    fn add_duration(&mut self, key: &str, seconds: i64) {
        let text = durations::compact(seconds);
        // Negative and very long durations can only be written in seconds.
        match parse_seconds(&text) {
            Ok(_) => self.add(key, text),
            Err(_) if seconds > 0 && key.ends_with("retention") => {
                self.add(key, format!("{seconds}s"))
            }
            Err(_) => self.add_unless_default(key, seconds),
        }
    }

    fn add_rate(&mut self, rate: Option<RateLimit>) {
        let Some(rate) = rate else { return };
        let period = match durations::compact(rate.per).as_str() {
            "1s" => "s".to_owned(),
            "1m" => "min".to_owned(),
            "1h" => "h".to_owned(),
            other => other.to_owned(),
        };
        self.add("rate-limit", format!("{}/{period}", rate.amount));
    }

    fn add_backoff(&mut self, backoff: Option<RetryBackoff>) {
        let Some(backoff) = backoff else { return };
        self.add_duration("retry-initial", backoff.initial);
        if backoff.cap != NEW_BACKOFF.cap {
            self.add_duration("retry-cap", backoff.cap);
        }
        if backoff.factor_percent != NEW_BACKOFF.factor_percent {
            self.add_unless_default("retry-factor-percent", backoff.factor_percent);
        }
        self.add_unless_default("retry-jitter-percent", backoff.jitter_percent);
    }

    fn add_table<T: Clone + Into<Value>>(&mut self, key: &str, entries: &BTreeMap<String, T>) {
        for (name, value) in entries {
            self.add(&format!("{key}.{}", quote_key(name)), value.clone());
        }
    }
}

/// A schedule's time zone, which is empty for UTC.
pub fn time_zone(name: &str) -> &str {
    match name.eq_ignore_ascii_case("UTC") {
        true => "",
        false => name,
    }
}

/// A stored 0 is unlimited.
fn limit_value(limit: i64) -> Value {
    match limit {
        0 => "off".into(),
        limit => limit.into(),
    }
}

fn size(bytes: i64) -> Value {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let mut exact = units.iter().filter(|(bits, _)| bytes % (1 << bits) == 0);
    match exact.next() {
        Some((bits, unit)) => format!("{}{unit}", bytes >> bits).into(),
        None => bytes.into(),
    }
}

/// Writes a name as a TOML key.
pub fn quote_key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    match !name.is_empty() && name.chars().all(is_bare) {
        true => name.to_owned(),
        false => serde_json::Value::from(name).to_string(),
    }
}
