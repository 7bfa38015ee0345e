//! All tables of the memtable, and the entries of tasks in the indexes.

use uuid::Uuid;

use super::labels::LabelIndex;
use super::ready_index::ReadyIndex;
use super::row_table::RowTable;
use super::timers::Timers;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenTable;
use crate::store::error::Result;
use crate::store::rows::schema::{
    Archive, Buckets, Expiries, Expiring, Leases, Links, Live, Unique,
};
use crate::store::rows::{IndexEntry, lane_name};

/// Defines the tables once, along with the methods that operate on all of them.
macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident: $type:ty;)+) => {
        /// The tables.
        #[derive(Debug, Default)]
        pub struct Tables {
            $($(#[$doc])* pub $table: $type,)+
        }

        impl Tables {
            /// How many keys changed since the last freeze.
            pub fn active_keys(&self) -> usize {
                [$(self.$table.active_keys()),+].iter().sum()
            }

            /// Freezes and returns the changes since the last freeze.
            pub fn freeze(&mut self) -> Vec<Box<dyn FrozenTable>> {
                vec![$(self.$table.freeze()),+]
            }

            /// Drops the frozen changes, which are in the checkpoint now.
            pub fn finish(&mut self) {
                $(self.$table.drop_frozen();)+
            }
        }
    };
}

tables! {
    /// Live tasks by uuid.
    live: RowTable<Live>;
    /// Tasks that can be claimed: a lane for each queue, state and group.
    ready: ReadyIndex;
    /// Running timers: a lane for each queue and kind.
    timers: Timers;
    /// Live tasks by queue and unique key.
    unique: RowTable<Unique>;
    /// Tasks that worker streams hold, by session.
    leases: RowTable<Leases>;
    /// Archived tasks by uuid.
    archive: RowTable<Archive>;
    /// Buckets of the archive.
    buckets: RowTable<Buckets>;
    /// Expiring rows by key.
    expiring: RowTable<Expiring>;
    /// Expiring rows by expiry time.
    expiries: RowTable<Expiries>;
    /// Links between joins and their parts.
    links: RowTable<Links>;
    /// Tasks by label and submit time.
    labels: LabelIndex;
}

impl Tables {
    /// Adds a new entry to its index; without a `uuid`, removes an existing one.
    pub fn set(&mut self, entry: IndexEntry<'_>, uuid: Option<Uuid>) {
        match entry {
            IndexEntry::Ready {
                queue,
                state,
                group,
                place,
            } => self.ready.set(queue, &lane_name(state, group), place, uuid),
            IndexEntry::Timer { queue, timer, due } => self.timers.set(queue, timer, due, uuid),
            IndexEntry::Unique { queue, key } => {
                let key = (queue.clone(), key.clone());
                match uuid {
                    Some(uuid) => self.unique.insert(key, uuid),
                    None => drop(self.unique.remove(&key)),
                }
            }
            IndexEntry::Leased { session, from_one } => {
                let key = (session.clone(), from_one);
                match uuid {
                    Some(uuid) => self.leases.insert(key, uuid),
                    None => drop(self.leases.remove(&key)),
                }
            }
        }
    }

    /// The task that an index has at an entry.
    pub fn find(&self, entry: IndexEntry<'_>, disk: &Checkpoint) -> Result<Option<Uuid>> {
        match entry {
            IndexEntry::Ready {
                queue,
                state,
                group,
                place,
            } => self
                .ready
                .get(queue, &lane_name(state, group), &place, disk),
            IndexEntry::Timer { queue, timer, due } => self.timers.get(queue, timer, &due, disk),
            IndexEntry::Unique { queue, key } => {
                self.unique.get(&(queue.clone(), key.clone()), disk)
            }
            IndexEntry::Leased { session, from_one } => {
                self.leases.get(&(session.clone(), from_one), disk)
            }
        }
    }

    /// Checks how the indexes are stored. Returns how many entries they have. Reads everything.
    pub fn check_indexes(&self, disk: &Checkpoint) -> Result<u64> {
        let packed = self.ready.check(disk)? + self.timers.check(disk)?;
        Ok(packed + self.unique.count(disk)? + self.leases.count(disk)?)
    }
}
