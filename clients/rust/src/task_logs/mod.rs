//! Task logs: the capture of what handlers log, and its delivery to the server.

mod attempts;
mod pages;
mod round;
mod sender;
mod writer;

pub use attempts::{Attempts, SharedLog, TaskLogs};
pub use sender::send_logs;
pub use writer::{TaskLogWriter, capture, task_log_writer};
