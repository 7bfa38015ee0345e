//! The version of a cluster decides what commands do, how rows are encoded, and what a snapshot holds.
//!
//! The version is part of the replicated state, so all nodes switch to a new one at the same log entry. The leader
//! raises it once every member knows a higher one, so that nobody writes what a member can't read. Whoever adds a
//! version must keep the behaviour of the earlier ones.
//!
//! A node refuses a state, a snapshot or a log entry of a version that it doesn't know.

/// The version of a new cluster.
pub const FIRST: u32 = 1;
/// From this version on, idempotency keys belong to their callers, and tasks name the operators who changed them.
pub const WITH_CALLERS: u32 = 2;
/// From this version on, queues have defaults for retries, and changes of many tasks look only at the lists that have them. Tasks have
/// results, can wait for others, and belong to runs.
pub const WITH_RESULTS: u32 = 3;
/// From this version on, those who share a cluster keep out of each other's way: a run is canceled only where its caller may, the dead take
/// no room in limited queues, and the wall time can be set.
pub const WITH_SHARING: u32 = 4;
/// From this version on, history is bounded by size, the timers of different queues run independently, claims skip expired tasks, and an
/// operator's command writes its own audit record.
pub const WITH_BOUNDED_HISTORY: u32 = 5;
/// The newest version that this program knows.
pub const NEWEST: u32 = WITH_BOUNDED_HISTORY;
/// A version for tests, which no release will have. Only debug builds know it.
#[cfg(debug_assertions)]
pub const MADE_UP: u32 = 1_000_000;

/// Turns on the made-up version in debug builds.
#[cfg(debug_assertions)]
const MADE_UP_VARIABLE: &str = "CORNDOGS_MADE_UP_VERSION";

/// The newest version that this program knows, or the made-up one if that is turned on.
pub fn known() -> u32 {
    #[cfg(debug_assertions)]
    if std::env::var_os(MADE_UP_VARIABLE).is_some() {
        return MADE_UP;
    }
    NEWEST
}
