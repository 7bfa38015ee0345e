//! Clock epochs (eras). An operator can set the cluster's wall time, which is the only way for it to move backwards.
//!
//! Each log entry carries the era of the clock that stamped it. The first entry of a new era sets the wall time, and
//! entries of earlier eras no longer affect it. The result is therefore independent of which node is the leader and of
//! which commands the entry contains.
//!
//! Anything that is already due stays due, and durations are unaffected. Timestamps that would now be in the future are
//! shifted back to the corresponding time on the new clock: this applies to statistics, the audit trail, the backup
//! status and queue pauses. Tasks keep their timestamps, because there may be millions of them. The leader recomputes
//! the next tick of each schedule ([`crate::queue::schedule`]).

use super::{audit, backup_status};
use crate::now::{ClockReading, Now};
use crate::proto::durable::{LogEntry, WallTime};
use crate::queue::base::document;
use crate::queue::limits::set_queue;
use crate::store::reserved::ERA;
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// Returns the replicated time and its era.
///
/// # Errors
/// If the era can't be decoded: the state is corrupt, or was written by a newer version.
pub fn read(view: &(impl View + ?Sized)) -> Result<ClockReading, StoreError> {
    let wall_time: WallTime = document::read(view, ERA, "")?.unwrap_or_default();
    Ok(ClockReading {
        now: view.header().now,
        era: wall_time.era,
    })
}

/// Begins a log entry at the entry's timestamp, and returns the new replicated time.
pub(crate) fn begin_entry(store: &mut impl ViewMut, entry: &LogEntry) -> Result<Now, StoreError> {
    let (given, before) = (entry.now.unwrap_or_default(), read(store)?);
    if !store.has(version::CLOCK_RESETS) || entry.era == before.era {
        return Ok(store.begin_entry(given));
    }
    // The time as it would be if the clock had not been set.
    let steady_ns = before.now.steady_ns.max(given.steady_ns);
    let wall_ns = before.now.wall_at(steady_ns);
    if entry.era < before.era {
        return Ok(store.begin_entry(Now { wall_ns, steady_ns }));
    }
    let back_ns = wall_ns.saturating_sub(given.wall_ns);
    let now = Now {
        wall_ns: given.wall_ns,
        steady_ns,
    };
    if back_ns > 0 {
        store.begin_entry(Now { wall_ns, steady_ns });
        store.rewind_clock(now, back_ns);
        for change in shift_timestamps(store, now.wall_ns, back_ns)? {
            store.record(change)?;
        }
    } else {
        store.begin_entry(now);
    }
    let wall_time = WallTime { era: entry.era };
    store.record(document::write(store, ERA, "", &wall_time))?;
    Ok(now)
}

fn shift_timestamps(
    view: &impl View,
    now_ns: i64,
    back_ns: i64,
) -> Result<Vec<Change>, StoreError> {
    let earlier = |at_ns: &mut i64| {
        if *at_ns > now_ns {
            *at_ns = at_ns.saturating_sub(back_ns);
        }
    };
    let mut changes = audit::shift_timestamps(view, earlier);
    changes.extend(backup_status::shift_timestamps(view, earlier)?);
    changes.extend(set_queue::shift_timestamps(view, earlier));
    Ok(changes)
}
