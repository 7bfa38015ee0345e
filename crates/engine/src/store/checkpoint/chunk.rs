//! Index chunks: many entries in one row, since sled's cost per row does not depend on the value.
//!
//! A chunk is a sequence of entries in key order, each consisting of a key and a task's uuid (16 bytes). The chunk's
//! key is not greater than that of its first entry.

use uuid::Uuid;

use crate::store::error::{Result, StoreError};
use crate::store::rows::IndexKey;
use crate::store::rows::key::RowKey;

/// Entries that are stored as one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk<K> {
    /// The key of the chunk's row: its first entry's key when the chunk was made.
    pub key: K,
    /// The entries, in key order.
    pub entries: Vec<(K, Uuid)>,
}

/// Encodes entries as the value of a row.
pub fn encode<K: IndexKey>(entries: &[(K, Uuid)]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * 40);
    for (key, uuid) in entries {
        key.write(&mut bytes);
        uuid.write(&mut bytes);
    }
    bytes
}

/// Decodes a chunk from its row.
///
/// # Errors
/// If the row is malformed, or not in order.
pub fn decode<K: IndexKey>(key: &[u8], mut value: &[u8]) -> Result<Chunk<K>> {
    let damaged = |detail: &str| StoreError::corrupt(K::TABLE.name(), detail);
    let key = K::from_bytes(K::TABLE.name(), key)?;
    let mut entries: Vec<(K, Uuid)> = Vec::new();
    while !value.is_empty() || entries.is_empty() {
        let entry = K::read(&mut value).zip(Uuid::read(&mut value));
        let (entry, uuid) = entry.ok_or_else(|| damaged("truncated chunk"))?;
        let is_ordered = match entries.last() {
            Some((last, _)) => *last < entry,
            None => key <= entry,
        };
        if !is_ordered {
            return Err(damaged("unsorted chunk"));
        }
        entries.push((entry, uuid));
    }
    Ok(Chunk { key, entries })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::rows::{ClaimOrder, Deadline};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn deadlines() -> Vec<(Deadline, Uuid)> {
        let at = |at_ns, seq| Deadline { at_ns, seq };
        vec![
            (at(-1, 7), Uuid::from_u128(1)),
            (at(0, 6), Uuid::from_u128(u128::MAX)),
        ]
    }

    #[test]
    fn round_trip() {
        let (mut key, entries) = (Vec::new(), deadlines());
        Deadline { at_ns: -5, seq: 0 }.write(&mut key);
        let value = encode(&entries);
        let chunk = decode::<Deadline>(&key, &value).unwrap();
        assert_eq!(chunk.entries, entries);
        assert_eq!(chunk.key.at_ns, -5);
        for cut in (0..value.len()).filter(|cut| *cut != 32) {
            assert!(
                decode::<Deadline>(&key, &value[..cut]).is_err(),
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn order_is_checked() {
        let (mut key, mut entries) = (Vec::new(), deadlines());
        Deadline { at_ns: -1, seq: 8 }.write(&mut key);
        assert!(decode::<Deadline>(&key, &encode(&entries)).is_err());
        entries.reverse();
        Deadline { at_ns: -9, seq: 8 }.write(&mut key);
        assert!(decode::<Deadline>(&key, &encode(&entries)).is_err());
    }

    #[test]
    fn golden() {
        assert_eq!(
            hex(&encode(&deadlines())),
            concat!(
                "7fffffffffffffff0000000000000007000000000000000000000000000000",
                "0180000000000000000000000000000006ffffffffffffffffffffffffffffff",
                "ff",
            )
        );
        let place = ClaimOrder {
            inverted_priority: -1,
            queued_ns: 2,
            seq: 3,
            expires_ns: 4,
        };
        assert_eq!(
            hex(&encode(&[(place, Uuid::from_u128(5))])),
            concat!(
                "7fffffffffffffff800000000000000200000000000000038000000000000004",
                "00000000000000000000000000000005",
            )
        );
    }
}
