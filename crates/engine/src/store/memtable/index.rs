//! An index: ordered lanes of tasks, each identified by two names, usually a queue and a state.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use foldhash::fast::RandomState;
use uuid::Uuid;

use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::{FrozenIndex, FrozenTable};
use crate::store::checkpoint::packed_index::{PackedLane, check_chunks};
use crate::store::error::Result;
use crate::store::layers::layered::Layered;
use crate::store::layers::{Base, KeyRange};
use crate::store::rows::{Direction, IndexKey, Name};

/// The lanes of a queue, by state.
type Lanes<K> = HashMap<Name, Layered<K, Uuid>, RandomState>;

/// The lanes that have changes which the checkpoint lacks. All other lanes are read from the checkpoint.
#[derive(Debug)]
pub struct Index<K> {
    queues: HashMap<Name, Lanes<K>, RandomState>,
    /// How many keys changed in all active overlays together.
    active_keys: usize,
    /// How many lanes were added since the last freeze.
    new_lanes: usize,
}

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self {
            queues: HashMap::default(),
            active_keys: 0,
            new_lanes: 0,
        }
    }
}

impl<K: IndexKey> Index<K> {
    fn lane(&self, queue: &str, lane: &str) -> Option<&Layered<K, Uuid>> {
        self.queues.get(queue)?.get(lane)
    }

    /// The task at a position in a lane.
    pub fn get(&self, queue: &str, lane: &str, key: &K, disk: &Checkpoint) -> Result<Option<Uuid>> {
        let base = base_lane(queue, lane, disk);
        match self.lane(queue, lane) {
            Some(lane) => lane.get(key, &base),
            None => base.get(key),
        }
    }

    /// The first entry of a lane, or the first one after a position.
    pub fn next(
        &self,
        queue: &str,
        lane: &str,
        after: Option<&K>,
        disk: &Checkpoint,
    ) -> Result<Option<(K, Uuid)>> {
        let base = base_lane(queue, lane, disk);
        match self.lane(queue, lane) {
            Some(lane) => lane.next(after, &base),
            None => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                Ok(base.read(from, 1)?.pop())
            }
        }
    }

    /// About `limit` consecutive entries of a lane after a position. May return fewer, or none, although the lane has
    /// more.
    pub fn page(
        &self,
        queue: &str,
        lane: &str,
        after: &K,
        limit: usize,
        disk: &Checkpoint,
    ) -> Result<Vec<(K, Uuid)>> {
        let base = base_lane(queue, lane, disk);
        let Some(lane) = self.lane(queue, lane) else {
            return base.read(Bound::Excluded(after), limit);
        };
        let range = KeyRange {
            after: Some(after),
            direction: Direction::Forward,
            limit,
            looks: limit,
            bytes: usize::MAX,
        };
        Ok(lane.scan(&range, &base)?.rows)
    }

    /// Adds a task to a lane that does not contain it. If `uuid` is `None`, removes the task at that position.
    pub fn set(&mut self, queue: &Name, lane: &Name, key: K, uuid: Option<Uuid>) {
        let lanes = match self.queues.get_mut(queue) {
            Some(lanes) => lanes,
            None => self.queues.entry(queue.clone()).or_default(),
        };
        let lane = match lanes.get_mut(lane) {
            Some(lane) => lane,
            None => {
                self.new_lanes += 1;
                lanes.entry(lane.clone()).or_default()
            }
        };
        let before = lane.active().len();
        match uuid {
            Some(uuid) => lane.insert(key, uuid),
            None => drop(lane.remove(&key)),
        }
        self.active_keys = (self.active_keys + lane.active().len()).saturating_sub(before);
    }

    /// Checks the chunks in the checkpoint. Returns how many tasks are in all lanes. Reads everything.
    pub fn check(&self, disk: &Checkpoint) -> Result<u64> {
        check_chunks::<K>(disk)?;
        let mut lanes: BTreeSet<(Name, Name)> = disk.prefixes(K::TABLE)?.into_iter().collect();
        for (queue, of_queue) in &self.queues {
            let names = of_queue.keys();
            lanes.extend(names.map(|lane| (queue.clone(), lane.clone())));
        }
        let mut count = 0;
        for (queue, lane) in lanes {
            let mut after = None;
            while let Some((key, _)) = self.next(&queue, &lane, after.as_ref(), disk)? {
                count += 1;
                after = Some(key);
            }
        }
        Ok(count)
    }

    /// How many keys changed since the last freeze.
    pub fn active_keys(&self) -> usize {
        self.active_keys
    }

    /// How many lanes were added since the last freeze.
    pub fn new_lanes(&self) -> usize {
        self.new_lanes
    }

    /// Freezes and returns the changes since the last freeze.
    pub fn freeze(&mut self) -> Box<dyn FrozenTable> {
        (self.active_keys, self.new_lanes) = (0, 0);
        let mut frozen = Vec::new();
        for (queue, lanes) in &mut self.queues {
            for (name, lane) in lanes {
                if !lane.active().is_empty() {
                    frozen.push((lane_prefix(queue, name), lane.freeze()));
                }
            }
        }
        frozen.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Box::new(FrozenIndex(frozen))
    }

    /// Drops the frozen changes, which are in the checkpoint now, and all lanes that haven't changed since.
    pub fn drop_frozen(&mut self) {
        self.queues.retain(|_, lanes| {
            lanes.retain(|_, lane| {
                lane.drop_frozen();
                !lane.is_clean()
            });
            !lanes.is_empty()
        });
    }
}

/// The prefix of a lane's keys: both names, encoded as in keys.
pub fn lane_prefix(queue: &str, lane: &str) -> Vec<u8> {
    [queue.as_bytes(), &[0], lane.as_bytes(), &[0]].concat()
}

/// One lane in the checkpoint.
fn base_lane<'a, K: IndexKey>(queue: &str, lane: &str, disk: &'a Checkpoint) -> PackedLane<'a, K> {
    PackedLane::lane(disk, lane_prefix(queue, lane))
}
