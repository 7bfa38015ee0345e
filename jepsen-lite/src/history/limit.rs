//! Limits, as clients set and read them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Units by their names, or amounts by keys.
pub type Units = BTreeMap<String, i64>;

/// A limit with all its fields, or a change of its amounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Its name.
    pub name: String,
    /// The queues whose tasks it counts.
    pub queues: Vec<String>,
    /// The state whose claims it counts; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stage: String,
    /// Each value of these metadata keys has an amount of its own.
    pub by: Vec<String>,
    /// What tasks cost; empty if each claim counts 1.
    pub unit: String,
    /// The most units; 0 is none.
    pub amount: i64,
    /// When units come back, seconds after they were spent; 0 is the end of the attempt.
    pub per_s: i64,
    /// Other amounts for some keys; -1 removes one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub amounts: Units,
}

impl Limit {
    /// Whether it counts the claims from this state of a queue.
    pub fn covers(&self, queue: &str, state: &str) -> bool {
        self.queues.iter().any(|own| own == queue) && (self.stage.is_empty() || self.stage == state)
    }

    /// The key for which it counts a task with this metadata, if it does.
    pub fn key(&self, metadata: &BTreeMap<String, String>) -> Option<String> {
        let values = self.by.iter().map(|by| metadata.get(by));
        let values: Option<Vec<&str>> = values
            .map(|value| value.map(String::as_str).filter(|value| !value.is_empty()))
            .collect();
        Some(values?.join("/"))
    }

    /// What a task with these costs takes of it.
    pub fn cost(&self, costs: &Units) -> i64 {
        match self.unit.as_str() {
            "" => 1,
            unit => costs.get(unit).copied().unwrap_or_default(),
        }
    }
}

/// What the holder of a task says at the end of its attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptReport {
    /// What the attempt did cost.
    pub used: Units,
    /// The limits of which nobody with the task's keys gets tasks for a while.
    pub pause_limits: Vec<String>,
    /// How long that is, and how long the task itself waits, seconds.
    pub retry_after_s: i64,
}

/// What a key has taken of a limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitUsage {
    /// The limit.
    pub limit: String,
    /// The key.
    pub key: String,
    /// What tasks in flight have taken.
    pub reserved: i64,
    /// What has not come back since.
    pub spent: i64,
}
