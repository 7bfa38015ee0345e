//! Lists the tasks that match a filter, ordered by uuid, submit time or due time.
//!
//! Each page reads live and archived tasks under one lock, so a task that ends during the listing appears once. The
//! number of rows that a scan returns per page depends on the node's checkpoint, so steps that are applied from the log
//! count tasks instead of pages.

use uuid::Uuid;

use super::indexed;
use crate::proto::durable::Filter;
use crate::queue::TaskRow;
use crate::queue::admin::clock_epoch;
use crate::queue::base::{filter, lookup};
use crate::store::rows::{
    Deadline, Direction, Label, MAX_UUID_SKEW_MS, Statuses, Task, TaskList, Timer,
};
use crate::store::view::PAGE_BYTES;
use crate::store::{StoreError, TaskPage, TimerRange, View};

/// Which tasks to search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Live tasks.
    Live,
    /// Archived tasks.
    Archived,
    /// Live and archived tasks.
    Both,
}

/// The order of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// By uuid.
    Uuid,
    /// By submit time. For a time-ordered uuid, its own time stands in for that, so that it needs no index.
    SubmitTime,
    /// Only scheduled and retrying tasks, by due time, and only forward.
    DueTime {
        /// The wall time minus the steady time. It must be the same for all pages.
        clock_offset_ns: i64,
    },
}

/// A position in an order:
///
/// - by uuid: 0 and the uuid;
/// - by submit time: that time and the uuid;
/// - by due time: the clock offset, then the due time and the order of arrival as one number.
pub type Cursor = (i64, Uuid);

/// The parameters of a listing.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// The conditions that tasks must meet.
    pub filter: &'a Filter,
    /// Whether to search live tasks, archived tasks or both.
    pub scope: Scope,
    /// The sort order.
    pub order: Order,
    /// The sort direction.
    pub direction: Direction,
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The tasks that match the filter.
    pub rows: Vec<TaskRow>,
    /// How many tasks were scanned.
    pub looked_at: usize,
    /// The payload bytes of the scanned tasks that are not in `rows`.
    pub skipped_bytes: usize,
    /// The position up to which all tasks were scanned, or `None` if none remain.
    pub resume: Option<Cursor>,
}

/// Individual lookups cost more than a scan, so a page that needs them is limited to fewer tasks.
const MAX_LOOKUPS: usize = 64;
/// A list of up to this many pages is sorted in memory.
const SHORT_LIST_PAGES: usize = 4;
const NS_PER_MS: i64 = 1_000_000;
/// A version 7 uuid has this many bits after its timestamp.
const TIME_SHIFT: u32 = 80;

/// Scans about `limit` tasks, starting after `after` or at the first task.
///
/// Each page is a consistent snapshot. A task that is archived between two pages keeps its position in the order, so it
/// is still listed exactly once.
///
/// # Errors
/// If the view can't be read.
pub fn read_page(
    view: &(impl View + ?Sized),
    search: Search<'_>,
    after: Option<Cursor>,
    limit: usize,
) -> Result<ListPage, StoreError> {
    let mut page = match search.order {
        Order::Uuid => scan_by_uuid(view, search, after.map(|at| at.1), limit)?,
        Order::SubmitTime if !search.filter.unique_key.is_empty() => {
            let mut page = ListPage::default();
            page.add_labeled(
                view,
                Label::Key(&search.filter.unique_key),
                (after, search.direction, limit),
            )?;
            let other = |row: &TaskRow| {
                if row.is_archived() {
                    Scope::Live
                } else {
                    Scope::Archived
                }
            };
            page.rows.retain(|row| search.scope != other(row));
            page
        }
        Order::SubmitTime => scan_by_submit_time(view, search, after, limit)?,
        Order::DueTime { clock_offset_ns } => {
            scan_by_due_time(view, search, clock_offset_ns, after, limit)?
        }
    };
    let direction = search.direction;
    let bytes = |rows: &[TaskRow]| rows.iter().map(|row| row.payload.len()).sum::<usize>();
    let loaded = bytes(&page.rows);

    page.rows.retain(|row| {
        let is_after = |bound| direction.is_after(&search.cursor(row), &bound);
        after.is_none_or(is_after)
            && !page.resume.is_some_and(is_after)
            && filter::matches(search.filter, row, row.is_archived())
    });
    page.rows.sort_by_key(|row| search.cursor(row));
    if direction == Direction::Backward {
        page.rows.reverse();
    }
    page.skipped_bytes = loaded - bytes(&page.rows);
    Ok(page)
}

