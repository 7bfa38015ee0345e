//! Lists the tasks that match a filter, ordered by uuid, which never changes.
//!
//! Each page reads live and archived tasks under one lock, so a task that ends during the listing appears once. The
//! number of rows that a scan returns per page depends on the node's checkpoint, so steps that are applied from the log
//! count tasks instead of pages.

use uuid::Uuid;

use crate::proto::durable::Filter;
use crate::queue::TaskRow;
use crate::queue::base::filter;
use crate::store::rows::{Direction, TaskList};
use crate::store::{StoreError, TaskPage, View};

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

/// The parameters of a listing.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// The conditions that tasks must meet.
    pub filter: &'a Filter,
    /// Whether to search live tasks, archived tasks or both.
    pub scope: Scope,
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
    /// The uuid up to which all tasks were scanned, or `None` if none remain.
    pub resume: Option<Uuid>,
}

/// Individual lookups cost more than a scan, so a page that needs them is limited to fewer tasks.
const MAX_LOOKUPS: usize = 64;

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
    after: Option<Uuid>,
    limit: usize,
) -> Result<ListPage, StoreError> {
    let Search {
        filter,
        scope,
        direction,
    } = search;
    let few = limit.min(MAX_LOOKUPS);
    let candidates = |list| filter::candidates(view, filter, list, direction, after, few);
    let live = match scope {
        Scope::Live | Scope::Both if filter::may_match_live(filter, view.counts()) => {
            match candidates(filter::live_list(view.counts(), filter))? {
                Some(page) => filter::load_page(page, |uuid| view.live(uuid))?,
                None => view.live_after(after, direction, limit)?,
            }
        }
        _ => TaskPage::default(),
    };
    let queue = &*filter.queue;
    let of_queue = (!queue.is_empty()).then_some(TaskList::Archived { queue });
    let archived = match scope {
        Scope::Archived | Scope::Both => match candidates(of_queue)? {
            Some(page) => filter::load_page(page, |uuid| view.archived(uuid))?,
            None => view.archived_after(after, direction, limit)?,
        },
        Scope::Live => TaskPage::default(),
    };
    let resume = match (live.resume, archived.resume) {
        (Some(live), Some(archived)) if direction.is_after(&live, &archived) => Some(archived),
        (live, archived) => live.or(archived),
    };
    let looked_at = live.tasks.len() + archived.tasks.len();
    let loaded: usize = live.tasks.iter().map(|task| task.payload.len()).sum();
    let live = live.tasks.into_iter().map(TaskRow::Live);
    let archived = archived.tasks.into_iter().map(TaskRow::Archived);
    let is_within = |uuid: &Uuid| resume.is_none_or(|resume| !direction.is_after(uuid, &resume));
    let rows = live.chain(archived);
    let mut rows: Vec<TaskRow> = rows
        .filter(|row| is_within(&row.uuid) && filter::matches(filter, row))
        .collect();
    direction.sort(&mut rows, |row| &row.uuid);
    Ok(ListPage {
        skipped_bytes: loaded - rows.iter().map(|row| row.payload.len()).sum::<usize>(),
        rows,
        looked_at,
        resume,
    })
}
