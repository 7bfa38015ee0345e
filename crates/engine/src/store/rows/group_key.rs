//! A task's group key: its values for the metadata keys that its queue groups by, outermost first.
//!
//! A key is stored as one name, so that each group is a lane. Clients write it as `acme/ann`.

use super::digest::digest;
use super::name::Name;
use crate::store::reserved::{DIGEST_PREFIX, SEPARATOR};

/// The longest metadata value that appears verbatim in a key; longer ones are replaced by a digest.
const MAX_VALUE_BYTES: usize = 255;

/// Stands for a value that a task lacks, so that such tasks share one amount of a limit. It begins like a digest, so no
/// metadata value equals it.
const MISSING_VALUE: &str = "\u{1e}(no key)";

/// Starts the suffix of a side lane's key. No value contains it.
const SIDE_LANE_MARK: char = '\u{1d}';
/// Follows the digest of a function in such a suffix.
const FUNCTION_END: char = ':';

/// The key of a side lane: a child of `key` that holds its oversized tasks with one set of costs, so that they don't
/// block its other tasks. The suffix is not a value, so limits count these tasks under `key`.
pub fn side_lane(key: &str, costs_digest: u128) -> Name {
    match function_of(key) {
        Some(_) => format!("{key}{costs_digest:032x}").into(),
        None => with_suffix(key, &format!("{costs_digest:032x}")),
    }
}

fn with_suffix(key: &str, suffix: &str) -> Name {
    match key {
        "" => format!("{SIDE_LANE_MARK}{suffix}").into(),
        key => format!("{key}{SEPARATOR}{SIDE_LANE_MARK}{suffix}").into(),
    }
}

/// The key of the side lane for the tasks of `key` whose function is, or was, paused.
pub fn function_lane(key: &str, function: &str) -> Name {
    let suffix = format!("{:032x}{FUNCTION_END}", function_digest(function));
    with_suffix(without_side_lane(key), &suffix)
}

/// Identifies a function in the key of a lane.
pub fn function_digest(function: &str) -> u128 {
    digest(function.as_bytes())
}

/// The digest of the function, if this is a [`function_lane`] or holds the oversized tasks of one.
pub fn function_of(key: &str) -> Option<u128> {
    let (_, suffix) = key.split_once(SIDE_LANE_MARK)?;
    u128::from_str_radix(suffix.split_once(FUNCTION_END)?.0, 16).ok()
}

/// Whether a paused or else oversized task of this lane may block tasks that could be claimed.
pub fn is_mixed_lane(key: &str, is_paused: bool) -> bool {
    match is_paused {
        true => function_of(key).is_none(),
        false => !is_side_lane(key) || key.ends_with(FUNCTION_END),
    }
}

/// The key of the side lane for a task of `key` that holds its ordering key.
pub fn holder_lane(key: &str) -> Name {
    format!("{key}{SEPARATOR}{SIDE_LANE_MARK}").into()
}

/// Whether this is the key of a [`holder_lane`].
pub fn is_holder_lane(key: &str) -> bool {
    key.ends_with(SIDE_LANE_MARK)
}

/// Whether this is the key of a side lane.
pub fn is_side_lane(key: &str) -> bool {
    key.contains(SIDE_LANE_MARK)
}

/// The key without the suffix of a side lane.
pub fn without_side_lane(key: &str) -> &str {
    if is_side_lane(key) { parent(key) } else { key }
}

/// Builds a key from its values. The key is empty if there are none.
pub fn join<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut key = String::new();
    for value in values {
        if !key.is_empty() {
            key.push(SEPARATOR);
        }
        match value.len() <= MAX_VALUE_BYTES && !value.chars().any(char::is_control) {
            true => key.push_str(value),
            false => key.push_str(&format!("{DIGEST_PREFIX}{:032x}", digest(value.as_bytes()))),
        }
    }
    key
}

/// Appends placeholders to a key that has fewer than `wanted` values.
pub fn pad(key: &mut String, wanted: usize) {
    for _ in depth(key)..wanted {
        if !key.is_empty() {
            key.push(SEPARATOR);
        }
        key.push_str(MISSING_VALUE);
    }
}

/// Whether a key ends with the placeholder of a missing value.
pub fn is_padded(key: &str) -> bool {
    key.ends_with(MISSING_VALUE)
}

/// Like [`prefix`], but none unless the task really has all of those values.
pub fn known_prefix(key: &str, depth: usize) -> Option<&str> {
    prefix(key, depth).filter(|key| !is_padded(key))
}

