//! Task lists. They have no per-task cost until a checkpoint writes the task; until then, they are derived from its
//! row.
//!
//! In the checkpoint, a list is a lane of an index ordered by uuid. Later changes are found by scanning the recent
//! rows.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use uuid::Uuid;

use super::index::lane_prefix;
use super::tables::Tables;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenTable;
use crate::store::checkpoint::packed_index::PackedLane;
use crate::store::checkpoint::raw_rows::Sink;
use crate::store::error::Result;
use crate::store::layers::overlay::Overlay;
use crate::store::layers::{Base, KeyRange, RowPage};
use crate::store::ledger::counts::Counts;
use crate::store::reserved;
use crate::store::rows::{DEAD, Direction, Name, Table, Task, TaskLabels, TaskList};
use crate::store::view::UuidPage;

/// The lane of dead tasks, of all queues.
static DEAD_LANE: LazyLock<Name> = LazyLock::new(|| reserved::DEAD_LANE.into());
/// The lane of a queue's archived tasks.
static ARCHIVED_LANE: LazyLock<Name> = LazyLock::new(|| reserved::ARCHIVED_LANE.into());
/// The lane of a run's live tasks, of all queues.
fn run_lane(run: &str) -> Name {
    format!("{}{run}", reserved::RUN_LANE_PREFIX).into()
}

/// The maximum number of recent rows scanned for one page, which takes a few hundred microseconds.
const MAX_SCANNED_ROWS: usize = 5000;

/// A page of a list.
pub fn page(
    tables: &Tables,
    counts: &Counts,
    disk: &Checkpoint,
    list: TaskList<'_>,
    reach: (Option<Uuid>, Direction, usize),
) -> Result<UuidPage> {
    let (after, direction, limit) = reach;
    let reach = KeyRange {
        after: after.as_ref(),
        direction,
        limit,
        looks: MAX_SCANNED_ROWS,
        bytes: usize::MAX,
    };
    let pick = |task: &Arc<Task>| list.contains(task).then_some(task.uuid);
    let below = |wanted: &dyn Fn(&Uuid) -> bool| {
        let mut all = RowPage {
            rows: Vec::new(),
            resume: None,
        };
        for lane in lane_prefixes(list, counts) {
            let lane = PackedLane::<Uuid>::lane(disk, lane);
            all.merge(lane.read_page(&reach, wanted)?, direction);
        }
        Ok(all)
    };
    let mut part = match list {
        TaskList::Archived { .. } => tables.archive.scan_over(&reach, below, pick)?,
        _ => tables.live.scan_over(&reach, below, pick)?,
    };
    if part.rows.len() > limit {
        part.rows.truncate(limit);
        part.resume = part.rows.last().map(|(uuid, _)| *uuid);
    }
    Ok(UuidPage {
        uuids: part.rows.into_iter().map(|(uuid, _)| uuid).collect(),
        resume: part.resume,
    })
}

/// The checkpoint lanes that contain a list's tasks. A state without live tasks may still have a lane there, but all
/// its entries are stale.
fn lane_prefixes(list: TaskList<'_>, counts: &Counts) -> Vec<Vec<u8>> {
    match list {
        TaskList::Queue { queue } => {
            let states = counts.queue(queue).into_iter();
            let states = states.flat_map(|queue| queue.states.iter());
            states.map(|(state, _)| lane_prefix(queue, state)).collect()
        }
        TaskList::State { queue, state } => vec![lane_prefix(queue, state)],
        TaskList::Dead => vec![lane_prefix("", &DEAD_LANE)],
        TaskList::Run { run } => vec![lane_prefix("", &run_lane(run))],
        TaskList::Archived { queue } => vec![lane_prefix(queue, &ARCHIVED_LANE)],
    }
}

/// The checkpoint's list entries that have become stale since the last freeze.
#[derive(Debug, Default)]
pub struct StaleEntries {
    /// Live tasks that have changed or ended, with the queue and state in which they are listed, and their run.
    live: Vec<(Name, Name, Name, Uuid)>,
    /// Archived tasks that were purged.
    archived: Vec<(Name, Uuid)>,
}

impl StaleEntries {
    /// Records the first replacement or removal of a live row from before the last freeze.
    pub fn add_live(&mut self, before: &Task) {
        let (queue, state) = (before.queue.clone(), before.current_state.clone());
        let run = before.extras.run.clone();
        self.live.push((queue, state, run, before.uuid));
    }

    /// Records the purge of an archived task from before the last freeze.
    pub fn add_archived(&mut self, queue: &Name, uuid: Uuid) {
        self.archived.push((queue.clone(), uuid));
    }

    /// The number of stale entries.
    pub fn len(&self) -> usize {
        self.live.len() + self.archived.len()
    }

    /// The list changes that correspond to the tables' frozen changes.
    pub fn freeze(&mut self, tables: &Tables) -> Box<dyn FrozenTable> {
        Box::new(FrozenLists {
            live: tables.live.frozen().cloned().unwrap_or_default(),
            archive: tables.archive.frozen().cloned().unwrap_or_default(),
            outdated: std::mem::take(self),
        })
    }
}

