//! Labels: sets of tasks that are found in submit order, whatever their uuids.

use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::name::Name;
use super::task::Task;

/// How far the time in an ordered uuid may be from the submit time.
pub const MAX_UUID_SKEW_MS: u64 = 1000;
const SIGN_BIT: u64 = 1 << 63;

/// A task's submit time and uuid.
pub type SubmitOrder = (i64, Uuid);

/// A set of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label<'a> {
    /// The live and archived tasks that were submitted with this unique key, in all queues.
    Key(&'a str),
    /// The tasks with this id in their framework. An archived task has room for one digest, which its unique key takes.
    Id(&'a str),
    /// The tasks whose uuids don't follow their submit times.
    Unordered {
        /// Empty means all queues.
        queue: &'a str,
        /// Whether they are archived or live.
        is_archived: bool,
    },
}

impl Label<'_> {
    /// Whether a task belongs to the set.
    pub fn contains(self, task: &Task, archived: bool) -> bool {
        match self {
            Self::Key(key) => !key.is_empty() && **task.original_unique_key() == *key,
            Self::Id(id) => {
                task.indexed_id() == Some(id)
                    && (!archived || task.original_unique_key().is_empty())
            }
            Self::Unordered { queue, is_archived } => {
                is_archived == archived
                    && !task.has_ordered_uuid()
                    && (queue.is_empty() || *task.queue == *queue)
            }
        }
    }

    /// The lowest three bits keep the labels of one task distinct. Other collisions only add candidates to a lookup.
    pub(crate) fn digest(self) -> u64 {
        match self {
            Self::Key(key) => xxh3_64(key.as_bytes()) | 3,
            Self::Id(id) => (xxh3_64(id.as_bytes()) << 3) | 5,
            Self::Unordered {
                queue: "",
                is_archived,
            } => u64::from(is_archived),
            Self::Unordered { queue, is_archived } => {
                (xxh3_64_with_seed(queue.as_bytes(), is_archived.into()) << 2) | 2
            }
        }
    }
}

/// An entry of the index: a label's digest, a submit time and a uuid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelEntry(pub [u64; 4]);

impl LabelEntry {
    pub(crate) fn new(digest: u64, (time_ns, uuid): SubmitOrder) -> Self {
        let (high, low) = uuid.as_u64_pair();
        Self([digest, time_ns.cast_unsigned() ^ SIGN_BIT, high, low])
    }

    pub(crate) fn order(self) -> SubmitOrder {
        let [_, time, high, low] = self.0;
        (
            (time ^ SIGN_BIT).cast_signed(),
            Uuid::from_u64_pair(high, low),
        )
    }
}

/// Everything that determines a task's entries, apart from its queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TaskLabels {
    /// That of its unique key, or else of its id; 0 if it has neither.
    key_digest: u64,
    /// That of its id, if it also has a unique key.
    live_digest: u64,
    order: SubmitOrder,
}

impl TaskLabels {
    /// `None` for the many tasks that have no label.
    pub fn of(task: &Task) -> Option<Self> {
        let id_digest = task.indexed_id().map_or(0, |id| Label::Id(id).digest());
        let (key_digest, live_digest) = match &**task.original_unique_key() {
            "" if id_digest == 0 && task.has_ordered_uuid() => return None,
            "" => (id_digest, 0),
            key => (Label::Key(key).digest(), id_digest),
        };
        let order = task.submit_order();
        Some(Self {
            key_digest,
            live_digest,
            order,
        })
    }

    /// An archived task's value in its queue's list, from which a purge learns the labels without reading the row.
    pub fn list_value(task: &Task) -> Uuid {
        Self::of(task).map_or(task.uuid, |labels| {
            let [digest, time, high, low] = LabelEntry::new(labels.key_digest, labels.order).0;
            Uuid::from_u64_pair(digest ^ high, time ^ low)
        })
    }

    pub fn from_list_value(uuid: Uuid, value: Uuid) -> Option<Self> {
        let ((high, low), (digest, time)) = (uuid.as_u64_pair(), value.as_u64_pair());
        (value != uuid).then(|| Self {
            key_digest: digest ^ high,
            live_digest: 0,
            order: LabelEntry([0, time ^ low, high, low]).order(),
        })
    }

    pub fn without_key(self) -> Self {
        Self {
            key_digest: 0,
            ..self
        }
    }

    pub fn for_each_entry(self, queue: &str, is_archived: bool, mut visit: impl FnMut(LabelEntry)) {
        if self.key_digest != 0 {
            visit(LabelEntry::new(self.key_digest, self.order));
        }
        if self.live_digest != 0 && !is_archived {
            visit(LabelEntry::new(self.live_digest, self.order));
        }
        if !is_ordered(self.order) {
            for queue in (!queue.is_empty()).then_some(queue).into_iter().chain([""]) {
                visit(LabelEntry::new(
                    Label::Unordered { queue, is_archived }.digest(),
                    self.order,
                ));
            }
        }
    }
}

fn is_ordered((time_ns, uuid): SubmitOrder) -> bool {
    let uuid_ms = (uuid.as_u64_pair().0 >> 16).cast_signed();
    uuid.get_version_num() == 7 && uuid_ms.abs_diff(time_ns / 1_000_000) <= MAX_UUID_SKEW_MS
}

impl Task {
    fn indexed_id(&self) -> Option<&str> {
        self.extras
            .has_indexed_id
            .then(|| self.extras.framework_id())?
    }

    /// The task's position in a label.
    pub fn submit_order(&self) -> SubmitOrder {
        (self.submit_time_ns, self.uuid)
    }

    /// Whether the uuid begins with the approximate submit time.
    pub fn has_ordered_uuid(&self) -> bool {
        is_ordered(self.submit_order())
    }

    /// The unique key that the task was submitted with, even while another task holds it.
    pub fn original_unique_key(&self) -> &Name {
        match self.extras.unique_key.is_empty() {
            true => &self.extras.lost_key,
            false => &self.extras.unique_key,
        }
    }
}