/// How many values a key has.
pub fn depth(key: &str) -> usize {
    match without_side_lane(key) {
        "" => 0,
        key => 1 + key.matches(SEPARATOR).count(),
    }
}

/// The first values of a key; none if it has fewer.
pub fn prefix(key: &str, depth: usize) -> Option<&str> {
    if depth == 0 {
        return Some("");
    }
    let key = without_side_lane(key);
    if key.is_empty() {
        return None;
    }
    let mut ends = key.match_indices(SEPARATOR).map(|(at, _)| at);
    match ends.nth(depth - 1) {
        Some(end) => Some(&key[..end]),
        None => (self::depth(key) == depth).then_some(key),
    }
}

/// The key without its last value.
pub fn parent(key: &str) -> &str {
    key.rsplit_once(SEPARATOR).map_or("", |(above, _)| above)
}

/// Formats a key in the client syntax.
pub fn to_text(key: &str) -> String {
    let escaped = |value: &str| value.replace('%', "%25").replace('/', "%2F");
    let values = key.split(SEPARATOR).map(escaped);
    values.collect::<Vec<_>>().join("/")
}

/// Removes the invisible prefix of placeholders from a key in the client syntax.
pub fn for_display(text: &str) -> String {
    text.replace(MISSING_VALUE, &MISSING_VALUE[DIGEST_PREFIX.len_utf8()..])
}

/// The inverse of [`for_display`].
pub fn from_display(text: &str) -> String {
    let shown = for_display(MISSING_VALUE);
    let values = text.split('/');
    let values = values.map(|value| if value == shown { MISSING_VALUE } else { value });
    values.collect::<Vec<_>>().join("/")
}

/// Parses a key from the client syntax.
pub fn from_text(text: &str) -> Name {
    let plain = |value: &str| {
        let value = value.replace("%2F", "/").replace("%2f", "/");
        value.replace("%25", "%")
    };
    let values: Vec<String> = match text {
        "" => Vec::new(),
        text => text.split('/').map(plain).collect(),
    };
    let digest_or = |value: &str| match is_digest(value) || value == MISSING_VALUE {
        true => value.to_owned(),
        false => join([value]),
    };
    let values: Vec<String> = values.iter().map(|value| digest_or(value)).collect();
    values.join(&SEPARATOR.to_string()).into()
}

/// Whether a value is a digest that stands for the original value.
fn is_digest(value: &str) -> bool {
    let digest = value.strip_prefix(DIGEST_PREFIX);
    digest.is_some_and(|digest| {
        digest.len() == 32 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A control character separates the values, and also the state and key in a lane name. Values may therefore
    /// contain no control character other than `DIGEST_PREFIX`.
    #[test]
    fn any_value_makes_a_key() {
        assert_eq!(join([]), "");
        assert_eq!(join(["größe ✓"]), "größe ✓");
        let long = "x".repeat(256);
        for value in ["\0", "a\u{1f}b", "a\u{1e}", long.as_str()] {
            let key = join([value]);
            assert_eq!(key.len(), 33, "{value:?}");
            assert!(key.starts_with(DIGEST_PREFIX));
            assert!(!key.chars().skip(1).any(char::is_control));
            assert_eq!(&*from_text(&to_text(&key)), key);
        }
        assert_ne!(join(["\0"]), join(["\u{1}"]));
    }

    #[test]
    fn keys_are_read_as_they_are_written() {
        for values in [vec!["a"], vec!["a/b", "100%", "%2F"], vec!["a%", "/"]] {
            let key = join(values.iter().copied());
            assert_eq!(depth(&key), values.len());
            assert_eq!(&*from_text(&to_text(&key)), key);
        }
        assert_eq!(to_text(&join(["a/b", "c%"])), "a%2Fb/c%25");
        assert_eq!(&*from_text(""), "");
    }

    #[test]
    fn a_key_has_others_above_it() {
        let key = join(["a", "b", "c"]);
        assert_eq!(prefix(&key, 0), Some(""));
        assert_eq!(prefix(&key, 1), Some("a"));
        assert_eq!(prefix(&key, 2), Some(&*join(["a", "b"])));
        assert_eq!(prefix(&key, 3), Some(&*key));
        assert_eq!(prefix(&key, 4), None);
        assert_eq!((prefix("", 0), prefix("", 1)), (Some(""), None));
        assert_eq!(parent(&key), join(["a", "b"]));
        assert_eq!((parent("a"), parent("")), ("", ""));
    }
}
