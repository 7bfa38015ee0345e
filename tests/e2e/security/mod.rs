//! Authentication, authorization and TLS.

pub mod access;
pub mod callers;
mod guessed_keys;
mod listeners;
pub mod reloads;
pub mod teams;
pub mod tls;
