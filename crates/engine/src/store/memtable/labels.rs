//! The recent changes of the index of labels.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;

use uuid::Uuid;

use super::index::lane_prefix;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenTable;
use crate::store::checkpoint::label_trie::{self, Delta, Search};
use crate::store::checkpoint::packed_index::PackedLane;
use crate::store::checkpoint::raw_rows::Sink;
use crate::store::checkpoint::repack::CHUNK_ENTRIES;
use crate::store::error::Result;
use crate::store::layers::Base;
use crate::store::reserved::ARCHIVED_LANE;
use crate::store::rows::{Direction, Label, LabelEntry, Name, SubmitOrder, Task, TaskLabels};
use crate::store::view::LabelPage;

#[derive(Debug, Default)]
pub struct LabelIndex {
    active: Changes,
    frozen: Arc<Changes>,
}

#[derive(Debug, Default)]
struct Changes {
    deltas: BTreeMap<LabelEntry, i8>,
    /// The tasks that were purged without being read, by queue. The checkpoint finds their entries.
    purged: BTreeMap<Name, Vec<Uuid>>,
}

impl LabelIndex {
    pub fn insert(&mut self, task: &Task, is_archived: bool) {
        if let Some(labels) = TaskLabels::of(task) {
            labels.for_each_entry(&task.queue, is_archived, |entry| self.add(entry, 1));
        }
    }

    pub fn change_queue(&mut self, task: &Task, queue: &str) {
        if let Some(labels) = TaskLabels::of(task) {
            labels.for_each_entry(&task.queue, false, |entry| self.add(entry, -1));
            labels.for_each_entry(queue, false, |entry| self.add(entry, 1));
        }
    }

    pub fn archive(&mut self, task: &Task) {
        if (!task.has_ordered_uuid() || task.extras.has_indexed_id)
            && let Some(labels) = TaskLabels::of(task).map(TaskLabels::without_key)
        {
            labels.for_each_entry(&task.queue, false, |entry| self.add(entry, -1));
            labels.for_each_entry(&task.queue, true, |entry| self.add(entry, 1));
        }
    }

    /// `recent` is the task's row, if it was archived since the last freeze.
    pub fn purge(&mut self, queue: &Name, uuid: Uuid, recent: Option<&Task>) {
        match recent.map(TaskLabels::of) {
            Some(Some(labels)) => labels.for_each_entry(queue, true, |entry| self.add(entry, -1)),
            Some(None) => {}
            None => self
                .active
                .purged
                .entry(queue.clone())
                .or_default()
                .push(uuid),
        }
    }

    fn add(&mut self, entry: LabelEntry, delta: i8) {
        match self.active.deltas.entry(entry) {
            Entry::Vacant(new) => _ = new.insert(delta),
            Entry::Occupied(opposite) => _ = opposite.remove(),
        }
    }

    pub fn page(
        &self,
        disk: &Checkpoint,
        label: Label<'_>,
        (after, direction, limit): (Option<SubmitOrder>, Direction, usize),
    ) -> Result<LabelPage> {
        let (first, last) = ((i64::MIN, Uuid::nil()), (i64::MAX, Uuid::max()));
        let (first, last) = match direction {
            Direction::Forward => (after.unwrap_or(first), last),
            Direction::Backward => (first, after.unwrap_or(last)),
        };
        let mut search = Search {
            range: LabelEntry::new(label.digest(), first)..=LabelEntry::new(label.digest(), last),
            direction,
            // The range includes `after`.
            limit: limit.max(1).saturating_add(after.is_some().into()),
            found: BTreeMap::new(),
        };
        for changes in [&self.active, &*self.frozen] {
            let deltas = changes.deltas.range(search.range.clone());
            search.add(deltas.map(|(entry, delta)| (*entry, *delta)));
        }
        search.add_checkpoint(disk)?;

        let added = search.found.iter().filter(|(_, delta)| **delta > 0);
        let mut tasks: Vec<_> = added.map(|(entry, _)| entry.order()).collect();
        tasks.retain(|order| Some(*order) != after);
        direction.sort(&mut tasks, |order| order);
        let resume = search.end_of_page().map(LabelEntry::order);
        Ok(LabelPage { tasks, resume })
    }

    pub fn active_keys(&self) -> usize {
        self.active.deltas.len()
    }

    pub fn freeze(&mut self) -> Box<dyn FrozenTable> {
        self.frozen = Arc::new(std::mem::take(&mut self.active));
        Box::new(self.frozen.clone())
    }

    pub fn drop_frozen(&mut self) {
        self.frozen = Arc::default();
    }
}

impl Changes {
    fn removals_of_purged(&self, sink: &dyn Sink, disk: &Checkpoint) -> Result<Vec<Delta>> {
        let mut removals = Vec::new();
        if self.purged.is_empty() || label_trie::is_empty(disk)? {
            return Ok(removals);
        }
        for (queue, uuids) in &self.purged {
            let list = PackedLane::<Uuid>::lane(disk, lane_prefix(queue, ARCHIVED_LANE));
            let (mut uuids, mut ahead) = (uuids.clone(), Vec::new().into_iter());
            uuids.sort_unstable();
            for uuid in uuids {
                let mut listed = ahead.find(|(listed, _)| *listed == uuid);
                if listed.is_none() {
                    sink.throttle()?;
                    ahead = list
                        .read(Bound::Included(&uuid), CHUNK_ENTRIES)?
                        .into_iter();
                    listed = ahead.next().filter(|(listed, _)| *listed == uuid);
                }
                let (_, value) = listed
                    .ok_or_else(|| disk.corruption_error("an archived task is not listed"))?;
                if let Some(labels) = TaskLabels::from_list_value(uuid, value) {
                    labels.for_each_entry(queue, true, |entry| removals.push((entry, -1)));
                }
            }
        }
        removals.sort_unstable();
        Ok(removals)
    }
}

impl FrozenTable for Arc<Changes> {
    fn write(&self, sink: &mut dyn Sink, disk: &Checkpoint) -> Result<()> {
        let removals = self.removals_of_purged(sink, disk)?;
        let deltas: Vec<_> = self
            .deltas
            .iter()
            .map(|(entry, delta)| (*entry, *delta))
            .collect();
        label_trie::write(sink, disk, &label_trie::merge(&removals, &deltas))
    }
}
