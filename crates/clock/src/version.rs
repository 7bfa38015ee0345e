//! The cluster version, which determines how commands behave, how rows are encoded, and what a snapshot contains.
//!
//! The version is part of the replicated state, so all nodes switch to a new one at the same log entry. The leader
//! raises it once every member supports a higher one, so that no node writes data that another member can't read. A
//! change that adds a version must preserve the behaviour of the earlier ones.
//!
//! A node rejects a state, a snapshot or a log entry of a version that it doesn't support.

/// The version of a new cluster.
pub const FIRST: u32 = 1;
/// From this version on, idempotency keys are scoped to their callers, and tasks record the operators who changed them.
pub const WITH_CALLERS: u32 = 2;
/// From this version on, queues have retry defaults, and bulk operations scan only the lists that contain the matching
/// tasks. Tasks have results, can depend on other tasks, and belong to runs.
pub const WITH_RESULTS: u32 = 3;
/// From this version on, the tenants of a cluster are isolated from each other: a run is canceled only in the queues
/// for which the caller is authorized. Also, dead tasks don't count towards queue limits, and the wall time can be
/// reset.
pub const WITH_SHARING: u32 = 4;
/// From this version on, history is bounded by size, the timers of different queues run independently, claims skip expired tasks, and an
/// operator's command writes its own audit record.
pub const WITH_BOUNDED_HISTORY: u32 = 5;
/// From this version on, tasks have durable steps, and every failed attempt records its cause.
pub const WITH_STEPS: u32 = 5;
/// From this version on, fair queues alternate with each other and are weighted by cost, oversized tasks don't block others,
/// and limits can be smooth, have tiers and change their queues.
pub const WITH_FAIR_QUEUES: u32 = 5;
/// From this version on, the parts of a live join stay in the archive.
pub const WITH_RETAINED_PARTS: u32 = 6;
/// From this version on, the state records the restores that led to the cluster, and the clusters that they superseded.
pub const WITH_ANCESTRY: u32 = 6;
/// From this version on, the state records removed nodes, so that they cannot add themselves again.
pub const WITH_REMOVALS: u32 = 6;
/// The newest version that this binary supports.
pub const NEWEST: u32 = 6;
/// A version for tests, which no release will use. Only debug builds support it.
#[cfg(debug_assertions)]
pub const TEST_VERSION: u32 = 1_000_000;

/// Enables the test version in debug builds.
#[cfg(debug_assertions)]
const TEST_VERSION_ENV_VAR: &str = "CORNDOGS_MADE_UP_VERSION";

/// The newest version that this binary supports, or the test version if it is enabled.
pub fn max_supported() -> u32 {
    #[cfg(debug_assertions)]
    if std::env::var_os(TEST_VERSION_ENV_VAR).is_some() {
        return TEST_VERSION;
    }
    NEWEST
}
