//! Finds the tasks whose errors an operator erases. No index leads from an archived task to its bucket, so this scans
//! the queue's buckets.

use std::collections::VecDeque;

use bytes::Bytes;
use uuid::Uuid;

use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{EraseErrors, TaskPlace, command::Kind};
use crate::queue::Outcome;
use crate::queue::erase_errors::has_errors;
use crate::store::queue_sizes::StoredBytes;
use crate::store::rows::{BucketKey, Direction, TaskList};
use crate::store::{StoreError, View};
use corndogs_protocol::version;

/// The tasks or buckets that are read while the state is locked, and the size of those tasks.
const PAGE_ROWS: usize = 200;
const PAGE_BYTES: u64 = 1 << 20;
/// A page of a queue's list reads every state, so a queue with more is searched among all live tasks.
const MAX_LISTED_STATES: usize = 100;

impl Node {
    /// Erases the errors of a queue's tasks, or `only` of one, and returns the number of tasks that had any.
    ///
    /// # Errors
    /// As [`Node::execute`]. Some errors may have been erased. Before cluster version 11, it fails if there are any.
    pub async fn erase_errors(&self, queue: &str, only: Option<Uuid>) -> Result<u64, NodeError> {
        let (mut steps, mut erased) = (StepThrottle::foreground(MAX_STEP_TASKS), 0);
        let mut scan = Scan {
            queue,
            only,
            next: Position::Live(None),
            candidates: VecDeque::new(),
        };
        loop {
            let tasks = self.read_local(|view| scan.next_page(view))?;
            let is_last = matches!(scan.next, Position::End) && scan.candidates.is_empty();
            if !tasks.is_empty() || is_last && self.has(version::ERROR_DELETION) {
                let command = Kind::EraseErrors(EraseErrors {
                    queue: queue.to_owned(),
                    tasks,
                    is_last,
                    includes_schedules: is_last && only.is_none(),
                });
                match steps
                    .execute(self, Envelope::default(), |_| command)
                    .await?
                {
                    Outcome::Erased { tasks } => erased += tasks,
                    _ => return Err(NodeError::unexpected_outcome()),
                }
            }
            if is_last {
                return Ok(erased);
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Live tasks come first, so that one that finishes meanwhile is found in the archive.
#[derive(Clone, Copy)]
enum Position {
    Live(Option<Uuid>),
    /// The buckets after this log index, up to the one that was applied when the live tasks were done.
    Archive(u64, Option<u64>),
    End,
}

struct Scan<'a> {
    queue: &'a str,
    only: Option<Uuid>,
    next: Position,
    /// The tasks to examine, each with its bucket.
    candidates: VecDeque<(Uuid, u64)>,
}

impl Scan<'_> {
    /// The next tasks that have errors; possibly none, although more follow.
    fn next_page(&mut self, view: &dyn View) -> Result<Vec<TaskPlace>, StoreError> {
        if self.candidates.is_empty() {
            self.next = match self.next {
                Position::Live(after) => self.list_live(view, after)?,
                Position::Archive(after, last) => {
                    self.list_archived(view, after, last.unwrap_or(view.header().position.index))?
                }
                Position::End => Position::End,
            };
        }
        let (mut found, mut bytes) = (Vec::new(), 0);
        for _ in 0..PAGE_ROWS {
            let Some((uuid, bucket)) = self.candidates.pop_front_if(|_| bytes < PAGE_BYTES) else {
                break;
            };
            let task = match bucket {
                0 => view.live(uuid)?,
                _ => view.archived(uuid)?,
            };
            let Some(task) = task else { continue };
            bytes += StoredBytes::of_task(&task).live();
            if has_errors(view, &task, bucket != 0)? {
                let uuid = Bytes::copy_from_slice(uuid.as_bytes());
                found.push(TaskPlace { uuid, bucket });
            }
        }
        Ok(found)
    }

    fn list_live(&mut self, view: &dyn View, after: Option<Uuid>) -> Result<Position, StoreError> {
        let archive = Position::Archive(0, None);
        if let Some(uuid) = self.only {
            self.candidates.push_back((uuid, 0));
            return Ok(archive);
        }
        let counts = view.counts().queue(self.queue);
        if counts.is_some_and(|counts| counts.states.len() > MAX_LISTED_STATES) {
            let page = view.live_after(after, Direction::Forward, PAGE_ROWS)?;
            let queue = self.queue;
            let ours = page.tasks.iter().filter(|task| *task.queue == *queue);
            self.candidates.extend(ours.map(|task| (task.uuid, 0)));
            return Ok(page
                .resume
                .map_or(archive, |last| Position::Live(Some(last))));
        }
        let list = TaskList::Queue { queue: self.queue };
        let page = view.list_page(list, after, Direction::Forward, PAGE_ROWS)?;
        self.candidates
            .extend(page.uuids.into_iter().map(|uuid| (uuid, 0)));
        Ok(page
            .resume
            .map_or(archive, |last| Position::Live(Some(last))))
    }

    fn list_archived(
        &mut self,
        view: &dyn View,
        mut index: u64,
        last: u64,
    ) -> Result<Position, StoreError> {
        if let Some(uuid) = self.only {
            let task = view.archived(uuid)?;
            if !task.map_or(Ok(false), |task| has_errors(view, &task, true))? {
                return Ok(Position::End);
            }
        }
        let mut rows = 0;
        while rows < PAGE_ROWS {
            let queue = self.queue.into();
            let next = view.next_bucket(Some(&BucketKey { queue, index }))?;
            let next = next.filter(|(key, _)| *key.queue == *self.queue && key.index <= last);
            let Some((key, bucket)) = next else {
                return Ok(Position::End);
            };
            (index, rows) = (key.index, rows + bucket.uuids.len());
            let uuids = bucket.uuids.into_iter();
            let uuids = uuids.filter(|uuid| self.only.is_none_or(|only| only == *uuid));
            self.candidates.extend(uuids.map(|uuid| (uuid, index)));
        }
        Ok(Position::Archive(index, Some(last)))
    }
}
