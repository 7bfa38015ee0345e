//! The peer protocol: what nodes send to each other, and who serves it.

mod acks;
mod dial;
pub mod forward;
pub mod gate;
pub mod greet;
pub mod handler;
pub mod hashes;
mod headers;
pub mod host;
pub mod peers;
mod raft_client;
mod send;
pub mod service;
pub mod snapshot;
pub mod wait;
mod wire;

pub use raft_client::PeerNetwork;

#[cfg(test)]
mod fuzz;