impl Search<'_> {
    /// A task's position.
    pub fn cursor(&self, task: &Task) -> Cursor {
        match (self.order, task.delay_timer()) {
            (Order::SubmitTime, _)
                if self.filter.unique_key.is_empty() && task.has_ordered_uuid() =>
            {
                time_cursor(task.uuid)
            }
            (Order::SubmitTime, _) => task.submit_order(),
            (Order::DueTime { clock_offset_ns }, Some((timer, due))) => {
                due_cursor(clock_offset_ns, timer, due)
            }
            _ => (0, task.uuid),
        }
    }

    fn covers_live(&self, view: &(impl View + ?Sized)) -> bool {
        self.scope != Scope::Archived && filter::may_match_live(self.filter, view.counts())
    }
}

/// Like the other scans, returns unsorted rows, which may not match or may lie outside the page.
fn scan_by_uuid(
    view: &(impl View + ?Sized),
    search: Search<'_>,
    after: Option<Uuid>,
    limit: usize,
) -> Result<ListPage, StoreError> {
    let Search {
        filter, direction, ..
    } = search;
    let few = limit.min(MAX_LOOKUPS);
    let (mut live, mut archived) = (TaskPage::default(), TaskPage::default());
    if search.covers_live(view) {
        let list = filter::live_list(view.counts(), filter);
        live = match filter::candidates(view, filter, list, direction, after, few)? {
            Some(page) => filter::load_page(page, |uuid| view.live(uuid))?,
            None => view.live_after(after, direction, limit)?,
        };
    }
    if search.scope != Scope::Live {
        let queue = &*filter.queue;
        let list = (!queue.is_empty()).then_some(TaskList::Archived { queue });
        archived = match filter::candidates(view, filter, list, direction, after, few)? {
            Some(page) => filter::load_page(page, |uuid| view.archived(uuid))?,
            None => view.archived_after(after, direction, limit)?,
        };
    }

    let mut rows: Vec<_> = live.tasks.into_iter().map(TaskRow::Live).collect();
    rows.extend(archived.tasks.into_iter().map(TaskRow::Archived));
    Ok(ListPage {
        looked_at: rows.len(),
        rows,
        skipped_bytes: 0,
        resume: direction
            .first(live.resume, archived.resume)
            .map(|uuid| (0, uuid)),
    })
}

/// The position of a time-ordered uuid: the end of its millisecond, because the submit came later.
fn time_cursor(uuid: Uuid) -> Cursor {
    let ms = (uuid.as_u128() >> TIME_SHIFT) as i64;
    ((ms + 1).saturating_mul(NS_PER_MS) - 1, uuid)
}

/// The uuid that separates the time-ordered uuids before a position from those after it.
fn uuid_at((at_ns, uuid): Cursor) -> Uuid {
    let first = u128::from((at_ns.max(0) / NS_PER_MS).unsigned_abs()) << TIME_SHIFT;
    Uuid::from_u128(match at_ns % NS_PER_MS == NS_PER_MS - 1 {
        true => uuid.as_u128().clamp(first, first + (1 << TIME_SHIFT)),
        false => first,
    })
}

/// Merges the tasks whose uuids are time-ordered with the index of the others.
fn scan_by_submit_time(
    view: &(impl View + ?Sized),
    search: Search<'_>,
    after: Option<Cursor>,
    limit: usize,
) -> Result<ListPage, StoreError> {
    let Search {
        filter, direction, ..
    } = search;
    if let Some(all) = scan_short_list(view, search, limit)? {
        return Ok(all);
    }

    // Nearly all random uuids lie in the future, where submit times are only if the clock was set back.
    let clock = clock_epoch::read(view)?;
    let latest_ns = if clock.era == 0 {
        clock.now.wall_ns
    } else {
        i64::MAX
    };
    let margin_ns = 2 * MAX_UUID_SKEW_MS.cast_signed() * NS_PER_MS;
    let end = uuid_at((latest_ns.saturating_add(margin_ns), Uuid::nil()));
    let start = after
        .map(uuid_at)
        .or((direction == Direction::Backward).then_some(end));
    let mut page = scan_by_uuid(view, search, start, limit.min(MAX_LOOKUPS))?;
    page.rows.retain(|row| row.has_ordered_uuid());
    let resume = page.resume.map(|(_, uuid)| uuid);
    page.resume = resume.filter(|uuid| *uuid < end).map(time_cursor);

    let live = search.covers_live(view).then_some(false);
    let archived = (search.scope != Scope::Live).then_some(true);
    for is_archived in live.into_iter().chain(archived) {
        let label = Label::Unordered {
            queue: &filter.queue,
            is_archived,
        };
        page.add_labeled(view, label, (after, direction, limit))?;
    }
    Ok(page)
}

