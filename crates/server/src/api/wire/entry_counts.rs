//! The maximum number of entries in repeated fields and maps. They are enforced while a request is decoded, and again
//! when it is validated.

/// The maximum number of units in a task's costs.
pub const MAX_COSTS: usize = 8;
/// The maximum number of metadata keys in a limit or an ordering.
pub const MAX_KEYS: usize = 4;
/// The maximum number of dependencies of a submit, or of all submits in a batch. This many take a few milliseconds.
pub const MAX_DEPENDENCIES: usize = 10_000;
/// The maximum number of tasks in a batch.
pub const MAX_BATCH_TASKS: usize = 1000;
/// The maximum number of tasks that a completion submits in addition to its next task.
pub const MAX_FURTHER_TASKS: usize = MAX_BATCH_TASKS - 1;
/// The maximum number of queues in a claim.
pub const MAX_QUEUES: usize = 100;
/// The maximum number of entries in a task's metadata.
pub const MAX_METADATA_ENTRIES: usize = 64;
/// The maximum number of terms in a search.
pub const MAX_SEARCH_TERMS: usize = 16;
