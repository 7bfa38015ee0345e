//! Networking: TCP, TLS, and files that are reloaded when they change.

pub mod connection;
pub mod idle_timeout;
pub mod net;
pub mod reload;
pub mod shared_listener;
pub mod tls;

use corndogs_clock::{blocking, clock};
