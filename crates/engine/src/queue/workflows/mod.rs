//! Dependencies between tasks (joins), runs and results.

pub mod cancel_run;
pub(super) mod dependencies;
pub(crate) mod joins;
pub(crate) mod links;
pub mod results;
pub(super) mod retained_parts;
pub mod runs;
