//! Recognizes the values that a running Celery chord needs, since released clients don't mark them.
//!
//! A chord is a record with an entry for each finished part. If its header has nested groups, the callback's argument
//! is instead built from the saved header and the parts' ordinary results. All these keys can have a common prefix.

const CHORD: &str = "chord-unlock-";
const HEADER: &str = "celery-taskset-meta-";
const RESULT: &str = "celery-task-meta-";
const PART: &str = "part/";

/// The key of a chord's saved header.
pub fn header_of(chord: &str) -> Option<String> {
    let (prefix, group) = chord.split_once(CHORD)?;
    Some([prefix, HEADER, group].concat())
}

/// The key of a saved header's chord.
pub fn chord_of(header: &str) -> Option<String> {
    let (prefix, group) = header.split_once(HEADER)?;
    Some([prefix, CHORD, group].concat())
}

/// The key of the result that belongs to a chord's entry.
pub fn result_of(chord: &str, entry: &str) -> Option<String> {
    let (prefix, _) = chord.split_once(CHORD)?;
    Some([prefix, RESULT, entry.strip_prefix(PART)?].concat())
}
