//! Expiring rows: idempotency responses stored for retries, task results, and run records.
//!
//! An [`ExpiringKey`] identifies the owner of each row.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::encoding::{append, decode, decode_prefix, encode, hash, range_within};
use super::expiring_key::ExpiringKey;
use super::hashed_bytes::HashedBytes;
use super::key::key_of_fields;
use super::name::Name;
use super::table::Table;
use crate::store::error::{Result, StoreError};

/// An expiring row. It is immutable: it is added once and removed once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExpiringRow {
    /// For an idempotency response, identifies the call and request. 0 for all other rows.
    pub request_digest: u128,
    /// When it expires, steady time.
    pub expires_ns: i64,
    /// The value, whose format is defined by the row's owner.
    pub value: Bytes,
    /// The payloads that the value refers to, by task, since cluster version 6. They share memory and disk space with
    /// those tasks. Encoded only if there are any.
    #[serde(skip)]
    pub payloads: Vec<(Uuid, HashedBytes)>,
}

impl ExpiringRow {
    pub(super) fn encode(&self) -> Result<Vec<u8>> {
        let mut bytes = encode(self)?;
        if !self.payloads.is_empty() {
            append(&mut bytes, &self.payloads)?;
        }
        Ok(bytes)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        let what = Table::Expiring.name();
        let (request_digest, expires_ns, value) = decode_prefix(what, bytes)?;
        let payloads = match &bytes[range_within(bytes, value).end..] {
            [] => Vec::new(),
            [0] => return Err(StoreError::corrupt(what, "empty list of payloads")),
            rest => decode(what, rest)?,
        };
        Ok(Self {
            request_digest,
            expires_ns,
            value: Bytes::copy_from_slice(value),
            payloads,
        })
    }

    /// The bytes of its value and payloads that are in memory.
    pub(in crate::store) fn memory_bytes(&self) -> usize {
        let payloads = self
            .payloads
            .iter()
            .map(|(_, payload)| payload.len() - payload.unloaded_len());
        self.value.len() + payloads.sum::<usize>()
    }

    /// The row's position in expiry order.
    pub fn expiry(&self, key: &Name) -> Expiry {
        Expiry {
            expires_ns: self.expires_ns,
            key: key.clone(),
        }
    }

    /// Its hash and size.
    pub fn footprint(&self, key: &Name) -> Footprint {
        let mut footprint = Footprint {
            hash: hash(Table::Expiring, key, self),
            value_bytes: self.value.len() as u64,
        };
        for (task, payload) in &self.payloads {
            footprint.hash = hash(Table::Expiring, task, &(footprint.hash, payload.hash()));
            footprint.value_bytes += payload.len() as u64;
        }
        footprint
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
    /// A keyed record, or one of its entries.
    Record,
}

impl ExpiringKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Response, Self::Run, Self::Record];

    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Response => "idempotency_keys",
            Self::Run => "runs",
            Self::Record => "records",
        }
    }

    /// The kind of the row with this key; none for results, which have their own limit, for steps, and for the state of limits.
    pub fn of(key: &str) -> Option<Self> {
        match ExpiringKey::parse(key)? {
            ExpiringKey::Response(..) | ExpiringKey::GlobalResponse(_) => Some(Self::Response),
            ExpiringKey::Run(_) | ExpiringKey::RunQueue(..) => Some(Self::Run),
            ExpiringKey::Record(..) => Some(Self::Record),
            _ => None,
        }
    }
}

/// The hash and size of an expiring row. They allow a large row to be removed without being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// Its contribution to the state hash.
    pub hash: u64,
    /// The length of its value and payloads.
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
                payloads: vec![(Uuid::nil(), Bytes::from("p").into())],
                ..one.clone()
            },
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
