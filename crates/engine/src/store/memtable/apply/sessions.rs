//! Passes a worker's session to its newest stream.

use crate::store::error::Result;
use crate::store::memtable::state::StoreState;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::Name;

impl StoreState {
    pub(super) fn take_over(&mut self, session: &Name, stream: u64) -> Result<()> {
        self.watched.take_over(session, stream);
        let Some((_, earlier)) = session.split_once(SEPARATOR) else {
            return Ok(());
        };
        // Before cluster version 2, session names had no caller. Such a session keeps its name while it holds tasks,
        // and may belong to another caller.
        let earlier = Name::from(earlier);
        if self.watched.contains(&earlier) && self.leases_of(&earlier)?.is_empty() {
            self.watched.take_over(&earlier, stream);
        }
        Ok(())
    }
}
