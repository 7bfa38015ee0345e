//! Keeps repeated log messages rare.

pub(crate) mod outages;
pub(crate) mod throttle;
pub(crate) mod warnings;
