//! Order-preserving key encoding: encoded keys sort in the same order as the keys.

use uuid::Uuid;

use super::name::Name;
use crate::store::error::{Result, StoreError};

/// The key of a row, or a part of a key.
pub trait RowKey: Clone + Ord {
    /// Appends the encoded key.
    fn write(&self, bytes: &mut Vec<u8>);

    /// Reads a key and removes it from the front of the bytes; `None` if it is malformed.
    fn read(bytes: &mut &[u8]) -> Option<Self>;

    /// The encoded key.
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        self.write(&mut bytes);
        bytes
    }

    /// Decodes a key, which must consume all the bytes. Errors report `what` as corrupt.
    ///
    /// # Errors
    /// If the key is malformed.
    fn from_bytes(what: &str, mut bytes: &[u8]) -> Result<Self> {
        let key = Self::read(&mut bytes).filter(|_| bytes.is_empty());
        key.ok_or_else(|| StoreError::corrupt(what, "malformed key"))
    }
}

/// The direction of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    /// Ascending key order.
    #[default]
    Forward,
    /// Descending key order.
    Backward,
}

impl Direction {
    /// Whether `key` comes after `other` in this direction.
    pub fn is_after<K: Ord>(self, key: &K, other: &K) -> bool {
        match self {
            Self::Forward => key > other,
            Self::Backward => key < other,
        }
    }

    /// The first of two positions at which scans have stopped. `None` is the end.
    pub fn first<K: Ord>(self, a: Option<K>, b: Option<K>) -> Option<K> {
        match (a, b) {
            (Some(a), Some(b)) if self.is_after(&a, &b) => Some(b),
            (a, b) => a.or(b),
        }
    }

    /// Sorts items by key in this direction.
    pub fn sort<T, K: Ord>(self, items: &mut [T], key: impl Fn(&T) -> &K) {
        items.sort_unstable_by(|a, b| match self {
            Self::Forward => key(a).cmp(key(b)),
            Self::Backward => key(b).cmp(key(a)),
        });
    }
}

/// Numbers are big-endian.
macro_rules! number_keys {
    ($($number:ty)+) => {
        $(impl RowKey for $number {
            fn write(&self, bytes: &mut Vec<u8>) {
                bytes.extend_from_slice(&self.to_be_bytes());
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                let (number, rest) = bytes.split_first_chunk()?;
                *bytes = rest;
                Some(Self::from_be_bytes(*number))
            }
        })+
    };
}
number_keys!(u8 u32 u64);

/// The sign bit is inverted, so that negative numbers come first.
impl RowKey for i64 {
    fn write(&self, bytes: &mut Vec<u8>) {
        ((*self as u64) ^ (1 << 63)).write(bytes);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some((u64::read(bytes)? ^ (1 << 63)) as i64)
    }
}

/// Names contain no zero byte, so a zero byte terminates them.
impl RowKey for Name {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.as_bytes());
        bytes.push(0);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let end = bytes.iter().position(|byte| *byte == 0)?;
        let (name, rest) = bytes.split_at_checked(end)?;
        *bytes = rest.get(1..)?;
        Some(str::from_utf8(name).ok()?.into())
    }
}

impl RowKey for Uuid {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.as_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (uuid, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(Self::from_bytes(*uuid))
    }
}

impl RowKey for () {
    fn write(&self, _: &mut Vec<u8>) {}

    fn read(_: &mut &[u8]) -> Option<Self> {
        Some(())
    }
}

impl<A: RowKey, B: RowKey> RowKey for (A, B) {
    fn write(&self, bytes: &mut Vec<u8>) {
        self.0.write(bytes);
        self.1.write(bytes);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::read(bytes)?, B::read(bytes)?))
    }
}

/// Encodes a struct as a key by concatenating its fields. They must be listed in the order in which the struct compares
/// them.
macro_rules! key_of_fields {
    ($type:ident { $($field:ident),+ }) => {
        impl $crate::store::rows::key::RowKey for $type {
            fn write(&self, bytes: &mut Vec<u8>) {
                $($crate::store::rows::key::RowKey::write(&self.$field, bytes);)+
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::store::rows::key::RowKey::read(bytes)?),+ })
            }
        }
    };
}

/// Encodes a fieldless enum as a key: its discriminant, in one byte.
macro_rules! key_of_kinds {
    ($type:ident: $($kind:ident),+) => {
        impl $crate::store::rows::key::RowKey for $type {
            fn write(&self, bytes: &mut Vec<u8>) {
                bytes.push(*self as u8);
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                let number = <u8 as $crate::store::rows::key::RowKey>::read(bytes)?;
                [$(Self::$kind),+].into_iter().find(|kind| *kind as u8 == number)
            }
        }
    };
}

pub(in crate::store) use {key_of_fields, key_of_kinds};

#[cfg(test)]
pub(in crate::store) mod testing {
    use std::fmt::Debug;

    use super::RowKey;

    /// Checks that keys round-trip, that their encoding preserves order, and that malformed keys are rejected.
    pub fn check_keys<K: RowKey + Debug>(keys: &[K]) {
        for a in keys {
            let bytes = a.to_bytes();
            assert_eq!(&K::from_bytes("test", &bytes).unwrap(), a);
            assert!(K::from_bytes("test", &[&bytes[..], &[1]].concat()).is_err());
            for cut in 0..bytes.len() {
                assert!(K::from_bytes("test", &bytes[..cut]).is_err(), "{a:?}");
            }
            for b in keys {
                assert_eq!(a.cmp(b), bytes.cmp(&b.to_bytes()), "{a:?} {b:?}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::check_keys;
    use super::*;

    #[test]
    fn keys_are_ordered_as_their_bytes() {
        check_keys(&[i64::MIN, -256, -1, 0, 1, 255, 256, i64::MAX]);
        check_keys(&[0u64, 1, 255, 256, u64::MAX]);
        check_keys(&[0, 1, u128::MAX, 1 << 127, 256].map(Uuid::from_u128));
        let names = ["", " ", "a", "a b", "aa", "b", "é"].map(Name::from);
        check_keys(&names);
        let pairs: Vec<(Name, Name)> = names
            .iter()
            .flat_map(|a| names.iter().map(|b| (a.clone(), b.clone())))
            .collect();
        check_keys(&pairs);
    }
}
