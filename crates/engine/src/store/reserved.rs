//! All reserved names and numbers, and whose they are. They are defined only here. They are stored, so none may ever change or get another
//! meaning.
//!
//! Names from clients have no control characters. So a name of ours is told from theirs by one.

/// Defines the kinds of documents, and a list of them, so that none is forgotten in the test.
macro_rules! documents {
    ($($(#[$doc:meta])* $kind:ident = $number:literal;)+) => {
        $($(#[$doc])* pub const $kind: u8 = $number;)+

        #[cfg(test)]
        const DOCUMENTS: &[u8] = &[$($kind),+];
    };
}

documents! {
    /// The settings of queues, by queue: `store::controls`.
    SETTINGS = 1;
    /// Schedules, by name: `queue::schedule`.
    SCHEDULES = 2;
    /// The paces of claims, by queue: `store::controls`.
    PACES = 3;
    /// Acts of operators, by time: `queue::audit`.
    ACTS = 4;
    /// Refusals of access, by time: `queue::audit`.
    REFUSALS = 5;
    /// What is known of backups, without a name: `queue::backups`.
    BACKUPS = 6;
    /// How many bytes all results take, without a name: `queue::results`.
    RESULT_BYTES = 7;
    /// Parts whose joins a later step must look at, by uuid: `queue::consequences`.
    CHANGED_PARTS = 8;
    /// Runs whose tasks are being canceled, by run: `queue::cancel_run`. If there are several of a run, [`SEPARATOR`] and a number follow.
    CANCELED_RUNS = 9;
    /// The era of the wall time, without a name: `queue::era`.
    ERA = 12;
    /// Whose state this is, without a name: `queue::lineage`.
    LINEAGE = 16;
    /// Limits, by name; without one, the last number that a limit got: `queue::set_limit`.
    LIMITS = 17;
    /// How far the size limit has trimmed the archive, without a name: `queue::trim_archive`.
    ARCHIVE_TRIMMED = 18;
    /// Queues whose groups are being re-evaluated, by queue: `queue::group_review`.
    GROUP_REVIEWS = 19;
}

/// Between two names that are stored as one: those of a caller and its request key or session, of a state and a group, of a run and a
/// queue, and between the values of a group's key.
pub const SEPARATOR: char = '\u{1f}';

/// Begins a group's name if that is a digest of the value: `store::rows::group`.
pub const DIGEST: char = '\u{1e}';

/// Begins the keys of results among the rows that expire: `queue::results`. All others there are request keys, with or without a caller
/// before them: `queue::remember`.
pub const RESULT: &str = "\u{1f}\u{1f}";
/// Begins the keys of runs there: `queue::runs`.
pub const RUN: &str = "\u{1f}\u{1e}";
/// Begins the keys of what limits remember of each key there: `store::room`.
pub const LIMIT_KEY: &str = "\u{1f}\u{1d}";
/// Begins the keys of whose turn it is among groups there: `store::room`.
pub const TURN: &str = "\u{1f}\u{1c}";

/// The lane of dead tasks among the lists, which otherwise have the names of states: `store::memtable::lists`.
pub const DEAD_LANE: &str = "\u{1f}dead";
/// The lane of archived tasks there.
pub const ARCHIVED_LANE: &str = "\u{1f}archived";
/// Begins the lane of a run there.
pub const RUN_LANE: &str = "\u{1f}run ";

/// The lane that counts a queue's tasks that others hold back: `store::counts`. All others there are states, or states and groups.
pub const HELD_BACK: &str = "\u{1f}";
/// Begins a run's name where counts have that of a queue: `store::runs`.
pub const COUNTED_RUN: char = '\u{1f}';
/// Begins a queue's name where counts have what its tasks in flight cost, or how many wait for another attempt: `store::counts`.
pub const COUNTED_UNITS: char = '\u{1e}';

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_documents_have_the_same_kind() {
        let kinds: BTreeSet<_> = DOCUMENTS.iter().collect();
        assert_eq!(kinds.len(), DOCUMENTS.len());
    }

    /// Where one name began with another, whoever looks for that would take it for its own.
    #[test]
    fn no_name_begins_with_another() {
        for names in [
            &[RESULT, RUN, LIMIT_KEY, TURN][..],
            &[DEAD_LANE, ARCHIVED_LANE, RUN_LANE],
        ] {
            for (at, name) in names.iter().enumerate() {
                assert!(name.starts_with(char::is_control));
                let others = names.iter().enumerate().filter(|other| other.0 != at);
                assert!(
                    others
                        .into_iter()
                        .all(|(_, other)| !other.starts_with(name))
                );
            }
        }
        // A request key without a caller begins with the separator alone.
        for name in [RESULT, RUN, LIMIT_KEY, TURN] {
            assert!(name.chars().nth(1).is_some_and(char::is_control));
        }
        assert_ne!(DIGEST, SEPARATOR, "a group's name follows a separator");
    }
}