#[derive(Debug)]
struct FrozenLists {
    live: Arc<Overlay<Uuid, Arc<Task>>>,
    archive: Arc<Overlay<Uuid, Arc<Task>>>,
    outdated: StaleEntries,
}

impl FrozenTable for FrozenLists {
    fn write(&self, sink: &mut dyn Sink, disk: &Checkpoint) -> Result<()> {
        let mut changes = ListChanges::default();
        for (queue, state, run, uuid) in &self.outdated.live {
            sink.throttle()?;
            changes.set_live((queue, state, run), *uuid, false);
        }
        for (queue, uuid) in &self.outdated.archived {
            changes.set(queue, &ARCHIVED_LANE, *uuid, None);
        }
        for (uuid, task) in self.live.puts(None, Direction::Forward) {
            sink.throttle()?;
            changes.set_live(list_keys(task), *uuid, true);
        }
        for (_, task) in self.archive.puts(None, Direction::Forward) {
            sink.throttle()?;
            changes.add_archived(task);
        }
        changes.write(sink, disk)
    }
}

/// The queue, state and run under which a live task is listed.
pub fn list_keys(task: &Task) -> (&Name, &Name, &Name) {
    (&task.queue, &task.current_state, &task.extras.run)
}

/// Passes the queue and name of each lane that lists a live task to `visit`.
pub fn for_each_live_lane(
    (queue, state, run): (&Name, &Name, &Name),
    mut visit: impl FnMut(&Name, &Name),
) {
    if !run.is_empty() {
        visit(&Name::default(), &run_lane(run));
    }
    visit(queue, state);
    if **state == *DEAD {
        visit(&Name::default(), &DEAD_LANE);
    }
}

/// The queue and name of the lane that lists a queue's archived tasks.
pub fn archived_lane(queue: &Name) -> (&Name, &Name) {
    (queue, &ARCHIVED_LANE)
}

/// Changes of the lists in a checkpoint.
#[derive(Debug, Default)]
pub struct ListChanges {
    lanes: Vec<LaneChanges>,
    /// The index of each lane in `lanes`, by queue and name.
    places: BTreeMap<(Name, Name), usize>,
    /// The lane of the last change, which is usually also that of the next one.
    last: usize,
    len: usize,
}

#[derive(Debug)]
struct LaneChanges {
    queue: Name,
    lane: Name,
    /// Tasks that are added to the list with a value, or removed from it. Removals come first.
    tasks: Vec<(Uuid, Option<Uuid>)>,
}

impl ListChanges {
    /// Adds a live task to the lists of its queue, state and run, or removes it.
    pub fn set_live(&mut self, lists: (&Name, &Name, &Name), uuid: Uuid, is_there: bool) {
        for_each_live_lane(lists, |queue, lane| {
            self.set(queue, lane, uuid, is_there.then_some(uuid))
        });
    }

    /// Adds an archived task to its list.
    pub fn add_archived(&mut self, task: &Task) {
        let value = TaskLabels::list_value(task);
        self.set(&task.queue, &ARCHIVED_LANE, task.uuid, Some(value));
    }

    /// How many changes there are.
    pub fn len(&self) -> usize {
        self.len
    }

    fn set(&mut self, queue: &Name, lane: &Name, uuid: Uuid, value: Option<Uuid>) {
        self.len += 1;
        let is_same = |last: &LaneChanges| last.queue == *queue && last.lane == *lane;
        if !self.lanes.get(self.last).is_some_and(is_same) {
            let next = self.lanes.len();
            let place = self.places.entry((queue.clone(), lane.clone()));
            self.last = *place.or_insert(next);
            if self.last == next {
                self.lanes.push(LaneChanges {
                    queue: queue.clone(),
                    lane: lane.clone(),
                    tasks: Vec::new(),
                });
            }
        }
        if let Some(lane) = self.lanes.get_mut(self.last) {
            lane.tasks.push((uuid, value));
        }
    }

    /// Passes the new chunks of all lanes to `sink`.
    ///
    /// # Errors
    /// If chunks can't be read or written.
    pub fn write(mut self, sink: &mut dyn Sink, disk: &Checkpoint) -> Result<()> {
        for place in self.places.into_values() {
            let Some(lane) = self.lanes.get_mut(place) else {
                continue;
            };
            lane.tasks.sort_by_key(|(uuid, _)| *uuid);
            let changes = lane.tasks.chunk_by(|a, b| a.0 == b.0);
            // A task that is removed from a list and added again needs no change, unless its value can differ.
            let changes = changes.filter(|of_one| of_one.len() == 1 || lane.lane == *ARCHIVED_LANE);
            let changes = changes.filter_map(|of_one| of_one.last().copied());
            let prefix = lane_prefix(&lane.queue, &lane.lane);
            PackedLane::<Uuid>::lane(disk, prefix)
                .repack(changes, |rows| sink.push_batch(Table::Listed, rows))?;
        }
        Ok(())
    }
}
