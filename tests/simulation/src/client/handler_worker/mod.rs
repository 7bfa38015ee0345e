//! Workers that report their handlers, freeze and reconnect.

mod backlog;
mod finish_attempt;
mod session;
mod single_attempts;

pub use backlog::Backlog;
pub use session::run_handlers;
pub use single_attempts::SingleAttempts;
