//! Searches a task's decoded arguments for conditions such as `order=4711`.

mod condition;
mod decode;
#[cfg(test)]
mod tests;

pub use condition::ArgumentCondition;
pub use decode::decode;
