//! Payloads of mixed sizes. A history stores only a payload's name, which determines its size and content.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::random::Random;

/// Names with this prefix always have large payloads.
pub const LARGE_PREFIX: &str = "large-";
/// A history shows a payload with this prefix if its content does not match its name.
pub const CORRUPT_PREFIX: &str = "corrupt-";
const MAX_NAME_BYTES: usize = 100;

/// The payload with this name: lines that repeat the name.
pub fn expand(name: &str) -> Vec<u8> {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    let mut random = Random::new(hasher.finish(), 0);
    let kib = match random.below(200) {
        _ if name.starts_with(LARGE_PREFIX) => 128..384,
        0 => 100..200,
        1..=50 => 1..8,
        _ => 0..0,
    };
    let bytes = (kib.start << 10) + random.below((kib.end - kib.start) << 10);
    let line = format!("{name}\n");
    line.repeat(1 + bytes as usize / line.len()).into_bytes()
}

/// Verifies a payload and returns its name, which is empty for an empty payload.
pub fn name_of(payload: &[u8]) -> String {
    let start = String::from_utf8_lossy(&payload[..payload.len().min(MAX_NAME_BYTES)]);
    let name = start.lines().next().unwrap_or_default();
    match payload.is_empty() || payload == expand(name) {
        true => name.to_owned(),
        false => format!("{CORRUPT_PREFIX}{name} ({} bytes)", payload.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_have_mixed_sizes_and_reveal_corruption() {
        let mut counts = [0; 3];
        for number in 0..2_000 {
            let name = format!("queue-1.1-{number}");
            let mut payload = expand(&name);
            let length = payload.len();
            counts[usize::from(length >= 1 << 10) + usize::from(length >= 100 << 10)] += 1;
            assert_eq!(name_of(&payload), name);
            assert!(name_of(&payload[..length - 1]).starts_with(CORRUPT_PREFIX));
            payload[length / 2] ^= 0x80;
            assert_ne!(name_of(&payload), name);
        }
        assert!(
            matches!(counts, [1_300..1_700, 400..600, 1..30]),
            "{counts:?}"
        );
        assert_eq!(name_of(&[]), "");
    }
}
