//! Reads the state.

use std::sync::Arc;

use uuid::Uuid;

use super::offers::Rank;
use super::row_table::RowTable;
use super::state::StoreState;
use super::task_lists;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::error::{Result, StoreError};
use crate::store::layers::KeyRange;
use crate::store::ledger::Ledger;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::ledger::recent_runs::RecentRuns;
use crate::store::limit_capacity;
use crate::store::rows::schema::{Live, TableSchema};
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, DEAD, Deadline, Direction, ExpiringRow, Expiry, Footprint,
    IndexEntry, Label, Link, LinkKey, Name, SubmitOrder, Task, TaskList, Timer, lane_name,
};
use crate::store::view::{
    AdmissibleCount, LabelPage, LaneFilter, OversizedHeads, PAGE_BYTES, TaskPage, TimerRange,
    UuidPage, View,
};

/// Above this number of groups in a lane, a quick scan considers only the first task of each group.
const MANY_GROUPS: usize = 1000;

impl StoreState {
    /// A task's row in the checkpoint, whatever has changed since.
    fn checkpointed(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        if let Some(row) = self.last_read.borrow().as_ref()
            && row.uuid == uuid
        {
            return Ok(Some(row.clone()));
        }
        let row = self.disk()?.get::<Live>(&uuid)?;
        if row.is_some() {
            self.last_read.replace(row.clone());
        }
        Ok(row)
    }

    /// Loads the row of a task that the ready index refers to.
    fn load_ready(&self, queue: &str, state: &str, uuid: Uuid) -> Result<Arc<Task>> {
        self.live(uuid)?.ok_or_else(|| corrupt_lane(queue, state))
    }
}

impl StoreState {
    /// Whether a task without a group is neither oversized nor paused.
    fn may_fit(&self, queue: &str, state: &str, uuid: Uuid) -> Result<bool> {
        let mut limits = self.controls().limits().for_stage(queue, state);
        if !limits.any(|limit| !limit.kept.unit.is_empty())
            && !self.controls().pauses_functions(queue)
        {
            return Ok(true);
        }
        let task = self.live(uuid)?;
        let costs = task.as_ref().and_then(|task| task.costs());
        let pause = task
            .as_ref()
            .and_then(|task| self.controls().function_pause(task));
        Ok(pause.is_none() && limit_capacity::may_fit(self, (queue, state), "", costs))
    }

    /// The first task after a position, ignoring limits.
    fn next_after(&self, queue: &str, state: &str, after: ClaimOrder) -> Result<Option<Arc<Task>>> {
        if self.claimable(queue, state) == 0 {
            return Ok(None);
        }
        let next = |lane: &str| {
            self.tables
                .ready
                .next(queue, lane, Some(&after), self.disk()?)
        };
        let mut first = next(state)?;
        let groups = self.counts().groups();
        if groups.claimable(queue, state) > 0 {
            first = min_by_claim_order(first, self.offers.next_head(queue, state, Some(after)));
            // A group whose head is at or before that position may have a later task that comes next.
            for group in self.offers.groups_upto(queue, state, after) {
                if groups.lane(queue, state, group).claimable() > 1 {
                    first = min_by_claim_order(first, next(&lane_name(&state.into(), group))?);
                }
            }
        }
        first
            .map(|(_, uuid)| self.load_ready(queue, state, uuid))
            .transpose()
    }
}

fn page<R: TableSchema<Key = Uuid, Value = Arc<Task>>>(
    tasks: &RowTable<R>,
    after: Option<Uuid>,
    direction: Direction,
    limit: usize,
    disk: &Checkpoint,
) -> Result<TaskPage> {
    let reach = KeyRange {
        after: after.as_ref(),
        direction,
        limit,
        looks: limit,
        bytes: PAGE_BYTES,
    };
    let part = tasks.scan(&reach, disk)?;
    Ok(TaskPage {
        tasks: part.rows.into_iter().map(|(_, task)| task).collect(),
        resume: part.resume,
    })
}

