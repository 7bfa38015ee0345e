//! The tables: every row that the store keeps is in one of these.

/// Defines the tables once: their types, their numbers in files, and their names in sled.
macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident $name:literal)+) => {
        /// A table of the checkpoint. The order is the format: new ones come last.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Table {
            $($(#[$doc])* $table),+
        }

        impl Table {
            /// All tables, by their number.
            pub const ALL: &[Table] = &[$(Table::$table),+];

            /// The name in sled.
            pub fn name(self) -> &'static str {
                match self {
                    $(Table::$table => $name),+
                }
            }
        }
    };
}

tables! {
    /// Live tasks by uuid.
    Live "live"
    /// Archived tasks by uuid.
    Archive "archive"
    /// The tasks that each log entry archived, by queue and log index.
    Buckets "buckets"
    /// Rows that expire, by key: answers to retries, results, and what is known of runs.
    Expiring "answers"
    /// Documents by kind and name.
    Documents "documents"
    /// Figures by slot and subject.
    Figures "figures"
    /// The header: one row.
    Header "header"
    /// Numbers of live tasks by queue and lane.
    Counts "counts"
    /// Tasks that can be claimed, in order, by queue and lane: uuids in chunks.
    Ready "ready"
    /// Running timers by queue, kind and due time: uuids in chunks.
    Deadlines "deadlines"
    /// Empty, except in checkpoints of an earlier layout: their delay timers.
    Delayed "delayed"
    /// Live tasks by queue and unique key: uuids.
    Unique "unique"
    /// The same by the time when they expire.
    Expiries "expiries"
    /// Tasks that worker streams hold, by session and order of arrival: uuids.
    Leases "leases"
    /// Tasks by uuid, in a lane for each list: uuids in chunks.
    Listed "listed"
    /// Empty, except in checkpoints of an earlier layout: up to where their lists were complete.
    ListedUpto "listed_upto"
    /// Empty, except in checkpoints of an earlier layout: their expiry timers.
    StartDeadlines "lapses"
    /// Links between joins and their parts.
    Links "links"
}

impl Table {
    /// The tables of a snapshot, in its order. All other tables follow from these.
    pub const IN_SNAPSHOT: [Table; 7] = [
        Table::Live,
        Table::Archive,
        Table::Buckets,
        Table::Expiring,
        Table::Documents,
        Table::Figures,
        Table::Links,
    ];

    /// Whether many rows share a key in sled: those of tasks, which are small and many.
    pub fn is_bundled(self) -> bool {
        matches!(self, Table::Live | Table::Archive)
    }

    /// Whether its rows are chunks. Several chunks must be read as of one moment.
    pub fn is_packed(self) -> bool {
        matches!(self, Table::Ready | Table::Deadlines | Table::Listed)
    }

    /// The number in files.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The table of a number.
    pub fn from_number(number: u8) -> Option<Table> {
        Table::ALL.get(usize::from(number)).copied()
    }
}
