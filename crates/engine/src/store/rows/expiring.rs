//! Expiring rows: idempotency responses stored for retries, task results, and run records.
//!
//! An [`ExpiringKey`] identifies the owner of each row.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::encoding::hash;
use super::expiring_key::ExpiringKey;
use super::key::key_of_fields;
use super::name::Name;
use super::table::Table;

/// An expiring row. It is immutable: it is added once and removed once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringRow {
    /// For an idempotency response, identifies the call and request. 0 for all other rows.
    pub request_digest: u128,
    /// When it expires, steady time.
    pub expires_ns: i64,
    /// The value, whose format is defined by the row's owner.
    pub value: Bytes,
}

impl ExpiringRow {
    /// The row's position in expiry order.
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

/// The sort key that orders rows by expiry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// Steady time.
    pub expires_ns: i64,
    /// The row's key.
    pub key: Name,
}

key_of_fields!(Expiry { expires_ns, key });

/// The kinds of expiring rows whose number grows with finished calls or tasks.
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

    /// The kind of the row with this key; none for results, which have their own limit, for steps, and for the state of limits.
    pub fn of(key: &str) -> Option<Self> {
        match ExpiringKey::parse(key)? {
            ExpiringKey::Response(..) | ExpiringKey::GlobalResponse(_) => Some(Self::Response),
            ExpiringKey::Run(_) | ExpiringKey::RunQueue(..) => Some(Self::Run),
            _ => None,
        }
    }
}

/// The hash and size of an expiring row. They allow a large row to be removed without being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// Its contribution to the state hash.
    pub hash: u64,
    /// The length of its value.
    pub value_bytes: u64,
}

impl Footprint {
    /// The approximate size of the row on disk, including its index entry.
    pub fn disk_bytes(&self) -> u64 {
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
