//! Payloads and results of mixed sizes. A name determines the size and the content, so clients can verify them without a record.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Lines that repeat the name. A quarter of the names get 1 to 8 KiB, which nodes store outside their rows.
pub fn expand(name: &str) -> String {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    let hash = hasher.finish() as usize;
    let bytes = match hash % 4 {
        0 => 1024 + hash / 4 % (7 * 1024),
        _ => hash / 4 % 300,
    };
    format!("{name}\n").repeat(1 + bytes / (name.len() + 1))
}

/// The name of a payload, unless its content is corrupt.
pub fn name_of(payload: &[u8]) -> Option<&str> {
    let name = str::from_utf8(payload).ok()?.lines().next()?;
    (payload == expand(name).as_bytes()).then_some(name)
}
