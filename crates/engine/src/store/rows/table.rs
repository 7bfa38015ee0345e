//! The tables: every row that the store keeps is in one of these.

/// Defines the tables once: their types, their numbers in files, and their names in sled.
macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident $name:literal)+) => {
        /// A table of the checkpoint. The order is part of the format: add new tables at the end.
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
    /// Expiring rows by key: idempotency responses, results and run records.
    Expiring "answers"
    /// Documents by kind and name.
    Documents "documents"
    /// Statistics by slot and subject.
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
    /// Expiring rows by expiry time: their footprints.
    Expiries "expiries"
    /// Tasks that worker streams hold, by session and order of arrival: uuids.
    Leases "leases"
    /// Tasks by uuid, in a lane for each list: uuids in chunks.
    Listed "listed"
    /// Empty, except in checkpoints of an earlier layout: the position up to which their lists were complete.
    ListedUpto "listed_upto"
    /// Empty, except in checkpoints of an earlier layout: their expiry timers.
    StartDeadlines "lapses"
    /// Links between joins and their parts.
    Links "links"
    /// Tasks by label and submit time: the nodes of a trie.
    Labels "labels"
}

impl Table {
    /// The tables of a snapshot, in file order. All other tables are derived from these.
    pub const IN_SNAPSHOT: [Table; 7] = [
        Table::Live,
        Table::Archive,
        Table::Buckets,
        Table::Expiring,
        Table::Documents,
        Table::Figures,
        Table::Links,
    ];

    /// Whether many rows are bundled under one sled key. This applies to task rows, which are small and numerous.
    pub fn is_bundled(self) -> bool {
        matches!(self, Table::Live | Table::Archive)
    }

    /// Whether large parts of its rows are stored outside sled.
    pub fn has_blobs(self) -> bool {
        matches!(self, Table::Live | Table::Expiring)
    }

    /// Whether its rows are chunks. Reads that span several chunks must see a single point in time.
    pub fn is_packed(self) -> bool {
        matches!(
            self,
            Table::Ready | Table::Deadlines | Table::Listed | Table::Labels
        )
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
