//! A payload in a row: its bytes, or a reference to the blob that has them.
//!
//! Both forms have the same length and hash, which is all that the state machine needs. Applying an entry therefore
//! loads no payload, and doesn't depend on whether this node can read it.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::store::error::Result;

/// Payloads and values of at least this size are stored outside sled.
pub const MIN_BLOB_BYTES: usize = 1024;

/// The location and checksum of a blob. The field order is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRef {
    /// The number of its segment file.
    pub segment: u64,
    /// The position among the segment's blobs.
    pub number: u16,
    /// Its length.
    pub bytes: u32,
    /// XXH3-128 of its contents.
    pub checksum: u128,
}

impl BlobRef {
    /// Whether these are the blob's contents.
    pub fn matches(&self, contents: &[u8]) -> bool {
        contents.len() == self.bytes as usize && xxh3_128(contents) == self.checksum
    }

    /// Identifies the contents, wherever they are stored.
    pub fn fingerprint(&self) -> (usize, u128) {
        (self.bytes as usize, self.checksum)
    }
}

/// Reads and verifies blobs.
pub(in crate::store) trait BlobSource: Send + Sync {
    fn read(&self, blob: &BlobRef) -> Result<Bytes>;
}

#[derive(Clone)]
enum Contents {
    Loaded(Bytes),
    Stored(Arc<(Arc<dyn BlobSource>, BlobRef)>),
}

/// Bytes that are hashed only once, however often the row that contains them changes.
#[derive(Clone)]
pub struct HashedBytes {
    contents: Contents,
    /// XXH3-64. Above 240 bytes, that is the lower half of XXH3-128, so a blob's checksum includes it.
    hash: u64,
    /// The upper half, from [`MIN_BLOB_BYTES`] on.
    upper_hash: u64,
}

impl HashedBytes {
    pub(in crate::store) fn stored(source: Arc<dyn BlobSource>, blob: BlobRef) -> Self {
        Self::new(Contents::Stored(Arc::new((source, blob))), blob.checksum)
    }

    fn new(contents: Contents, checksum: u128) -> Self {
        Self {
            contents,
            hash: checksum as u64,
            upper_hash: (checksum >> 64) as u64,
        }
    }

    /// The hash of the bytes; 0 if there are none.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        match &self.contents {
            Contents::Loaded(bytes) => bytes.len(),
            Contents::Stored(stored) => stored.1.bytes as usize,
        }
    }

    /// Whether the length is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// As [`BlobRef::fingerprint`].
    pub fn fingerprint(&self) -> (usize, u128) {
        let checksum = (u128::from(self.upper_hash) << 64) | u128::from(self.hash);
        (self.len(), checksum)
    }

    /// The blob that has the bytes; `None` if they are in memory.
    pub fn blob(&self) -> Option<BlobRef> {
        match &self.contents {
            Contents::Loaded(_) => None,
            Contents::Stored(stored) => Some(stored.1),
        }
    }

    /// The number of bytes that use no memory.
    pub(in crate::store) fn unloaded_len(&self) -> usize {
        self.blob().map_or(0, |blob| blob.bytes as usize)
    }

    /// Returns the bytes, from disk if necessary.
    ///
    /// # Errors
    /// If their blob is unreadable. The store then schedules its repair.
    pub fn load(&self) -> Result<Bytes> {
        match &self.contents {
            Contents::Loaded(bytes) => Ok(bytes.clone()),
            Contents::Stored(stored) => stored.0.read(&stored.1),
        }
    }

    /// Like [`Self::load`], on a thread that serves calls.
    ///
    /// # Errors
    /// As that method.
    pub fn load_for_call(&self) -> Result<Bytes> {
        match self.contents {
            Contents::Loaded(_) => self.load(),
            Contents::Stored(_) => crate::disk_activity::read_for_call(|| self.load()),
        }
    }

    /// Keeps the bytes in memory from now on.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn keep_loaded(&mut self) -> Result<()> {
        self.contents = Contents::Loaded(self.load_for_call()?);
        Ok(())
    }
}

impl From<Bytes> for HashedBytes {
    fn from(bytes: Bytes) -> Self {
        let checksum = match bytes.len() {
            0 => 0,
            1..MIN_BLOB_BYTES => xxh3_64(&bytes).into(),
            _ => xxh3_128(&bytes),
        };
        Self::new(Contents::Loaded(bytes), checksum)
    }
}

impl Default for HashedBytes {
    fn default() -> Self {
        Bytes::new().into()
    }
}

/// Large values are compared by checksum even in memory, so that the result is the same on every node.
impl PartialEq for HashedBytes {
    fn eq(&self, other: &Self) -> bool {
        match (&self.contents, &other.contents) {
            (Contents::Loaded(own), Contents::Loaded(other)) if own.len() < MIN_BLOB_BYTES => {
                own == other
            }
            _ => self.fingerprint() == other.fingerprint(),
        }
    }
}

impl Eq for HashedBytes {}

impl Debug for HashedBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.contents {
            Contents::Loaded(bytes) => bytes.fmt(f),
            Contents::Stored(stored) => stored.1.fmt(f),
        }
    }
}

impl Serialize for HashedBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match &self.contents {
            Contents::Loaded(bytes) => serializer.serialize_bytes(bytes),
            Contents::Stored(_) => {
                serializer.serialize_bytes(&self.load().map_err(ser::Error::custom)?)
            }
        }
    }
}

impl<'de> Deserialize<'de> for HashedBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_of_a_blob_includes_the_hash_that_all_versions_use() {
        let all: Bytes = (0..70_000u32).map(|at| (at * 31 / 7) as u8).collect();
        for length in (1000..2200).chain([65_536, 70_000]) {
            let bytes = all.slice(..length);
            assert_eq!(HashedBytes::from(bytes.clone()).hash(), xxh3_64(&bytes));
        }
    }
}
