//! Finds live and archived tasks by label, such as a unique key.

use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::store::rows::{Direction, Label, SubmitOrder};
use crate::store::view::PAGE_BYTES;
use crate::store::{StoreError, View};

/// Tasks in submit order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedPage {
    /// The tasks.
    pub rows: Vec<TaskRow>,
    /// The position after which the next page starts; `None` if no tasks remain.
    pub resume: Option<SubmitOrder>,
}

/// Reads about `limit` tasks with a label. A page may be empty although more tasks follow.
///
/// # Errors
/// If the view can't be read.
pub fn read_page(
    view: &(impl View + ?Sized),
    label: Label<'_>,
    after: Option<SubmitOrder>,
    direction: Direction,
    limit: usize,
) -> Result<IndexedPage, StoreError> {
    let candidates = view.labeled(label, after, direction, limit)?;
    let (mut rows, mut resume, mut bytes) = (Vec::new(), candidates.resume, 0);
    for order in candidates.tasks {
        let Some(row) = lookup::find_by_uuid(view, order.1)? else {
            continue;
        };
        bytes += row.variable_bytes();
        if row.submit_order() == order && label.contains(&row, matches!(row, TaskRow::Archived(_)))
        {
            rows.push(row);
        }
        if bytes >= PAGE_BYTES {
            resume = Some(order);
            break;
        }
    }
    Ok(IndexedPage { rows, resume })
}
