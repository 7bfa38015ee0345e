//! Types and lookups that all commands share.

pub(super) mod document;
pub(crate) mod expiry_index;
pub(crate) mod fencing;
pub mod filter;
pub(crate) mod interned_names;
pub mod lookup;
pub mod outcome;
pub mod payloads;
pub mod queue_scope;
pub mod rejection;
pub mod response_size;
pub(super) mod step;
