//! Changes the links between tasks, and reports finished runs.

use crate::store::change::Change;
use crate::store::error::{Result, StoreError};
use crate::store::memtable::state::StoreState;
use crate::store::rows::{Link, LinkKey, RowSizes};
use crate::store::view::View;

impl StoreState {
    pub(super) fn update_link(
        &mut self,
        key: &LinkKey,
        before: &Option<Link>,
        after: &Option<Link>,
    ) -> Result<()> {
        if View::link(self, key)? != *before {
            let detail = format!("{key:?} does not match the row to be changed");
            return Err(StoreError::corrupt("links", detail));
        }
        let recent = match (before, after) {
            (None, None) => None,
            (None, Some(after)) => {
                self.tables.links.insert(*key, after.clone());
                None
            }
            (Some(_), Some(after)) => self.tables.links.replace(*key, after.clone()),
            (Some(_), None) => self.tables.links.remove(key),
        };
        let in_memory = |link: &Option<Link>| link.as_ref().map_or(0, Link::memory_bytes);
        let on_disk = |link: &Option<Link>| link.as_ref().map_or(0, Link::disk_bytes);
        let grown = self.loose_bytes + in_memory(after);
        self.loose_bytes = grown.saturating_sub(in_memory(&recent));
        self.sizes.insert(RowSizes::without_blobs(on_disk(after)));
        self.sizes.remove(RowSizes::without_blobs(on_disk(before)));
        Ok(())
    }

    pub(super) fn notify_run_finished(&mut self, change: &Change) {
        let (before, after) = change.live_rows();
        if let Some(task) = before.or(after)
            && !task.extras.run.is_empty()
            && self.run_ends.contains(&task.extras.run)
            && self.counts().runs().has_finished(task)
        {
            self.run_ends.notify(&task.extras.run);
        }
    }
}
