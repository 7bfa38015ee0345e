//! A full scan that compares hash, counts and indexes with the rows: for tests, and for the files of a stopped node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use uuid::Uuid;

use crate::store::blobs::stub::RowOutline;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::packed_index::check_chunks;
use crate::store::error::Result;
use crate::store::ledger::counts::Counts;
use crate::store::ledger::usage::Usage;
use crate::store::memtable::offers::{EvalContext, Offers};
use crate::store::memtable::state::StoreState;
use crate::store::rows::key::RowKey;
use crate::store::rows::{DEAD, Direction, LinkDirection, Table, TaskList};
use crate::store::{StoreError, View, stats};

impl StoreState {
    /// Compares hash, counts and indexes with the rows. Reads everything.
    ///
    /// # Errors
    /// If something does not match, or can't be read.
    pub fn check(&self) -> Result<()> {
        let (disk, tables) = (self.disk()?, &self.tables);
        let mut hash = 0u64;
        let mut counts = Counts::default();
        let mut entries = 0;
        tables.live.for_each_row(disk, |uuid, task| {
            ensure_equal("live tasks", &task.uuid, uuid)?;
            hash = hash.wrapping_add(task.hash());
            counts.add_task(task);
            for entry in task.index_entries().into_iter().flatten() {
                entries += 1;
                ensure_equal("an index", &tables.find(entry, disk)?, &Some(task.uuid))?;
            }
            Ok(())
        })?;
        ensure_equal("counts", &counts, self.counts())?;
        let taken = Usage::new(self.controls(), &counts);
        ensure_equal("limit usage", &taken, self.ledger().usage())?;
        // Each task's entries were found, so an index with the same number of entries has no others.
        ensure_equal("index entries", &tables.check_indexes(disk)?, &entries)?;
        check_chunks::<Uuid>(disk)?;
        self.check_lists()?;
        let mut offers = Offers::default();
        offers.build(&mut EvalContext::new(self))?;
        ensure_equal("group offers", &offers.dump(), &self.offers.dump())?;
        let hash = hash.wrapping_add(self.check_archive()?);
        let hash = hash.wrapping_add(self.check_expiring()?);
        let hash = hash.wrapping_add(self.check_links()?);
        let documents = self.documents().iter();
        let hash = documents.fold(hash, |hash, (key, value)| {
            hash.wrapping_add(key.hash(value))
        });
        let hash = self.stats().rows().fold(hash, |hash, (key, cell)| {
            hash.wrapping_add(stats::hash(&key, cell))
        });
        ensure_equal("state hash", &hash, &self.header().state_hash)
    }

    /// Compares the lists with the rows.
    fn check_lists(&self) -> Result<()> {
        let (mut live, mut dead, mut archived, mut in_runs) = (0, 0, 0, 0);
        self.tables.live.for_each_row(self.disk()?, |_, task| {
            live += 1;
            dead += u64::from(*task.current_state == *DEAD);
            in_runs += u64::from(!task.extras.run.is_empty());
            Ok(())
        })?;
        let mut queues = BTreeSet::new();
        self.tables
            .buckets
            .for_each_row(self.disk()?, |key, bucket| {
                queues.insert(key.queue.clone());
                archived += bucket.uuids.len() as u64;
                Ok(())
            })?;
        let mut listed = 0;
        for (queue, counts) in self.counts().queues().iter() {
            for (state, _) in counts.states.iter() {
                listed += self.check_list(TaskList::State { queue, state })?;
            }
        }
        ensure_equal("lists of live tasks", &listed, &live)?;
        ensure_equal(
            "the list of dead tasks",
            &self.check_list(TaskList::Dead)?,
            &dead,
        )?;
        let mut listed = 0;
        for (run, _) in self.counts().runs().iter() {
            listed += self.check_list(TaskList::Run { run })?;
        }
        ensure_equal("lists of runs", &listed, &in_runs)?;
        let mut listed = 0;
        for queue in &queues {
            listed += self.check_list(TaskList::Archived { queue })?;
        }
        ensure_equal("lists of archived tasks", &listed, &archived)?;
        // If the checkpoint has all changes, also check that the lists contain no other entries.
        match self.tables.live.is_clean() && self.tables.archive.is_clean() {
            true => ensure_equal(
                "all lists",
                &count_listed(self.disk()?)?,
                &(live + dead + archived + in_runs),
            ),
            false => Ok(()),
        }
    }

