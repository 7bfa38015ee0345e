//! Bootstrap, membership changes and upgrades.

pub mod automatic;
pub mod bootstrap;
pub mod incarnations;
pub mod membership;
pub mod mistakes;
pub mod operators;
pub mod restore;
pub mod rolled_back_majority;
pub mod upgrade;
pub mod versions;
