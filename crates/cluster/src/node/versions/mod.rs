//! The cluster version: which commands it allows, and how the leader raises it.

mod gate;
mod raise;

pub(super) use raise::{advance, obstacle, outdated_reason};