    /// Checks that each task of a list belongs there. Returns how many there are.
    fn check_list(&self, list: TaskList<'_>) -> Result<u64> {
        let (mut count, mut after) = (0, None);
        loop {
            let page = self.list_page(list, after, Direction::Forward, 1000)?;
            for uuid in &page.uuids {
                let task = match list {
                    TaskList::Archived { .. } => self.archived(*uuid)?,
                    _ => self.live(*uuid)?,
                };
                let is_there = task.is_some_and(|task| list.contains(&task));
                ensure_equal("a task list entry", &is_there, &true)?;
                count += 1;
            }
            after = page.resume;
            if after.is_none() {
                return Ok(count);
            }
        }
    }

    /// Compares the archive with its buckets. Returns the sum of its hashes.
    fn check_archive(&self) -> Result<u64> {
        let disk = self.disk()?;
        let (mut hash, mut archived, mut in_buckets) = (0u64, 0u64, 0u64);
        self.tables.archive.for_each_row(disk, |uuid, task| {
            ensure_equal("archive", &task.uuid, uuid)?;
            hash = hash.wrapping_add(task.hash());
            archived += 1;
            Ok(())
        })?;
        self.tables.buckets.for_each_row(disk, |_, bucket| {
            let mut sum = 0u64;
            for uuid in &bucket.uuids {
                let task = self.archived(*uuid)?;
                let missing = || corruption_error("archive", format!("task {uuid} is missing"));
                sum = sum.wrapping_add(task.ok_or_else(missing)?.hash());
                in_buckets += 1;
            }
            ensure_equal("a bucket's hash", &sum, &bucket.hash_sum)
        })?;
        ensure_equal("buckets", &in_buckets, &archived)?;
        Ok(hash)
    }

    /// Compares the expiring rows with the expiry index. Returns the sum of their hashes.
    fn check_expiring(&self) -> Result<u64> {
        let disk = self.disk()?;
        let (mut hash, mut rows, mut expiries) = (0u64, 0u64, 0u64);
        self.tables.expiring.for_each_row(disk, |key, row| {
            let mut footprint = row.footprint(key);
            // A scan omits large values.
            if self.tables.expiring.get_in_overlays(key).is_none()
                && let Some(stored) = disk.get_bytes(Table::Expiring, &key.to_bytes())?
            {
                let outline = RowOutline::decode(Table::Expiring, &key.to_bytes(), &stored)?;
                footprint = outline.footprint().unwrap_or(footprint);
            }
            hash = hash.wrapping_add(footprint.hash);
            rows += 1;
            let found = self.tables.expiries.get(&row.expiry(key), disk)?;
            ensure_equal(
                "expiry index of idempotency records",
                &found,
                &Some(footprint),
            )
        })?;
        self.tables.expiries.for_each_row(disk, |_, _| {
            expiries += 1;
            Ok(())
        })?;
        ensure_equal("expiry index of idempotency records", &expiries, &rows)?;
        Ok(hash)
    }
}

impl StoreState {
    /// Compares the counts of joins with the links from their parts. Returns the sum of the links' hashes.
    fn check_links(&self) -> Result<u64> {
        let (mut hash, mut left) = (0u64, BTreeMap::<(Uuid, u64), u64>::new());
        self.tables.links.for_each_row(self.disk()?, |key, link| {
            hash = hash.wrapping_add(key.hash(link));
            if key.leads == LinkDirection::ToJoin && !link.is_over {
                for join in &link.to {
                    *left.entry((*join, key.number)).or_default() += 1;
                }
            }
            Ok(())
        })?;
        self.tables
            .live
            .for_each_row(self.disk()?, |uuid, task| match task.blocked_join() {
                Some(join) => {
                    let found = left.get(&(*uuid, task.seq)).copied().unwrap_or(0);
                    ensure_equal("links from parts", &found, &join.left)
                }
                None => Ok(()),
            })?;
        Ok(hash)
    }
}

/// How many entries all lists in the checkpoint have.
fn count_listed(disk: &Checkpoint) -> Result<u64> {
    let (from, to) = (Bound::Unbounded, Bound::Unbounded);
    let rows = disk.read_bytes(Table::Listed, from, to, usize::MAX)?;
    let entry_bytes = 2 * size_of::<Uuid>();
    Ok(rows
        .iter()
        .map(|(_, chunk)| chunk.len() / entry_bytes)
        .sum::<usize>() as u64)
}

fn ensure_equal<T: PartialEq + std::fmt::Debug>(what: &str, found: &T, kept: &T) -> Result<()> {
    if found == kept {
        return Ok(());
    }
    Err(corruption_error(
        what,
        format!("found {found:?}, expected {kept:?}"),
    ))
}

fn corruption_error(what: &str, detail: String) -> StoreError {
    StoreError::corrupt(what, detail)
}
