//! How nodes become members of a cluster and leave it, as seen from outside the Raft group.

pub(super) mod auto_join;
pub(super) mod bootstrap;
pub(super) mod discovery;
pub(super) mod fencing;
pub(super) mod reason_logger;
pub(super) mod reconcile;