/// The task that comes first in the claim order.
fn min_by_claim_order(
    a: Option<(ClaimOrder, Uuid)>,
    b: Option<(ClaimOrder, Uuid)>,
) -> Option<(ClaimOrder, Uuid)> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if a.0 < b.0 { a } else { b }),
        (a, b) => a.or(b),
    }
}

fn corrupt_lane(queue: &str, state: &str) -> StoreError {
    StoreError::corrupt(
        "ready index",
        format!("{queue:?}, {state:?} does not match its rows"),
    )
}

impl View for StoreState {
    fn live(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        match self.tables.live.get_in_overlays(&uuid) {
            Some(row) => Ok(row.cloned()),
            None => self.checkpointed(uuid),
        }
    }

    fn archived(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        self.tables.archive.get(&uuid, self.disk()?)
    }

    fn live_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        page(&self.tables.live, after, direction, limit, self.disk()?)
    }

    fn archived_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        page(&self.tables.archive, after, direction, limit, self.disk()?)
    }

    fn list_page(
        &self,
        list: TaskList<'_>,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<UuidPage> {
        let reach = (after, direction, limit);
        task_lists::page(&self.tables, self.counts(), self.disk()?, list, reach)
    }

    fn labeled(
        &self,
        label: Label<'_>,
        after: Option<SubmitOrder>,
        direction: Direction,
        limit: usize,
    ) -> Result<LabelPage> {
        self.tables
            .labels
            .page(self.disk()?, label, (after, direction, limit))
    }

    fn first_ready(&self, queue: &str, state: &str) -> Result<Option<Arc<Task>>> {
        let claimable = self.claimable(queue, state);
        if claimable == 0 {
            return Ok(None);
        }
        let in_groups = self.counts().groups().claimable(queue, state);
        let mut first = None;
        if claimable > in_groups {
            let (ready, upto_ns) = (&self.tables.ready, self.expired_upto_ns());
            let plain = ready.first_unexpired(queue, state, upto_ns, self.disk()?)?;
            if plain.is_none() && ready.next(queue, state, None, self.disk()?)?.is_none() {
                return Err(corrupt_lane(queue, state));
            }
            if let Some((place, uuid)) = plain
                && self.may_fit(queue, state, uuid)?
            {
                first = Some((Rank::of(self, (queue, state), "", place)?, uuid));
            }
        }
        if in_groups > 0 {
            let grouped = self.offers.first(queue, state);
            let resumed = match self.offers.first_ungrouped(queue, state) {
                Some((place, uuid)) => Some((Rank::of(self, (queue, state), "", place)?, uuid)),
                None => None,
            };
            first = first
                .into_iter()
                .chain(grouped)
                .chain(resumed)
                .min_by_key(|(rank, _)| *rank);
        }
        first
            .map(|(_, uuid)| self.load_ready(queue, state, uuid))
            .transpose()
    }

    fn next_waiting(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        match after {
            None => self.next_group_head(queue, state, None),
            Some(after) => self.next_after(queue, state, after),
        }
    }

    fn next_in_group(&self, member: &Task, after: Option<ClaimOrder>) -> Result<Option<Arc<Task>>> {
        let (queue, state) = (&member.queue, &member.current_state);
        let lane = lane_name(state, &member.extras.group);
        let next = self
            .tables
            .ready
            .next(queue, &lane, after.as_ref(), self.disk()?)?;
        next.map(|(_, uuid)| self.load_ready(queue, state, uuid))
            .transpose()
    }

    fn oversized_heads(
        &self,
        queue: &str,
        state: &str,
        which: OversizedHeads<'_>,
    ) -> Result<Vec<Arc<Task>>> {
        let mut heads = self.offers.oversized_heads(queue, state, which);
        let (ready, upto_ns) = (&self.tables.ready, self.expired_upto_ns());
        if matches!(which, OversizedHeads::Movable | OversizedHeads::Under(""))
            && self.claimable(queue, state) > self.counts().groups().claimable(queue, state)
            && let Some((_, uuid)) = ready.first_unexpired(queue, state, upto_ns, self.disk()?)?
            && !self.may_fit(queue, state, uuid)?
        {
            heads.insert(0, uuid);
        }
        let heads = heads.into_iter().take(OversizedHeads::MAX);
        heads
            .map(|uuid| self.load_ready(queue, state, uuid))
            .collect()
    }

    fn has_many_groups(&self, queue: &str, state: &str) -> bool {
        self.offers.head_count(queue, state) > MANY_GROUPS
    }

    fn next_group_head(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        let ready = &self.tables.ready;
        let plain = ready.next(queue, state, after.as_ref(), self.disk()?)?;
        let head = self.offers.next_head(queue, state, after);
        let next = min_by_claim_order(plain, head);
        next.map(|(_, uuid)| self.load_ready(queue, state, uuid))
            .transpose()
    }

    fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>) {
        let claimable = self.claimable(queue, state);
        match self.counts().groups().claimable(queue, state) {
            0 => (claimable.into(), None),
            in_groups => {
                let (fitting, changes_ns) = self.offers.admissible(queue, state);
                let plain = claimable.saturating_sub(in_groups).into();
                (fitting.saturating_add(plain), changes_ns)
            }
        }
    }

    fn timers(&self, timer: Timer, range: TimerRange<'_>) -> Result<Vec<(Deadline, Uuid)>> {
        self.tables.timers.range(timer, range, self.disk()?)
    }

    fn next_due_queue(
        &self,
        timer: Timer,
        until_ns: i64,
        after: Option<(Deadline, Name)>,
    ) -> Result<Option<(Deadline, Name)>> {
        let timers = &self.tables.timers;
        let lane = timers.next_lane(timer, after, until_ns, self.disk()?)?;
        Ok(lane.map(|(first, _, queue)| (first, queue)))
    }

    fn find_in_index(&self, entry: IndexEntry<'_>) -> Result<Option<Uuid>> {
        self.tables.find(entry, self.disk()?)
    }

    fn next_bucket(&self, after: Option<&BucketKey>) -> Result<Option<(BucketKey, Bucket)>> {
        self.tables.buckets.next(after, self.disk()?)
    }

    fn expiring_row(&self, key: &str) -> Result<Option<ExpiringRow>> {
        let disk = self.disk()?;
        self.limit_rows
            .get(key, || self.tables.expiring.get(&key.into(), disk))
    }

    fn first_at_key(
        &self,
        limit: &Limit,
        key: &str,
        is_searched: LaneFilter<'_>,
    ) -> Result<Option<Arc<Task>>> {
        if limit.depth() > 0 {
            let first = self.offers.first_at_key(self, limit, key, is_searched);
            return first.map_or(Ok(None), |uuid| self.live(uuid));
        }
        let mut first: Option<Arc<Task>> = None;
        let lanes = limit_capacity::lanes(self.counts(), limit);
        for (queue, state) in lanes.take(limit_capacity::MAX_SEARCHED_LANES) {
            if **state != *DEAD && !self.controls().is_state_paused(queue, state) {
                let found = self.first_ready(queue, state)?;
                let found = found.filter(|_| is_searched(queue, state));
                first = first
                    .into_iter()
                    .chain(found)
                    .min_by_key(|task| task.claim_order());
            }
        }
        Ok(first)
    }

    fn next_expiring_row(&self, after: &str) -> Result<Option<(Name, ExpiringRow)>> {
        let (rows, disk) = (&self.tables.expiring, self.disk()?);
        match rows.next(Some(&after.into()), disk)? {
            // A scan omits large values.
            Some((key, row)) if row.value.is_empty() => {
                Ok(rows.get(&key, disk)?.map(|row| (key, row)))
            }
            next => Ok(next),
        }
    }

    fn next_expiry(&self, after: Option<&Expiry>) -> Result<Option<(Expiry, Footprint)>> {
        self.tables.expiries.next(after, self.disk()?)
    }

    fn recent_runs(&self) -> Option<&RecentRuns> {
        Some(&self.recent_runs)
    }

    fn link(&self, key: &LinkKey) -> Result<Option<Link>> {
        self.tables.links.get(key, self.disk()?)
    }

    fn next_link(&self, after: &LinkKey) -> Result<Option<(LinkKey, Link)>> {
        self.tables.links.next(Some(after), self.disk()?)
    }

    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}