/// Returns all candidates if they are few, such as the dead tasks beside a large backlog with random uuids.
fn scan_short_list(
    view: &(impl View + ?Sized),
    search: Search<'_>,
    limit: usize,
) -> Result<Option<ListPage>, StoreError> {
    let (filter, counts) = (search.filter, view.counts());
    let candidates = match filter::live_list(counts, filter) {
        _ if !filter.uuids.is_empty() => filter.uuids.len() as u64,
        _ if search.scope != Scope::Live => return Ok(None),
        Some(TaskList::Dead) => counts.total() - counts.unfinished(),
        Some(TaskList::State { queue, state }) => counts.live(queue, state),
        Some(TaskList::Run { run }) => counts.runs().get(run).map_or(0, |run| run.live),
        _ => return Ok(None),
    };
    if candidates > limit.saturating_mul(SHORT_LIST_PAGES) as u64 {
        return Ok(None);
    }

    let (mut all, mut bytes) = (ListPage::default(), 0);
    while bytes < PAGE_BYTES {
        let page = scan_by_uuid(view, search, all.resume.map(|at| at.1), limit)?;
        (all.resume, all.looked_at) = (page.resume, all.looked_at + page.looked_at);
        for row in page.rows {
            bytes += row.variable_bytes();
            if page
                .resume
                .is_none_or(|(_, end)| !search.direction.is_after(&row.uuid, &end))
            {
                all.rows.push(row);
            }
        }
        if all.resume.is_none() {
            return Ok(Some(all));
        }
    }
    Ok(None)
}

impl ListPage {
    fn add_labeled(
        &mut self,
        view: &(impl View + ?Sized),
        label: Label<'_>,
        (after, direction, limit): (Option<Cursor>, Direction, usize),
    ) -> Result<(), StoreError> {
        let page = indexed::read_page(view, label, after, direction, limit.min(MAX_LOOKUPS))?;
        self.resume = direction.first(self.resume, page.resume);
        self.looked_at += page.rows.len();
        self.rows.extend(page.rows);
        Ok(())
    }
}

/// What a position adds to a timer's time. The clock that is behind is shifted, so that the sum is positive.
fn due_shift_ns(clock_offset_ns: i64, timer: Timer) -> u64 {
    let is_behind = (clock_offset_ns > 0) == (timer == Timer::Backoff);
    u64::from(is_behind) * clock_offset_ns.unsigned_abs()
}

fn due_cursor(clock_offset_ns: i64, timer: Timer, due: Deadline) -> Cursor {
    let at_ns = due_shift_ns(clock_offset_ns, timer).saturating_add_signed(due.at_ns);
    (clock_offset_ns, Uuid::from_u64_pair(at_ns, due.seq))
}

/// The inverse of [`due_cursor`]; `None` if the position is before all such timers.
fn deadline_at((clock_offset_ns, key): Cursor, timer: Timer) -> Option<Deadline> {
    let (at_ns, seq) = key.as_u64_pair();
    let at_ns = i64::try_from(at_ns.checked_sub(due_shift_ns(clock_offset_ns, timer))?);
    let (at_ns, seq) = at_ns.map_or((i64::MAX, u64::MAX), |at_ns| (at_ns, seq));
    Some(Deadline { at_ns, seq })
}

/// Merges the two kinds of delay timers.
fn scan_by_due_time(
    view: &(impl View + ?Sized),
    search: Search<'_>,
    clock_offset_ns: i64,
    after: Option<Cursor>,
    limit: usize,
) -> Result<ListPage, StoreError> {
    let (mut page, mut timers) = (ListPage::default(), Vec::new());
    if !search.covers_live(view) {
        return Ok(page);
    }
    let limit = limit.min(MAX_LOOKUPS);
    for timer in Timer::DELAYS {
        let range = TimerRange {
            queue: Some(&*search.filter.queue).filter(|queue| !queue.is_empty()),
            after: after.and_then(|after| deadline_at(after, timer)),
            limit,
            ..TimerRange::ALL
        };
        let found = view.timers(timer, range)?.into_iter();
        timers.extend(found.map(|(due, uuid)| (due_cursor(clock_offset_ns, timer, due), uuid)));
    }
    timers.sort_unstable();

    let mut bytes = 0;
    for (cursor, uuid) in timers {
        let task = lookup::load_indexed(view, "timers", uuid)?;
        bytes += task.variable_bytes();
        page.looked_at += 1;
        if Statuses::TIMED.contains(task.status(false)) {
            page.rows.push(TaskRow::Live(task));
        }
        if page.looked_at == limit || bytes >= PAGE_BYTES {
            page.resume = Some(cursor);
            break;
        }
    }
    Ok(page)
}
