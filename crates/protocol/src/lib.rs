//! The wire and storage formats: the messages of `proto/`, the cluster version, and the two time scales that the state uses.

pub mod now;
pub mod proto;
pub mod queue_settings;
pub mod version;
