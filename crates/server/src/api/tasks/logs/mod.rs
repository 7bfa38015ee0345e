//! The calls of task logs.

mod deletion;
mod reading;
mod writing;

pub use deletion::delete;
pub use reading::read;
pub use writing::write;
