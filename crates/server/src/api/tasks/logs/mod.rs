//! The calls of task logs.

mod reading;
mod writing;

pub use reading::read;
pub use writing::write;
