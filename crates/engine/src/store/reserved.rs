//! Reserved names and numbers, and the modules that own them. They are defined only here, or by the key of a shared table:
//! `ExpiringKey` and `CountKey` in `store::rows`. They are persisted, so none may ever change or be given another meaning.
//!
//! Names from clients contain no control characters, so internal names use one to avoid collisions.

/// Defines the document kinds, and a list of them so that the test covers them all.
macro_rules! documents {
    ($($(#[$doc:meta])* $kind:ident = $number:literal;)+) => {
        $($(#[$doc])* pub const $kind: u8 = $number;)+

        #[cfg(test)]
        const DOCUMENTS: &[u8] = &[$($kind),+];
    };
}

documents! {
    /// The settings of queues, by queue: `store::ledger::controls`.
    SETTINGS = 1;
    /// Schedules, by name: `queue::schedule`.
    SCHEDULES = 2;
    /// The claim rate limiter state, by queue: `store::ledger::controls`.
    PACES = 3;
    /// Audit records of operator actions, by time: `queue::admin::audit`.
    OPERATIONS = 4;
    /// Audit records of denied access, by time: `queue::admin::audit`.
    REJECTIONS = 5;
    /// The backup status, without a name: `queue::admin::backup_status`.
    BACKUPS = 6;
    /// The total size of all results in bytes, without a name: `queue::workflows::results`.
    RESULT_BYTES = 7;
    /// Parts whose joins a later step must re-evaluate, by uuid: `queue::cascade`.
    CHANGED_PARTS = 8;
    /// Runs whose tasks are being canceled, by run: `queue::workflows::cancel_run`. If a run has several such
    /// documents, [`SEPARATOR`] and a number follow the name.
    CANCELED_RUNS = 9;
    /// The epoch of the wall clock, without a name: `queue::admin::clock_epoch`.
    ERA = 12;
    /// The cluster that this state belongs to, without a name: `queue::admin::lineage`.
    LINEAGE = 16;
    /// Limits, by name; the unnamed document holds the last assigned limit number: `queue::limits::set_limit`.
    LIMITS = 17;
    /// How far the size limit has trimmed the archive, without a name: `queue::maintenance::trim_archive`.
    ARCHIVE_TRIMMED = 18;
    /// Queues whose groups are being re-evaluated, by queue: `queue::limits::group_review`.
    GROUP_REVIEWS = 19;
    /// Archived tasks whose steps a later log entry must delete, by order of arrival: `queue::steps::discard`.
    ENDED_STEPS = 24;
    /// Audit records of signals, by time: `queue::admin::audit`.
    SIGNALS = 25;
    /// Parts of ended joins whose links a later log entry must delete, by join: `queue::workflows::retained_parts`.
    RELEASED_PARTS = 30;
    /// How far the links of parts have been rebuilt, without a name: `queue::workflows::retained_parts`.
    RELINK_CURSOR = 31;
    /// The outcomes of schedules' tasks, by schedule: `queue::schedule_outcomes`.
    SCHEDULE_OUTCOMES = 40;
    /// The default payload retention, without a name: `queue::rules::kept_payloads`.
    PAYLOAD_RETENTION = 42;
    /// The latest evictions of records, without a name: `queue::record_limit::evictions`.
    RECORD_EVICTIONS = 50;
    /// The latest loss of damaged values, without a name: `queue::maintenance::lost_values`.
    DATA_LOSS = 51;
    /// Handlers that have outlived their attempts, by task and attempt: `queue::handlers::holds`.
    HOLDS = 52;
    /// Incidents, by id; the unnamed document is their header: `queue::incidents`.
    INCIDENTS = 60;
}

/// Separates names that are stored as one: a caller and its idempotency key or session, a state and a group, a run and
/// a queue, and the values of a group key.
pub const SEPARATOR: char = '\u{1f}';

/// The prefix of a group name that is a digest of the value: `store::rows::group_key`.
pub const DIGEST_PREFIX: char = '\u{1e}';

/// The lane of dead tasks in the task lists, whose ordinary lanes are named after states:
/// `store::memtable::task_lists`.
pub const DEAD_LANE: &str = "\u{1f}dead";
/// The lane of archived tasks in the task lists.
pub const ARCHIVED_LANE: &str = "\u{1f}archived";
/// The prefix of a run's lane in the task lists.
pub const RUN_LANE_PREFIX: &str = "\u{1f}run ";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_documents_have_the_same_kind() {
        let kinds: BTreeSet<_> = DOCUMENTS.iter().collect();
        assert_eq!(kinds.len(), DOCUMENTS.len());
    }

    /// If one name were a prefix of another, a prefix search for the first would also match the second.
    #[test]
    fn no_name_begins_with_another() {
        let names = [DEAD_LANE, ARCHIVED_LANE, RUN_LANE_PREFIX];
        for name in names {
            assert!(name.starts_with(char::is_control));
            let matches = names.iter().filter(|other| other.starts_with(name));
            assert_eq!(matches.count(), 1);
        }
        assert_ne!(
            DIGEST_PREFIX, SEPARATOR,
            "a group's name follows a separator"
        );
    }
}
