//! The incident log: the incidents of the last week, and the rules for their notifications.
//!
//! Detectors report what they observe, and [`IncidentLog::update`] compares that with the stored incidents. The leader
//! stores the result. A reader applies the same update to its copy, so a response never lags behind the tasks.

mod entry;
mod error_text;
mod history;
pub mod message;
pub mod notices;
pub mod shortlist;
#[cfg(test)]
mod tests;
mod webhook;

pub use entry::{DAY_NS, Entry, MAX_EPISODE_CAUSES, MINUTE_NS, Part};
pub use error_text::DECLINED;
pub use history::IncidentLog;
pub use notices::{NOTIFICATION_QUEUE, pending_message};
pub use webhook::{SendError, Webhook};
