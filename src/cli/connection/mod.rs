//! The connection to the server: addresses, failover, TLS, token, deadlines and errors.

pub mod address;
pub mod client;
pub mod endpoint;
mod failover;
pub mod permissions;
pub mod tls;
pub mod token;
pub mod unknown_function;
pub mod unknown_key;
pub mod unknown_queue;
pub mod watch;
