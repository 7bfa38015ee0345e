//! Rows that expire: answers that are remembered for retries, results of tasks, and what is known of runs.
//!
//! [`crate::store::reserved`] says whose they are, by their keys.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::encoding::hash;
use super::key::key_of_fields;
use super::name::Name;
use super::table::Table;
use crate::store::reserved::{LIMIT_KEY, RESULT, RUN, TURN};

/// A row that expires. Immutable: it is added once and removed once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringRow {
    /// For answers: identifies the call and request that they belong to. 0 for all others.
    pub request_digest: u128,
    /// When it expires, steady time.
    pub expires_ns: i64,
    /// What its owner keeps there.
    pub value: Bytes,
}

impl ExpiringRow {
    /// Its place in the order in which rows expire.
    pub fn expiry(&self, key: &Name) -> Expiry {
        Expiry {
            expires_ns: self.expires_ns,
            key: key.clone(),
        }
    }

    /// Its hash and size.
    pub fn footprint(&self, key: &Name) -> Footprint {
        Footprint {
            hash: hash(Table::Expiring, key, self),
            value_bytes: self.value.len() as u64,
        }
    }
}

/// The order in which rows expire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// Steady time.
    pub expires_ns: i64,
    /// The row's key.
    pub key: Name,
}

key_of_fields!(Expiry { expires_ns, key });

/// The rows that expire and that grow with the number of finished calls or tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiringKind {
    /// The response to a call with an idempotency key.
    Response,
    /// The record of a run, or of its tasks in one queue.
    Run,
}

impl ExpiringKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Response, Self::Run];

    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Response => "idempotency_keys",
            Self::Run => "runs",
        }
    }

    /// The kind of the row with this key; none for results, which have their own limit, and for the state of limits.
    pub fn of(key: &str) -> Option<Self> {
        if key.starts_with(RUN) {
            return Some(Self::Run);
        }
        let mut others = [RESULT, LIMIT_KEY, TURN].into_iter();
        (!others.any(|prefix| key.starts_with(prefix))).then_some(Self::Response)
    }
}

/// The hash and size of a row that expires. With them, a large one is removed without being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// Its share of the state hash.
    pub hash: u64,
    /// The length of its value.
    pub value_bytes: u64,
}

impl Footprint {
    /// About what the row takes on disk, with its index entry.
    pub fn held_bytes(&self) -> u64 {
        200 + self.value_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::expiring_row;

    #[test]
    fn every_field_counts_in_the_hash() {
        let hash = |row: &ExpiringRow, key: &str| row.footprint(&key.into()).hash;
        let one = expiring_row(7);
        let others = [
            ExpiringRow {
                request_digest: 0,
                ..one.clone()
            },
            ExpiringRow {
                expires_ns: 0,
                ..one.clone()
            },
            ExpiringRow {
                value: Bytes::new(),
                ..one.clone()
            },
        ];
        assert_eq!(hash(&one, "k"), hash(&one.clone(), "k"));
        assert_ne!(hash(&one, "k"), hash(&one, "l"));
        for other in others {
            assert_ne!(hash(&one, "k"), hash(&other, "k"), "{other:?}");
        }
    }
}
