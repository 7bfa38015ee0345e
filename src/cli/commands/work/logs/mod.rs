//! Task logs: the capture of a program's output, and its delivery to the server.

mod attempt;
mod lines;
mod pages;
mod round;
mod sender;

pub use attempt::{LogMode, SharedLog, TaskLogs};
pub use lines::Lines;
pub use sender::Sender;
